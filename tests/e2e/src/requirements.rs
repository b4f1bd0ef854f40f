//! The examples from the requirements, verbatim: the calls of the HTTP API, and the settings of the indexes.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, Pattern, Server, StartOptions, hay, seed};

/// Creates a tenant and returns an API client with its key.
fn tenant(server: &Server, name: &str) -> Api {
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok();
    run(&["tenant", "create", name]);
    let token = run(&["key", "create", name, "first"]).text();
    server.api().with_token(Some(token.trim()))
}

async fn post(api: &Api, route: &str, body: &str) -> Value {
    let response = api.send(Method::POST, &format!("/api/nfs/{route}"), &[], body.to_owned()).await;
    assert_eq!(response.status, 201, "{route}: {}", response.text());
    response.json()
}

/// Removes and returns a field that differs in each run.
fn remove_field(value: &mut Value, field: &str) -> String {
    value.as_object_mut().unwrap().remove(field).unwrap().as_str().unwrap().to_owned()
}

#[tokio::test]
async fn requirements_sharing_examples_work_verbatim() {
    // Use a private server, because the tenant names also come from the requirements.
    let server = Server::start();
    let [a, b, _] = ["A", "B", "C"].map(|name| tenant(&server, name));
    b.put("shared/report.pdf", "a report").await.ok();
    b.put("files/data.csv", "1,2").await.ok();
    a.put("external/there", "").await.ok();
    // A lets B create a link in this folder.
    let grant = r#"{"path":"/external","permission":"editor","to":"tenant:B"}"#;
    post(&a, "permissions", grant).await;

    // create_symlink(source=…, target=…, permissions=["viewer"])
    let link = r#"{
        "source": "/tenant:B/shared/report.pdf",
        "target": "/tenant:A/external/partner-report.pdf",
        "permissions": ["viewer"]
    }"#;
    let created = json!({
        "source": "tenant:B/shared/report.pdf",
        "target": "tenant:A/external/partner-report.pdf",
        "permissions": ["viewer"],
        "type": "symlink",
    });
    assert_eq!(post(&b, "symlinks", link).await, created);
    assert_eq!(a.get("external/partner-report.pdf").await.ok().body, "a report");
    assert_eq!(a.get("tenant:A/external/partner-report.pdf").await.ok().body, "a report");

    // create_share(path=…, expires_at="2025-12-31", allowed_tenants=["tenant:A", "tenant:C"]). That date is
    // in the past, so the share has expired.
    let share = r#"{
        "path": "/tenant:B/files/data.csv",
        "expires_at": "2025-12-31",
        "allowed_tenants": ["tenant:A", "tenant:C"]
    }"#;
    let mut created = post(&b, "shares", share).await;
    let expired_ref = remove_field(&mut created, "share_ref");
    for field in ["id", "created"] {
        remove_field(&mut created, field);
    }
    let expected = json!({
        "path": "tenant:B/files/data.csv",
        "expires_at": "2026-01-01T00:00:00.000Z",
        "expired": true,
        "allowed_tenants": ["tenant:A", "tenant:C"],
        "permissions": ["viewer"],
        "max_imports": null,
        "imports": 0,
        "password": false,
        "locked": false,
        "missing": false,
        "on_revoke": "withdraw",
    });
    assert_eq!(created, expected);
    let mut created = post(&b, "shares", &share.replace("2025", "2125")).await;
    let share_ref = remove_field(&mut created, "share_ref");

    // import_shared(share_ref=share_ref, target_path="/tenant:A/imports/data.csv")
    let import = |share_ref: &str| {
        format!(r#"{{"share_ref":"{share_ref}","target_path":"/tenant:A/imports/data.csv"}}"#)
    };
    let refused = a.send(Method::POST, "/api/nfs/imports", &[], import(&expired_ref)).await;
    refused.refused(410, "share_ended");
    let imported = json!({
        "path": "tenant:A/imports/data.csv",
        "type": "file",
        "files": 1,
        "directories": 0,
        "bytes": 3,
        "left_out": 0,
    });
    assert_eq!(post(&a, "imports", &import(&share_ref)).await, imported);
    assert_eq!(a.get("imports/data.csv").await.ok().body, "1,2");
}

#[tokio::test]
async fn requirements_every_index_mode_keeps_files_across_a_kill() {
    for (mode, layout) in
        [("memory", "shared"), ("leveldb", "shared"), ("rocksdb", "shared"), ("rocksdb", "per-tenant")]
    {
        let config = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        std::fs::write(
            &config,
            format!("storage:\n  path_index:\n    mode: {mode}\n    cache_size_mb: 64\n"),
        )
        .unwrap();
        let args = vec![
            format!("--config={}", config.path().display()),
            format!("--path-index-layout={layout}"),
            format!("--needle-index={mode}"),
        ];
        let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
        let files = [("A", 100_000), ("B", 200_000)].map(|(name, len)| (name, Pattern::new(seed(), len)));
        for (name, content) in &files {
            tenant(&server, name).put("same/path", content.bytes()).await.ok();
        }
        server.restart();
        let engine = if layout == "shared" { mode } else { "rocksdb-per-tenant" };
        assert_eq!(server.api().status().await["filer"]["path_index_mode"], engine);
        for (name, content) in &files {
            let response = server.api().get(&format!("tenant:{name}/same/path")).await.ok();
            assert!(content.matches(&response.body), "{name} on {mode}, {layout}");
        }
    }
}
