//! Wire conversions for encryption keys and parameters, and for chunking modes.
//!
//! Wire names that differ from the domain names:
//!
//! - `Seal` holds the encryption parameters of a copy, and `SealWith` the encryption that a path requires.
//! - `DomainKey` is an encryption secret, wrapped with the master key named in `master`.
//! - `Lock` is the key material that decrypts a copy.

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, EncryptionParams, KeyMaterial, RequiredEncryption, WrappedKey};
use hay_common::ids::{DomainKeyId, NeedleKey};
use hay_common::model::Codec;

use super::{ConvertError, WireId, required};
use crate::v1;

/// Parses a codec from its number and its encryption parameters.
///
/// # Errors
/// Fails if the codec is unknown, or if the number and `seal` disagree on whether the data is encrypted.
pub fn codec(field: &'static str, number: u32, seal: Option<v1::Seal>) -> Result<Codec, ConvertError> {
    let unknown = ConvertError::Unknown { field, value: u64::from(number) };
    let seal = seal.map(EncryptionParams::try_from).transpose()?;
    u16::try_from(number).ok().and_then(|number| Codec::of(number, seal)).ok_or(unknown)
}

impl From<EncryptionParams> for v1::Seal {
    fn from(seal: EncryptionParams) -> Self {
        Self { key: seal.key.to_wire(), needle: seal.needle.to_wire() }
    }
}

impl TryFrom<v1::Seal> for EncryptionParams {
    type Error = ConvertError;

    fn try_from(seal: v1::Seal) -> Result<Self, ConvertError> {
        Ok(Self {
            key: DomainKeyId::from_wire("seal.key", &seal.key)?,
            needle: NeedleKey::from_wire("seal.needle", &seal.needle)?,
        })
    }
}

impl From<WrappedKey> for v1::DomainKey {
    fn from(key: WrappedKey) -> Self {
        Self { id: key.id.to_wire(), master: key.master, secret: key.secret.into() }
    }
}

impl TryFrom<v1::DomainKey> for WrappedKey {
    type Error = ConvertError;

    fn try_from(key: v1::DomainKey) -> Result<Self, ConvertError> {
        let id = DomainKeyId::from_wire("domain_key.id", &key.id)?;
        Ok(Self { id, master: key.master, secret: key.secret.into() })
    }
}

impl From<KeyMaterial> for v1::Lock {
    fn from(lock: KeyMaterial) -> Self {
        Self { key: Some(lock.key.into()), content_key: lock.content_key.into() }
    }
}

impl TryFrom<v1::Lock> for KeyMaterial {
    type Error = ConvertError;

    fn try_from(lock: v1::Lock) -> Result<Self, ConvertError> {
        Ok(Self { key: required("lock.key", lock.key)?.try_into()?, content_key: lock.content_key.into() })
    }
}

impl From<RequiredEncryption> for v1::SealWith {
    fn from(requirement: RequiredEncryption) -> Self {
        Self { encryption: requirement.encryption.to_string(), key: Some(requirement.key.into()) }
    }
}

impl TryFrom<v1::SealWith> for RequiredEncryption {
    type Error = ConvertError;

    fn try_from(requirement: v1::SealWith) -> Result<Self, ConvertError> {
        let encryption = encryption("seal_with.encryption", &requirement.encryption)?;
        Ok(Self { encryption, key: required("seal_with.key", requirement.key)?.try_into()? })
    }
}

/// Parses the name of an encryption mode.
pub fn encryption(field: &'static str, name: &str) -> Result<Encryption, ConvertError> {
    name.parse().map_err(|_| ConvertError::UnknownName { field })
}

/// Parses the name of a chunking mode.
pub fn chunking(field: &'static str, name: &str) -> Result<Chunking, ConvertError> {
    name.parse().map_err(|_| ConvertError::UnknownName { field })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_keys_round_trip() {
        let key = WrappedKey { id: DomainKeyId::from_random(5), master: "m".into(), secret: vec![1, 2] };
        let lock = KeyMaterial { key: key.clone(), content_key: vec![3] };
        assert_eq!(KeyMaterial::try_from(v1::Lock::from(lock.clone())), Ok(lock));
        let requirement = RequiredEncryption { encryption: Encryption::Tenant, key };
        assert_eq!(RequiredEncryption::try_from(v1::SealWith::from(requirement.clone())), Ok(requirement));
        let seal = EncryptionParams { key: DomainKeyId::from_random(6), needle: NeedleKey(7) };
        assert_eq!(codec("c", 0x41, Some(seal.into())).map(Codec::encryption_params), Ok(Some(seal)));
        assert!(codec("c", 1, Some(seal.into())).is_err() && codec("c", 0x41, None).is_err());
    }
}
