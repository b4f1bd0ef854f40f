//! The bucket and key that a request addresses.

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str};

/// The bytes that S3 encodes in a URL. They include `+`, which clients would decode as a space.
pub const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The bytes that S3 encodes in a path or a listed key.
pub const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');

/// A decoded bucket and key. Either is empty if the request names none. The filer validates them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Address {
    pub bucket: String,
    pub key: String,
    /// Whether the bucket is named by the host instead of the path.
    pub is_virtual_host: bool,
}

impl Address {
    /// Parses a request's host and path. A host below one of `domains`, which are lower-case, names the
    /// bucket. A key is never normalised.
    pub fn parse(host: &str, path: &str, domains: &[String]) -> Result<Self, Failure> {
        let Some(path) = path.strip_prefix('/') else {
            return S3Code::InvalidURI.fail("the path must start with a slash");
        };
        if let Some(bucket) = bucket_in_host(host, domains) {
            return Ok(Self { bucket, key: decode(path)?, is_virtual_host: true });
        }
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        if bucket.is_empty() && !key.is_empty() {
            return S3Code::InvalidURI.fail("the path has a key but no bucket");
        }
        Ok(Self { bucket: decode(bucket)?, key: decode(key)?, is_virtual_host: false })
    }
}

/// The failure for a name that no bucket can have.
pub fn invalid_bucket_name(name: &str) -> Failure {
    S3Code::InvalidBucketName.failure(format_args!(
        "{name:?} is not a valid bucket name; use 3 to 63 lower-case letters, digits, dots and hyphens"
    ))
}

/// If several domains match, the longest counts.
fn bucket_in_host(host: &str, domains: &[String]) -> Option<String> {
    if domains.is_empty() {
        return None;
    }
    let host = host.split_once(':').map_or(host, |(name, _port)| name).to_ascii_lowercase();
    let prefixes = domains.iter().filter_map(|domain| host.strip_suffix(domain.as_str()));
    let prefix =
        prefixes.filter(|prefix| prefix.is_empty() || prefix.ends_with('.')).min_by_key(|p| p.len())?;
    prefix.strip_suffix('.').filter(|bucket| !bucket.is_empty()).map(str::to_owned)
}

fn decode(text: &str) -> Result<String, Failure> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => S3Code::InvalidURI.fail("the path is not UTF-8 after percent-decoding"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_comes_from_the_host_only_below_a_configured_domain() {
        let domains = ["example.com".to_owned(), "s3.example.com".to_owned()];
        for (host, path, bucket, key) in [
            ("127.0.0.1:9000", "/", "", ""),
            ("s3.example.com", "/b/a+%2B//c/", "b", "a++//c/"),
            ("My.Data.S3.example.com:9000", "/b/k", "my.data", "b/k"),
            ("notexample.com", "/b/k", "b", "k"),
        ] {
            let address = Address::parse(host, path, &domains).unwrap();
            assert_eq!((address.bucket.as_str(), address.key.as_str()), (bucket, key), "{host}{path}");
        }
        for path in ["*", "//k", "/b/%ff"] {
            assert!(Address::parse("h", path, &[]).is_err(), "{path}");
        }
    }
}
