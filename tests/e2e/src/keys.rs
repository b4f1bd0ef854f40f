//! Key secrets: rotation, expiry, and issued tokens that are revoked with their key.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Api, CommandOutput, Response, Server, eventually_async, hay, shared_server};

/// Timeout for a one-second credential to expire, even on a busy machine.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(120);

fn admin(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn client(server: &Server, token: &str) -> Api {
    server.api().with_token(Some(token.trim()))
}

/// Creates a tenant and returns an API client with its first key.
fn tenant(server: &Server, name: &str) -> Api {
    admin(server, &["tenant", "create", name]).ok();
    client(server, &admin(server, &["key", "create", name, "first"]).ok().text())
}

async fn post(api: &Api, path: &str, body: &Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await
}

async fn wait_for_expiry(description: &str, api: &Api) {
    eventually_async(description, EXPIRY_TIMEOUT, async || match api.get("file").await.status {
        401 => Ok(()),
        status => Err(format!("status {status}")),
    })
    .await;
}

#[tokio::test]
async fn keys_rotate_with_overlap() {
    let server = shared_server();
    let first = tenant(&server, "keys-a");
    first.put("file", "x").await.ok();
    let rotate = |extra_args: &[&str]| {
        client(
            &server,
            &admin(&server, &[&["key", "rotate", "keys-a", "first"], extra_args].concat()).ok().text(),
        )
    };
    let second = rotate(&[]);
    assert_ne!(first.token(), second.token());
    for api in [&first, &second] {
        assert_eq!(api.get("file").await.ok().body, "x");
    }
    let listed = admin(&server, &["key", "list", "keys-a", "--json"]).ok().json();
    let key = &listed["keys"][0];
    assert_eq!((&key["name"], &key["replaced"].as_array().unwrap().len()), (&json!("first"), &1));
    assert_ne!(key["access_key_id"], key["replaced"][0]["access_key_id"]);
    for secret in [&first, &second].map(|api| api.token().unwrap()) {
        assert!(!listed.to_string().contains(secret) && !server.log().contains(secret));
    }

    // A new rotation shortens the first secret's one-day overlap to a second.
    let third = rotate(&["--overlap", "1s"]);
    wait_for_expiry("the first secret expires", &first).await;
    wait_for_expiry("the second secret expires", &second).await;
    let fourth = rotate(&["--overlap", "0s"]);
    third.get("file").await.refused(401, "unauthenticated");
    assert_eq!(fourth.get("file").await.ok().body, "x");
    admin(&server, &["key", "revoke", "keys-a", "first", "--yes"]).ok();
    fourth.get("file").await.refused(401, "unauthenticated");
}

#[tokio::test]
async fn keys_have_expiry() {
    let server = shared_server();
    admin(&server, &["tenant", "create", "keys-b"]).ok();
    let create =
        |name: &str, expiry: &str| admin(&server, &["key", "create", "keys-b", name, "--expires", expiry]);
    create("late", "2020-01-01").assert_fails_with(&["expiry must be in the future"]);
    create("good", "2999-12-31").ok();
    let keys = admin(&server, &["key", "list", "keys-b", "--json"]).ok().json();
    let expires_at = keys["keys"][0]["expires_at"].as_str().unwrap();
    assert!(expires_at.starts_with("3000-01-01T00:00:00"), "{expires_at}");
}

#[tokio::test]
async fn keys_issue_tokens_that_are_revoked_with_them() {
    let server = shared_server();
    let key_client = tenant(&server, "keys-c");
    key_client.put("file", "x").await.ok();
    let issue_token = || {
        let env = [("HAY_SERVER", server.url()), ("HAY_TOKEN", key_client.token().unwrap().to_owned())];
        let env = env.each_ref().map(|(name, value)| (*name, value.as_str()));
        hay(&["key", "token", "--ttl", "10m"], &env).ok().text().trim().to_owned()
    };
    let issued = issue_token();
    assert!(issued.starts_with("hayt_") && !server.log().contains(&issued));
    let token_client = client(&server, &issued);
    token_client.put("dir/more", "y").await.ok();
    assert_eq!(key_client.get("dir/more").await.ok().body, "y");
    post(&token_client, "tokens", &json!({})).await.refused(403, "forbidden");
    let last_digit = if issued.ends_with('0') { "1" } else { "0" };
    let altered_token = format!("{}{last_digit}", &issued[..issued.len() - 1]);
    client(&server, &altered_token).get("file").await.refused(401, "unauthenticated");

    let short_lived = post(&key_client, "tokens?ttl=1", &json!({})).await.json();
    wait_for_expiry("the one-second token expires", &client(&server, short_lived["token"].as_str().unwrap()))
        .await;
    for ttl in ["0", "9999999", "soon"] {
        post(&key_client, &format!("tokens?ttl={ttl}"), &json!({})).await.refused(400, "invalid_argument");
    }

    // An administrator's issued token cannot create keys, or a leaked one would give permanent access.
    let admin_client = post(&server.api(), "tokens", &json!({})).await.json();
    let admin_client = client(&server, admin_client["token"].as_str().unwrap());
    admin_client.send(Method::GET, "/api/nfs/tenants", &[], "").await.ok();
    let key = json!({ "tenant": "keys-c", "name": "more", "access": "read" });
    post(&admin_client, "keys", &key).await.refused(403, "forbidden");
    post(&admin_client, "keys/first/rotate?tenant=keys-c", &json!({})).await.refused(403, "forbidden");

    admin(&server, &["key", "revoke", "keys-c", "first", "--yes"]).ok();
    token_client.get("file").await.refused(401, "unauthenticated");
}
