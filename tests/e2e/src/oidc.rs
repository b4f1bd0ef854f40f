//! Tokens from an external issuer (OpenID Connect). A token authenticates the user linked to its identity,
//! for as long as the link exists.

#[path = "../../../gateway/src/identity/oidc/issuer.rs"]
#[expect(dead_code, reason = "only the gateway's tests use all of it")]
mod issuer;

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Response, Server, StartOptions, eventually_async, hay, hay_with_timeout,
};
use issuer::{Behaviour, Issuer};

const AUDIENCE: &str = "haystore";
/// The gateway's minimum interval between fetches of the issuer's keys, plus an allowance for a busy machine.
const KEY_FETCH_TIMEOUT: Duration = Duration::from_secs(60);

fn start(issuer: &Issuer) -> Server {
    let args = ["--oidc-issuer", &issuer.name(), "--oidc-audience", AUDIENCE].map(str::to_owned);
    Server::start_with(StartOptions { args: args.to_vec(), ..StartOptions::default() })
}

fn admin(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Links a user of the tenant to a subject at the issuer.
fn map_identity(server: &Server, issuer: &Issuer, user: &str, subject: &str) -> CommandOutput {
    let identity_flags = ["--issuer", &issuer.name(), "--subject", subject];
    admin(server, &[&["user", "identity", "add", "acme", user][..], &identity_flags].concat())
}

async fn post(api: &Api, path: &str, body: Value) -> Response {
    api.send(Method::POST, &format!("/api/nfs/{path}"), &[], body.to_string()).await
}

#[tokio::test]
async fn oidc_token_acts_as_its_mapped_user() {
    let mut issuer = Issuer::start();
    let server = start(&issuer);
    for args in [
        &["tenant", "create", "acme"][..],
        &["user", "create", "acme", "ann"],
        &["user", "create", "acme", "eve", "--role", "manager"],
    ] {
        admin(&server, args).ok();
    }
    let client = |token: &str| server.api().with_token(Some(token));
    let first_token = issuer.token("ann-1", AUDIENCE);
    let ann = client(&first_token);
    let unmapped = ann.get("file").await;
    unmapped.refused(401, "unauthenticated");
    assert!(unmapped.text().contains("not mapped to a user"), "{}", unmapped.text());

    map_identity(&server, &issuer, "ann", "ann-1").ok();
    map_identity(&server, &issuer, "eve", "ann-1").assert_fails_with(&["already"]);
    map_identity(&server, &issuer, "eve", "eve-1").ok();
    let untrusted_issuer_args = ["--issuer", "https://id.example", "--subject", "x"];
    let untrusted_issuer_args =
        [&["user", "identity", "add", "acme", "ann"][..], &untrusted_issuer_args].concat();
    admin(&server, &untrusted_issuer_args).assert_fails_with(&["id.example", &issuer.name()]);
    let identity = ann.send(Method::GET, "/api/nfs/whoami", &[], "").await.ok().json();
    assert_eq!((&identity["tenant_name"], &identity["user"]), (&json!("acme"), &json!("ann")));

    // The token has exactly the user's permissions.
    let eve_token = issuer.token("eve-1", AUDIENCE);
    let eve = client(&eve_token);
    eve.put("d/file", "x").await.ok();
    ann.get("d/file").await.refused(404, "not_found");
    let manager_env = [("HAY_SERVER", server.url()), ("HAY_TOKEN", eve_token.clone())];
    let manager_env = manager_env.each_ref().map(|(name, value)| (*name, value.as_str()));
    hay(&["permission", "grant", "/d", "--to", "user:ann"], &manager_env).ok();
    assert_eq!(ann.get("d/file").await.ok().body, "x");
    // It cannot create credentials that would outlive it.
    post(&eve, "tokens", json!({})).await.refused(403, "forbidden");
    post(&eve, "keys", json!({ "name": "k", "user": "ann", "access": "read" }))
        .await
        .refused(403, "forbidden");
    let extra_identity = json!({ "issuer": issuer.name(), "subject": "more" });
    post(&eve, "users/ann/identities", extra_identity).await.refused(403, "forbidden");

    let other_audience = issuer.token("ann-1", "another");
    for invalid_token in [&other_audience, &format!("{first_token}A"), &first_token.replace('.', "")] {
        client(invalid_token).get("d/file").await.refused(401, "unauthenticated");
    }

    // The issuer rotates its signing key, and later goes down.
    issuer.rotate("second");
    let second_token = issuer.token("ann-1", AUDIENCE);
    // The gateway limits how often it fetches new keys.
    eventually_async("the gateway fetches the new signing key", KEY_FETCH_TIMEOUT, async || {
        let response = client(&second_token).get("d/file").await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    ann.get("d/file").await.refused(401, "unauthenticated");
    issuer.set_behaviour(Behaviour::Down);
    issuer.rotate("third");
    let response_during_outage = client(&issuer.token("ann-1", AUDIENCE)).get("d/file").await;
    assert!([401, 503].contains(&response_during_outage.status), "{}", response_during_outage.text());
    assert_eq!(client(&second_token).get("d/file").await.ok().body, "x");

    let listed = admin(&server, &["user", "identity", "list", "acme", "ann", "--json"]).ok().json();
    assert_eq!(listed["identities"][0]["subject"], "ann-1");
    let identity_to_remove = ["--issuer", &issuer.name(), "--subject", "ann-1"];
    admin(&server, &[&["user", "identity", "remove", "acme", "ann"][..], &identity_to_remove].concat()).ok();
    client(&second_token).get("d/file").await.refused(401, "unauthenticated");
    map_identity(&server, &issuer, "ann", "ann-1").ok();
    assert_eq!(client(&second_token).get("d/file").await.ok().body, "x");
    admin(&server, &["user", "delete", "acme", "ann", "--yes"]).ok();
    client(&second_token).get("d/file").await.refused(401, "unauthenticated");
    for token in [&first_token, &second_token, &eve_token] {
        assert!(!server.log().contains(token.as_str()));
    }
}

#[test]
fn oidc_insecure_configuration_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let run = |extra_args: &[&str]| {
        let args =
            ["server", "--dir", dir.path().to_str().unwrap(), "--http", "127.0.0.1:0", "--oidc-issuer"];
        hay(&[&args[..], extra_args].concat(), &[])
    };
    run(&["http://id.example", "--oidc-audience", "a"]).assert_fails_with(&["http://id.example", "https://"]);
    run(&["https://id.example"]).assert_fails_with(&["--oidc-audience"]);
    run(&["https://id.example", "--oidc-audience", "a", "--oidc-algorithms", "HS256"])
        .assert_fails_with(&["RS256"]);
}

#[test]
fn oidc_unusable_files_prevent_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("file"));
    let (data, path) = (data.to_str().unwrap(), file.to_str().unwrap());
    let run = |flag: &str| {
        let issuer = ["--oidc-issuer=https://127.0.0.1:1", "--oidc-audience=a", flag, path];
        hay_with_timeout(
            KEY_FETCH_TIMEOUT,
            &[&["server", "--dir", data, "--http=127.0.0.1:0"][..], &issuer].concat(),
        )
    };
    for flag in ["--oidc-ca-file", "--oidc-jwks-file"] {
        run(flag).assert_fails_with(&[flag, path, "No such file"]);
    }
    for (flag, text, cause) in [
        ("--oidc-ca-file", "text", "PEM"),
        ("--oidc-ca-file", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "PEM"),
        ("--oidc-jwks-file", "text", "list of `keys`"),
        ("--oidc-jwks-file", r#"{"keys":[{"kty":"oct","kid":"a"}]}"#, "no usable key"),
    ] {
        std::fs::write(&file, text).unwrap();
        run(flag).assert_fails_with(&[flag, path, cause]);
    }
}
