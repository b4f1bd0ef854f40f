//! Tokens from an external issuer (OpenID Connect). A token authenticates the user linked to its identity,
//! for as long as the link exists.

#[path = "../../../gateway/src/oidc/issuer.rs"]
#[expect(dead_code, reason = "the gateway's own tests ask more of it")]
mod issuer;

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Api, Ran, Server, Start, eventually_async, hay, hay_within};
use issuer::{Behaviour, Issuer};

const AUDIENCE: &str = "haystore";
/// OIDC_ASK_PAUSE plus an allowance for a busy machine.
const KEYS_WITHIN: Duration = Duration::from_secs(60);

fn start(issuer: &Issuer) -> Server {
    let args = ["--oidc-issuer", &issuer.name(), "--oidc-audience", AUDIENCE].map(str::to_owned);
    Server::start_with(Start { args: args.to_vec(), ..Start::default() })
}

fn admin(server: &Server, args: &[&str]) -> Ran {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Links a user of the tenant to a subject at the issuer.
fn call(server: &Server, issuer: &Issuer, user: &str, subject: &str) -> Ran {
    let named = ["--issuer", &issuer.name(), "--subject", subject];
    admin(server, &[&["user", "identity", "add", "acme", user][..], &named].concat())
}

async fn post(api: &Api, path: &str, body: Value) -> Answer {
    api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await
}

#[tokio::test]
async fn oidc_tokens_open_what_their_user_may_until_he_is_gone() {
    let mut issuer = Issuer::start();
    let server = start(&issuer);
    for args in [
        &["tenant", "create", "acme"][..],
        &["user", "create", "acme", "ann"],
        &["user", "create", "acme", "eve", "--role", "manager"],
    ] {
        admin(&server, args).ok();
    }
    let shown = |token: &str| server.api().with_token(Some(token));
    let first = issuer.token("ann-1", AUDIENCE);
    let ann = shown(&first);
    let unknown = ann.get("file").await;
    unknown.refused(401, "unauthenticated");
    assert!(unknown.text().contains("no user here"), "{}", unknown.text());

    call(&server, &issuer, "ann", "ann-1").ok();
    call(&server, &issuer, "eve", "ann-1").fails_naming(&["already"]);
    call(&server, &issuer, "eve", "eve-1").ok();
    let elsewhere = ["--issuer", "https://id.example", "--subject", "x"];
    let elsewhere = [&["user", "identity", "add", "acme", "ann"][..], &elsewhere].concat();
    admin(&server, &elsewhere).fails_naming(&["id.example", &issuer.name()]);
    let who = ann.send(Method::GET, "/api/nfs/whoami", &[], "").await.ok().json();
    assert_eq!((&who["tenant_name"], &who["user"]), (&json!("acme"), &json!("ann")));

    // The token has exactly the user's permissions.
    let eve_token = issuer.token("eve-1", AUDIENCE);
    let eve = shown(&eve_token);
    eve.put("d/file", "x").await.ok();
    ann.get("d/file").await.refused(404, "not_found");
    let manages = [("HAY_SERVER", server.url()), ("HAY_TOKEN", eve_token.clone())];
    let manages = manages.each_ref().map(|(name, value)| (*name, value.as_str()));
    hay(&["permission", "grant", "/d", "--to", "user:ann"], &manages).ok();
    assert_eq!(ann.get("d/file").await.ok().body, "x");
    // It cannot create credentials that would outlive it.
    post(&eve, "tokens", json!({})).await.refused(403, "forbidden");
    post(&eve, "keys", json!({ "name": "k", "user": "ann", "access": "read" }))
        .await
        .refused(403, "forbidden");
    let more = json!({ "issuer": issuer.name(), "subject": "more" });
    post(&eve, "users/ann/identities", more).await.refused(403, "forbidden");

    let other_audience = issuer.token("ann-1", "another");
    for bad in [&other_audience, &format!("{first}A"), &first.replace('.', "")] {
        shown(bad).get("d/file").await.refused(401, "unauthenticated");
    }

    // The issuer rotates its signing key, and later goes down.
    issuer.rotate("second");
    let second = issuer.token("ann-1", AUDIENCE);
    // The gateway limits how often it fetches new keys.
    eventually_async("the issuer is asked for its new key", KEYS_WITHIN, async || {
        let answer = shown(&second).get("d/file").await;
        if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    ann.get("d/file").await.refused(401, "unauthenticated");
    issuer.set_behaviour(Behaviour::Down);
    issuer.rotate("third");
    let third = shown(&issuer.token("ann-1", AUDIENCE)).get("d/file").await;
    assert!([401, 503].contains(&third.status), "{}", third.text());
    assert_eq!(shown(&second).get("d/file").await.ok().body, "x");

    let listed = admin(&server, &["user", "identity", "list", "acme", "ann", "--json"]).ok().json();
    assert_eq!(listed["identities"][0]["subject"], "ann-1");
    let gone = ["--issuer", &issuer.name(), "--subject", "ann-1"];
    admin(&server, &[&["user", "identity", "remove", "acme", "ann"][..], &gone].concat()).ok();
    shown(&second).get("d/file").await.refused(401, "unauthenticated");
    call(&server, &issuer, "ann", "ann-1").ok();
    assert_eq!(shown(&second).get("d/file").await.ok().body, "x");
    admin(&server, &["user", "delete", "acme", "ann", "--yes"]).ok();
    shown(&second).get("d/file").await.refused(401, "unauthenticated");
    for token in [&first, &second, &eve_token] {
        assert!(!server.log().contains(token.as_str()));
    }
}

#[test]
fn oidc_issuers_that_can_not_be_trusted_are_not_taken() {
    let dir = tempfile::tempdir().unwrap();
    let run = |more: &[&str]| {
        let args =
            ["server", "--dir", dir.path().to_str().unwrap(), "--http", "127.0.0.1:0", "--oidc-issuer"];
        hay(&[&args[..], more].concat(), &[])
    };
    run(&["http://id.example", "--oidc-audience", "a"]).fails_naming(&["http://id.example", "https://"]);
    run(&["https://id.example"]).fails_naming(&["--oidc-audience"]);
    run(&["https://id.example", "--oidc-audience", "a", "--oidc-algorithms", "HS256"])
        .fails_naming(&["RS256"]);
}

#[test]
fn oidc_files_that_are_unusable_stop_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("file"));
    let (data, path) = (data.to_str().unwrap(), file.to_str().unwrap());
    let run = |flag: &str| {
        let issuer = ["--oidc-issuer=https://127.0.0.1:1", "--oidc-audience=a", flag, path];
        hay_within(KEYS_WITHIN, &[&["server", "--dir", data, "--http=127.0.0.1:0"][..], &issuer].concat())
    };
    for flag in ["--oidc-ca-file", "--oidc-jwks-file"] {
        run(flag).fails_naming(&[flag, path, "No such file"]);
    }
    for (flag, text, cause) in [
        ("--oidc-ca-file", "text", "PEM"),
        ("--oidc-ca-file", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "PEM"),
        ("--oidc-jwks-file", "text", "list of `keys`"),
        ("--oidc-jwks-file", r#"{"keys":[{"kty":"oct","kid":"a"}]}"#, "no usable key"),
    ] {
        std::fs::write(&file, text).unwrap();
        run(flag).fails_naming(&[flag, path, cause]);
    }
}
