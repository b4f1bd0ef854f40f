//! Tenants and their keys, mostly tested on the shared server.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, Pattern, Ran, Server, eventually_async, hay, seed, shared_server};

/// A deleted tenant's data is removed in the background.
const REMOVED_WITHIN: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> Ran {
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
    assert!(token.starts_with("hay_") && token.len() == 68, "a token alone on stdout");
    server.api().with_token(Some(&token))
}

async fn get(api: &Api, path: &str) -> (u16, String) {
    let answer = api.send(Method::GET, path, &[], "").await;
    (answer.status, answer.text())
}

#[tokio::test]
async fn tenants_never_see_each_others_files() {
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
async fn tenants_trees_are_open_to_an_administrator_by_their_names() {
    let server = shared_server();
    let api = server.api();
    let own = tenant(&server, "Größe & Co.");
    let file = Pattern::new(seed(), 9 << 20);
    let put = api.put("tenant:Größe & Co./a/large", file.bytes()).await.ok().json();
    assert_eq!(put["path"], "tenant:Größe & Co./a/large");
    assert!(file.is(&own.get("a/large").await.ok().body), "one tree, by either way");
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
async fn tenants_keys_open_what_they_say_until_they_are_revoked() {
    let server = shared_server();
    let writer = tenant(&server, "keys");
    writer.put("file", "kept").await.ok();
    let reader = key(&server, "keys", "reader", &["--read-only"]);
    assert_eq!(reader.get("file").await.ok().body, "kept");
    reader.put("file", "changed").await.refused(403, "forbidden");
    reader.put("large", Pattern::new(seed(), 9 << 20).bytes()).await.refused(403, "forbidden");
    reader.delete("file").await.refused(403, "forbidden");

    run(&server, &["key", "create", "keys", "reader"]).fails_naming(&["reader", "already"]);
    let listed = run(&server, &["key", "list", "keys"]).ok().text();
    assert!(listed.contains("first") && listed.contains("reader") && !listed.contains("hay_"), "{listed}");

    let dry = run(&server, &["key", "revoke", "keys", "first", "--dry-run"]).ok().text();
    assert!(dry.contains("key first of tenant keys (may write") && dry.contains("would be"), "{dry}");
    run(&server, &["key", "revoke", "keys", "first"]).fails_naming(&["--yes"]);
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
    let denied = hay(&["--credentials", saved, "tenant", "list"], &[]).fails_naming(&["administrator"]);
    assert_eq!(denied.code, Some(4));
}

#[tokio::test]
async fn tenants_made_or_ended_by_a_repeated_request_are_so_once() {
    let server = shared_server();
    let api = server.api();
    let once = |key: &'static str| [("idempotency-key", key)];
    let wanted = json!({ "name": "once" }).to_string();
    let create =
        async || api.send(Method::POST, "/api/nfs/tenants", &once("tenants-1"), wanted.clone()).await;
    let (first, second) = (create().await, create().await);
    assert_eq!((first.status, second.status), (201, 201));
    assert_eq!(first.json()["tenant"], second.json()["tenant"]);
    api.send(Method::POST, "/api/nfs/tenants", &[], wanted.clone()).await.refused(409, "already_exists");

    // A token is returned only once, so the retry cannot repeat the response.
    let key = json!({ "tenant": "once", "name": "k", "access": "read" }).to_string();
    let create_key = async || api.send(Method::POST, "/api/nfs/keys", &once("tenants-2"), key.clone()).await;
    assert_eq!(create_key().await.status, 201);
    create_key().await.refused(409, "already_exists");

    let path = format!("/api/nfs/tenants/{}", first.json()["tenant"].as_str().unwrap());
    for _ in 0..2 {
        let gone = api.send(Method::DELETE, &path, &once("tenants-3"), "").await;
        assert_eq!(gone.status, 202, "{}", gone.text());
        api.send(Method::POST, "/api/nfs/tenants", &once("tenants-4"), wanted.clone()).await.ok();
    }
    assert_eq!(get(&api, "/api/nfs/tenants/once").await.0, 200, "the second deletion met the new one");
    // Retry a deletion by name, which no longer resolves after the first attempt.
    let end = async |key| api.send(Method::DELETE, "/api/nfs/tenants/once", &once(key), "").await;
    let (first, second) = (end("tenants-5").await, end("tenants-5").await);
    assert_eq!((first.status, second.status), (202, 202), "{}", second.text());
    assert_eq!(first.json()["id"], second.json()["id"]);
    end("tenants-6").await.refused(404, "not_found");
    for bad in ["", "{", "{}", r#"{"name":7}"#, r#"{"name":"a/b"}"#, r#"{"name":"x","more":1}"#] {
        api.send(Method::POST, "/api/nfs/tenants", &[], bad).await.refused(400, "invalid_argument");
    }
    let long = json!({ "name": "x".repeat(100_000) }).to_string();
    api.send(Method::POST, "/api/nfs/tenants", &[], long).await.refused(413, "too_large");
}

#[tokio::test]
async fn tenants_that_are_deleted_are_gone_at_once_and_their_files_soon_after_a_crash_too() {
    let mut server = Server::start();
    let (gone, left) = (tenant(&server, "gone"), tenant(&server, "left"));
    let large = Pattern::new(seed(), 20 << 20);
    gone.put("large", large.bytes()).await.ok();
    left.put("large", large.bytes()).await.ok();
    for n in 0..700 {
        gone.put(&format!("d{}/f{n}", n % 5), format!("file {}", n % 50)).await.ok();
    }
    let plan = run(&server, &["tenant", "delete", "gone", "--dry-run"]).ok().text();
    assert!(plan.contains("701 files") && plan.contains("would be"), "{plan}");
    assert_eq!(run(&server, &["tenant", "delete", "gone"]).code, Some(2), "nobody was asked");
    assert!(large.is(&gone.get("large").await.ok().body));
    run(&server, &["tenant", "delete", "default", "--yes"]).fails_naming(&["administrator"]);

    run(&server, &["tenant", "delete", "gone", "--yes", "--no-wait"]).ok();
    gone.get("large").await.refused(401, "unauthenticated");
    gone.put("more", "more").await.refused(401, "unauthenticated");
    server.kill();
    server.restart();

    let api = server.api();
    eventually_async("nothing is left of it", REMOVED_WITHIN, async || {
        match get(&api, "/api/nfs/tenants?deleted=true").await {
            (200, text) if text.contains("\"tenants\":[]") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let left = server.api().with_token(left.token());
    assert!(large.is(&left.get("large").await.ok().body), "what another has, too, stays");
    eventually_async("only what is left is counted on", REMOVED_WITHIN, async || {
        let filer = api.status().await["filer"].clone();
        // Three chunks.
        if filer["references"] == 3 { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;

    // The name can be reused, and the new tenant starts empty.
    let new = tenant(&server, "gone");
    assert_eq!(new.list_all("", true, 10).await, []);
    new.put("file", "x").await.ok();
    assert!(run(&server, &["tenant", "delete", "gone", "--yes"]).ok().text().contains("is deleted"));
    assert_eq!(
        run(&server, &["tenant", "list", "--deleted", "--json"]).ok().json(),
        json!({ "tenants": [] })
    );
}

#[tokio::test]
async fn tenants_are_suspended_resumed_and_renamed() {
    let server = shared_server();
    let (own, friend) = (tenant(&server, "stands-a"), tenant(&server, "stands-b"));
    own.put("dir/file", "x").await.ok();
    run(&server, &["permission", "grant", "/tenant:stands-a/dir", "--to", "tenant:stands-b"]).ok();
    let seen_by_friend = async |name: &str| friend.get(&format!("tenant:{name}/dir/file")).await.status;
    assert_eq!(seen_by_friend("stands-a").await, 200);

    let suspended = run(&server, &["tenant", "suspend", "stands-a", "--json"]).ok().json();
    assert!(suspended["suspended"].is_string(), "{suspended}");
    own.get("dir/file").await.refused(403, "forbidden");
    own.put("dir/more", "y").await.refused(403, "forbidden");
    assert_eq!(seen_by_friend("stands-a").await, 404);
    assert_eq!(server.api().get("tenant:stands-a/dir/file").await.ok().body, "x");
    // A key created during the suspension is refused too.
    key(&server, "stands-a", "second", &[]).get("dir/file").await.refused(403, "forbidden");
    run(&server, &["tenant", "resume", "stands-a"]).ok();
    assert_eq!(own.get("dir/file").await.ok().body, "x");
    assert_eq!(seen_by_friend("stands-a").await, 200);

    // A retried rename returns the original response.
    let wanted = json!({ "name": "stands-c" }).to_string();
    let once = [("idempotency-key", "stands-1")];
    let rename = async || {
        let path = "/api/nfs/tenants/stands-a/rename";
        server.api().send(Method::POST, path, &once, wanted.clone()).await.ok().json()
    };
    let renamed = rename().await;
    let heir = tenant(&server, "stands-a");
    assert_eq!((&rename().await["tenant"], &renamed["name"]), (&renamed["tenant"], &json!("stands-c")));
    heir.get("dir/file").await.refused(404, "not_found");
    assert_eq!((seen_by_friend("stands-a").await, seen_by_friend("stands-c").await), (404, 200));
    assert_eq!(own.get("dir/file").await.ok().body, "x");
    run(&server, &["tenant", "rename", "stands-a", "stands-b"]).fails_naming(&["stands-b"]);
    run(&server, &["tenant", "suspend", "default"]).fails_naming(&["administrator"]);
}
