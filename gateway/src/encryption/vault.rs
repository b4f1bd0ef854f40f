//! A master key that never leaves HashiCorp Vault or a compatible service. The transit engine wraps and
//! unwraps secrets.

mod client;
mod renewal;

use std::fmt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use futures::future::BoxFuture;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::DomainKeyId;
use reqwest::Method;
use serde_json::{Value, json};

use super::master::MasterKeys;
use crate::outbound::CaBundle;
use client::VaultClient;

/// How to reach a key in Vault.
#[derive(Clone, Default)]
pub struct VaultConfig {
    /// Vault's URL: HTTPS, or HTTP on loopback.
    pub address: String,
    /// The key's name in the engine mounted at `transit/`.
    pub key: String,
    /// The file is reread for each request, so the token can be replaced.
    pub token_file: PathBuf,
    /// The namespace that contains the engine.
    pub namespace: Option<String>,
    /// Private CAs for Vault's certificate.
    pub ca: CaBundle,
}

/// An error in setting up the Vault client.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// The address is invalid, or neither HTTPS nor local.
    #[error("--vault-address must be an https:// URL, or an http:// URL on loopback")]
    Address,
    /// The key name is invalid.
    #[error("--vault-key {0:?} is invalid: use letters, digits, `-`, `_` and `.`")]
    Key(String),
    /// The namespace cannot be sent in a header.
    #[error("--vault-namespace {0:?} is invalid: it contains control characters")]
    Namespace(String),
    /// The HTTP client could not be created.
    #[error("cannot create a client for Vault; if the system has no CA certificates, set --vault-ca-file")]
    Http(#[from] reqwest::Error),
}

/// A key in Vault's transit engine. Each key version counts as a master key, and Vault wraps with the newest.
pub struct VaultKeys {
    client: VaultClient,
    key: String,
}

impl fmt::Debug for VaultKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VaultKeys({})", self.key)
    }
}

fn unavailable(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::KeyUnavailable, text)
}

impl VaultKeys {
    /// Validates the configuration, without contacting Vault.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub fn new(config: VaultConfig) -> Result<Self, VaultError> {
        let key = config.key.clone();
        let is_name = |c: char| c.is_ascii_alphanumeric() || ['-', '_', '.'].contains(&c);
        if key.is_empty() || !key.chars().all(is_name) || key.starts_with('.') {
            return Err(VaultError::Key(key));
        }
        Ok(Self { client: VaultClient::new(config)?, key })
    }

    /// Calls `encrypt` or `decrypt`, and returns `field` from the response.
    async fn transit(&self, operation: &str, body: Value, field: &str) -> Result<String, Failure> {
        let path = format!("transit/{operation}/{}", self.key);
        let reply = self.client.call(Method::POST, &path, Some(body)).await?;
        let value = reply.get("data").and_then(|data| data.get(field)).and_then(Value::as_str);
        value.map(str::to_owned).ok_or_else(|| {
            unavailable(format!("Vault's response to {path} has no {field}; check --vault-address"))
        })
    }

    async fn wrap_secret(&self, id: DomainKeyId, secret: [u8; 32]) -> Result<WrappedKey, Failure> {
        // Include the ID, so that one secret cannot be substituted for another.
        let plain = STANDARD.encode([&secret[..], id.as_bytes()].concat());
        let ciphertext = self.transit("encrypt", json!({ "plaintext": plain }), "ciphertext").await?;
        let version = ciphertext.strip_prefix("vault:").and_then(|rest| rest.split_once(':'));
        let Some((version, _)) = version else {
            return Err(unavailable("Vault returned a ciphertext without the prefix `vault:VERSION:`"));
        };
        Ok(WrappedKey {
            id,
            master: format!("vault:{}:{version}", self.key),
            secret: ciphertext.into_bytes(),
        })
    }

    async fn unwrap_secret(&self, key: &WrappedKey) -> Result<[u8; 32], Failure> {
        if !key.master.starts_with(&format!("vault:{}:", self.key)) {
            return Err(unavailable(format!(
                "master key {} is required, but the gateway uses Vault's key {}; check --vault-key",
                key.master, self.key
            )));
        }
        let ciphertext = String::from_utf8_lossy(&key.secret);
        let plain = self.transit("decrypt", json!({ "ciphertext": ciphertext }), "plaintext").await?;
        let decoded = STANDARD.decode(plain).ok();
        let secret = decoded.as_deref().and_then(|decoded| decoded.strip_suffix(key.id.as_bytes()));
        let secret = secret.and_then(|secret| secret.try_into().ok());
        secret.ok_or_else(|| {
            unavailable(format!("cannot unwrap secret {} with the master key that wrapped it", key.id))
        })
    }
}

impl MasterKeys for VaultKeys {
    fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
        self.wrap_secret(id, secret).boxed()
    }

    fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
        self.unwrap_secret(key).boxed()
    }

    fn renew_credentials(&self) -> BoxFuture<'_, ()> {
        renewal::run(&self.client).boxed()
    }
}

#[cfg(test)]
mod tests;
