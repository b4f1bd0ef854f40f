//! A real Vault as the holder of the master key, and as an OpenID Connect issuer behind a private CA.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use reqwest::Method;
use serde_json::Value;

use super::vault::{ROOT_TOKEN, Vault};
use super::{assert_unusable, assert_usable, run, start, wait_for_log};
use crate::harness::Server;

/// The policy that docs/operations/keys.md asks for.
const POLICY: &str = r#"
path "transit/encrypt/haystore" { capabilities = ["update"] }
path "transit/decrypt/haystore" { capabilities = ["update"] }
"#;

/// Logs in once, and writes the token to the file `token`.
const AGENT: &str = r#"
exit_after_auth = true
auto_auth {
  method "approle" {
    config = { role_id_file_path = "role-id" }
  }
  sink "file" {
    config = { path = "token" }
  }
}
"#;

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn vault_with_key() -> Vault {
    let vault = Vault::start();
    vault.write("policy.hcl", POLICY);
    for line in ["secrets enable transit", "write -f transit/keys/haystore", "policy write hay policy.hcl"] {
        vault.run(line);
    }
    vault
}

/// Creates a token and puts it into the file `token`.
fn new_token(vault: &Vault, flags: &str) -> String {
    let token = text(&vault.run(&format!("token create -policy=hay {flags}"))["auth"]["client_token"]);
    vault.write("token", &token);
    token
}

/// Starts a server whose master key is in Vault.
fn start_server(vault: &Vault) -> Server {
    let (url, token, ca) = (vault.url(), vault.path("token"), vault.ca_file());
    let token = token.to_str().unwrap();
    start(vault.dir(), &["--vault-address", &url, "--vault-token-file", token, "--vault-ca-file", &ca])
}

async fn store_encrypted(server: &Server) {
    run(server, &["encryption", "set", "/", "content"]).ok();
    server.api().put("secret", "secret").await.ok();
}

#[tokio::test]
async fn interop_vault_token_is_renewed_and_outlives_its_period() {
    const PERIOD_S: u64 = 10;
    let vault = vault_with_key();
    vault.write("token", ROOT_TOKEN);
    let server = start_server(&vault);
    store_encrypted(&server).await;
    let token = new_token(&vault, &format!("-period={PERIOD_S}s"));
    // The first renewal alone would not last this long.
    tokio::time::sleep(Duration::from_secs(PERIOD_S + 3)).await;
    assert_usable(&server);
    let log = server.log();
    assert!(!log.contains("not fully renewed") && !log.contains(&token), "{log}");
}

#[tokio::test]
async fn interop_vault_failures_are_reported_until_resolved() {
    let mut vault = vault_with_key();
    new_token(&vault, "-ttl=1h -renewable=false");
    let mut server = start_server(&vault);
    store_encrypted(&server).await;
    wait_for_log(&server, &["WARN", "not renewable", "expires in"]);
    new_token(&vault, "-period=2h -explicit-max-ttl=1h");
    wait_for_log(&server, &["WARN", "capped", "expires in"]);

    let expired = new_token(&vault, "-ttl=1s -renewable=false");
    tokio::time::sleep(Duration::from_secs(2)).await;
    server.restart();
    server.api().get("secret").await.refused(503, "key_unavailable");
    assert_unusable(&server, &["vault:haystore:v1", "expired", "--vault-token-file"]);
    assert!(!server.log().contains(&expired));

    new_token(&vault, "-period=1h");
    assert_usable(&server);
    wait_for_log(&server, &["master key problem resolved"]);
    assert_eq!(server.api().get("secret").await.ok().body, "secret");

    // The secret is cached now, which must not hide these failures.
    vault.run("write -f transit/keys/haystore/rotate");
    vault.run("write transit/keys/haystore/config min_decryption_version=2");
    assert_unusable(&server, &["vault:haystore:v1", "too old"]);
    vault.stop();
    assert_unusable(&server, &["cannot reach Vault"]);
}

#[tokio::test]
async fn interop_vault_agent_replaces_the_token_of_a_running_server() {
    let vault = vault_with_key();
    vault.run("auth enable approle");
    vault.run(
        "write auth/approle/role/hay token_policies=hay bind_secret_id=false token_bound_cidrs=127.0.0.1/32",
    );
    vault.write("role-id", &text(&vault.run("read auth/approle/role/hay/role-id")["data"]["role_id"]));
    vault.write("agent.hcl", AGENT);
    vault.run("agent -config=agent.hcl");
    assert_eq!(std::fs::metadata(vault.path("token")).unwrap().permissions().mode() & 0o777, 0o640);
    let mut server = start_server(&vault);
    store_encrypted(&server).await;

    vault.run(&format!("token revoke {}", std::fs::read_to_string(vault.path("token")).unwrap()));
    assert_unusable(&server, &["--vault-token-file"]);
    vault.run("agent -config=agent.hcl");
    assert_usable(&server);
    vault.run("write -f transit/keys/haystore/rotate");
    let rotated = run(&server, &["encryption", "rotate", "--json"]).ok().json();
    assert_eq!(rotated["master_key"], "vault:haystore:v2");
    server.restart();
    assert_eq!(server.api().get("secret").await.ok().body, "secret");
}

#[tokio::test]
async fn interop_vault_issues_oidc_tokens_behind_a_private_ca() {
    let (vault, unrelated_vault) = (Vault::start(), Vault::start());
    vault.write("policy.hcl", r#"path "identity/oidc/token/hay" { capabilities = ["read"] }"#);
    for line in [
        "policy write oidc policy.hcl",
        "auth enable userpass",
        "write auth/userpass/users/ann password=ann token_policies=oidc",
        "write identity/oidc/key/hay allowed_client_ids=haystore",
        "write identity/oidc/role/hay key=hay client_id=haystore",
    ] {
        vault.run(line);
    }
    let login = &vault.run("write auth/userpass/login/ann password=ann")["auth"];
    let token =
        text(&vault.run_as(&text(&login["client_token"]), "read identity/oidc/token/hay")["data"]["token"]);
    let issuer = format!("{}/v1/identity/oidc", vault.url());
    let start_with_ca = |ca: &str| {
        start(vault.dir(), &["--oidc-issuer", &issuer, "--oidc-audience=haystore", "--oidc-ca-file", ca])
    };
    let whoami = async |server: &Server| {
        server.api().with_token(Some(&token)).send(Method::GET, "/api/nfs/whoami", &[], "").await
    };

    let server = start_with_ca(&unrelated_vault.ca_file());
    run(&server, &["tenant", "create", "acme"]).ok();
    run(&server, &["user", "create", "acme", "ann"]).ok();
    let subject = text(&login["entity_id"]);
    run(&server, &["user", "identity", "add", "acme", "ann", "--issuer", &issuer, "--subject", &subject])
        .ok();
    whoami(&server).await.refused(503, "unavailable");
    wait_for_log(&server, &["invalid peer certificate", "--oidc-ca-file"]);
    drop(server);
    assert_eq!(whoami(&start_with_ca(&vault.ca_file())).await.ok().json()["user"], "ann");
}
