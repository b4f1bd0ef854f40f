//! Tenants and their keys, mostly tested on the shared server.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, CommandOutput, Pattern, Server, eventually_async, hay, seed, shared_server};

/// A deleted tenant's data is removed in the background.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Creates a tenant and returns an API client with a writable key.
fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]).ok();
    key(server, name, "first", &[])
}

fn key(server: &Server, tenant: &str, name: &str, more: &[&str]) -> Api {
    let args = [&["key", "create", tenant, name], more].concat();
    let token = run(server, &args).ok().text().trim().to_owned();
    assert!(token.starts_with("hay_") && token.len() == 68, "stdout must hold only the token");
    server.api().with_token(Some(&token))
}

async fn get(api: &Api, path: &str) -> (u16, String) {
    let response = api.send(Method::GET, path, &[], "").await;
    (response.status, response.text())
}

#[tokio::test]
async fn tenants_are_isolated() {
    let server = shared_server();
    let (one, two) = (tenant(&server, "sees-one"), tenant(&server, "sees-two"));
    one.put("dir/same", "of one").await.ok();
    two.put("dir/same", "of two").await.ok();
    one.put("dir/only", "of one").await.ok();
    assert_eq!(one.get("dir/same").await.ok().body, "of one");
    assert_eq!(two.get("dir/same").await.ok().body, "of two");
    two.get("dir/only").await.refused(404, "not_found");
    let listed = two.list_all("", true, 10).await;
    assert_eq!(
        listed,
        [("dir/".to_owned(), "directory".to_owned()), ("dir/same".to_owned(), "file".to_owned())]
    );

    // Responses do not reveal whether another tenant exists, and its files cannot be changed.
    for path in ["tenant:sees-one/dir/same", "tenant:sees-nobody/dir/same"] {
        let refused = two.get(path).await;
        refused.refused(404, "not_found");
        assert_eq!(refused.text(), two.get("tenant:sees-nobody/x").await.text());
        two.put(path, "changed").await.refused(404, "not_found");
        two.delete(path).await.refused(404, "not_found");
        two.list_page(path, "").await.refused(404, "not_found");
    }
    assert_eq!(two.get("tenant:sees-two/dir/same").await.ok().body, "of two");
    assert_eq!(one.get("dir/same").await.ok().body, "of one");

    // A tenant's key cannot administer any tenant, including its own.
    for path in ["tenants", "tenants/sees-two", "keys", "keys?tenant=sees-two", "cluster/status", "volumes"] {
        let (status, text) = get(&two, &format!("/api/nfs/{path}")).await;
        assert!(status == 403 && !text.contains("sees-one"), "{path}: {status} {text}");
    }
    let create = json!({ "name": "sees-more" }).to_string();
    two.send(Method::POST, "/api/nfs/tenants", &[], create).await.refused(403, "forbidden");
    two.send(Method::DELETE, "/api/nfs/keys/first?tenant=sees-two", &[], "").await.refused(403, "forbidden");
}

#[tokio::test]
async fn tenants_trees_are_accessible_to_administrator() {
    let server = shared_server();
    let api = server.api();
    let own = tenant(&server, "Größe & Co.");
    let file = Pattern::new(seed(), 9 << 20);
    let put = api.put("tenant:Größe & Co./a/large", file.bytes()).await.ok().json();
    assert_eq!(put["path"], "tenant:Größe & Co./a/large");
    assert!(file.is(&own.get("a/large").await.ok().body), "both paths name the same file");
    own.put("a/small", "small").await.ok();
    assert_eq!(api.get("tenant:Größe & Co./a/small").await.ok().body, "small");
    api.get("a/small").await.refused(404, "not_found");
    api.get("tenant:nobody/a").await.refused(404, "not_found");

    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy");
    run(&server, &["get", "-r", "/tenant:Größe & Co./a", copy.to_str().unwrap()]).ok();
    assert_eq!(std::fs::read(copy.join("small")).unwrap(), b"small");
    assert!(file.is(&std::fs::read(copy.join("large")).unwrap()));
    run(&server, &["rm", "-r", "--yes", "/tenant:Größe & Co./a"]).ok();
    assert_eq!(own.list_all("", true, 10).await, []);
}

