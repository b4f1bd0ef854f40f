//! Resumable uploads by numbered chunks, by tus and by the IETF draft protocol.

mod commands;
mod cut;
mod deaths;
mod in_order;
mod killed;
mod limits;
mod many;
mod page;
mod partial;
mod pieces;
mod refused;
mod tus;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Api, Ran, hay, shared_server};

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

fn run(api: &Api, args: &[&str]) -> Ran {
    hay(args, &[("HAY_SERVER", &shared_server().url()), ("HAY_TOKEN", api.token().unwrap())])
}

async fn init(api: &Api, wanted: &Value) -> Answer {
    api.send(Method::POST, "/api/nfs/upload/init", &[], wanted.to_string()).await
}

/// Starts an upload with chunks of `chunk` bytes and returns its id.
pub(crate) async fn begin(api: &Api, path: &str, (size, chunk): (usize, usize)) -> String {
    let begun =
        init(api, &json!({ "path": path, "total_size": size, "chunk_size": chunk })).await.ok().json();
    assert_eq!(begun["chunk_count"], size.div_ceil(chunk), "{begun}");
    begun["upload_id"].as_str().unwrap().to_owned()
}

pub(crate) async fn send(api: &Api, id: &str, number: usize, bytes: &[u8]) -> Answer {
    let path = format!("/api/nfs/upload/{id}/chunk/{number}");
    api.send(Method::PUT, &path, &[], bytes.to_vec()).await
}

pub(crate) async fn complete(api: &Api, id: &str) -> Answer {
    api.send(Method::POST, &format!("/api/nfs/upload/{id}/complete"), &[], "").await
}

async fn told(api: &Api, id: &str) -> Answer {
    api.send(Method::GET, &format!("/api/nfs/upload/{id}"), &[], "").await
}

async fn abort(api: &Api, id: &str) -> Answer {
    api.send(Method::DELETE, &format!("/api/nfs/upload/{id}"), &[], "").await
}
