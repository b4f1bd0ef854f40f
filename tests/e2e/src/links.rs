//! Links between tenants' trees, tested on the shared server.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Api, Pattern, Ran, hay, seed, shared_server};

/// Creates a tenant and returns an API client with a writable key.
fn tenant(name: &str) -> Api {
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

async fn link(api: &Api, wanted: &Value) -> Answer {
    api.send(Method::POST, "/api/nfs/symlinks", &[], wanted.to_string()).await
}

async fn usage(api: &Api) -> Value {
    api.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json()
}

#[tokio::test]
async fn links_lead_to_what_another_tenant_opens_until_it_closes_it() {
    let _server = shared_server();
    let (owner, friend, stranger) = (tenant("links-B"), tenant("links-A"), tenant("links-C"));
    owner.put_with("shared/report.pdf", &[("content-type", "application/pdf")], "first").await.ok();
    friend.put("external/own", "x").await.ok();
    // The request from the requirements: create the link in a folder where the other tenant grants write
    // access.
    let wanted = json!({
        "source": "/tenant:links-B/shared/report.pdf",
        "target": "/tenant:links-A/external/partner-report.pdf",
        "permissions": ["viewer"],
    });
    link(&owner, &wanted).await.refused(404, "not_found");
    run(&friend, &["permission", "grant", "/external", "--to", "links-B", "--permission", "editor"]).ok();
    let made = link(&owner, &wanted).await;
    assert_eq!(made.status, 201, "{}", made.text());
    assert_eq!(made.json()["permissions"], wanted["permissions"]);
    link(&owner, &wanted).await.refused(409, "already_exists");

    let (path, real) = ("external/partner-report.pdf", "tenant:links-B/shared/report.pdf");
    let read = friend.get(path).await.ok();
    assert_eq!((read.text().as_str(), read.header("content-type")), ("first", Some("application/pdf")));
    assert_eq!(
        (read.header("x-haystore-link"), read.etag()),
        (Some(real), owner.get("shared/report.pdf").await.etag())
    );
    assert_eq!(friend.get_with(path, &[("range", "bytes=1-2")]).await.ok().body, "ir");
    assert_eq!(friend.get_with(path, &[("if-none-match", &read.etag())]).await.status, 304);
    assert_eq!(friend.head(path).await.ok().header("content-length"), Some("5"));
    let listed = friend.list_page("external", "").await.ok().json();
    let shown = listed["entries"].as_array().unwrap().iter().find(|entry| entry["path"] == path).unwrap();
    assert_eq!((&shown["type"], &shown["target"]), (&json!("symlink"), &json!(real)));
    let used = usage(&friend).await;
    assert_eq!((&used["logical_bytes"], &used["files"]), (&json!(1), &json!(2)), "its name alone counts");

    let told = run(&owner, &["audit", "list", "--json", "--path", "shared/report.pdf"]).ok().text();
    assert!(told.contains("\"read\""), "who reads by a link is told like any guest: {told}");

    // Access to the folder that holds the link gives no access to its target.
    run(&friend, &["permission", "grant", "/external", "--to", "links-C"]).ok();
    stranger.get(&format!("tenant:links-A/{path}")).await.refused(404, "not_found");
    // A link is not a copy: writes go to the target and need permission there.
    friend.put(path, "mine").await.refused(403, "forbidden");
    owner.put("shared/report.pdf", "second").await.ok();
    assert_eq!(friend.get(path).await.ok().body, "second");

    let revoke = ["permission", "revoke", "/shared/report.pdf", "--to", "links-A"];
    run(&owner, &revoke).ok();
    friend.get(path).await.refused(410, "link_revoked");
    assert_eq!(friend.head(path).await.status, 410);
    run(&owner, &["permission", "grant", "/shared", "--to", "links-A"]).ok();
    assert_eq!(friend.get(path).await.ok().body, "second");
    owner.delete("shared/report.pdf").await.ok();
    friend.get(path).await.refused(410, "link_dangling");
    run(&friend, &["rm", &format!("/{path}")]).ok();
    friend.get(path).await.refused(404, "not_found");
}

#[tokio::test]
async fn links_to_a_folder_take_what_is_stored_there() {
    let _server = shared_server();
    let (owner, friend) = (tenant("links-inbox"), tenant("links-sender"));
    owner.put("inbox/deep/there", "there").await.ok();
    run(&owner, &["permission", "grant", "/inbox", "--to", "links-sender", "--permission", "editor"]).ok();
    let made =
        run(&friend, &["link", "/tenant:links-inbox/inbox", "/out/inbox", "--permission", "editor"]).ok();
    assert_eq!(made.text().trim(), "/out/inbox leads to /tenant:links-inbox/inbox");
    assert_eq!(friend.get("out/inbox/deep/there").await.ok().body, "there");
    assert_eq!(run(&friend, &["ls", "/out/inbox"]).ok().text().trim(), "deep/");
    assert!(run(&friend, &["ls", "-l", "/out"]).ok().text().contains("inbox -> /tenant:links-inbox/inbox/"));

    // Write a large file, a small one twice with the same idempotency key, and a directory.
    let large = Pattern::new(seed(), 20 << 20);
    let stored = friend.put("out/inbox/new/large", large.bytes()).await.ok().json();
    assert_eq!(stored["path"], "out/inbox/new/large");
    let once = [("idempotency-key", "links-once")];
    for _ in 0..2 {
        assert_eq!(friend.put_with("out/inbox/small", &once, "small").await.status, 201);
    }
    friend.put("out/inbox/empty/", "").await.ok();
    assert!(large.is(&owner.get("inbox/new/large").await.ok().body));
    assert!(large.is(&friend.get("out/inbox/new/large").await.ok().body));
    assert_eq!(owner.get("inbox/small").await.ok().body, "small");
    assert_eq!(owner.head("inbox/empty/").await.status, 200);
    assert_eq!(usage(&friend).await["logical_bytes"], 0, "it is on the account of whose folder it is");

    // Deletes do not follow links; they need the real path.
    friend.delete("out/inbox/small").await.refused(409, "is_link");
    let refused = friend.send(Method::DELETE, "/api/nfs/files/out/inbox/?recursive=true", &[], "").await;
    refused.refused(409, "is_link");
    let fetched = tempfile::tempdir().unwrap();
    let fetched = fetched.path().to_str().unwrap();
    assert!(run(&friend, &["get", "-r", "/out", fetched]).ok().text().contains("1 symlink skipped"));
    run(&friend, &["rm", "-r", "--yes", "/out"]).ok();
    assert_eq!(owner.get("inbox/small").await.ok().body, "small");
}
