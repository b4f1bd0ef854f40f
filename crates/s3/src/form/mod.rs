//! Browser uploads: the `multipart/form-data` body of POST Object, and the policy that restricts it.

mod decoder;
mod policy;

use std::collections::BTreeMap;

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use http::{HeaderMap, HeaderName, HeaderValue};

pub use decoder::{FormDecoder, FormEvent};
pub use policy::PostPolicy;

/// The fields that precede a form's file. Names are lower-case.
#[derive(Default, PartialEq, Eq)]
pub struct Form(BTreeMap<String, String>);

impl Form {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// # Errors
    /// Returns `InvalidArgument` if the field is missing.
    pub fn require(&self, name: &str) -> Result<&str, Failure> {
        self.get(name).ok_or_else(|| {
            S3Code::InvalidArgument.failure(format!("the form has no field {name:?}; put it before the file"))
        })
    }

    /// Returns the fields that stand for headers of a PUT, as those headers.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for a field that is not a valid header of a PUT, and `NotImplemented` for one of
    /// MinIO's extensions.
    pub fn to_headers(&self) -> Result<HeaderMap, Failure> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.0 {
            crate::minio::check_header(name, value.as_bytes())?;
            let header = match name.as_str() {
                "acl" => "x-amz-acl",
                "x-amz-algorithm" | "x-amz-credential" | "x-amz-date" | "x-amz-signature" => continue,
                // A policy condition would take the form for a copy.
                "x-amz-copy-source" | "x-amz-metadata-directive" => {
                    return S3Code::InvalidArgument
                        .fail(format_args!("form field {name:?} applies only to a copy; remove it"));
                }
                "cache-control"
                | "content-disposition"
                | "content-encoding"
                | "content-language"
                | "content-md5"
                | "content-type"
                | "expires"
                | "if-match"
                | "if-none-match" => name,
                _ if name.starts_with("x-amz-") => name,
                _ => continue,
            };
            let invalid =
                || S3Code::InvalidArgument.failure(format!("form field {name:?} is not a valid header"));
            let header = HeaderName::try_from(header).map_err(|_| invalid())?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
            headers.try_insert(header, value).map_err(|_| invalid())?;
        }
        Ok(headers)
    }
}
