//! Shares and imports between tenants, tested on the shared server.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Pattern, Response, Server, hay, hay_with_input, seed, shared_server,
};

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Creates a tenant and returns an API client with a writable key.
fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]).ok();
    let token = run(server, &["key", "create", name, "first"]).ok().text().trim().to_owned();
    server.api().with_token(Some(&token))
}

async fn post(api: &Api, path: &str, body: &Value) -> Response {
    api.send(Method::POST, path, &[], body.to_string()).await
}

/// Creates a share and returns its id and reference.
async fn share(api: &Api, request: Value) -> (String, String) {
    let created = post(api, "/api/nfs/shares", &request).await.ok().json();
    let text = |name: &str| created[name].as_str().unwrap().to_owned();
    assert_eq!(text("share_ref").len(), 5 + 64, "256 bits");
    (text("id"), text("share_ref"))
}

async fn import(api: &Api, reference: &str, target: &str) -> Response {
    post(api, "/api/nfs/imports", &json!({ "share_ref": reference, "target_path": target })).await
}

async fn revoke(api: &Api, id: &str) -> Response {
    api.send(Method::DELETE, &format!("/api/nfs/shares/{id}"), &[], "").await
}

#[tokio::test]
async fn shares_imports_are_readable_until_withdrawn() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "shares-B"), tenant(&server, "shares-A"));
    let outsider = tenant(&server, "shares-D");
    // This file has three chunks. The small ones are at first staged in the metadata store.
    let large = Pattern::new(seed(), 20 << 20);
    owner.put("files/large", large.bytes()).await.ok();
    owner.put_with("files/data.csv", &[("content-type", "text/csv")], "a,b\n1,2\n").await.ok();
    owner.put("files/deep/er/x", "x").await.ok();

    // The request from the requirements.
    let request = json!({
        "path": "/tenant:shares-B/files/data.csv", "expires_at": "2125-12-31",
        "allowed_tenants": ["tenant:shares-A", "tenant:shares-C"],
    });
    let created = post(&owner, "/api/nfs/shares", &request).await;
    assert_eq!(created.status, 201, "{}", created.text());
    let created = created.json();
    assert_eq!(created["allowed_tenants"], request["allowed_tenants"]);
    assert_eq!(created["expires_at"], "2126-01-01T00:00:00.000Z");
    let file_ref = created["share_ref"].as_str().unwrap();
    import(&outsider, file_ref, "/x").await.refused(403, "forbidden");
    let imported = import(&partner, file_ref, "/tenant:shares-A/imports/data.csv").await;
    assert_eq!(imported.status, 201, "{}", imported.text());
    let read = partner.get("imports/data.csv").await.ok();
    assert_eq!((read.text().as_str(), read.header("content-type")), ("a,b\n1,2\n", Some("text/csv")));

    let (id, folder_ref) = share(&owner, json!({ "path": "files/" })).await;
    let imported = import(&partner, &folder_ref, "theirs").await.ok().json();
    let expected = json!({
        "path": "theirs/", "type": "directory", "files": 3, "directories": 3, "bytes": (20 << 20) + 8 + 1, "left_out": 0,
    });
    assert_eq!(imported, expected);
    import(&partner, &folder_ref, "theirs").await.refused(409, "already_exists");
    import(&owner, &folder_ref, "own").await.refused(400, "invalid_argument");
    let usage = partner.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
    assert_eq!(usage["logical_bytes"], (20 << 20) + 8 + 1 + 8);
    let changes =
        partner.send(Method::GET, "/api/nfs/changes?after=oldest&prefix=theirs/large", &[], "").await;
    assert_eq!(changes.ok().json()["changes"][0]["change"], "created");

    // Deleting the owner's files does not affect the imports.
    let deletion = owner.send(Method::DELETE, "/api/nfs/files/files/?recursive=true", &[], "").await;
    assert_eq!(deletion.status, 200, "{}", deletion.text());
    owner.get("files/large").await.refused(404, "not_found");
    assert!(large.matches(&partner.get("theirs/large").await.ok().body));
    assert_eq!(partner.get("theirs/deep/er/x").await.ok().body, "x");

    // Once the revocation is acknowledged, the imports are unreadable, even if renamed.
    let rename_request = json!({ "from": "theirs/large", "to": "mine" });
    post(&partner, "/api/nfs/rename", &rename_request).await.ok();
    revoke(&outsider, &id).await.refused(404, "not_found");
    assert_eq!(revoke(&owner, &id).await.status, 204);
    for path in ["mine", "theirs/deep/er/x"] {
        partner.get(path).await.refused(410, "share_withdrawn");
        assert_eq!(partner.head(path).await.status, 410);
        partner.get_with(path, &[("range", "bytes=0-0")]).await.refused(410, "share_withdrawn");
    }
    import(&outsider, &folder_ref, "late").await.refused(404, "not_found");
    assert_eq!(
        partner.get("imports/data.csv").await.ok().body,
        "a,b\n1,2\n",
        "another share's import is unaffected"
    );
    let listed = partner.list_page("", "").await.ok().json();
    let withdrawn_entry =
        listed["entries"].as_array().unwrap().iter().find(|entry| entry["path"] == "mine").unwrap();
    assert!(withdrawn_entry["etag"].is_null(), "{withdrawn_entry}");
    // A withdrawn file can still be replaced or deleted.
    partner.put("theirs/deep/er/x", "my own").await.ok();
    assert_eq!(partner.get("theirs/deep/er/x").await.ok().body, "my own");
    let token = partner.token().unwrap();
    hay(&["rm", "/mine"], &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", token)]).ok();
    partner.get("mine").await.refused(404, "not_found");
}

