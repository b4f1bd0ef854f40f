//! Prepares the arguments of a handler from its endpoint's definition.
//!
//! A caller with an invalid token gets 401 instead of a validation error. Before it reads a JSON body, the dispatcher
//! verifies the token and any administrator's or manager's role, so that a caller without them cannot make the gateway
//! wait or buffer. Handlers that stream files or reserve memory for a batch get the validated query and the unread
//! body. Lenient endpoints, such as a download, parse a parameter only when it applies.

use hay_api::{AccessLevel, BodyType};
use hay_cluster_client::filer::Whoami;
use hay_common::error::Failure;

use super::call::Call;
use super::table::{HttpRequest, Operation, ParsedHandler, RawCall};
use crate::message::json;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::{idempotency, path};

pub(super) async fn parse_and_run(
    operation: &Operation,
    handler: ParsedHandler,
    raw: RawCall<'_>,
) -> Result<Reply, HttpError> {
    let RawCall { app, caller, params, query, request: HttpRequest { head, body } } = raw;
    let name = path::decode(params.0)?;
    let key = if operation.takes_idempotency_key() { idempotency::key(&head.headers)? } else { None };
    let call = Call {
        app,
        caller,
        name: &name,
        params,
        query: &query,
        idempotency_key: key.as_deref(),
        head: &head,
    };
    match handler {
        ParsedHandler::Plain(handler) => handler(call).await,
        ParsedHandler::Identified(handler) => {
            // The gateway neither waits for a refused caller's body, nor reports what is wrong with it.
            let identity = identify(operation, call).await?;
            let bytes = match operation.body_type {
                BodyType::Json(_) => json::bytes_up_to(body, operation.json_bytes_max).await?,
                BodyType::Empty | BodyType::Bytes(_) => Vec::new(),
            };
            handler(call, identity, bytes).await
        }
    }
}

/// Verifies the token, and the role of an administrator, provisioner or manager. The filer checks the other
/// access levels when it serves the request.
async fn identify(operation: &Operation, Call { app, caller, .. }: Call<'_>) -> Result<Whoami, Failure> {
    let identity = match operation.access {
        AccessLevel::Administrator => app.administrator(&caller).await?,
        AccessLevel::Manager => app.manager(&caller).await?,
        AccessLevel::KeyManager => app.key_manager(&caller).await?,
        AccessLevel::Provisioner => app.provisioner(&caller).await?,
        _ => app.whoami(&caller).await?,
    };
    if operation.needs_api_key {
        caller.require_api_key()?;
    }
    Ok(identity)
}
