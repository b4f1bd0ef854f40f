//! Resumable uploads by numbered chunks, by tus and by the IETF draft protocol.

mod chunked;
mod commands;
mod crashes;
mod ietf;
mod interrupted;
mod killed;
mod limits;
mod many_chunks;
mod page;
mod refused;
mod sequential;
mod tus;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Response, hay, shared_server};

const MIB: usize = 1 << 20;

/// Creates a tenant on the shared server and returns an API client with a writable key.
pub(crate) fn tenant(name: &str) -> Api {
    let server = shared_server();
    let admin = server.credentials();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
    run(&["tenant", "create", name]);
    let token = run(&["key", "create", name, "first"]);
    server.api().with_token(Some(token.trim()))
}

fn run(api: &Api, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_SERVER", &shared_server().url()), ("HAY_TOKEN", api.token().unwrap())])
}

async fn init(api: &Api, request: &Value) -> Response {
    api.send(Method::POST, "/api/nfs/upload/init", &[], request.to_string()).await
}

/// Starts an upload with chunks of `chunk` bytes and returns its id.
pub(crate) async fn begin(api: &Api, path: &str, size: usize, chunk: usize) -> String {
    let started =
        init(api, &json!({ "path": path, "total_size": size, "chunk_size": chunk })).await.ok().json();
    assert_eq!(started["chunk_count"], size.div_ceil(chunk), "{started}");
    started["upload_id"].as_str().unwrap().to_owned()
}

pub(crate) async fn send(api: &Api, id: &str, number: usize, bytes: &[u8]) -> Response {
    let path = format!("/api/nfs/upload/{id}/chunk/{number}");
    api.send(Method::PUT, &path, &[], bytes.to_vec()).await
}

pub(crate) async fn complete(api: &Api, id: &str) -> Response {
    api.send(Method::POST, &format!("/api/nfs/upload/{id}/complete"), &[], "").await
}

async fn upload_status(api: &Api, id: &str) -> Response {
    api.send(Method::GET, &format!("/api/nfs/upload/{id}"), &[], "").await
}

async fn abort(api: &Api, id: &str) -> Response {
    api.send(Method::DELETE, &format!("/api/nfs/upload/{id}"), &[], "").await
}
