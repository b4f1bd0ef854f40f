//! Background job that renews the Vault token before it expires.

use std::time::Duration;

use hay_common::error::ErrorCode;
use reqwest::Method;
use serde_json::{Value, json};

use super::client::{VaultClient, messages};
use crate::limits::{
    VAULT_RENEWAL_INTERVAL_MAX, VAULT_RENEWAL_REFUSED_PAUSE, VAULT_RENEWAL_RETRY_PAUSE,
    VAULT_TOKEN_POLL_INTERVAL,
};

/// The outcome of one attempt to renew the token.
struct Attempt {
    /// The time until the next attempt.
    pause: Duration,
    /// Why the token may expire.
    problem: Option<String>,
}

/// Renews the token at startup, whenever the file has a new one, and after a third of each lease.
pub(super) async fn run(client: &VaultClient) {
    let mut had_problem = false;
    loop {
        let token = client.token().await.ok();
        let Attempt { pause, problem } = renew(client).await;
        match &problem {
            Some(cause) if !had_problem => tracing::warn!(cause, "Vault token was not fully renewed"),
            None if had_problem => tracing::info!("Vault token renewal recovered"),
            _ => {}
        }
        let replaced = async {
            while client.token().await.ok() == token {
                tokio::time::sleep(VAULT_TOKEN_POLL_INTERVAL).await;
            }
        };
        // A new token's problem is logged even if the old token had one too.
        let is_replaced = tokio::time::timeout(pause, replaced).await.is_ok();
        had_problem = problem.is_some() && !is_replaced;
    }
}

async fn renew(client: &VaultClient) -> Attempt {
    match client.call(Method::POST, "auth/token/renew-self", Some(json!({}))).await {
        Ok(reply) => {
            let lease_s = reply.pointer("/auth/lease_duration").and_then(Value::as_u64).unwrap_or_default();
            let pause = Duration::from_secs(lease_s) / 3;
            // Vault warns when the token's maximum lifetime shortens the lease.
            let warnings = messages(&reply, "warnings");
            Attempt {
                pause: pause.clamp(VAULT_TOKEN_POLL_INTERVAL, VAULT_RENEWAL_INTERVAL_MAX),
                problem: (!warnings.is_empty()).then(|| format!("{warnings}; {}", expiry_advice(lease_s))),
            }
        }
        Err(failure) if failure.code == ErrorCode::Unavailable => {
            Attempt { pause: VAULT_RENEWAL_RETRY_PAUSE, problem: Some(failure.message) }
        }
        Err(failure) => {
            let token = client.call(Method::GET, "auth/token/lookup-self", None).await.unwrap_or_default();
            if token.pointer("/data/expire_time") == Some(&Value::Null) {
                return Attempt { pause: VAULT_RENEWAL_INTERVAL_MAX, problem: None };
            }
            let problem = match token.pointer("/data/ttl").and_then(Value::as_u64) {
                Some(ttl_s) => format!("{}; {}", failure.message, expiry_advice(ttl_s)),
                None => failure.message,
            };
            Attempt { pause: VAULT_RENEWAL_REFUSED_PAUSE, problem: Some(problem) }
        }
    }
}

fn expiry_advice(ttl_s: u64) -> String {
    format!("the token expires in {ttl_s} s, so --vault-token-file needs a new one by then")
}
