//! The settings of the bucket from which a store was restored, as its metadata keeps them.
//!
//! They are the URL, endpoint, region and source of credentials, in postcard. The addressing follows unless it is the
//! default; releases without it ignore trailing bytes. The storage class is left out, because reads do not need it.

use hay_bucket::{Addressing, BucketConfig};
use hay_common::prefixed::encode_after;

use crate::error::OffsiteError;

pub fn encode_settings(config: &BucketConfig) -> Result<Vec<u8>, OffsiteError> {
    let BucketConfig { url, endpoint, region, credentials, addressing, .. } = config;
    let bytes = postcard::to_vec(&(url, endpoint, region, credentials));
    match addressing {
        Addressing::Path => bytes,
        Addressing::Virtual => bytes.and_then(|bytes| encode_after(bytes, addressing)),
    }
    .map_err(OffsiteError::other)
}

pub fn decode_settings(bytes: &[u8]) -> Result<BucketConfig, OffsiteError> {
    let (fields, rest) = postcard::take_from_bytes(bytes).map_err(OffsiteError::other)?;
    let (url, endpoint, region, credentials) = fields;
    let addressing = match rest {
        [] => Addressing::Path,
        _ => postcard::from_bytes(rest).map_err(OffsiteError::other)?,
    };
    Ok(BucketConfig { url, endpoint, region, credentials, addressing, storage_class: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addressing_extends_the_released_bytes() {
        let path = BucketConfig { url: "s3://b".to_owned(), ..BucketConfig::default() };
        let hosted = BucketConfig { addressing: Addressing::Virtual, ..path.clone() };
        for (config, bytes) in [(path, &b"\x06s3://b\0\0\0"[..]), (hosted, &b"\x06s3://b\0\0\0\x01"[..])] {
            assert_eq!(encode_settings(&config).unwrap(), bytes);
            assert_eq!(decode_settings(bytes).unwrap(), config);
        }
    }
}
