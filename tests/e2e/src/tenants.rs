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

fn key(server: &Server, tenant: &str, name: &str, extra_args: &[&str]) -> Api {
    let args = [&["key", "create", tenant, name], extra_args].concat();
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
    let (one, two) = (tenant(&server, "isolated-one"), tenant(&server, "isolated-two"));
    one.put("dir/same", "written by one").await.ok();
    two.put("dir/same", "written by two").await.ok();
    one.put("dir/only", "written by one").await.ok();
    assert_eq!(one.get("dir/same").await.ok().body, "written by one");
    assert_eq!(two.get("dir/same").await.ok().body, "written by two");
    two.get("dir/only").await.refused(404, "not_found");
    let listed = two.list_all("", true, 10).await;
    assert_eq!(
        listed,
        [("dir/".to_owned(), "directory".to_owned()), ("dir/same".to_owned(), "file".to_owned())]
    );

    // Responses do not reveal whether another tenant exists, and its files cannot be changed.
    for path in ["tenant:isolated-one/dir/same", "tenant:isolated-nobody/dir/same"] {
        let refused = two.get(path).await;
        refused.refused(404, "not_found");
        assert_eq!(refused.text(), two.get("tenant:isolated-nobody/x").await.text());
        two.put(path, "changed").await.refused(404, "not_found");
        two.delete(path).await.refused(404, "not_found");
        two.list_page(path, "").await.refused(404, "not_found");
    }
    assert_eq!(two.get("tenant:isolated-two/dir/same").await.ok().body, "written by two");
    assert_eq!(one.get("dir/same").await.ok().body, "written by one");

    // A tenant's key cannot administer any tenant, including its own.
    for path in
        ["tenants", "tenants/isolated-two", "keys", "keys?tenant=isolated-two", "cluster/status", "volumes"]
    {
        let (status, text) = get(&two, &format!("/api/nfs/{path}")).await;
        assert!(status == 403 && !text.contains("isolated-one"), "{path}: {status} {text}");
    }
    let create = json!({ "name": "isolated-more" }).to_string();
    two.send(Method::POST, "/api/nfs/tenants", &[], create).await.refused(403, "forbidden");
    two.send(Method::DELETE, "/api/nfs/keys/first?tenant=isolated-two", &[], "")
        .await
        .refused(403, "forbidden");
}

