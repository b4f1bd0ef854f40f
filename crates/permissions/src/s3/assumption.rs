//! Evaluates a policy for requests that have not been made. If the best and the worst case differ, the access
//! depends on a condition.

use super::{Condition, ConditionKey, Effect, Policy, Principal, Statement};

/// What to assume about the parts of a request that are unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    /// Every Allow that could apply does, and no Deny that can be avoided.
    Best,
    Worst,
}

/// How much is known about the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Known {
    Principal,
    Tenant,
    Nothing,
}

impl Policy {
    /// Returns the policy as it acts in one case. The result tests only the caller, the object and a listing's prefix.
    #[must_use]
    pub fn assuming(mut self, case: Case, known: Known) -> Self {
        self.statements.retain_mut(|statement| {
            let depends_on_caller = statement.depends_on_caller(known);
            if (statement.effect == Effect::Allow) != (case == Case::Best) {
                return !depends_on_caller && statement.conditions.iter().all(is_known);
            }
            statement.conditions.retain(|condition| is_known(condition) && !depends_on_caller);
            if depends_on_caller {
                statement.principals.items = vec![Principal::Everyone];
                statement.principals.is_negated = false;
            }
            true
        });
        self
    }
}

impl Statement {
    fn depends_on_caller(&self, known: Known) -> bool {
        let depends_on_member = self.needs_names() || self.principals.is_negated;
        match known {
            Known::Principal => false,
            Known::Tenant => depends_on_member,
            Known::Nothing => depends_on_member || !self.principals.items.contains(&Principal::Everyone),
        }
    }
}

fn is_known(condition: &Condition) -> bool {
    use ConditionKey::{Delimiter, ExistingObjectTag, Prefix, PrincipalArn, UserName};
    matches!(condition.key, UserName | PrincipalArn | ExistingObjectTag(_) | Prefix | Delimiter)
}
