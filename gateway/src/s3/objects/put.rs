//! PutObject, and the headers that all writes share.

use std::sync::Arc;

use hay_cluster_client::filer::NewIds;
use hay_cluster_client::filer::s3::{
    NewObject, ObjectSettings, S3Code, S3Read, WriteCheck, WriteCondition, WriteTarget, Written,
};
use hay_common::error::Failure;
use hay_s3::{checksum, headers};
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::encryption::requested_encryption;
use super::store::{Stored, store_object};
use crate::message::reply;
use crate::message::reply::Reply;
use crate::s3::payload::Payload;
use crate::s3::request::S3Request;

pub(crate) async fn put_object(request: &Arc<S3Request>, payload: Payload) -> Result<Reply, Failure> {
    let is_framed = [CONTENT_LENGTH, TRANSFER_ENCODING].iter().any(|name| request.headers.contains_key(name));
    if !is_framed && payload.declared_length() == Some(0) {
        // The client may intend the rest of the connection as the body, so do not store an empty object.
        return S3Code::MissingContentLength.fail("send Content-Length, even if it is 0");
    }
    let condition = headers::write_condition(&request.headers)?;
    let settings = match new_settings(request) {
        Ok(settings) => settings,
        Err(invalid) => return Err(Box::pin(denial(request)).await.unwrap_or(invalid)),
    };
    let object = new_object(request, request.key.clone(), settings, condition);
    Ok(store_object(request, object, payload).await?.reply(request))
}

/// Returns the error if the caller may not write the object. It takes precedence over an invalid header,
/// because a policy can deny a request for the value of that header.
async fn denial(request: &S3Request) -> Option<Failure> {
    let target = WriteTarget { key: request.key.clone(), upload: None, wants_encryption: false };
    let check = request.query::<WriteCheck>(S3Read::CheckWrite { target, object: None, size: Some(0) }).await;
    check.err().filter(|failure| S3Code::of(failure).0 == S3Code::AccessDenied)
}

/// Parses the settings of a new object or upload, including its encryption.
pub(crate) fn new_settings(request: &S3Request) -> Result<ObjectSettings, Failure> {
    Ok(ObjectSettings {
        encryption: requested_encryption(request)?,
        ..headers::object_settings(&request.headers)?
    })
}

/// Describes a write, with new random ids.
pub(crate) fn new_object(
    request: &S3Request,
    key: String,
    settings: ObjectSettings,
    condition: WriteCondition,
) -> NewObject {
    let ids = NewIds::generate(request.app.deps.random.as_ref());
    NewObject { key, settings, condition, entry_id: ids.entry, directory_seed: ids.directories }
}

/// Adds the version and the encryption of a committed write.
pub(crate) fn written_headers(request: &S3Request, written: &Written, response: &mut HeaderMap) {
    headers::put_version(response, written.version);
    if written.is_encrypted {
        headers::put_server_encryption(response);
    }
    headers::echo_customer_key(&request.headers, response);
}

impl Stored {
    /// Builds the response of PutObject or UploadPart.
    pub(crate) fn reply(&self, request: &S3Request) -> Reply {
        let mut reply = reply::empty(StatusCode::OK);
        let response = reply.headers_mut();
        headers::put_etag(response, &self.digests.etag);
        if let Some(checksum) = &self.digests.checksum {
            checksum::write_headers(response, checksum);
        }
        written_headers(request, &self.written, response);
        // An empty body gets no `100 Continue`, after which botocore misreads the connection's next response.
        let is_empty = || request.headers.get(CONTENT_LENGTH).is_some_and(|length| length == "0");
        if request.headers.contains_key(EXPECT) && is_empty() {
            response.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        reply
    }
}
