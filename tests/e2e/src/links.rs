//! Links between tenants' trees, tested on the shared server.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Pattern, Response, hay, seed, shared_server};

/// Creates a tenant and returns an API client with a writable key.
fn tenant(name: &str) -> Api {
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

async fn link(api: &Api, request: &Value) -> Response {
    api.send(Method::POST, "/api/nfs/symlinks", &[], request.to_string()).await
}

async fn usage(api: &Api) -> Value {
    api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json()
}

#[tokio::test]
async fn links_resolve_until_access_is_revoked() {
    let _server = shared_server();
    let (owner, partner, outsider) = (tenant("links-B"), tenant("links-A"), tenant("links-C"));
    owner.put_with("shared/report.pdf", &[("content-type", "application/pdf")], "first").await.ok();
    partner.put("external/own", "x").await.ok();
    // The request from the requirements: create the link in a folder where the other tenant grants write
    // access.
    let request = json!({
        "source": "/tenant:links-B/shared/report.pdf",
        "target": "/tenant:links-A/external/partner-report.pdf",
        "permissions": ["viewer"],
    });
    link(&owner, &request).await.refused(404, "not_found");
    run(&partner, &["permission", "grant", "/external", "--to", "links-B", "--permission", "editor"]).ok();
    let created = link(&owner, &request).await;
    assert_eq!(created.status, 201, "{}", created.text());
    assert_eq!(created.json()["permissions"], request["permissions"]);
    link(&owner, &request).await.refused(409, "already_exists");

    let (path, real_path) = ("external/partner-report.pdf", "tenant:links-B/shared/report.pdf");
    let read = partner.get(path).await.ok();
    assert_eq!((read.text().as_str(), read.header("content-type")), ("first", Some("application/pdf")));
    assert_eq!(
        (read.header("x-haystore-link"), read.etag()),
        (Some(real_path), owner.get("shared/report.pdf").await.etag())
    );
    assert_eq!(partner.get_with(path, &[("range", "bytes=1-2")]).await.ok().body, "ir");
    assert_eq!(partner.get_with(path, &[("if-none-match", &read.etag())]).await.status, 304);
    assert_eq!(partner.head(path).await.ok().header("content-length"), Some("5"));
    let listed = partner.list_page("external", "").await.ok().json();
    let link_entry =
        listed["entries"].as_array().unwrap().iter().find(|entry| entry["path"] == path).unwrap();
    assert_eq!((&link_entry["type"], &link_entry["target"]), (&json!("symlink"), &json!(real_path)));
    let partner_usage = usage(&partner).await;
    assert_eq!(
        (&partner_usage["logical_bytes"], &partner_usage["files"]),
        (&json!(1), &json!(2)),
        "a link counts as a file of no size"
    );

    let audit_log = run(&owner, &["audit", "list", "--json", "--path", "shared/report.pdf"]).ok().text();
    assert!(audit_log.contains("\"read\""), "a read through a link must be audited: {audit_log}");

    // Access to the folder that holds the link gives no access to its target.
    run(&partner, &["permission", "grant", "/external", "--to", "links-C"]).ok();
    outsider.get(&format!("tenant:links-A/{path}")).await.refused(404, "not_found");
    // Another tenant made the link, so it is read-only until it is accepted.
    partner.put(path, "mine").await.refused(409, "is_link");
    run(&partner, &["link", "--accept", &format!("/{real_path}"), &format!("/{path}")]).ok();
    // A link is not a copy: writes go to the target and need permission there.
    partner.put(path, "mine").await.refused(403, "forbidden");
    owner.put("shared/report.pdf", "second").await.ok();
    assert_eq!(partner.get(path).await.ok().body, "second");

    let revoke = ["permission", "revoke", "/shared/report.pdf", "--to", "links-A"];
    run(&owner, &revoke).ok();
    partner.get(path).await.refused(410, "link_revoked");
    assert_eq!(partner.head(path).await.status, 410);
    run(&owner, &["permission", "grant", "/shared", "--to", "links-A"]).ok();
    assert_eq!(partner.get(path).await.ok().body, "second");
    owner.delete("shared/report.pdf").await.ok();
    partner.get(path).await.refused(410, "link_dangling");
    run(&partner, &["rm", &format!("/{path}")]).ok();
    partner.get(path).await.refused(404, "not_found");
}

#[tokio::test]
async fn links_to_directory_accept_writes() {
    let _server = shared_server();
    let (owner, partner) = (tenant("links-inbox"), tenant("links-sender"));
    owner.put("inbox/deep/there", "there").await.ok();
    run(&owner, &["permission", "grant", "/inbox", "--to", "links-sender", "--permission", "editor"]).ok();
    let created =
        run(&partner, &["link", "/tenant:links-inbox/inbox", "/out/inbox", "--permission", "editor"]).ok();
    assert_eq!(created.text().trim(), "created link /out/inbox to /tenant:links-inbox/inbox");
    assert_eq!(partner.get("out/inbox/deep/there").await.ok().body, "there");
    assert_eq!(run(&partner, &["ls", "/out/inbox"]).ok().text().trim(), "deep/");
    assert!(run(&partner, &["ls", "-l", "/out"]).ok().text().contains("inbox -> /tenant:links-inbox/inbox/"));

    // Write a large file, a small one twice with the same idempotency key, and a directory.
    let large = Pattern::new(seed(), 20 << 20);
    let stored = partner.put("out/inbox/new/large", large.bytes()).await.ok().json();
    assert_eq!(stored["path"], "out/inbox/new/large");
    let idempotency_key = [("idempotency-key", "links-once")];
    for _ in 0..2 {
        assert_eq!(partner.put_with("out/inbox/small", &idempotency_key, "small").await.status, 201);
    }
    partner.put("out/inbox/empty/", "").await.ok();
    assert!(large.matches(&owner.get("inbox/new/large").await.ok().body));
    assert!(large.matches(&partner.get("out/inbox/new/large").await.ok().body));
    assert_eq!(owner.get("inbox/small").await.ok().body, "small");
    assert_eq!(owner.head("inbox/empty/").await.status, 200);
    assert_eq!(usage(&partner).await["logical_bytes"], 0, "the folder's owner is charged");

    // Deletes do not follow links; they need the real path.
    partner.delete("out/inbox/small").await.refused(409, "is_link");
    let refused = partner.send(Method::DELETE, "/api/nfs/files/out/inbox/?recursive=true", &[], "").await;
    refused.refused(409, "is_link");
    let download_dir = tempfile::tempdir().unwrap();
    let download_dir = download_dir.path().to_str().unwrap();
    assert!(run(&partner, &["get", "-r", "/out", download_dir]).ok().text().contains("1 symlink skipped"));
    run(&partner, &["rm", "-r", "--yes", "/out"]).ok();
    assert_eq!(owner.get("inbox/small").await.ok().body, "small");
}
