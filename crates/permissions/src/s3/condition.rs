//! The conditions of policy statements.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::pattern::Matcher;
use super::{ConditionKey, Effect, Pattern, Request};

/// One key under one condition operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub key: ConditionKey,
    pub test: Test,
    /// The condition holds if the test fails or the request has no value.
    pub is_negated: bool,
    /// The condition also holds if the request has no value.
    pub if_exists: bool,
}

/// Passes if the request's value matches any of the listed ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    Like(Vec<Pattern>),
    /// The patterns are in lower case.
    LikeIgnoringCase(Vec<Pattern>),
    /// Times are in seconds since the Unix epoch.
    Number(Comparison, Vec<i64>),
    /// Addresses with prefix lengths.
    Network(Vec<(IpAddr, u8)>),
    /// `true` matches a request without a value, and `false` one with a value.
    Null(Vec<bool>),
}

/// How the request's number must relate to the policy's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::Less => ordering.is_lt(),
            Self::LessOrEqual => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

impl Condition {
    /// `effect` is that of the condition's statement.
    pub(super) fn holds(&self, effect: Effect, request: &Request<'_>, matcher: &Matcher) -> bool {
        // Any client can make its address unknown with a header, so no operator may let it gain from that.
        if request.is_address_unknown && self.key == ConditionKey::SourceIp {
            return effect == Effect::Deny;
        }
        let value = request.value(&self.key);
        if value.is_none() && !matches!(self.test, Test::Null(_)) {
            return self.if_exists || self.is_negated;
        }
        let passes = |value| self.passes(value, request.requester.user_name, matcher);
        let second = request.requester.second_arn.filter(|_| self.key == ConditionKey::PrincipalArn);
        (passes(value.as_deref()) || second.is_some() && passes(second)) != self.is_negated
    }

    fn passes(&self, value: Option<&str>, name: Option<&str>, matcher: &Matcher) -> bool {
        match (&self.test, value) {
            (Test::Null(wanted), value) => wanted.contains(&value.is_none()),
            (_, None) => false,
            (Test::Like(patterns), Some(value)) => {
                patterns.iter().any(|pattern| matcher.matches(pattern, value, name))
            }
            (Test::LikeIgnoringCase(patterns), Some(value)) => {
                let (value, name) = (value.to_lowercase(), name.map(str::to_lowercase));
                patterns.iter().any(|pattern| matcher.matches(pattern, &value, name.as_deref()))
            }
            (Test::Number(comparison, bounds), Some(value)) => value
                .parse::<i64>()
                .is_ok_and(|value| bounds.iter().any(|bound| comparison.accepts(value.cmp(bound)))),
            (Test::Network(networks), Some(value)) => value.parse::<IpAddr>().is_ok_and(|address| {
                let mut networks = networks.iter().filter_map(|(base, bits)| IpNet::new(*base, *bits).ok());
                networks.any(|network| network.contains(&address.to_canonical()))
            }),
        }
    }

    /// Whether only fixed callers or narrow networks can meet the condition, which keeps a statement for
    /// everyone from being public. The prefix lengths are those that AWS uses.
    pub(super) fn limits_callers(&self) -> bool {
        let is_narrow = |(base, bits): &(IpAddr, u8)| match base {
            IpAddr::V4(_) => *bits >= 8,
            IpAddr::V6(base) => *bits >= 32 || (base.is_unique_local() && *bits >= 7),
        };
        let is_fixed = |pattern: &Pattern| !pattern.0.contains(['*', '?', '$']);
        let is_required = !self.is_negated && !self.if_exists;
        is_required
            && match (&self.key, &self.test) {
                (ConditionKey::SourceIp, Test::Network(networks)) => networks.iter().all(is_narrow),
                (ConditionKey::PrincipalArn, Test::Like(patterns)) => patterns.iter().all(is_fixed),
                _ => false,
            }
    }

    pub(super) fn needs_names(&self) -> bool {
        matches!(self.key, ConditionKey::UserName | ConditionKey::PrincipalArn)
            || matches!(&self.test, Test::Like(patterns) | Test::LikeIgnoringCase(patterns)
                if patterns.iter().any(Pattern::has_variable))
    }
}
