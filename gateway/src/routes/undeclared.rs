//! Refuses the query parameters and bodies that an endpoint does not declare. Ignoring them would turn
//! a request for a dry run, or for a narrower token, into something that the caller did not want.
//!
//! A declared JSON body refuses unknown fields through its type, which has `deny_unknown_fields`.

use std::time::Duration;

use hay_api::BodyType;
use hay_common::error::Failure;
use http_body::Body;
use http_body_util::BodyExt;
use serde_json::{Map, Value};

use super::table::Operation;
use crate::limits::UNEXPECTED_BODY_BYTES_MAX;
use crate::message::request::invalid_argument;
use crate::message::unread::RequestBody;

/// How many characters of an unknown name an error repeats.
const NAME_CHARS_MAX: usize = 40;

/// Checks the names in a query string.
///
/// # Errors
/// Returns `invalid_argument` for the first name that the operation does not declare.
pub(super) fn check_query(operation: &Operation, query: Option<&str>) -> Result<(), Failure> {
    let Some(query) = query.filter(|_| !operation.is_lenient) else { return Ok(()) };
    let declared = || operation.query.iter().map(|parameter| parameter.name);
    let mut names = form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name);
    let Some(unknown) = names.find(|name| !declared().any(|known| *name == known)) else {
        return Ok(());
    };
    let unknown: String = unknown.chars().take(NAME_CHARS_MAX).collect();
    let accepted = match declared().collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "no query parameters".to_owned(),
        names => format!("only {names}"),
    };
    Err(invalid_argument(format!(
        "unknown parameter {unknown:?}; {} takes {accepted}",
        route_name(operation)
    )))
}

/// Whether a body may follow although the operation takes none. [`check_body`] then decides.
pub(super) fn may_have_body(operation: &Operation, body: &RequestBody) -> bool {
    matches!(operation.body_type, BodyType::Empty) && !operation.is_lenient && !body.is_end_stream()
}

/// Reads the body of an operation that takes none. The headers do not suffice, because a streamed body may
/// turn out to be empty.
///
/// # Errors
/// Returns `invalid_argument` unless the body ends within `timeout` and asks for nothing.
pub(super) async fn check_body(
    operation: &Operation,
    body: &mut RequestBody,
    timeout: Duration,
) -> Result<(), Failure> {
    if let Ok(Some(bytes)) = tokio::time::timeout(timeout, read_short(body)).await
        && is_blank(&bytes)
    {
        return Ok(());
    }
    Err(invalid_argument(format!("{} takes no body; send the request without one", route_name(operation))))
}

/// Returns `None` if the body is too long to be blank, or breaks off.
async fn read_short(body: &mut RequestBody) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > UNEXPECTED_BODY_BYTES_MAX {
            return None;
        }
        bytes.extend_from_slice(&data);
    }
    Some(bytes)
}

/// Many HTTP libraries send `{}` or `null` when a program gives them no data.
fn is_blank(body: &[u8]) -> bool {
    let fields = serde_json::from_slice::<Option<Map<String, Value>>>(body);
    body.trim_ascii().is_empty() || fields.is_ok_and(|fields| fields.unwrap_or_default().is_empty())
}

fn route_name(operation: &Operation) -> String {
    format!("{} {}", operation.method, operation.path.replace('*', ""))
}
