//! A master key that never leaves HashiCorp Vault or a compatible service. The transit engine wraps and
//! unwraps secrets.

use std::error::Error;
use std::fmt;
use std::io;
use std::iter::successors;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use futures::future::BoxFuture;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::DomainKeyId;
use reqwest::header::HeaderValue;
use reqwest::{Client, StatusCode, Url};
use serde_json::{Value, json};

use super::master::MasterKeys;
use crate::limits::{VAULT_ANSWER_BYTES_MAX, VAULT_TIMEOUT};
use crate::oidc::{asking, trusted};

/// An error in setting up the Vault client.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// The address is invalid, or neither HTTPS nor local.
    #[error("{0:?} is no address of a Vault: it is reached by https, or on this machine")]
    Address(String),
    /// The key name is invalid.
    #[error("{0:?} can't be the name of a key in Vault")]
    Key(String),
    /// The HTTP client could not be created.
    #[error("no connection to a Vault can be made")]
    Http(#[from] reqwest::Error),
}

/// A key in Vault's transit engine. Each key version counts as a master key, and Vault wraps with the newest.
pub struct VaultKeys {
    http: Client,
    address: Url,
    key: String,
    token_file: PathBuf,
}

impl fmt::Debug for VaultKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VaultKeys({} {})", self.address, self.key)
    }
}

fn unavailable(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::KeyUnavailable, text)
}

/// Converts a connection error. Clients see only the OS error; the rest may contain addresses and is only
/// logged.
fn silent(error: reqwest::Error) -> Failure {
    // The URL may contain a password.
    let error = error.without_url();
    tracing::warn!(?error, "Vault does not answer");
    let innermost = successors(error.source(), |&cause| cause.source()).last();
    let of_system = innermost.and_then(|cause| cause.downcast_ref::<io::Error>());
    let of_system = of_system.filter(|cause| cause.raw_os_error().is_some());
    let why = of_system.map(|cause| format!(": {cause}")).unwrap_or_default();
    let text = format!("Vault does not answer, and without it nothing encrypted is read or stored{why}");
    Failure::new(ErrorCode::Unavailable, text)
}

impl VaultKeys {
    /// `key` is the key's name in the engine mounted at `transit/`. The token file is reread for each
    /// request, so the token can be rotated.
    ///
    /// # Errors
    /// See [`VaultError`].
    pub fn new(address: &str, key: &str, token_file: PathBuf) -> Result<Self, VaultError> {
        let found = trusted(address).ok_or_else(|| VaultError::Address(address.to_owned()))?;
        let is_name = |c: char| c.is_ascii_alphanumeric() || ['-', '_', '.'].contains(&c);
        if key.is_empty() || !key.chars().all(is_name) || key.starts_with('.') {
            return Err(VaultError::Key(key.to_owned()));
        }
        let http = asking(&found).timeout(VAULT_TIMEOUT).build()?;
        Ok(Self { http, address: found, key: key.to_owned(), token_file })
    }

    /// Calls `encrypt` or `decrypt`, and returns `field` from the response.
    async fn ask(&self, what: &str, asked: Value, field: &str) -> Result<String, Failure> {
        let file = self.token_file.clone();
        let token = tokio::task::spawn_blocking(move || std::fs::read_to_string(file)).await;
        let token = token.map_err(|_| unavailable("reading the token for Vault did not end"))?;
        let token =
            token.map_err(|error| unavailable(format!("the token for Vault can't be read: {error}")))?;
        let place = self.address.join(&format!("/v1/transit/{what}/{}", self.key));
        let place = place.map_err(|error| unavailable(format!("Vault has no such address: {error}")))?;
        let token = HeaderValue::from_str(token.trim());
        let mut token =
            token.map_err(|_| unavailable("what is in the file of the token for Vault is none"))?;
        token.set_sensitive(true);
        let request = self.http.post(place).header("X-Vault-Token", token).json(&asked);
        let mut answer = request.send().await.map_err(silent)?;
        let (status, mut bytes) = (answer.status(), Vec::new());
        while let Some(piece) = answer.chunk().await.map_err(silent)? {
            if bytes.len() + piece.len() > VAULT_ANSWER_BYTES_MAX {
                return Err(unavailable("Vault answers more than there can be to say"));
            }
            bytes.extend_from_slice(&piece);
        }
        let told: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        // Server errors and rate limiting are transient.
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(Failure::new(
                ErrorCode::Unavailable,
                format!("Vault answers {status}: {}", errors(&told)),
            ));
        }
        let found = told.get("data").and_then(|data| data.get(field)).and_then(Value::as_str);
        match found.filter(|_| status.is_success()) {
            Some(found) => Ok(found.to_owned()),
            None => Err(unavailable(format!(
                "Vault does not {what} with key {}: {status} {}",
                self.key,
                errors(&told)
            ))),
        }
    }

    async fn wrapped(&self, id: DomainKeyId, secret: [u8; 32]) -> Result<WrappedKey, Failure> {
        // Include the ID, so that one secret cannot be substituted for another.
        let plain = STANDARD.encode([&secret[..], id.as_bytes()].concat());
        let sealed = self.ask("encrypt", json!({ "plaintext": plain }), "ciphertext").await?;
        let version = sealed.strip_prefix("vault:").and_then(|rest| rest.split_once(':'));
        let Some((version, _)) = version else {
            return Err(unavailable("Vault gives a ciphertext that does not begin as its own do"));
        };
        Ok(WrappedKey { id, master: format!("vault:{}:{version}", self.key), secret: sealed.into_bytes() })
    }

    async fn opened(&self, key: &WrappedKey) -> Result<[u8; 32], Failure> {
        if !key.master.starts_with(&format!("vault:{}:", self.key)) {
            let text = format!(
                "this takes master key {}, and the gateway has {} of Vault alone",
                key.master, self.key
            );
            return Err(unavailable(text));
        }
        let sealed = String::from_utf8_lossy(&key.secret);
        let plain = self.ask("decrypt", json!({ "ciphertext": sealed }), "plaintext").await?;
        let opened = STANDARD.decode(plain).ok();
        let secret = opened.as_deref().and_then(|opened| opened.strip_suffix(key.id.as_bytes()));
        let secret = secret.and_then(|secret| secret.try_into().ok());
        secret.ok_or_else(|| {
            unavailable(format!("secret {} does not open with the master key that wrapped it", key.id))
        })
    }
}

/// Joins the error messages in a Vault response.
fn errors(told: &Value) -> String {
    let all = told.get("errors").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    all.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("; ")
}

impl MasterKeys for VaultKeys {
    fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
        self.wrapped(id, secret).boxed()
    }

    fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
        self.opened(key).boxed()
    }
}

#[cfg(test)]
mod tests;