#[tokio::test]
async fn tenants_trees_are_accessible_to_administrator() {
    let server = shared_server();
    let api = server.api();
    let tenant_api = tenant(&server, "Größe & Co.");
    let file = Pattern::new(seed(), 9 << 20);
    let put = api.put("tenant:Größe & Co./a/large", file.bytes()).await.ok().json();
    assert_eq!(put["path"], "tenant:Größe & Co./a/large");
    assert!(file.matches(&tenant_api.get("a/large").await.ok().body), "both paths name the same file");
    tenant_api.put("a/small", "small").await.ok();
    assert_eq!(api.get("tenant:Größe & Co./a/small").await.ok().body, "small");
    api.get("a/small").await.refused(404, "not_found");
    api.get("tenant:nobody/a").await.refused(404, "not_found");

    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy");
    run(&server, &["get", "-r", "/tenant:Größe & Co./a", copy.to_str().unwrap()]).ok();
    assert_eq!(std::fs::read(copy.join("small")).unwrap(), b"small");
    assert!(file.matches(&std::fs::read(copy.join("large")).unwrap()));
    run(&server, &["rm", "-r", "--yes", "/tenant:Größe & Co./a"]).ok();
    assert_eq!(tenant_api.list_all("", true, 10).await, []);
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

    let dry_run = run(&server, &["key", "revoke", "keys", "first", "--dry-run"]).ok().text();
    assert!(dry_run.contains("would revoke key first of tenant keys (write access"), "{dry_run}");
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
    let idempotency_key = |key: &'static str| [("idempotency-key", key)];
    let request = json!({ "name": "once" }).to_string();
    let create = async || {
        api.send(Method::POST, "/api/nfs/tenants", &idempotency_key("tenants-1"), request.clone()).await
    };
    let (first, second) = (create().await, create().await);
    assert_eq!((first.status, second.status), (201, 201));
    assert_eq!(first.json()["tenant"], second.json()["tenant"]);
    api.send(Method::POST, "/api/nfs/tenants", &[], request.clone()).await.refused(409, "already_exists");

    // A token is returned only once, so the retry cannot repeat the response.
    let key = json!({ "tenant": "once", "name": "k", "access": "read" }).to_string();
    let create_key =
        async || api.send(Method::POST, "/api/nfs/keys", &idempotency_key("tenants-2"), key.clone()).await;
    assert_eq!(create_key().await.status, 201);
    create_key().await.refused(409, "already_exists");

    let path = format!("/api/nfs/tenants/{}", first.json()["tenant"].as_str().unwrap());
    for _ in 0..2 {
        let deletion = api.send(Method::DELETE, &path, &idempotency_key("tenants-3"), "").await;
        assert_eq!(deletion.status, 202, "{}", deletion.text());
        api.send(Method::POST, "/api/nfs/tenants", &idempotency_key("tenants-4"), request.clone()).await.ok();
    }
    assert_eq!(
        get(&api, "/api/nfs/tenants/once").await.0,
        200,
        "the retried deletion removed the new tenant"
    );
    // Retry a deletion by name, which no longer resolves after the first attempt.
    let delete =
        async |key| api.send(Method::DELETE, "/api/nfs/tenants/once", &idempotency_key(key), "").await;
    let (first, second) = (delete("tenants-5").await, delete("tenants-5").await);
    assert_eq!((first.status, second.status), (202, 202), "{}", second.text());
    assert_eq!(first.json()["id"], second.json()["id"]);
    delete("tenants-6").await.refused(404, "not_found");
    for invalid_body in ["", "{", "{}", r#"{"name":7}"#, r#"{"name":"a/b"}"#, r#"{"name":"x","more":1}"#] {
        api.send(Method::POST, "/api/nfs/tenants", &[], invalid_body).await.refused(400, "invalid_argument");
    }
    let oversized_body = json!({ "name": "x".repeat(100_000) }).to_string();
    api.send(Method::POST, "/api/nfs/tenants", &[], oversized_body).await.refused(413, "too_large");
}

