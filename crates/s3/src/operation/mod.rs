//! Decides which operation a request is. A request that asks for anything unknown is refused, because it
//! would otherwise be taken for the plain operation with the same method.

mod query;

use hay_common::error::Failure;
use hay_metadata::s3::{ErrorFields, S3Code, STANDARD_CLASS, SettingKind};
use http::header::IF_UNMODIFIED_SINCE;
use http::{HeaderMap, Method};

use self::query::{BUCKET_SETTINGS, OBJECT_SETTINGS, find, selector};
use crate::address::Address;
use crate::documents::lock;
use crate::headers::text_of;
use crate::minio;
use crate::params::Params;
use crate::unsupported::unsupported;

pub use query::parse_query;

/// A supported operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    ListBuckets,
    CreateBucket,
    DeleteBucket,
    HeadBucket,
    GetBucketLocation,
    GetBucketPolicyStatus,
    GetSetting(SettingKind),
    PutSetting(SettingKind),
    DeleteSetting(SettingKind),
    ListObjects,
    ListObjectsV2,
    ListObjectVersions,
    ListMultipartUploads,
    DeleteObjects,
    PostObject,
    PutObject,
    CopyObject,
    /// Also HeadObject.
    GetObject,
    GetObjectAttributes,
    DeleteObject,
    GetObjectSetting(ObjectSetting),
    PutObjectSetting(ObjectSetting),
    DeleteObjectTagging,
    CreateMultipartUpload,
    UploadPart,
    UploadPartCopy,
    CompleteMultipartUpload,
    AbortMultipartUpload,
    ListParts,
}

/// A setting of an object that has operations of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectSetting {
    Tags,
    Acl,
    Retention,
    LegalHold,
}

/// Headers that promise something that Haystore does not provide.
const UNSUPPORTED_HEADERS: [&str; 5] = [
    "x-amz-if-match-initiated-time",
    "x-amz-mfa",
    "x-amz-rename-source",
    "x-amz-website-redirect-location",
    "x-amz-write-offset-bytes",
];

