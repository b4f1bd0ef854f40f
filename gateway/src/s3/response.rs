//! Builds S3 responses.

use std::fmt::Display;

use hay_cluster_client::filer::s3::{S3Code, VersionId};
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_rpc::request_id;
use hay_s3::headers::put_text;
use hay_s3::xml::XmlWriter;
use http::header::{CONNECTION, RETRY_AFTER};
use http::{HeaderValue, StatusCode};

use crate::admission::Admission;
use crate::message::reply::{Reply, text};

/// Builds a 200 response with an XML document.
pub(super) fn xml(document: String) -> Reply {
    text(StatusCode::OK, "application/xml", document)
}

/// Sets a header, unless the value is not valid in one. `name` must be lower-case.
pub(super) fn set_header(reply: &mut Reply, name: &'static str, value: impl Display) {
    put_text(reply.headers_mut(), name, &value.to_string());
}

/// Sets `x-amz-version-id`, if there is a version.
pub(super) fn set_version(reply: &mut Reply, version: Option<VersionId>) {
    if let Some(version) = version {
        set_header(reply, "x-amz-version-id", version);
    }
}

/// Builds an error response. A handler calls this itself only to add headers.
pub(super) fn error(failure: &Failure) -> Reply {
    let (code, message) = S3Code::of(failure);
    Admission::current().notes.lock().fail(code.as_str(), code.http_status(), failure);
    let document = XmlWriter::with_attributes("Error", "", |xml| {
        xml.field("Code", code.as_str());
        xml.field("Message", message);
        hay_cluster_client::filer::s3::ErrorFields::fields(failure)
            .for_each(|(name, value)| xml.field(name, value));
        xml.optional("RequestId", request_id());
    });
    let mut reply = xml(document);
    *reply.status_mut() =
        StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if failure.code.remedy() == Remedy::RetryLater {
        reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    // Any other unread body is drained, so that a client that is still sending sees this response.
    if failure.code == ErrorCode::TooSlow {
        reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    reply
}
