//! The codec of a copy: its compression and encryption.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::encryption::{Encryption, EncryptionParams};
use crate::ids::{ContentHash, NeedleKey};

/// Flag in the codec number: the data is encrypted with the cluster's domain key.
const ENCRYPTED_CONTENT: u16 = 0x40;
/// Flag in the codec number: the data is encrypted with a tenant's domain key.
const ENCRYPTED_TENANT: u16 = 0x80;
const ENCRYPTION_FLAGS: u16 = ENCRYPTED_CONTENT | ENCRYPTED_TENANT;

/// How a content is encoded as a needle's data. Volume servers do not interpret it.
///
/// It consists of a number, of which volume servers store one byte, and the encryption parameters, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Codec {
    number: u16,
    /// Present exactly when `number` has an encryption flag.
    params: Option<EncryptionParams>,
}

impl Codec {
    /// The needle holds the content unchanged.
    pub const PLAIN: Codec = Codec { number: 0, params: None };
    /// The needle holds zstd frames; see [`crate::codec`].
    pub const ZSTD: Codec = Codec { number: 1, params: None };

    /// Builds a codec from its parts. Returns `None` if the number's encryption flags are invalid or disagree
    /// with the presence of `params`.
    pub fn of(number: u16, params: Option<EncryptionParams>) -> Option<Self> {
        let is_valid = match number & ENCRYPTION_FLAGS {
            0 => params.is_none(),
            ENCRYPTED_CONTENT | ENCRYPTED_TENANT => params.is_some(),
            _ => false,
        };
        is_valid.then_some(Self { number, params })
    }

    /// The number that volume servers store.
    pub fn number(self) -> u16 {
        self.number
    }

    /// The encryption parameters, if the data is encrypted.
    pub fn encryption_params(self) -> Option<EncryptionParams> {
        self.params
    }

    /// The encryption mode.
    pub fn encryption(self) -> Encryption {
        match self.number & ENCRYPTION_FLAGS {
            0 => Encryption::None,
            ENCRYPTED_CONTENT => Encryption::Content,
            _ => Encryption::Tenant,
        }
    }

    /// The codec of the data after decryption.
    pub fn inner(self) -> Self {
        Self { number: self.number & !ENCRYPTION_FLAGS, params: None }
    }

    /// This codec with the given encryption applied on top.
    pub fn with_encryption(self, encryption: Encryption, params: EncryptionParams) -> Self {
        let bits = match encryption {
            Encryption::None => return self.inner(),
            Encryption::Content => ENCRYPTED_CONTENT,
            Encryption::Tenant => ENCRYPTED_TENANT,
        };
        Self { number: self.inner().number | bits, params: Some(params) }
    }

    /// The key of the needle that stores `content` with this codec.
    pub fn needle_key(self, content: &ContentHash) -> NeedleKey {
        self.params.map_or_else(|| content.needle_key(), |params| params.needle)
    }
}

/// Writes the number, followed by any encryption parameters. An unencrypted codec is thus stored as a bare
/// number, as in earlier releases.
impl Serialize for Codec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.params {
            None => self.number.serialize(serializer),
            Some(params) => (self.number, params).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Codec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Parts;

        impl<'de> Visitor<'de> for Parts {
            type Value = Codec;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a codec")
            }

            /// A self-describing format, unlike postcard, presents a bare number as such.
            fn visit_u64<E: Error>(self, number: u64) -> Result<Codec, E> {
                let codec = u16::try_from(number).ok().and_then(|number| Codec::of(number, None));
                codec.ok_or_else(|| E::custom("unknown codec"))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Codec, A::Error> {
                let missing = || A::Error::custom("truncated codec");
                let number: u16 = parts.next_element()?.ok_or_else(missing)?;
                let params = match number & ENCRYPTION_FLAGS {
                    0 => None,
                    _ => Some(parts.next_element()?.ok_or_else(missing)?),
                };
                Codec::of(number, params).ok_or_else(|| A::Error::custom("unknown codec"))
            }
        }

        deserializer.deserialize_tuple(2, Parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::DomainKeyId;

    fn params() -> EncryptionParams {
        EncryptionParams { key: DomainKeyId::from_slice(&[7; 16]).unwrap(), needle: NeedleKey(3) }
    }

    #[test]
    fn golden_codecs() {
        let check = |codec: Codec, stored: &[u8]| {
            assert_eq!(postcard::to_vec(&codec).unwrap(), stored);
            // Decoding must not consume the following bytes.
            let (read, rest) = postcard::take_from_bytes::<Codec>(&[stored, &[9]].concat())
                .map(|(c, r)| (c, r.to_vec()))
                .unwrap();
            assert_eq!((read, rest), (codec, vec![9]));
        };
        check(Codec::PLAIN, &[0]);
        check(Codec::ZSTD, &[1]);
        let trailing = [&[16][..], &[7; 16], &[3]].concat();
        check(
            Codec::PLAIN.with_encryption(Encryption::Content, params()),
            &[&[0x40][..], &trailing].concat(),
        );
        check(
            Codec::ZSTD.with_encryption(Encryption::Tenant, params()),
            &[&[0x81, 0x01][..], &trailing].concat(),
        );
    }

    #[test]
    fn encryption_parameters_must_match_the_flags() {
        for inner in [Codec::PLAIN, Codec::ZSTD] {
            assert_eq!(
                (inner.encryption(), inner.encryption_params(), inner.inner()),
                (Encryption::None, None, inner)
            );
            for encryption in [Encryption::Content, Encryption::Tenant] {
                let encrypted = inner.with_encryption(encryption, params());
                assert!(encrypted.number() <= u16::from(u8::MAX), "volume servers keep one byte");
                assert_eq!(
                    (encrypted.encryption(), encrypted.encryption_params(), encrypted.inner()),
                    (encryption, Some(params()), inner)
                );
                assert_eq!(Codec::of(encrypted.number(), Some(params())), Some(encrypted));
                assert_eq!(Codec::of(encrypted.number(), None), None);
                assert_eq!(encrypted.needle_key(&ContentHash([1; 32])), NeedleKey(3));
            }
            assert_eq!(Codec::of(inner.number(), Some(params())), None);
        }
        assert_eq!(Codec::of(0xc0, Some(params())), None);
        assert_eq!(Codec::PLAIN.needle_key(&ContentHash([1; 32])), ContentHash([1; 32]).needle_key());
    }
}
