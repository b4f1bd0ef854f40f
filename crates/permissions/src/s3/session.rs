//! Session policies, which limit temporary credentials.

use serde::{Deserialize, Serialize};

use super::pattern::Matcher;
use super::policy::effect_of;
use super::{Effect, Request, Statement};

/// Grants nothing by itself. A request needs both the access of the session's owner and an Allow here.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionPolicy(pub Vec<Statement>);

impl SessionPolicy {
    /// Whether the session may make a request to `bucket`, or to one of its snapshots.
    pub fn allows(&self, bucket: &str, snapshot: Option<&str>, request: &Request<'_>) -> bool {
        let name = snapshot.map_or_else(|| bucket.to_owned(), |snapshot| format!("{bucket}_{snapshot}"));
        effect_of(&self.0, request.action.name(), &name, snapshot.map(|_| bucket), request, &Matcher::new())
            == Some(Effect::Allow)
    }

    /// Whether the session may list the buckets. Only the resource `*` covers that. The request's action is ignored.
    pub fn allows_bucket_list(&self, request: &Request<'_>) -> bool {
        effect_of(&self.0, "ListAllMyBuckets", "", None, request, &Matcher::new()) == Some(Effect::Allow)
    }

    /// See [`super::Policy::needs_names`].
    pub fn needs_names(&self) -> bool {
        self.0.iter().any(Statement::needs_names)
    }
}
