//! Tests of the HTTP API: which requests are accepted, and which errors the others get.
//!
//! Most tests share one server, each using its own directory.

mod archives;
mod auth;
mod bodies;
mod broken_bodies;
mod browsers;
mod conditions;
mod envelopes;
mod idempotency;
mod idle;
mod limits;
mod listing;
mod openapi;
mod paths;
mod ranges;
mod routes;
mod slow;
mod version_two;

use crate::harness::RawAnswer;

/// Asserts that the response is a JSON error with this status and code, and a message. All errors except HTTP
/// syntax errors have this form.
#[track_caller]
fn is_json_error(answer: &RawAnswer, status: u16, code: &str, of: &str) {
    assert_eq!((answer.status, answer.error_code().as_str()), (status, code), "{of}: {}", answer.text());
    let kind = answer.header("content-type").unwrap_or("");
    assert!(kind.starts_with("application/json"), "{of}: its content type is {kind:?}");
    let body: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    let message = body["error"]["message"].as_str().unwrap_or("");
    assert!(message.len() > 5, "{of}: says only {message:?}");
}

/// The header in which a client declares a body's SHA-256, in hex.
const DIGEST_HEADER: &str = "x-haystore-sha256";
