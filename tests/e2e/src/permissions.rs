//! Permissions that tenants grant each other on their trees.

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, CommandOutput, Pattern, Server, hay, seed, shared_server};

/// A tenant with a writable key.
struct Tenant {
    server: std::sync::Arc<Server>,
    api: Api,
}

impl Tenant {
    fn new(name: &str) -> Self {
        let server = shared_server();
        let admin = server.credentials();
        let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
        run(&["tenant", "create", name]);
        let token = run(&["key", "create", name, "first"]);
        let api = server.api().with_token(Some(token.trim()));
        Self { server, api }
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        let url = self.server.url();
        hay(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", self.api.token().unwrap())])
    }
}

#[tokio::test]
async fn permissions_give_access_until_revoked() {
    let (owner, grantee) = (Tenant::new("perm-owner"), Tenant::new("perm-guest"));
    let large = Pattern::new(seed(), 9 << 20);
    owner.api.put("dir/sub/small", "shared").await.ok();
    owner.api.put("dir/large", large.bytes()).await.ok();
    owner.api.put("own", "private").await.ok();
    let assert_hidden = async |path: &str| {
        let refused = grantee.api.get(&format!("tenant:perm-owner/{path}")).await;
        refused.refused(404, "not_found");
        assert_eq!(refused.text(), grantee.api.get("tenant:perm-nobody/any").await.text());
    };
    for path in ["dir/sub/small", "dir/nothing", "own", ""] {
        assert_hidden(path).await;
    }

    owner.run(&["permission", "grant", "/dir", "--to", "tenant:perm-guest"]).ok();
    assert_eq!(grantee.api.get("tenant:perm-owner/dir/sub/small").await.ok().body, "shared");
    assert!(large.matches(&grantee.api.get("tenant:perm-owner/dir/large").await.ok().body));
    let listed = grantee.run(&["ls", "/tenant:perm-owner/dir"]).ok().text();
    assert!(listed.contains("sub/") && listed.contains("large"), "{listed}");
    assert_hidden("own").await;
    assert_hidden("").await;
    grantee.api.get("tenant:perm-owner/dir/nothing").await.refused(404, "not_found");
    grantee.api.put("tenant:perm-owner/dir/new", "x").await.refused(403, "forbidden");
    grantee.api.delete("tenant:perm-owner/dir/large").await.refused(403, "forbidden");
    grantee.api.put("tenant:perm-owner/new", "x").await.refused(404, "not_found");
    let checked =
        grantee.run(&["permission", "check", "/tenant:perm-owner/dir/large", "--permission", "editor"]);
    assert_eq!((checked.code, checked.text().trim()), (Some(1), "no"));
    let shown = owner.run(&["permission", "list", "/dir/large", "--json"]).ok().json();
    let shown = &shown["permissions"][0];
    assert_eq!((&shown["path"], &shown["to"]), (&json!("dir/"), &json!("tenant:perm-guest")));

    owner.run(&["permission", "revoke", "/dir", "--to", "tenant:perm-guest"]).ok();
    for path in ["dir/sub/small", "dir/large", "dir/", ""] {
        assert_hidden(path).await;
    }
    assert_eq!(owner.run(&["permission", "revoke", "/dir", "--to", "tenant:perm-guest"]).code, Some(3));
}

#[tokio::test]
async fn permissions_follow_renamed_file() {
    let (owner, grantee) = (Tenant::new("perm-named"), Tenant::new("perm-reader"));
    owner.api.put("a", "first").await.ok();
    owner.run(&["permission", "grant", "/a", "--to", "perm-reader"]).ok();
    owner.api.put("a", "replaced").await.ok();
    assert_eq!(grantee.api.get("tenant:perm-named/a").await.ok().body, "replaced");
    owner.run(&["mv", "/a", "/b"]).ok();
    owner.api.put("a", "another").await.ok();
    assert_eq!(grantee.api.get("tenant:perm-named/b").await.ok().body, "replaced");
    grantee.api.get("tenant:perm-named/a").await.refused(404, "not_found");
    owner.api.delete("b").await.ok();
    owner.api.put("b", "new").await.ok();
    grantee.api.get("tenant:perm-named/b").await.refused(404, "not_found");
}

#[tokio::test]
async fn permissions_editor_writes_are_charged_to_owner() {
    let (owner, grantee) = (Tenant::new("perm-inbox"), Tenant::new("perm-sender"));
    owner.run(&["mkdir", "/inbox"]).ok();
    let grant = json!({ "path": "/inbox", "permission": "editor", "to": "tenant:perm-sender", "expires_at": "2999-12-31" });
    let idempotency_key = [("idempotency-key", "permissions-1")];
    for _ in 0..2 {
        let response =
            owner.api.send(Method::POST, "/api/nfs/permissions", &idempotency_key, grant.to_string()).await;
        assert_eq!(response.status, 201, "{}", response.text());
        assert_eq!(response.json()["expires_at"], "3000-01-01T00:00:00.000Z");
    }
    let large = Pattern::new(seed(), 20 << 20);
    grantee.api.put("tenant:perm-inbox/inbox/sent/large", large.bytes()).await.ok();
    grantee.api.put("tenant:perm-inbox/inbox/small", "small").await.ok();
    assert!(large.matches(&owner.api.get("inbox/sent/large").await.ok().body));
    let file_count = async |tenant: &Tenant| {
        tenant.api.send(Method::GET, "/api/nfs/usage", &[], "").await.json()["files"].as_u64()
    };
    assert_eq!((file_count(&owner).await, file_count(&grantee).await), (Some(2), Some(0)));
    grantee.api.delete("tenant:perm-inbox/inbox/small").await.ok();
    grantee.run(&["mv", "/tenant:perm-inbox/inbox/sent/large", "/tenant:perm-inbox/inbox/large"]).ok();
    assert!(large.matches(&owner.api.get("inbox/large").await.ok().body));
    for invalid_body in [
        "{}",
        r#"{"path":"/inbox","permission":"king","to":"everybody"}"#,
        r#"{"path":"/inbox","permission":"viewer","to":"tenant:"}"#,
    ] {
        owner
            .api
            .send(Method::POST, "/api/nfs/permissions", &[], invalid_body)
            .await
            .refused(400, "invalid_argument");
    }
}
