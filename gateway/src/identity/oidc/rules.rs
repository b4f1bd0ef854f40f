//! Rules that map a token's claims to a tenant and groups (docs/guides/users.md). Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_cluster_client::filer::RuleMatch;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::units::parse_duration;
use hay_s3::limits::SESSION_SECONDS;
use serde::{Deserialize, Deserializer};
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
    /// The longest lifetime of temporary credentials. Without it, they end with their token.
    #[serde(default, deserialize_with = "duration")]
    pub(crate) max_duration: Option<Duration>,
}

fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    parse_duration(&String::deserialize(input)?).map(Some).map_err(serde::de::Error::custom)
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
    fn claim(&self) -> Option<&str> {
        match self {
            Self::Fixed(_) => None,
            Self::Claimed { claim, .. } => Some(claim),
        }
    }

    /// `spell` converts each value of the claim.
    fn expand(&self, token: &Verified, spell: fn(&str) -> String) -> Vec<String> {
        // An id is accepted in place of a name, so it would select a tenant of any name.
        let is_name = |name: &String| {
            name.len() <= SEGMENT_BYTES_MAX
                && !name.contains(char::is_control)
                && name.parse::<TenantId>().is_err()
        };
        match self {
            Self::Fixed(name) => vec![name.clone()],
            Self::Claimed { prefix, claim, suffix } => values(token, claim)
                .map(|value| format!("{prefix}{}{suffix}", spell(&value)))
                .filter(is_name)
                .collect(),
        }
    }
}

/// Converts a group's path, such as Keycloak's `/staff/berlin`, to the name `staff%2Fberlin`.
fn group_name(value: &str) -> String {
    let path = value.strip_prefix('/').unwrap_or(value);
    if path.contains('/') || path.contains("%2F") {
        path.replace('%', "%25").replace('/', "%2F")
    } else {
        path.to_owned()
    }
}

/// A name that starts with a slash is a JSON Pointer (RFC 6901).
fn find<'t>(token: &'t Verified, claim: &str) -> Option<&'t Value> {
    if claim.starts_with('/') { token.claims.pointer(claim) } else { token.claims.get(claim) }
}

/// The member of the token that contains a claim.
fn top_level(claim: &str) -> String {
    match claim.strip_prefix('/').and_then(|pointer| pointer.split('/').next()) {
        Some(name) => name.replace("~1", "/").replace("~0", "~"),
        None => claim.to_owned(),
    }
}

/// Explains a claim that the issuer has replaced by a reference, as Entra does above 200 groups.
fn overage(token: &Verified, claim: &str) -> Option<String> {
    let name = top_level(claim);
    let is_referenced = token.claims.get("_claim_names").is_some_and(|names| names.get(&name).is_some())
        || (name == "groups" && token.claims.get("hasgroups").is_some());
    (is_referenced && find(token, claim).is_none()).then(|| format!(
        "the issuer left out the claim {claim:?} (group overage); have it send only the groups assigned to the \
         application, or use application roles"
    ))
}

/// Returns a claim's value, or the items of a list.
fn values(token: &Verified, claim: &str) -> impl Iterator<Item = String> {
    let items = match find(token, claim) {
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
        if self.max_duration.is_some_and(|max| !SESSION_SECONDS.contains(&max.as_secs())) {
            return Err("max_duration must be from 15m to 12h".to_owned());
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

    /// The members of a token that the rule reads.
    pub(super) fn claim_names(&self) -> BTreeSet<String> {
        let in_names = self.groups.iter().chain([&self.tenant]).filter_map(Name::claim);
        self.claims.keys().map(String::as_str).chain(in_names).map(top_level).collect()
    }

    /// The claims by which the token fails the rule.
    pub(super) fn mismatches(&self, token: &Verified) -> impl Iterator<Item = &str> {
        let failing = self
            .claims
            .iter()
            .filter(|(claim, patterns)| !values(token, claim).any(|value| patterns.accept(&value)));
        (token.identity.issuer != self.issuer)
            .then_some("iss")
            .into_iter()
            .chain(failing.map(|(claim, _)| claim.as_str()))
    }

    /// Returns the token's tenant and groups, or `forbidden`.
    pub(crate) fn apply(&self, token: &Verified) -> Result<RuleMatch, Failure> {
        let refused = |reason: &str| {
            Failure::new(ErrorCode::Forbidden, format!("cannot assume role {:?}: {reason}", self.role))
        };
        if let Some(claim) = self.mismatches(token).next() {
            let reason = overage(token, claim).unwrap_or_else(|| match find(token, claim) {
                Some(_) => format!("the token's claim {claim:?} does not match the role's rule"),
                None => format!("the token lacks the claim {claim:?}, which the role's rule tests"),
            });
            return Err(refused(&reason));
        }
        if let Some(reason) = self.groups.iter().find_map(|group| overage(token, group.claim()?)) {
            return Err(refused(&reason));
        }
        let Ok([tenant]) = <[String; 1]>::try_from(self.tenant.expand(token, str::to_owned)) else {
            let claim = self.tenant.claim().unwrap_or_default();
            return Err(refused(&format!("the token's claim {claim:?} must name exactly one tenant")));
        };
        let (mut groups, mut claimed_groups) = (Vec::new(), Vec::new());
        for group in &self.groups {
            match group {
                Name::Fixed(name) => groups.push(name.clone()),
                Name::Claimed { claim, .. } => {
                    // Only a list has paths. A job's environment `/production` must not pass for `production`.
                    let is_list = find(token, claim).is_some_and(Value::is_array);
                    claimed_groups
                        .extend(group.expand(token, if is_list { group_name } else { str::to_owned }));
                }
            }
            if groups.len() + claimed_groups.len() > OIDC_GROUPS_MAX {
                let claim = group.claim().unwrap_or_default();
                return Err(refused(&format!(
                    "the claim {claim:?} yields more than {OIDC_GROUPS_MAX} groups; have the issuer send fewer"
                )));
            }
        }
        Ok(RuleMatch { role: self.role.clone(), tenant, groups, claimed_groups })
    }
}

/// Whether claims that the token lacks could change which rule admits it, or what that rule gives.
pub(super) fn need_more_claims<'r>(mut rules: impl Iterator<Item = &'r OidcRule>, token: &Verified) -> bool {
    let first_possible = rules.find(|rule| rule.mismatches(token).all(|claim| find(token, claim).is_none()));
    first_possible.is_some_and(|rule| rule.claim_names().iter().any(|name| token.claims.get(name).is_none()))
}
