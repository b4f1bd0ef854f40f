//! The responses common to all routes that write a file.

use hay_cluster_client::filer::Put;
use http::{HeaderName, HeaderValue, StatusCode};

use crate::message::reply;
use crate::message::reply::entry::{entry_json, validators};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::operations::store::StoreError;

pub(super) const UPLOAD_OFFSET: HeaderName = HeaderName::from_static("upload-offset");
pub(super) const UPLOAD_LENGTH: HeaderName = HeaderName::from_static("upload-length");

/// Returns the status and entry of a write. The entry has the requested path, even if a link was followed.
pub(super) fn describe_write(mut put: Put, path: &TreePath) -> (StatusCode, hay_api::Entry) {
    if put.entry.path != path.as_str() {
        path.as_str().clone_into(&mut put.entry.path);
    }
    let status = if put.created { StatusCode::CREATED } else { StatusCode::OK };
    (status, entry_json(put.entry, &path.tree_prefix()))
}

/// Builds the success response.
pub(super) fn written_entry(put: Put, path: &TreePath) -> Reply {
    let (hash, modified_ms) = (put.entry.content_hash, put.entry.modified_ms);
    let (status, entry) = describe_write(put, path);
    let mut reply = reply::json(status, &entry);
    validators(hash, modified_ms, reply.headers_mut());
    reply
}

impl From<StoreError> for HttpError {
    fn from(StoreError { failure, stream_abandoned, upload_offset }: StoreError) -> Self {
        let error = if stream_abandoned { Self::from(failure).closing() } else { failure.into() };
        match upload_offset {
            Some(offset) => error.with_header(UPLOAD_OFFSET, HeaderValue::from(offset)),
            None => error,
        }
    }
}