#[tokio::test]
async fn tenants_keys_give_their_access_until_revoked() {
    let server = shared_server();
    let writer = tenant(&server, "keys");
    writer.put("file", "kept").await.ok();
    let reader = key(&server, "keys", "reader", &["--read-only"]);
    assert_eq!(reader.get("file").await.ok().body, "kept");
    reader.put("file", "changed").await.refused(403, "forbidden");
    reader.put("large", Pattern::new(seed(), 9 << 20).bytes()).await.refused(403, "forbidden");
    reader.delete("file").await.refused(403, "forbidden");

    run(&server, &["key", "create", "keys", "reader"]).assert_fails_with(&["reader", "already"]);
    let listed = run(&server, &["key", "list", "keys"]).ok().text();
    assert!(listed.contains("first") && listed.contains("reader") && !listed.contains("hay_"), "{listed}");

    let dry = run(&server, &["key", "revoke", "keys", "first", "--dry-run"]).ok().text();
    assert!(dry.contains("would revoke key first of tenant keys (write access"), "{dry}");
    run(&server, &["key", "revoke", "keys", "first"]).assert_fails_with(&["--yes"]);
    assert_eq!(writer.get("file").await.ok().body, "kept");
    run(&server, &["key", "revoke", "keys", "first", "--yes"]).ok();
    writer.get("file").await.refused(401, "unauthenticated");
    writer.put("file", "changed").await.refused(401, "unauthenticated");
    assert_eq!(reader.get("file").await.ok().body, "kept");
    assert_eq!(run(&server, &["key", "revoke", "keys", "first", "--yes"]).code, Some(3));

    // A saved credentials file works like the administrator's, but with only the tenant's rights.
    let dir = tempfile::tempdir().unwrap();
    let saved = dir.path().join("keys.toml");
    let saved = saved.to_str().unwrap();
    run(&server, &["key", "create", "keys", "saved", "--save", saved]).ok();
    assert_eq!(hay(&["--credentials", saved, "cat", "/file"], &[]).ok().text(), "kept");
    let denied = hay(&["--credentials", saved, "tenant", "list"], &[]).assert_fails_with(&["administrator"]);
    assert_eq!(denied.code, Some(4));
}

#[tokio::test]
async fn tenants_create_and_delete_are_idempotent() {
    let server = shared_server();
    let api = server.api();
    let once = |key: &'static str| [("idempotency-key", key)];
    let request = json!({ "name": "once" }).to_string();
    let create =
        async || api.send(Method::POST, "/api/nfs/tenants", &once("tenants-1"), request.clone()).await;
    let (first, second) = (create().await, create().await);
    assert_eq!((first.status, second.status), (201, 201));
    assert_eq!(first.json()["tenant"], second.json()["tenant"]);
    api.send(Method::POST, "/api/nfs/tenants", &[], request.clone()).await.refused(409, "already_exists");

    // A token is returned only once, so the retry cannot repeat the response.
    let key = json!({ "tenant": "once", "name": "k", "access": "read" }).to_string();
    let create_key = async || api.send(Method::POST, "/api/nfs/keys", &once("tenants-2"), key.clone()).await;
    assert_eq!(create_key().await.status, 201);
    create_key().await.refused(409, "already_exists");

    let path = format!("/api/nfs/tenants/{}", first.json()["tenant"].as_str().unwrap());
    for _ in 0..2 {
        let gone = api.send(Method::DELETE, &path, &once("tenants-3"), "").await;
        assert_eq!(gone.status, 202, "{}", gone.text());
        api.send(Method::POST, "/api/nfs/tenants", &once("tenants-4"), request.clone()).await.ok();
    }
    assert_eq!(
        get(&api, "/api/nfs/tenants/once").await.0,
        200,
        "the retried deletion removed the new tenant"
    );
    // Retry a deletion by name, which no longer resolves after the first attempt.
    let delete = async |key| api.send(Method::DELETE, "/api/nfs/tenants/once", &once(key), "").await;
    let (first, second) = (delete("tenants-5").await, delete("tenants-5").await);
    assert_eq!((first.status, second.status), (202, 202), "{}", second.text());
    assert_eq!(first.json()["id"], second.json()["id"]);
    delete("tenants-6").await.refused(404, "not_found");
    for bad in ["", "{", "{}", r#"{"name":7}"#, r#"{"name":"a/b"}"#, r#"{"name":"x","more":1}"#] {
        api.send(Method::POST, "/api/nfs/tenants", &[], bad).await.refused(400, "invalid_argument");
    }
    let long = json!({ "name": "x".repeat(100_000) }).to_string();
    api.send(Method::POST, "/api/nfs/tenants", &[], long).await.refused(413, "too_large");
}

