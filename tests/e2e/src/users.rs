//! Users of a tenant. A grant takes effect immediately, and ends when the grant or the user is deleted.

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, CommandOutput, Pattern, Server, hay, seed, shared_server};

fn admin(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Creates a user and returns an API client with the user's key.
fn user(server: &Server, tenant: &str, name: &str, role: &str) -> Api {
    admin(server, &["user", "create", tenant, name, "--role", role]).ok();
    let token = admin(server, &["key", "create", tenant, &format!("{name}-key"), "--user", name]).ok().text();
    server.api().with_token(Some(token.trim()))
}

#[tokio::test]
async fn users_have_only_granted_access() {
    let server = shared_server();
    admin(&server, &["tenant", "create", "users-a"]).ok();
    let (eve, ann) = (user(&server, "users-a", "eve", "manager"), user(&server, "users-a", "ann", "member"));
    let large = Pattern::new(seed(), 9 << 20);
    eve.put("plans/large", large.bytes()).await.ok();
    eve.put("plans/sub/small", "small").await.ok();
    eve.put("own", "private").await.ok();
    for path in ["plans/large", "own", "nowhere", "tenant:users-a/own"] {
        ann.get(path).await.refused(404, "not_found");
        ann.put(path, "changed").await.refused(404, "not_found");
    }
    ann.list_page("", "").await.refused(404, "not_found");
    ann.put("plans/more", Pattern::new(seed(), 9 << 20).bytes()).await.refused(404, "not_found");
    for path in ["usage", "audit", "shares", "users", "keys", "tenants"] {
        let response = ann.send(Method::GET, &format!("/api/nfs/{path}"), &[], "").await;
        response.refused(403, "forbidden");
    }

    let run = |api: &Api, args: &[&str]| {
        hay(args, &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", api.token().unwrap())])
    };
    run(&eve, &["permission", "grant", "/plans", "--to", "user:ann"]).ok();
    assert!(large.matches(&ann.get("plans/large").await.ok().body));
    ann.put("plans/sub/small", "changed").await.refused(403, "forbidden");
    ann.get("own").await.refused(404, "not_found");
    let shown = run(&eve, &["permission", "list", "/plans", "--json"]).ok().json();
    assert_eq!(shown["permissions"][0]["to"], "user:ann");

    // Access through nested groups, which the manager creates.
    for args in [
        &["group", "create", "users-a", "staff"][..],
        &["group", "create", "users-a", "all"],
        &["group", "add", "users-a", "all", "group:staff"],
        &["group", "add", "users-a", "staff", "user:ann"],
        &["permission", "grant", "/plans/sub", "--to", "group:all", "--permission", "editor"],
    ] {
        run(&eve, args).ok();
    }
    ann.put("plans/sub/large", large.bytes()).await.ok();
    assert!(large.matches(&eve.get("plans/sub/large").await.ok().body));
    ann.delete("plans/sub/small").await.ok();
    let listed = run(&eve, &["group", "list", "users-a", "staff"]).ok().text();
    assert!(listed.contains("user:ann"), "{listed}");
    run(&eve, &["group", "remove", "users-a", "all", "group:staff"]).ok();
    ann.put("plans/sub/more", "x").await.refused(403, "forbidden");
    assert_eq!(run(&ann, &["user", "create", "users-a", "bob"]).code, Some(4));

    for (kind, name) in [("group", "staff"), ("user", "ann")] {
        run(&eve, &[kind, "delete", "users-a", name, "--dry-run"]).ok();
        run(&eve, &[kind, "delete", "users-a", name]).assert_fails_with(&["--yes"]);
    }
    assert!(large.matches(&ann.get("plans/large").await.ok().body));
    run(&eve, &["user", "delete", "users-a", "ann", "--yes"]).ok();
    ann.get("plans/large").await.refused(401, "unauthenticated");
    let new_user = user(&server, "users-a", "ann-2", "member");
    new_user.get("plans/large").await.refused(404, "not_found");
}

#[tokio::test]
async fn users_are_managed_idempotently_over_http() {
    let server = shared_server();
    admin(&server, &["tenant", "create", "users-b"]).ok();
    let eve = user(&server, "users-b", "eve", "manager");
    let idempotency_key = [("idempotency-key", "users-1")];
    let request = json!({ "name": "ann" }).to_string();
    let create = async |headers: &[(&str, &str)]| {
        eve.send(Method::POST, "/api/nfs/users", headers, request.clone()).await
    };
    let (first, second) = (create(&idempotency_key).await, create(&idempotency_key).await);
    assert_eq!((first.status, second.status), (201, 201), "{}", second.text());
    assert_eq!(first.json()["id"], second.json()["id"]);
    create(&[]).await.refused(409, "already_exists");

    // A token is returned only once, so the retry cannot repeat the response.
    let key = json!({ "name": "k", "user": "ann", "access": "read" }).to_string();
    let idempotency_key = [("idempotency-key", "users-2")];
    let create_key = async || eve.send(Method::POST, "/api/nfs/keys", &idempotency_key, key.clone()).await;
    let created_key = create_key().await;
    assert_eq!(created_key.status, 201, "{}", created_key.text());
    create_key().await.refused(409, "already_exists");
    let ann = server.api().with_token(created_key.json()["token"].as_str());
    let identity = ann.send(Method::GET, "/api/nfs/whoami", &[], "").await.json();
    assert_eq!((&identity["user"], &identity["manager"]), (&json!("ann"), &json!(false)));

    let role = |role: &str| json!({ "role": role }).to_string();
    let path = "/api/nfs/users/ann";
    eve.send(Method::PUT, path, &[], role("manager")).await.ok();
    eve.put("file", "x").await.ok();
    assert_eq!(ann.get("file").await.ok().body, "x");
    eve.send(Method::PUT, path, &[], role("king")).await.refused(400, "invalid_argument");
    eve.send(Method::PUT, path, &[], role("member")).await.ok();
    ann.get("file").await.refused(404, "not_found");
    // A manager cannot create tenant-level keys or manage other tenants.
    let tenant_level_key = json!({ "name": "own", "access": "read" }).to_string();
    eve.send(Method::POST, "/api/nfs/keys", &[], tenant_level_key).await.refused(403, "forbidden");
    let other_tenant_url = "/api/nfs/users?tenant=default";
    eve.send(Method::GET, other_tenant_url, &[], "").await.refused(403, "forbidden");
}
