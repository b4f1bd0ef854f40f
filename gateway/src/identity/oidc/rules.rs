//! Rules that map a token's claims to a tenant and groups (docs/pod-identities.md). Does no I/O.

use std::collections::BTreeMap;

use hay_client::filer::RuleMatch;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::SEGMENT_BYTES_MAX;
use serde::Deserialize;
use serde_json::Value;

use super::Verified;
use crate::limits::{OIDC_GROUPS_MAX, OIDC_ROLE_BYTES_MAX};

/// Admits the tokens of an issuer that have certain claims.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcRule {
    pub(super) role: String,
    pub(super) issuer: String,
    claims: BTreeMap<String, Patterns>,
    tenant: Name,
    #[serde(default)]
    groups: Vec<Name>,
}

/// The accepted values of a claim. A final `*` stands for any text.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged, expecting = "expected a string or a list of strings; name a nested claim \"/outer/inner\"")]
enum Patterns {
    One(String),
    Several(Vec<String>),
}

impl Patterns {
    fn all(&self) -> &[String] {
        match self {
            Self::One(pattern) => std::slice::from_ref(pattern),
            Self::Several(patterns) => patterns,
        }
    }

    fn accept(&self, value: &str) -> bool {
        self.all().iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => value.starts_with(prefix),
            None => value == pattern,
        })
    }
}

/// The name of a tenant or group.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
enum Name {
    Fixed(String),
    /// `PREFIX{CLAIM}SUFFIX`. With a second claim, different tokens could yield one name.
    Claimed {
        prefix: String,
        claim: String,
        suffix: String,
    },
}

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parts = text.split_once('{').and_then(|(prefix, rest)| Some((prefix, rest.split_once('}')?)));
        match (text.matches(['{', '}']).count(), parts) {
            (0, _) if !text.is_empty() => Ok(Self::Fixed(text)),
            (2, Some((prefix, (claim, suffix)))) if !claim.is_empty() => {
                Ok(Self::Claimed { prefix: prefix.into(), claim: claim.into(), suffix: suffix.into() })
            }
            _ => Err(format!("{text:?} must be a name with at most one {{CLAIM}}")),
        }
    }
}

impl Name {
    fn expand(&self, token: &Verified) -> Vec<String> {
        // An id is accepted in place of a name, so it would select a tenant of any name.
        let is_name = |name: &String| {
            name.len() <= SEGMENT_BYTES_MAX
                && !name.contains(char::is_control)
                && name.parse::<TenantId>().is_err()
        };
        match self {
            Self::Fixed(name) => vec![name.clone()],
            Self::Claimed { prefix, claim, suffix } => {
                values(token, claim).map(|value| format!("{prefix}{value}{suffix}")).filter(is_name).collect()
            }
        }
    }
}

/// Returns a claim's value, or the items of a list. A name that starts with a slash is a JSON Pointer (RFC 6901).
fn values(token: &Verified, claim: &str) -> impl Iterator<Item = String> {
    let found = if claim.starts_with('/') { token.claims.pointer(claim) } else { token.claims.get(claim) };
    let items = match found {
        Some(Value::Array(items)) => items.as_slice(),
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    items.iter().filter_map(|item| match item {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(item.to_string()),
        _ => None,
    })
}

impl OidcRule {
    /// Checks what deserialization does not.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c);
        if !(1..=OIDC_ROLE_BYTES_MAX).contains(&self.role.len()) || !self.role.chars().all(is_allowed) {
            return Err(format!(
                "a role has 1 to {OIDC_ROLE_BYTES_MAX} letters, digits or characters of _+=,.@-"
            ));
        }
        if self.claims.is_empty() {
            return Err("it tests no claim; to admit every token of the issuer, write sub = \"*\"".to_owned());
        }
        let is_valid = |pattern: &String| {
            !pattern.is_empty() && !pattern.strip_suffix('*').unwrap_or(pattern).contains('*')
        };
        for (claim, patterns) in &self.claims {
            if patterns.all().is_empty() || !patterns.all().iter().all(is_valid) {
                return Err(format!("claim {claim:?} needs one or more values, with `*` only at their end"));
            }
        }
        Ok(())
    }

    /// Returns the first claim by which the token fails the rule.
    pub(super) fn mismatch(&self, token: &Verified) -> Option<&str> {
        if token.identity.issuer != self.issuer {
            return Some("iss");
        }
        self.claims.iter().find_map(|(claim, patterns)| {
            (!values(token, claim).any(|value| patterns.accept(&value))).then_some(claim.as_str())
        })
    }

    /// Returns the token's tenant and groups, or `forbidden`.
    pub(super) fn apply(&self, token: &Verified) -> Result<RuleMatch, Failure> {
        let refused = |reason: &str| {
            Failure::new(ErrorCode::Forbidden, format!("cannot assume role {:?}: {reason}", self.role))
        };
        if let Some(claim) = self.mismatch(token) {
            return Err(refused(&format!("the token's claim {claim:?} does not match the role's rule")));
        }
        let Ok([tenant]) = <[String; 1]>::try_from(self.tenant.expand(token)) else {
            return Err(refused("the token's claims must name exactly one tenant"));
        };
        let (mut groups, mut claimed_groups) = (Vec::new(), Vec::new());
        for group in &self.groups {
            match group {
                Name::Fixed(name) => groups.push(name.clone()),
                Name::Claimed { .. } => claimed_groups.extend(group.expand(token)),
            }
            if groups.len() + claimed_groups.len() > OIDC_GROUPS_MAX {
                return Err(refused(&format!("the token has more than {OIDC_GROUPS_MAX} groups")));
            }
        }
        Ok(RuleMatch { role: self.role.clone(), tenant, groups, claimed_groups })
    }
}