#[tokio::test]
async fn shares_enforce_expiry_and_import_limit() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "ends-B"), tenant(&server, "ends-A"));
    owner.put("f", "shared").await.ok();
    let (_, expired) = share(&owner, json!({ "path": "f", "expires_at": "2025-12-31" })).await;
    import(&partner, &expired, "a").await.refused(410, "share_ended");
    import(&partner, "hays_00", "a").await.refused(404, "not_found");

    // The import limit holds under concurrency.
    let (id, limited_share) = share(&owner, json!({ "path": "f", "max_imports": 3 })).await;
    let names: Vec<String> = (0..12).map(|n| format!("many/{n}")).collect();
    let responses =
        futures::future::join_all(names.iter().map(|name| import(&partner, &limited_share, name))).await;
    let imported = responses.iter().filter(|response| response.status == 201).count();
    assert!(responses.iter().all(|response| [201, 410].contains(&response.status)));
    assert_eq!((imported, partner.list_all("many", true, 100).await.len()), (3, 3));
    let listed = owner.send(Method::GET, "/api/nfs/shares", &[], "").await.ok().json();
    let listed = listed["shares"].as_array().unwrap().clone();
    let limited_share = listed.iter().find(|share| share["id"] == id.as_str()).unwrap();
    assert_eq!((&limited_share["imports"], listed.len()), (&json!(3), 2));
    assert!(limited_share.get("share_ref").is_none(), "the reference is shown only at creation");

    // An idempotent retry counts as one import.
    let (_, single_use_ref) =
        share(&owner, json!({ "path": "f", "max_imports": 1, "on_revoke": "keep" })).await;
    let body = json!({ "share_ref": single_use_ref, "target_path": "once" }).to_string();
    let key = [("idempotency-key", "shares-once")];
    let import_with_key = async || partner.send(Method::POST, "/api/nfs/imports", &key, body.clone()).await;
    let (first, second) = (import_with_key().await, import_with_key().await);
    assert_eq!((first.status, first.text()), (201, second.text()));

    for invalid_body in [json!({ "path": "" }), json!({ "path": "a/../f" })] {
        assert_eq!(post(&owner, "/api/nfs/shares", &invalid_body).await.status, 400, "{invalid_body}");
    }
    for invalid_body in
        [json!({ "path": "f", "allowed_tenants": [] }), json!({ "path": "f", "more": 1 }), json!({})]
    {
        post(&owner, "/api/nfs/shares", &invalid_body).await.refused(400, "invalid_argument");
    }
}

#[tokio::test]
async fn shares_cli_supports_passwords_and_revocation() {
    let server = shared_server();
    let (owner, partner) = (tenant(&server, "command-B"), tenant(&server, "command-A"));
    owner.put("docs/a", "a").await.ok();
    let url = server.url();
    let (owner_token, partner_token) =
        (owner.token().unwrap().to_owned(), partner.token().unwrap().to_owned());
    let run_as = |token: &str, args: &[&str], input: &str| {
        hay_with_input(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", token)], input.as_bytes())
    };
    let create = ["share", "create", "/docs", "--to", "command-A", "--password-file", "-"];
    let reference = run_as(&owner_token, &create, "open sesame\n").ok().text().trim().to_owned();
    let denied = run_as(&partner_token, &["import", &reference, "/in"], "").assert_fails_with(&["password"]);
    assert_eq!(denied.code, Some(4));
    let import = ["import", &reference, "/in", "--password-file", "-"];
    run_as(&partner_token, &import, "open barley\n").assert_fails_with(&["attempts left: 9"]);
    run_as(&partner_token, &import, "open sesame\n").ok();
    assert_eq!(run_as(&partner_token, &["cat", "/in/a"], "").ok().text(), "a");
    let listed = run_as(&owner_token, &["share", "list", "--json"], "").ok().json();
    let id = listed["shares"][0]["id"].as_str().unwrap().to_owned();
    assert!(run_as(&owner_token, &["share", "list"], "").ok().text().contains(&id));
    let dry_run = run_as(&owner_token, &["share", "revoke", &id, "--dry-run"], "").ok().text();
    assert!(dry_run.contains("would revoke") && dry_run.contains("become unreadable"), "{dry_run}");
    run_as(&owner_token, &["share", "revoke", &id], "").assert_fails_with(&["--yes"]);
    assert_eq!(run_as(&partner_token, &["cat", "/in/a"], "").ok().text(), "a");
    run_as(&owner_token, &["share", "revoke", &id, "--yes"], "").ok();
    run_as(&partner_token, &["cat", "/in/a"], "").assert_fails_with(&["has been revoked"]);

    // The import appears in both tenants' audit logs.
    for (token, object) in [(&owner_token, "docs/"), (&partner_token, "in/")] {
        let audit_log = run_as(token, &["audit", "list", "--json", "--path", object], "").ok().text();
        assert!(audit_log.contains("\"import_share\""), "{audit_log}");
    }

    // An administrator can share from any tree, and is shown a command that revokes exactly that share.
    let created = run(&server, &["share", "create", "/tenant:command-B/docs"]).ok();
    let revoke_command: Vec<_> = created.stderr.split('`').nth(1).unwrap().split(' ').collect();
    let listed = || run(&server, &["share", "list", "--tenant", "command-B"]).ok().text();
    assert!(listed().contains(revoke_command[3]), "{}", created.stderr);
    run(&server, &[&revoke_command[1..], &["--yes"]].concat()).ok();
    assert!(!listed().contains(revoke_command[3]));
}