#[tokio::test]
async fn tenants_deletion_is_immediate_and_cleanup_survives_crash() {
    let mut server = Server::start();
    let (deleted_tenant, surviving_tenant) = (tenant(&server, "gone"), tenant(&server, "left"));
    let large = Pattern::new(seed(), 20 << 20);
    deleted_tenant.put("large", large.bytes()).await.ok();
    surviving_tenant.put("large", large.bytes()).await.ok();
    for n in 0..700 {
        deleted_tenant.put(&format!("d{}/f{n}", n % 5), format!("file {}", n % 50)).await.ok();
    }
    let dry_run = run(&server, &["tenant", "delete", "gone", "--dry-run"]).ok().text();
    assert!(dry_run.contains("701 files") && dry_run.contains("would delete"), "{dry_run}");
    assert_eq!(run(&server, &["tenant", "delete", "gone"]).code, Some(2), "deletion requires confirmation");
    assert!(large.matches(&deleted_tenant.get("large").await.ok().body));
    run(&server, &["tenant", "delete", "default", "--yes"]).assert_fails_with(&["administrator"]);

    run(&server, &["tenant", "delete", "gone", "--yes", "--no-wait"]).ok();
    deleted_tenant.get("large").await.refused(401, "unauthenticated");
    deleted_tenant.put("more", "more").await.refused(401, "unauthenticated");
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
    let surviving_tenant = server.api().with_token(surviving_tenant.token());
    assert!(
        large.matches(&surviving_tenant.get("large").await.ok().body),
        "content shared with another tenant survives"
    );
    eventually_async("only the other tenant's references remain", REMOVAL_TIMEOUT, async || {
        let filer = api.status().await["filer"].clone();
        // Three chunks.
        if filer["references"] == 3 { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;

    // The name can be reused, and the new tenant starts empty.
    let recreated = tenant(&server, "gone");
    assert_eq!(recreated.list_all("", true, 10).await, []);
    recreated.put("file", "x").await.ok();
    assert!(run(&server, &["tenant", "delete", "gone", "--yes"]).ok().text().contains("deleted tenant gone"));
    assert_eq!(
        run(&server, &["tenant", "list", "--deleted", "--json"]).ok().json(),
        json!({ "tenants": [] })
    );
}

#[tokio::test]
async fn tenants_are_suspended_resumed_and_renamed() {
    let server = shared_server();
    let (tenant_api, partner) = (tenant(&server, "status-a"), tenant(&server, "status-b"));
    tenant_api.put("dir/file", "x").await.ok();
    run(&server, &["permission", "grant", "/tenant:status-a/dir", "--to", "tenant:status-b"]).ok();
    let partner_status = async |name: &str| partner.get(&format!("tenant:{name}/dir/file")).await.status;
    assert_eq!(partner_status("status-a").await, 200);

    let suspended = run(&server, &["tenant", "suspend", "status-a", "--json"]).ok().json();
    assert!(suspended["suspended"].is_string(), "{suspended}");
    tenant_api.get("dir/file").await.refused(403, "forbidden");
    tenant_api.put("dir/more", "y").await.refused(403, "forbidden");
    assert_eq!(partner_status("status-a").await, 404);
    assert_eq!(server.api().get("tenant:status-a/dir/file").await.ok().body, "x");
    // A key created during the suspension is refused too.
    key(&server, "status-a", "second", &[]).get("dir/file").await.refused(403, "forbidden");
    run(&server, &["tenant", "resume", "status-a"]).ok();
    assert_eq!(tenant_api.get("dir/file").await.ok().body, "x");
    assert_eq!(partner_status("status-a").await, 200);

    // A retried rename returns the original response.
    let request = json!({ "name": "status-c" }).to_string();
    let idempotency_key = [("idempotency-key", "status-1")];
    let rename = async || {
        let path = "/api/nfs/tenants/status-a/rename";
        server.api().send(Method::POST, path, &idempotency_key, request.clone()).await.ok().json()
    };
    let renamed = rename().await;
    let successor = tenant(&server, "status-a");
    assert_eq!((&rename().await["tenant"], &renamed["name"]), (&renamed["tenant"], &json!("status-c")));
    successor.get("dir/file").await.refused(404, "not_found");
    assert_eq!((partner_status("status-a").await, partner_status("status-c").await), (404, 200));
    assert_eq!(tenant_api.get("dir/file").await.ok().body, "x");
    run(&server, &["tenant", "rename", "status-a", "status-b"]).assert_fails_with(&["status-b"]);
    run(&server, &["tenant", "suspend", "default"]).assert_fails_with(&["administrator"]);
}

#[tokio::test]
async fn tenants_rate_limits_are_set_shown_and_audited() {
    let server = shared_server();
    let own = tenant(&server, "limits-set");
    let limit = |options: &[&str]| run(&server, &[&["tenant", "limit", "limits-set"], options].concat());
    limit(&["--requests", "5000", "--read-rate", "10MB"]).ok();
    let changed = limit(&["--write-rate", "2MiB/s", "--requests", "none", "--json"]).ok().json();
    let expected =
        json!({ "requests_per_s": null, "read_bytes_per_s": 10_000_000, "write_bytes_per_s": 2 << 20 });
    assert_eq!(changed, expected);

    limit(&["--requests", "0"]).assert_fails_with(&["request rate of 0", "suspend"]);
    limit(&["--read-rate", "10"]).assert_fails_with(&["read rate of 10 bytes", "1024"]);
    own.send(Method::PUT, "/api/nfs/tenants/limits-set/limits", &[], "{}").await.refused(403, "forbidden");
    assert_eq!(run(&server, &["tenant", "show", "limits-set", "--json"]).ok().json()["limits"], expected);
    assert!(limit(&[]).ok().text().contains("10 MB/s per gateway"));
    let (_, audit) = get(&own, "/api/nfs/audit").await;
    assert!(audit.contains("rate limits: requests_per_s 5000, read_bytes_per_s 10000000"), "{audit}");
}
