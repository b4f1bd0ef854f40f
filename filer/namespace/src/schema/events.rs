//! The rows of webhooks. See [`crate::features::events`].

use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::events::{Audience, DeliveryStatus, EventRule};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::{DecodeRowError, Row, decode_extended, encode_extended};

/// First state-machine version with webhooks.
pub const SINCE: u8 = 13;
/// First version in which a rule has an owner, and a bucket's policy binds the native rules.
pub const OWNERS_SINCE: u8 = 18;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRow {
    pub name: String,
    pub url: String,
    pub audience: Audience<TenantId>,
    /// Maximum number of events in a request.
    pub batch_events: u32,
    /// The signing secret is derived from this and the cluster key, so the metadata does not reveal it.
    pub salt: u128,
    /// The [`super::values::RestoredRow::incarnation`] of the store that may deliver.
    pub incarnation: Option<u128>,
    /// When `incarnation` was set. Sequencers start with it, because a restored store reuses change numbers.
    pub epoch_ms: u64,
}

impl TargetRow {
    pub fn admits(&self, tree: TenantId) -> bool {
        match &self.audience {
            Audience::All => true,
            Audience::Only(trees) => trees.contains(&tree),
        }
    }
}

/// A rule with the part of the feed to which it applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRule {
    pub directory: String,
    pub rule: EventRule,
    /// The last change before the rule was set.
    pub after: u64,
    /// The last change before the rule was removed. The rule stays until that change has been delivered.
    pub until: Option<u64>,
    /// `None` before [`OWNERS_SINCE`].
    #[serde(skip)]
    pub owner: Option<RuleOwner>,
}

/// The caller that set a rule. The rule sends events only while its owner has access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleOwner {
    pub tenant: TenantId,
    /// `None` for one of the tenant's own keys, so that replacing a key ends no rule.
    pub user: Option<PrincipalId>,
}

impl StoredRule {
    /// Whether the rule applies to any change in `first..=last`.
    pub fn covers(&self, first: u64, last: u64) -> bool {
        self.after < last && self.until.is_none_or(|until| first <= until)
    }

    /// Whether the rule is in the notification configuration of the bucket at `directory`.
    pub fn configures(&self, directory: &str) -> bool {
        self.until.is_none() && self.rule.arn.is_some() && self.directory == directory
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RulesRow {
    pub rules: Vec<StoredRule>,
}

/// How far a tree's feed has been delivered to a target. It exists while the tree has a rule for the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorRow {
    pub tree: TenantId,
    /// The last change that needs no further delivery.
    pub position: u64,
    /// The last change that has been counted as lost.
    pub lost_until: u64,
    pub status: DeliveryStatus,
}

/// The deliverer's update of a [`CursorRow`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    pub position: u64,
    /// The changes after `start`, up to `end`, expired before their delivery.
    pub lost: Range<u64>,
    pub waiting_ms: Option<u64>,
    pub problem: Option<String>,
}

impl Row for TargetRow {
    const NAME: &'static str = "webhook target";
}

impl Row for RulesRow {
    const NAME: &'static str = "event rules";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        let owners: Vec<_> = self.rules.iter().map(|rule| rule.owner).collect();
        encode_extended(self, owners.iter().any(Option::is_some).then_some(owners))
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let (mut row, owners): (Self, Vec<_>) = decode_extended(bytes)?;
        for (rule, owner) in row.rules.iter_mut().zip(owners) {
            rule.owner = owner;
        }
        Ok(row)
    }
}

impl Row for CursorRow {
    const NAME: &'static str = "webhook cursor";
}

pub fn target(name: &str) -> Key {
    key(Family::WebhookTarget, &[name.as_bytes()])
}

pub fn rules(tree: TenantId) -> Key {
    key(Family::EventRules, &[tree.as_bytes()])
}

pub fn cursor(target: &str, tree: TenantId) -> Key {
    key(Family::WebhookCursor, &[target.as_bytes(), &[0], tree.as_bytes()])
}

pub fn cursors(target: &str) -> Range<Key> {
    under(key(Family::WebhookCursor, &[target.as_bytes(), &[0]]))
}
