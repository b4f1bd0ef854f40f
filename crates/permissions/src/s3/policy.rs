//! Bucket policies.

use serde::{Deserialize, Serialize};

use super::pattern::Matcher;
use super::{Condition, ConditionKey, Pattern, Request, Requester, S3Action};

/// A parsed bucket policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The bucket's name when the policy was stored. Resources are matched against this name, so a statement
    /// still applies through a link with another name.
    pub bucket: String,
    pub statements: Vec<Statement>,
}

/// Applies to a request that matches its principals, actions and resources and meets all its conditions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub effect: Effect,
    pub principals: Selection<Principal>,
    /// In lower case, without the prefix `s3:`.
    pub actions: Selection<Pattern>,
    /// Without the prefix `arn:aws:s3:::`.
    pub resources: Selection<Pattern>,
    pub conditions: Vec<Condition>,
}

/// What a statement does to the requests that it applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Allow,
    Deny,
}

/// The value of an element such as `Action`, or of its opposite, `NotAction`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection<T> {
    pub items: Vec<T>,
    pub is_negated: bool,
}

/// A caller that a statement names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// Includes unsigned requests.
    Everyone,
    Named(NamedPrincipal),
}

/// A tenant, or one of its users or keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPrincipal {
    pub tenant: String,
    pub member: Member,
    /// The id of the tenant, user or key. The filer fills it in when it stores the policy, so that a reused
    /// name inherits nothing. `None` matches no caller.
    pub id: Option<u128>,
}

/// The last part of a principal's ARN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Member {
    /// The tenant's own keys. In the `Principal` of a Deny statement, every caller of the tenant.
    Root,
    User(String),
    Key(String),
}

impl Policy {
    /// Returns the effect on a request, or `None` if no statement applies. Deny overrides Allow.
    pub fn effect(&self, request: &Request<'_>) -> Option<Effect> {
        self.evaluate(request, &Matcher::new())
    }

    /// Whether the effect is a denial, and the steps taken to find out. They bound the work for many requests.
    pub fn denies(&self, request: &Request<'_>) -> (bool, u32) {
        let matcher = Matcher::new();
        (self.evaluate(request, &matcher) == Some(Effect::Deny), matcher.steps_taken())
    }

    fn evaluate(&self, request: &Request<'_>, matcher: &Matcher) -> Option<Effect> {
        effect_of(&self.statements, request.action.name(), &self.bucket, None, request, matcher)
    }

    /// The statements that bind the native API: the denials. If the request's connection is unknown, the conditions
    /// on it count as met.
    pub fn into_native_denials(mut self, knows_connection: bool) -> Self {
        self.statements.retain(|statement| statement.effect == Effect::Deny);
        for statement in &mut self.statements {
            statement.conditions.retain(|condition| {
                knows_connection
                    || !matches!(condition.key, ConditionKey::SourceIp | ConditionKey::SecureTransport)
            });
        }
        self
    }

    /// Whether a statement may apply to `action` on a key that starts with `prefix`. It errs towards true.
    pub fn may_apply_below(&self, requester: &Requester<'_>, action: S3Action, prefix: &str) -> bool {
        let (matcher, action) = (Matcher::new(), action.name().to_ascii_lowercase());
        let applies = self.statements.iter().any(|statement| {
            statement.names(requester)
                && statement.actions.selects(|pattern| matcher.matches(pattern, &action, None))
                && self.may_cover(statement, prefix)
        });
        applies || matcher.is_exhausted()
    }

    /// Whether a statement's resources may include a key that starts with `prefix`. It errs towards true.
    pub fn may_cover(&self, statement: &Statement, prefix: &str) -> bool {
        let (Selection { items, is_negated }, prefix) =
            (&statement.resources, format!("{}/{prefix}", self.bucket));
        *is_negated || items.iter().any(|pattern| pattern.may_match_below(&prefix))
    }

    /// Whether a statement's resources may include exactly this key. It errs towards true.
    pub fn may_name(&self, statement: &Statement, key: &str) -> bool {
        let resource = format!("{}/{key}", self.bucket);
        statement.resources.items.iter().any(Pattern::has_variable)
            || statement.resources.selects(|pattern| pattern.matches(&resource))
    }

    /// The conditions on `aws:PrincipalArn`.
    pub fn arn_conditions(&self) -> impl Iterator<Item = &Condition> {
        let conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        conditions.filter(|condition| condition.key == ConditionKey::PrincipalArn)
    }

    /// Whether a statement allows something to everyone without a condition that limits the callers.
    pub fn is_public(&self) -> bool {
        self.for_everyone().any(|statement| !statement.conditions.iter().any(Condition::limits_callers))
    }