#[tokio::test]
async fn tenants_deletion_is_immediate_and_cleanup_survives_crash() {
    let mut server = Server::start();
    let (gone, left) = (tenant(&server, "gone"), tenant(&server, "left"));
    let large = Pattern::new(seed(), 20 << 20);
    gone.put("large", large.bytes()).await.ok();
    left.put("large", large.bytes()).await.ok();
    for n in 0..700 {
        gone.put(&format!("d{}/f{n}", n % 5), format!("file {}", n % 50)).await.ok();
    }
    let plan = run(&server, &["tenant", "delete", "gone", "--dry-run"]).ok().text();
    assert!(plan.contains("701 files") && plan.contains("would delete"), "{plan}");
    assert_eq!(run(&server, &["tenant", "delete", "gone"]).code, Some(2), "deletion requires confirmation");
    assert!(large.is(&gone.get("large").await.ok().body));
    run(&server, &["tenant", "delete", "default", "--yes"]).assert_fails_with(&["administrator"]);

    run(&server, &["tenant", "delete", "gone", "--yes", "--no-wait"]).ok();
    gone.get("large").await.refused(401, "unauthenticated");
    gone.put("more", "more").await.refused(401, "unauthenticated");
    server.kill();
    server.restart();

    let api = server.api();
    eventually_async("the tenant's data is removed", REMOVAL_TIMEOUT, async || {
        match get(&api, "/api/nfs/tenants?deleted=true").await {
            (200, text) if text.contains("\"tenants\":[]") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let left = server.api().with_token(left.token());
    assert!(large.is(&left.get("large").await.ok().body), "content shared with another tenant survives");
    eventually_async("only the other tenant's references remain", REMOVAL_TIMEOUT, async || {
        let filer = api.status().await["filer"].clone();
        // Three chunks.
        if filer["references"] == 3 { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;

    // The name can be reused, and the new tenant starts empty.
    let new = tenant(&server, "gone");
    assert_eq!(new.list_all("", true, 10).await, []);
    new.put("file", "x").await.ok();
    assert!(run(&server, &["tenant", "delete", "gone", "--yes"]).ok().text().contains("deleted tenant gone"));
    assert_eq!(
        run(&server, &["tenant", "list", "--deleted", "--json"]).ok().json(),
        json!({ "tenants": [] })
    );
}

#[tokio::test]
async fn tenants_are_suspended_resumed_and_renamed() {
    let server = shared_server();
    let (own, partner) = (tenant(&server, "status-a"), tenant(&server, "status-b"));
    own.put("dir/file", "x").await.ok();
    run(&server, &["permission", "grant", "/tenant:status-a/dir", "--to", "tenant:status-b"]).ok();
    let partner_status = async |name: &str| partner.get(&format!("tenant:{name}/dir/file")).await.status;
    assert_eq!(partner_status("status-a").await, 200);

    let suspended = run(&server, &["tenant", "suspend", "status-a", "--json"]).ok().json();
    assert!(suspended["suspended"].is_string(), "{suspended}");
    own.get("dir/file").await.refused(403, "forbidden");
    own.put("dir/more", "y").await.refused(403, "forbidden");
    assert_eq!(partner_status("status-a").await, 404);
    assert_eq!(server.api().get("tenant:status-a/dir/file").await.ok().body, "x");
    // A key created during the suspension is refused too.
    key(&server, "status-a", "second", &[]).get("dir/file").await.refused(403, "forbidden");
    run(&server, &["tenant", "resume", "status-a"]).ok();
    assert_eq!(own.get("dir/file").await.ok().body, "x");
    assert_eq!(partner_status("status-a").await, 200);

    // A retried rename returns the original response.
    let request = json!({ "name": "status-c" }).to_string();
    let once = [("idempotency-key", "status-1")];
    let rename = async || {
        let path = "/api/nfs/tenants/status-a/rename";
        server.api().send(Method::POST, path, &once, request.clone()).await.ok().json()
    };
    let renamed = rename().await;
    let successor = tenant(&server, "status-a");
    assert_eq!((&rename().await["tenant"], &renamed["name"]), (&renamed["tenant"], &json!("status-c")));
    successor.get("dir/file").await.refused(404, "not_found");
    assert_eq!((partner_status("status-a").await, partner_status("status-c").await), (404, 200));
    assert_eq!(own.get("dir/file").await.ok().body, "x");
    run(&server, &["tenant", "rename", "status-a", "status-b"]).assert_fails_with(&["status-b"]);
    run(&server, &["tenant", "suspend", "default"]).assert_fails_with(&["administrator"]);
}
