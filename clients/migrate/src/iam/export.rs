//! The files of `mc admin cluster iam export`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::zip;

/// The size of an export, packed or unpacked.
pub const EXPORT_BYTES_MAX: usize = 32 << 20;

type ByName<T> = BTreeMap<String, T>;

pub(super) struct Export {
    /// Includes the built-in policies.
    pub policies: ByName<Value>,
    pub users: ByName<User>,
    pub groups: ByName<Group>,
    pub service_accounts: ByName<ServiceAccount>,
    pub user_mappings: ByName<Mapping>,
    pub group_mappings: ByName<Mapping>,
    /// The policies of LDAP and OpenID Connect users.
    pub external_mappings: ByName<Mapping>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    pub secret_key: String,
    pub status: Status,
}

#[derive(Deserialize)]
pub(super) struct Group {
    pub status: Status,
    pub members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceAccount {
    pub parent: String,
    pub secret_key: String,
    pub status: Status,
    pub groups: Option<Vec<String>>,
    #[serde(default)]
    pub claims: Value,
    pub session_policy: Option<Value>,
    pub expiration: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Status(String);

impl Status {
    pub fn is_enabled(&self) -> bool {
        matches!(self.0.as_str(), "enabled" | "on" | "")
    }
}

/// The policies that are attached to a user or group.
#[derive(Deserialize)]
pub(super) struct Mapping {
    policy: String,
}

impl Mapping {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.policy.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

impl Export {
    pub fn from_zip(zip: &[u8]) -> Result<Self, String> {
        let files = zip::unpack(zip, EXPORT_BYTES_MAX)
            .ok_or_else(|| format!("it is not an intact zip archive of at most {EXPORT_BYTES_MAX} bytes"))?;
        Self::from_files(&files)
    }

    pub fn from_files(files: &ByName<Vec<u8>>) -> Result<Self, String> {
        Ok(Self {
            policies: parse(files, "policies")?,
            users: parse(files, "users")?,
            groups: parse(files, "groups")?,
            service_accounts: parse(files, "svcaccts")?,
            user_mappings: parse(files, "user_mappings")?,
            group_mappings: parse(files, "group_mappings")?,
            external_mappings: parse(files, "stsuser_mappings")?,
        })
    }
}

/// Every file is required. MinIO ends the archive early after an error, and the rest could hold a Deny.
fn parse<T: DeserializeOwned>(files: &ByName<Vec<u8>>, name: &str) -> Result<T, String> {
    let path = format!("iam-assets/{name}.json");
    let bytes = files.get(&path).ok_or_else(|| format!("it lacks {path}"))?;
    // The parser's message could quote a secret.
    serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
        .map_err(|error| format!("{path} is invalid at line {}, column {}", error.line(), error.column()))
}
