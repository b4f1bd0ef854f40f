//! The rows of webhooks. See [`crate::features::events`].

use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::events::{Audience, DeliveryStatus, EventRule, QUOTA_EVENT_NAMES};
use serde::{Deserialize, Serialize};

use super::jobs::Partition;
use super::keys::{Family, ID_BYTES, Key, key, under};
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

    /// Whether the rule has ended, and has nothing to send after `position`.
    pub fn is_finished(&self, position: u64) -> bool {
        self.until.is_some_and(|until| until <= position.max(self.after))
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

/// A rule that applies to `directory` in every tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleForAll {
    pub directory: String,
    pub rule: EventRule,
}

/// Each partition has an equal row, so that no row is read by all writers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RulesForAllRow {
    pub rules: Vec<RuleForAll>,
    /// The targets that have or had such rules. Only their cursors can hold copies.
    pub targets: BTreeSet<String>,
}

/// The number of changes that a target has missed, besides those that its cursors still count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostChangesRow {
    pub count: u64,
}

/// What a change must know about webhooks. It is part of the feed's row, which every change reads anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EventState {
    /// Whether a rule may lack its cursor, which the next change must then open.
    pub has_idle_rules: bool,
    /// The [`super::values::LogTimeRow::rules_epoch`] of the tree's last change.
    pub rules_epoch: u64,
    /// A bit for each [`QuotaLimit`] whose last crossing was upwards.
    pub crossed_limits: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaLimit {
    SoftBytes,
    SoftObjects,
    HardBytes,
    HardObjects,
}

impl QuotaLimit {
    pub const ALL: [Self; 4] = [Self::SoftBytes, Self::SoftObjects, Self::HardBytes, Self::HardObjects];

    pub fn is_hard(self) -> bool {
        matches!(self, Self::HardBytes | Self::HardObjects)
    }

    pub fn counts_bytes(self) -> bool {
        matches!(self, Self::SoftBytes | Self::HardBytes)
    }
}

/// See [`crate::tree::quota_events`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaCrossing {
    pub limit: QuotaLimit,
    pub is_upwards: bool,
    /// `None` if the limit was removed.
    pub max: Option<u64>,
    pub usage: u64,
}

impl QuotaCrossing {
    pub fn event(&self) -> &'static str {
        let [soft_exceeded, soft_cleared, hard_near, hard_cleared] = QUOTA_EVENT_NAMES;
        match (self.limit.is_hard(), self.is_upwards) {
            (false, true) => soft_exceeded,
            (false, false) => soft_cleared,
            (true, true) => hard_near,
            (true, false) => hard_cleared,
        }
    }
}

/// How far a tree's feed has been delivered to a target. See [`crate::tree::event_cursors`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorRow {
    pub tree: TenantId,
    /// The last change that needs no further delivery.
    pub position: u64,
    /// The last change that has been counted as lost.
    pub lost_until: u64,
    pub status: DeliveryStatus,
    /// Copies of the rules for all trees, each with the part of this tree's feed to which it applies.
    #[serde(skip)]
    pub rules: Vec<StoredRule>,
}

impl CursorRow {
    pub fn at(tree: TenantId, position: u64) -> Self {
        Self { tree, position, lost_until: position, status: DeliveryStatus::default(), rules: Vec::new() }
    }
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
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        encode_extended(self, (!self.rules.is_empty()).then_some(&self.rules))
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        decode_extended(bytes).map(|(row, rules)| Self { rules, ..row })
    }
}

impl Row for RulesForAllRow {
    const NAME: &'static str = "event rules for all tenants";
}

impl Row for LostChangesRow {
    const NAME: &'static str = "webhook losses";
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

pub fn rules_for_all(partition: Partition) -> Key {
    key(Family::RulesForAll, &[&[partition.0]])
}

pub fn user(target: &str, tree: TenantId) -> Key {
    key(Family::WebhookUser, &[target.as_bytes(), &[0], tree.as_bytes()])
}

pub fn users(target: &str) -> Range<Key> {
    under(key(Family::WebhookUser, &[target.as_bytes(), &[0]]))
}

pub fn user_of_cursor(cursor: &[u8]) -> Key {
    key(Family::WebhookUser, &[cursor.get(1..).unwrap_or_default()])
}

/// The tree in a key of [`cursor`] or [`user`].
pub fn tree_in(key: &[u8]) -> Option<TenantId> {
    TenantId::from_slice(key.last_chunk::<ID_BYTES>()?)
}

pub fn losses(target: &str) -> Key {
    key(Family::WebhookLosses, &[target.as_bytes()])
}
