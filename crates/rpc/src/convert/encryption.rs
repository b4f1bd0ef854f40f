//! Wire conversions for encryption keys and parameters.

use hay_common::encryption::{Encryption, EncryptionParams, KeyMaterial, RequiredEncryption, WrappedKey};
use hay_common::ids::{DomainKeyId, NeedleKey};
use hay_common::model::Codec;

use super::{ConvertError, WireId, required};
use crate::v1;

/// Parses a codec from its number and its encryption parameters.
///
/// # Errors
/// Fails if the codec is unknown, or if the number and `params` disagree on whether the data is encrypted.
pub fn codec(
    field: &'static str,
    number: u32,
    params: Option<v1::EncryptionParams>,
) -> Result<Codec, ConvertError> {
    let unknown = ConvertError::Unknown { field, value: u64::from(number) };
    let params = params.map(EncryptionParams::try_from).transpose()?;
    u16::try_from(number).ok().and_then(|number| Codec::of(number, params)).ok_or(unknown)
}

impl From<EncryptionParams> for v1::EncryptionParams {
    fn from(params: EncryptionParams) -> Self {
        Self { key: params.key.to_wire(), needle: params.needle.to_wire() }
    }
}

impl TryFrom<v1::EncryptionParams> for EncryptionParams {
    type Error = ConvertError;

    fn try_from(params: v1::EncryptionParams) -> Result<Self, ConvertError> {
        Ok(Self {
            key: DomainKeyId::from_wire("encryption_params.key", &params.key)?,
            needle: NeedleKey::from_wire("encryption_params.needle", &params.needle)?,
        })
    }
}

impl From<WrappedKey> for v1::WrappedKey {
    fn from(key: WrappedKey) -> Self {
        Self { id: key.id.to_wire(), master: key.master, secret: key.secret.into() }
    }
}

impl TryFrom<v1::WrappedKey> for WrappedKey {
    type Error = ConvertError;

    fn try_from(key: v1::WrappedKey) -> Result<Self, ConvertError> {
        let id = DomainKeyId::from_wire("wrapped_key.id", &key.id)?;
        Ok(Self { id, master: key.master, secret: key.secret.into() })
    }
}

impl From<KeyMaterial> for v1::KeyMaterial {
    fn from(material: KeyMaterial) -> Self {
        Self { key: Some(material.key.into()), content_key: material.content_key.into() }
    }
}

impl TryFrom<v1::KeyMaterial> for KeyMaterial {
    type Error = ConvertError;

    fn try_from(material: v1::KeyMaterial) -> Result<Self, ConvertError> {
        Ok(Self {
            key: required("key_material.key", material.key)?.try_into()?,
            content_key: material.content_key.into(),
        })
    }
}

impl From<RequiredEncryption> for v1::RequiredEncryption {
    fn from(requirement: RequiredEncryption) -> Self {
        Self { encryption: requirement.encryption.to_string(), key: Some(requirement.key.into()) }
    }
}

impl TryFrom<v1::RequiredEncryption> for RequiredEncryption {
    type Error = ConvertError;

    fn try_from(requirement: v1::RequiredEncryption) -> Result<Self, ConvertError> {
        let encryption = encryption("required_encryption.encryption", &requirement.encryption)?;
        Ok(Self { encryption, key: required("required_encryption.key", requirement.key)?.try_into()? })
    }
}

/// Parses the name of an encryption mode.
pub fn encryption(field: &'static str, name: &str) -> Result<Encryption, ConvertError> {
    name.parse().map_err(|_| ConvertError::UnknownName { field })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_keys_round_trip() {
        let key = WrappedKey { id: DomainKeyId::from_random(5), master: "m".into(), secret: vec![1, 2] };
        let material = KeyMaterial { key: key.clone(), content_key: vec![3] };
        assert_eq!(KeyMaterial::try_from(v1::KeyMaterial::from(material.clone())), Ok(material));
        let requirement = RequiredEncryption { encryption: Encryption::Tenant, key };
        assert_eq!(
            RequiredEncryption::try_from(v1::RequiredEncryption::from(requirement.clone())),
            Ok(requirement)
        );
        let params = EncryptionParams { key: DomainKeyId::from_random(6), needle: NeedleKey(7) };
        assert_eq!(codec("c", 0x41, Some(params.into())).map(Codec::encryption_params), Ok(Some(params)));
        assert!(codec("c", 1, Some(params.into())).is_err() && codec("c", 0x41, None).is_err());
    }
}
