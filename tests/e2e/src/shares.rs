//! Shares and imports between tenants, tested on the shared server.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Api, Pattern, Ran, Server, hay, hay_with_input, seed, shared_server};

fn run(server: &Server, args: &[&str]) -> Ran {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Creates a tenant and returns an API client with a writable key.
fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]).ok();
    let token = run(server, &["key", "create", name, "first"]).ok().text().trim().to_owned();
    server.api().with_token(Some(&token))
}

async fn post(api: &Api, path: &str, body: &Value) -> Answer {
    api.send(Method::POST, path, &[], body.to_string()).await
}

/// Creates a share and returns its id and reference.
async fn share(api: &Api, wanted: Value) -> (String, String) {
    let made = post(api, "/api/nfs/shares", &wanted).await.ok().json();
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    assert_eq!(text("share_ref").len(), 5 + 64, "256 bits");
    (text("id"), text("share_ref"))
}

async fn import(api: &Api, reference: &str, target: &str) -> Answer {
    post(api, "/api/nfs/imports", &json!({ "share_ref": reference, "target_path": target })).await
}

async fn revoke(api: &Api, id: &str) -> Answer {
    api.send(Method::DELETE, &format!("/api/nfs/shares/{id}"), &[], "").await
}

#[tokio::test]
async fn shares_are_imported_as_files_of_ones_own_until_they_are_withdrawn() {
    let server = shared_server();
    let (owner, friend) = (tenant(&server, "shares-B"), tenant(&server, "shares-A"));
    let stranger = tenant(&server, "shares-D");
    // The small files are staged for a while, and this one has three chunks.
    let large = Pattern::new(seed(), 20 << 20);
    owner.put("files/large", large.bytes()).await.ok();
    owner.put_with("files/data.csv", &[("content-type", "text/csv")], "a,b\n1,2\n").await.ok();
    owner.put("files/deep/er/x", "x").await.ok();

    // The request from the requirements.
    let wanted = json!({
        "path": "/tenant:shares-B/files/data.csv", "expires_at": "2125-12-31",
        "allowed_tenants": ["tenant:shares-A", "tenant:shares-C"],
    });
    let made = post(&owner, "/api/nfs/shares", &wanted).await;
    assert_eq!(made.status, 201, "{}", made.text());
    let made = made.json();
    assert_eq!(made["allowed_tenants"], wanted["allowed_tenants"]);
    assert_eq!(made["expires_at"], "2126-01-01T00:00:00.000Z");
    let one = made["share_ref"].as_str().unwrap();
    import(&stranger, one, "/x").await.refused(403, "forbidden");
    let came = import(&friend, one, "/tenant:shares-A/imports/data.csv").await;
    assert_eq!(came.status, 201, "{}", came.text());
    let read = friend.get("imports/data.csv").await.ok();
    assert_eq!((read.text().as_str(), read.header("content-type")), ("a,b\n1,2\n", Some("text/csv")));

    let (id, folder) = share(&owner, json!({ "path": "files/" })).await;
    let came = import(&friend, &folder, "theirs").await.ok().json();
    let expected = json!({
        "path": "theirs/", "type": "directory", "files": 3, "directories": 3, "bytes": (20 << 20) + 8 + 1, "left_out": 0,
    });
    assert_eq!(came, expected);
    import(&friend, &folder, "theirs").await.refused(409, "already_exists");
    import(&owner, &folder, "own").await.refused(400, "invalid_argument");
    let usage = friend.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
    assert_eq!(usage["logical_bytes"], (20 << 20) + 8 + 1 + 8);
    let changes =
        friend.send(Method::GET, "/api/nfs/changes?after=oldest&prefix=theirs/large", &[], "").await;
    assert_eq!(changes.ok().json()["changes"][0]["change"], "created");

    // Deleting the owner's files does not affect the imports.
    let gone = owner.send(Method::DELETE, "/api/nfs/files/files/?recursive=true", &[], "").await;
    assert_eq!(gone.status, 200, "{}", gone.text());
    owner.get("files/large").await.refused(404, "not_found");
    assert!(large.is(&friend.get("theirs/large").await.ok().body));
    assert_eq!(friend.get("theirs/deep/er/x").await.ok().body, "x");

    // Once the revocation is acknowledged, the imports are unreadable, even if renamed.
    let moved = json!({ "from": "theirs/large", "to": "mine" });
    post(&friend, "/api/nfs/rename", &moved).await.ok();
    revoke(&stranger, &id).await.refused(404, "not_found");
    assert_eq!(revoke(&owner, &id).await.status, 204);
    for path in ["mine", "theirs/deep/er/x"] {
        friend.get(path).await.refused(410, "share_withdrawn");
        assert_eq!(friend.head(path).await.status, 410);
        friend.get_with(path, &[("range", "bytes=0-0")]).await.refused(410, "share_withdrawn");
    }
    import(&stranger, &folder, "late").await.refused(404, "not_found");
    assert_eq!(friend.get("imports/data.csv").await.ok().body, "a,b\n1,2\n", "it came by another share");
    let listed = friend.list_page("", "").await.ok().json();
    let mine = listed["entries"].as_array().unwrap().iter().find(|entry| entry["path"] == "mine").unwrap();
    assert!(mine["etag"].is_null(), "{mine}");
    // A withdrawn file can still be replaced or deleted.
    friend.put("theirs/deep/er/x", "my own").await.ok();
    assert_eq!(friend.get("theirs/deep/er/x").await.ok().body, "my own");
    let token = friend.token().unwrap();
    hay(&["rm", "/mine"], &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", token)]).ok();
    friend.get("mine").await.refused(404, "not_found");
}

#[tokio::test]
async fn shares_end_when_they_say() {
    let server = shared_server();
    let (owner, friend) = (tenant(&server, "ends-B"), tenant(&server, "ends-A"));
    owner.put("f", "shared").await.ok();
    let (_, expired) = share(&owner, json!({ "path": "f", "expires_at": "2025-12-31" })).await;
    import(&friend, &expired, "a").await.refused(410, "share_ended");
    import(&friend, "hays_00", "a").await.refused(404, "not_found");

    // The import limit holds under concurrency.
    let (id, thrice) = share(&owner, json!({ "path": "f", "max_imports": 3 })).await;
    let names: Vec<String> = (0..12).map(|n| format!("many/{n}")).collect();
    let answers = futures::future::join_all(names.iter().map(|name| import(&friend, &thrice, name))).await;
    let came = answers.iter().filter(|answer| answer.status == 201).count();
    assert!(answers.iter().all(|answer| [201, 410].contains(&answer.status)));
    assert_eq!((came, friend.list_all("many", true, 100).await.len()), (3, 3));
    let listed = owner.send(Method::GET, "/api/nfs/shares", &[], "").await.ok().json();
    let listed = listed["shares"].as_array().unwrap().clone();
    let thrice = listed.iter().find(|share| share["id"] == id.as_str()).unwrap();
    assert_eq!((&thrice["imports"], listed.len()), (&json!(3), 2));
    assert!(thrice.get("share_ref").is_none(), "it is shown once");

    // An idempotent retry counts as one import.
    let (_, once) = share(&owner, json!({ "path": "f", "max_imports": 1, "on_revoke": "keep" })).await;
    let body = json!({ "share_ref": once, "target_path": "once" }).to_string();
    let key = [("idempotency-key", "shares-once")];
    let again = async || friend.send(Method::POST, "/api/nfs/imports", &key, body.clone()).await;
    let (first, second) = (again().await, again().await);
    assert_eq!((first.status, first.text()), (201, second.text()));

    for bad in [json!({ "path": "" }), json!({ "path": "a/../f" })] {
        assert_eq!(post(&owner, "/api/nfs/shares", &bad).await.status, 400, "{bad}");
    }
    for bad in [json!({ "path": "f", "allowed_tenants": [] }), json!({ "path": "f", "more": 1 }), json!({})] {
        post(&owner, "/api/nfs/shares", &bad).await.refused(400, "invalid_argument");
    }
}

#[tokio::test]
async fn shares_by_command_with_a_password() {
    let server = shared_server();
    let (owner, friend) = (tenant(&server, "command-B"), tenant(&server, "command-A"));
    owner.put("docs/a", "a").await.ok();
    let url = server.url();
    let (theirs, mine) = (owner.token().unwrap().to_owned(), friend.token().unwrap().to_owned());
    let by = |token: &str, args: &[&str], input: &str| {
        hay_with_input(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", token)], input.as_bytes())
    };
    let create = ["share", "create", "/docs", "--to", "command-A", "--password-file", "-"];
    let reference = by(&theirs, &create, "open sesame\n").ok().text().trim().to_owned();
    let denied = by(&mine, &["import", &reference, "/in"], "").fails_naming(&["password"]);
    assert_eq!(denied.code, Some(4));
    let import = ["import", &reference, "/in", "--password-file", "-"];
    by(&mine, &import, "open barley\n").fails_naming(&["9 more"]);
    by(&mine, &import, "open sesame\n").ok();
    assert_eq!(by(&mine, &["cat", "/in/a"], "").ok().text(), "a");
    let listed = by(&theirs, &["share", "list", "--json"], "").ok().json();
    let id = listed["shares"][0]["id"].as_str().unwrap().to_owned();
    assert!(by(&theirs, &["share", "list"], "").ok().text().contains(&id));
    let dry = by(&theirs, &["share", "revoke", &id, "--dry-run"], "").ok().text();
    assert!(dry.contains("would be revoked") && dry.contains("can't be read"), "{dry}");
    by(&theirs, &["share", "revoke", &id], "").fails_naming(&["--yes"]);
    assert_eq!(by(&mine, &["cat", "/in/a"], "").ok().text(), "a");
    by(&theirs, &["share", "revoke", &id, "--yes"], "").ok();
    by(&mine, &["cat", "/in/a"], "").fails_naming(&["taken it back"]);

    // The import appears in both tenants' audit logs.
    for (token, object) in [(&theirs, "docs/"), (&mine, "in/")] {
        let told = by(token, &["audit", "list", "--json", "--path", object], "").ok().text();
        assert!(told.contains("\"import_share\""), "{told}");
    }

    // An administrator can share from any tree, and is shown a command that revokes exactly that share.
    let made = run(&server, &["share", "create", "/tenant:command-B/docs"]).ok();
    let told: Vec<_> = made.stderr.split('`').nth(1).unwrap().split(' ').collect();
    let listed = || run(&server, &["share", "list", "--tenant", "command-B"]).ok().text();
    assert!(listed().contains(told[3]), "{}", made.stderr);
    run(&server, &[&told[1..], &["--yes"]].concat()).ok();
    assert!(!listed().contains(told[3]));
}