/// The storage classes that an object can have. They are only labels.
pub const STORAGE_CLASSES: [&str; 6] =
    [STANDARD_CLASS, "REDUCED_REDUNDANCY", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"];
/// The storage classes whose objects must be restored before a read.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

impl Operation {
    /// Selects the operation.
    ///
    /// # Errors
    /// `NotImplemented` or `MethodNotAllowed`.
    pub fn of(
        method: &Method,
        address: &Address,
        params: &Params,
        headers: &HeaderMap,
    ) -> Result<Self, Failure> {
        check_headers(headers)?;
        minio::check_headers(headers, address)?;
        if !method.is_safe() && headers.contains_key(IF_UNMODIFIED_SINCE) {
            return unsupported_header(IF_UNMODIFIED_SINCE.as_str());
        }
        let selector = selector(method, params, headers)?;
        let operation = match (address.bucket.is_empty(), address.key.is_empty()) {
            (true, _) => (method == Method::GET && selector.is_empty()).then_some(Self::ListBuckets),
            (false, true) => on_bucket(method.as_str(), selector),
            (false, false) => on_object(method.as_str(), selector, headers.contains_key("x-amz-copy-source")),
        };
        match operation {
            Some(Self::PutObject | Self::CopyObject)
                if params.has("partNumber") || params.has("versionId") =>
            {
                S3Code::InvalidArgument
                    .fail("a PUT takes no versionId, and takes partNumber only with uploadId")
            }
            Some(operation) => Ok(operation),
            None if selector.is_empty() => {
                S3Code::MethodNotAllowed.fail(format_args!("{method} is not allowed for this resource"))
            }
            None => unsupported(format_args!("{method} with the query parameter {selector:?}")),
        }
    }

    /// Whether the request's body is an object's data, which the client may send at its own pace.
    pub fn is_upload(self) -> bool {
        matches!(self, Self::PutObject | Self::UploadPart | Self::PostObject)
    }
}

fn on_bucket(method: &str, selector: &str) -> Option<Operation> {
    use SettingKind::{Acl, Lock, Notifications, Versioning};
    Some(match (method, selector, find(&BUCKET_SETTINGS, selector)) {
        ("GET", _, Some(kind)) => Operation::GetSetting(kind),
        ("PUT", _, Some(kind)) => Operation::PutSetting(kind),
        ("DELETE", _, Some(kind)) if !matches!(kind, Versioning | Acl | Lock | Notifications) => {
            Operation::DeleteSetting(kind)
        }
        ("PUT", "", _) => Operation::CreateBucket,
        ("DELETE", "", _) => Operation::DeleteBucket,
        ("HEAD", "", _) => Operation::HeadBucket,
        ("GET", "location", _) => Operation::GetBucketLocation,
        ("GET", "policyStatus", _) => Operation::GetBucketPolicyStatus,
        ("GET", "", _) => Operation::ListObjects,
        ("GET", "list-type", _) => Operation::ListObjectsV2,
        ("GET", "versions", _) => Operation::ListObjectVersions,
        ("GET", "uploads", _) => Operation::ListMultipartUploads,
        ("POST", "delete", _) => Operation::DeleteObjects,
        ("POST", "", _) => Operation::PostObject,
        _ => return None,
    })
}

fn on_object(method: &str, selector: &str, has_source: bool) -> Option<Operation> {
    Some(match (method, selector, find(&OBJECT_SETTINGS, selector)) {
        ("GET", _, Some(setting)) => Operation::GetObjectSetting(setting),
        ("PUT", _, Some(setting)) => Operation::PutObjectSetting(setting),
        ("DELETE", "tagging", _) => Operation::DeleteObjectTagging,
        ("GET" | "HEAD", "", _) => Operation::GetObject,
        ("GET", "attributes", _) => Operation::GetObjectAttributes,
        ("PUT", "", _) if has_source => Operation::CopyObject,
        ("PUT", "", _) => Operation::PutObject,
        ("DELETE", "", _) => Operation::DeleteObject,
        ("POST", "uploads", _) => Operation::CreateMultipartUpload,
        ("PUT", "uploadId", _) if has_source => Operation::UploadPartCopy,
        ("PUT", "uploadId", _) => Operation::UploadPart,
        ("POST", "uploadId", _) => Operation::CompleteMultipartUpload,
        ("DELETE", "uploadId", _) => Operation::AbortMultipartUpload,
        ("GET", "uploadId", _) => Operation::ListParts,
        _ => return None,
    })
}

/// Refuses headers, or the fields of a form, that ask for an unsupported feature.
pub fn check_headers(headers: &HeaderMap) -> Result<(), Failure> {
    for (name, value) in headers {
        if UNSUPPORTED_HEADERS.contains(&name.as_str()) || lock::is_unsupported_header(name.as_str(), value) {
            return unsupported_header(name.as_str());
        }
        if name == "x-amz-storage-class" && !STORAGE_CLASSES.contains(&text_of(value)) {
            let (class, known) = (text_of(value), STORAGE_CLASSES.join(", "));
            let code = if ARCHIVE_CLASSES.contains(&class) {
                S3Code::NotImplemented
            } else {
                S3Code::InvalidStorageClass
            };
            let failure =
                code.failure(format_args!("storage class {class:?} is not supported; use one of {known}"));
            return Err(failure.with("StorageClassRequested", class));
        }
    }
    Ok(())
}

fn unsupported_header<T>(name: &str) -> Result<T, Failure> {
    unsupported(format_args!("the header {name:.64}"))
        .map_err(|failure| failure.with("Header", format_args!("{name:.64}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(request: &str) -> Result<Operation, S3Code> {
        let (method, target) = request.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let method = method.parse().unwrap();
        let address = Address::parse("h", path, &[]).unwrap();
        let operation = parse_query(&method, &address, query)
            .and_then(|params| Operation::of(&method, &address, &params, &HeaderMap::new()));
        operation.map_err(|failure| S3Code::of(&failure).0)
    }

    #[test]
    fn unknown_selector_is_never_taken_for_the_plain_operation() {
        for request in [
            "GET /b?website",
            "GET /b?analytics&id=1",
            "PUT /b?logging",
            "PUT /b/k?future=1",
            "DELETE /b?versioning",
            "DELETE /b/k?acl",
            "POST /b/k?select&select-type=2",
            "GET /b?acl&policy",
            "GET /b?future",
            "GET /b/k?torrent=1",
            "GET /?events=a&events=b&suffix=",
        ] {
            assert_eq!(route(request), Err(S3Code::NotImplemented), "{request}");
        }
        assert_eq!(route("PUT /b/k?partNumber=1"), Err(S3Code::InvalidArgument));
        assert_eq!(route("PATCH /b/k"), Err(S3Code::MethodNotAllowed));
    }

    #[test]
    fn modifiers_do_not_select_an_operation() {
        assert_eq!(route("GET /b/?list-type=2&prefix=&delimiter="), Ok(Operation::ListObjectsV2));
        assert_eq!(route("GET /b/k?v=7&X-Amz-Date=1&response-expires=0"), Ok(Operation::GetObject));
        assert_eq!(route("PUT /b/k?partNumber=1&uploadId=2&x-id=UploadPart"), Ok(Operation::UploadPart));
    }
}
