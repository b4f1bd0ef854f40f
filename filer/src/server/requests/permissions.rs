//! Queries about permissions, links and shared namespaces.

use hay_common::error::Failure;
use hay_metadata::permissions::{CheckResult, Intent, PermissionQuery, TreeLocation};
use hay_metadata::shared_with_me::SharedWithMePage;
use hay_namespace::command::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::follow::resolve_write_target;
use hay_namespace::grant_list::{GrantsPage, list};
use hay_namespace::permission_query::{GrantSelector, check, open};
use hay_namespace::shared_namespaces::mounted;
use hay_namespace::shared_namespaces::query::{NamespaceInfo, list_namespaces};
use hay_namespace::shared_with_me;

use crate::server::core::Core;
use crate::store::Effort;

/// The reply to a [`PermissionQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermissionReply {
    Location(TreeLocation),
    Check(CheckResult),
    Grants(GrantsPage),
    /// A page, and whether there are more.
    Namespaces(Vec<NamespaceInfo>, bool),
    SharedWithMe(SharedWithMePage),
}

/// The attempt that is audited if a caller with this intent is denied.
fn attempt_for(intent: Intent) -> Attempt {
    match intent {
        Intent::Read => Attempt::READ,
        Intent::Write => Attempt::WRITE,
        Intent::Delete => Attempt::Delete,
        Intent::Administer => Attempt::ADMINISTER,
    }
}

impl Core {
    /// Runs a permission query on one snapshot.
    pub async fn permissions(
        &self,
        caller: Caller,
        query: PermissionQuery,
    ) -> Result<PermissionReply, Failure> {
        self.backend.read_barrier().await?;
        let effort = if matches!(
            query,
            PermissionQuery::Grants(_) | PermissionQuery::Namespaces(_) | PermissionQuery::SharedWithMe(_)
        ) {
            Effort::Large
        } else {
            Effort::Small
        };
        let (attempt, tenant, path) = match &query {
            PermissionQuery::OpenTree { tenant, path, intent } => {
                (attempt_for(*intent), Some(tenant.clone()), path.clone())
            }
            PermissionQuery::FollowMount(path, intent) => (attempt_for(*intent), None, path.clone()),
            PermissionQuery::FollowLink(path) => (Attempt::WRITE, None, path.clone()),
            PermissionQuery::Check { path, .. } => (Attempt::READ, None, path.clone()),
            PermissionQuery::Grants(GrantSelector::At(path)) => (Attempt::ADMINISTER, None, path.clone()),
            PermissionQuery::Grants(GrantSelector::All(_)) => (Attempt::ADMINISTER, None, String::new()),
            PermissionQuery::Namespaces(_) | PermissionQuery::SharedWithMe(_) => {
                (Attempt::READ, None, String::new())
            }
        };
        let location = |(tree, path)| TreeLocation { tree: Some(tree), path };
        let reply = self
            .reader
            .query_for(caller.into(), effort, move |rows| match &query {
                PermissionQuery::OpenTree { tenant, path, .. } => open(rows, &caller.token, tenant, path)
                    .map(|tree| PermissionReply::Location(location((tree, String::new())))),
                PermissionQuery::Check { path, relation, other } => {
                    check(rows, caller, path, *relation, other.as_ref())
                        .map(|allowed| PermissionReply::Check(CheckResult { allowed }))
                }
                PermissionQuery::Grants(selector) => {
                    list(rows, caller, selector).map(PermissionReply::Grants)
                }
                PermissionQuery::FollowMount(path, _) => mounted(rows, caller, path)
                    .map(|target| PermissionReply::Location(target.map(location).unwrap_or_default())),
                PermissionQuery::Namespaces(selector) => list_namespaces(rows, caller, selector)
                    .map(|(page, more)| PermissionReply::Namespaces(page, more)),
                PermissionQuery::SharedWithMe(query) => {
                    shared_with_me::list(rows, &caller.token, query).map(PermissionReply::SharedWithMe)
                }
                PermissionQuery::FollowLink(path) => resolve_write_target(rows, caller, path)
                    .map(|target| PermissionReply::Location(location(target))),
            })
            .await;
        if let Err(failure) = &reply {
            self.count_denied_lookup(caller, attempt, tenant.as_deref(), &path, failure).await;
        }
        reply
    }
}
