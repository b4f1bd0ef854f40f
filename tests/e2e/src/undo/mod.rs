//! The trash and snapshots, through `hay` and the native API. `tests/system/test_undo.py` covers S3 and versions.

mod access;
mod commands;
mod directories;
mod faults;

use reqwest::Method;
use serde_json::Value;

use crate::harness::{Api, CommandOutput, Response, Server, hay};

/// The holder of a token.
struct Caller {
    url: String,
    api: Api,
}

impl Caller {
    fn admin(server: &Server) -> Self {
        Self { url: server.url(), api: server.api() }
    }

    /// Creates a tenant whose trash is on.
    fn tenant(&self, name: &str) -> Self {
        self.run(&format!("tenant create {name} --trash 1d")).ok();
        self.key(&format!("{name} main"))
    }

    fn key(&self, arguments: &str) -> Self {
        let token = self.run(&format!("key create {arguments}")).ok().text();
        Self { url: self.url.clone(), api: self.api.with_token(Some(token.trim())) }
    }

    fn run(&self, line: &str) -> CommandOutput {
        let words: Vec<&str> = line.split(' ').collect();
        hay(&words, &[("HAY_SERVER", &self.url), ("HAY_TOKEN", self.api.token().unwrap())])
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).ok().json()
    }

    /// One field of each trash item at `path`.
    #[track_caller]
    fn trash(&self, path: &str, field: &str) -> Vec<String> {
        let list = self.json(&format!("trash list {path}"));
        let text = |item: &Value| item[field].to_string().trim_matches('"').to_owned();
        list["items"].as_array().unwrap().iter().map(text).collect()
    }

    async fn post(&self, route: &str, body: Value) -> Response {
        self.api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_string()).await
    }

    /// Stores files whose content is their path.
    async fn put_all(&self, paths: &[&str]) {
        for path in paths {
            self.api.put(path, path.to_string()).await.ok();
        }
    }

    async fn text(&self, path: &str) -> String {
        self.api.get(path).await.ok().text()
    }
}