    /// Whether the policy may allow an unsigned request. One that is not public may, from fixed networks.
    pub fn admits_anonymous(&self) -> bool {
        self.for_everyone().next().is_some()
    }

    /// Whether a statement lets every unsigned request read the object `key`. Denials are ignored, because they
    /// override an ACL too.
    pub fn publishes(&self, key: &str) -> bool {
        // Such a condition has the same result for all unsigned requests.
        let tests_caller = |condition: &Condition| {
            matches!(condition.key, ConditionKey::PrincipalArn | ConditionKey::UserName)
        };
        let unconditional =
            self.for_everyone().filter(|statement| statement.conditions.iter().all(tests_caller));
        let policy = Self { bucket: self.bucket.clone(), statements: unconditional.cloned().collect() };
        let request = Request {
            requester: Requester::default(),
            action: S3Action::GetObject,
            key: Some(key),
            values: &[],
            is_address_unknown: false,
            object_tags: &[],
            now_ms: 0,
        };
        policy.effect(&request) == Some(Effect::Allow)
    }

    /// Whether evaluation reads [`Requester::user_name`] or [`Requester::arn`].
    pub fn needs_names(&self) -> bool {
        self.statements.iter().any(Statement::needs_names)
    }

    /// The principals whose ids must be filled in.
    pub fn named_principals_mut(&mut self) -> impl Iterator<Item = &mut NamedPrincipal> {
        let principals = self.statements.iter_mut().flat_map(|statement| &mut statement.principals.items);
        principals.filter_map(|principal| match principal {
            Principal::Everyone => None,
            Principal::Named(named) => Some(named),
        })
    }

    fn for_everyone(&self) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(|statement| {
            statement.effect == Effect::Allow
                && statement.principals.selects(|principal| *principal == Principal::Everyone)
        })
    }
}

/// Returns the combined effect of the statements on `action` in `bucket`. If that is a snapshot of the bucket
/// `original`, it needs its own Allow, but avoids no Deny or `NotResource` that names the original.
pub(super) fn effect_of(
    statements: &[Statement],
    action: &str,
    bucket: &str,
    original: Option<&str>,
    request: &Request<'_>,
    matcher: &Matcher,
) -> Option<Effect> {
    let action = action.to_ascii_lowercase();
    let resource_in =
        |bucket: &str| request.key.map_or_else(|| bucket.to_owned(), |key| format!("{bucket}/{key}"));
    let resource = resource_in(bucket);
    let original = original.map(resource_in);
    let name = request.requester.user_name;
    let mut effect = None;
    for statement in statements {
        let selects =
            |text: &str| statement.resources.selects(|pattern| matcher.matches(pattern, text, name));
        let covers_resource = || match (&original, statement.effect) {
            (Some(original), Effect::Deny) => selects(&resource) || selects(original),
            (Some(original), Effect::Allow) if statement.resources.is_negated => {
                selects(&resource) && selects(original)
            }
            _ => selects(&resource),
        };
        let applies = statement.names(&request.requester)
            && statement.actions.selects(|pattern| matcher.matches(pattern, &action, None))
            && covers_resource()
            && statement
                .conditions
                .iter()
                .all(|condition| condition.holds(statement.effect, request, matcher));
        if matcher.is_exhausted() || (applies && statement.effect == Effect::Deny) {
            return Some(Effect::Deny);
        }
        if applies {
            effect = Some(Effect::Allow);
        }
    }
    effect
}

impl Statement {
    pub(super) fn needs_names(&self) -> bool {
        self.resources.items.iter().any(Pattern::has_variable)
            || self.conditions.iter().any(Condition::needs_names)
    }

    fn names(&self, requester: &Requester<'_>) -> bool {
        let root_covers_tenant = self.effect == Effect::Deny && !self.principals.is_negated;
        self.principals.selects(|principal| match principal {
            Principal::Everyone => true,
            Principal::Named(NamedPrincipal { id: None, .. }) => false,
            Principal::Named(NamedPrincipal { member: Member::Root, id, .. }) => {
                requester.tenant == *id && (requester.is_root || root_covers_tenant)
            }
            Principal::Named(NamedPrincipal { member: Member::User(_), id, .. }) => requester.user == *id,
            Principal::Named(NamedPrincipal { member: Member::Key(_), id, .. }) => requester.key == *id,
        })
    }
}

impl<T> Selection<T> {
    fn selects(&self, matches: impl FnMut(&T) -> bool) -> bool {
        self.items.iter().any(matches) != self.is_negated
    }
}
