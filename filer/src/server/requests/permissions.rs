//! Queries about permissions, links and shared namespaces.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::namespaces::NamespaceSelector;
use hay_metadata::permissions::Intent;
use hay_metadata::requests::{CheckPermission, FollowMount, OpenTree};
use hay_metadata::shared_with_me::{SharedWithMePage, SharedWithMeQuery};
use hay_namespace::command::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::follow::resolve_write_target;
use hay_namespace::grant_list::{GrantsPage, list};
use hay_namespace::permission_query::{GrantSelector, check, open};
use hay_namespace::refusal::OpResult;
use hay_namespace::rows::Rows;
use hay_namespace::shared_namespaces::mounted;
use hay_namespace::shared_namespaces::query::{NamespaceInfo, list_namespaces};
use hay_namespace::shared_with_me;

use crate::server::core::Core;
use crate::store::Effort;

/// What the audit log records if a query is denied.
struct Denial {
    attempt: Attempt,
    /// The tenant that the query names, if any.
    tenant: Option<String>,
    path: String,
}

impl Denial {
    fn of(attempt: Attempt, path: &str) -> Self {
        Self { attempt, tenant: None, path: path.to_owned() }
    }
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
    pub async fn open_tree(&self, caller: Caller, request: OpenTree) -> Result<TenantId, Failure> {
        let OpenTree { tenant, path, intent } = request;
        let denial = Denial { tenant: Some(tenant.clone()), ..Denial::of(attempt_for(intent), &path) };
        self.read_or_deny(caller, denial, Effort::Small, move |rows| {
            open(rows, &caller.token, &tenant, &path)
        })
        .await
    }

    pub async fn check_permission(&self, caller: Caller, request: CheckPermission) -> Result<bool, Failure> {
        let CheckPermission { path, relation, other } = request;
        let denial = Denial::of(Attempt::READ, &path);
        let read = move |rows: &dyn Rows| check(rows, caller, &path, relation, other.as_ref());
        self.read_or_deny(caller, denial, Effort::Small, read).await
    }

    pub async fn grants(&self, caller: Caller, selector: GrantSelector) -> Result<GrantsPage, Failure> {
        let denial = match &selector {
            GrantSelector::At(path) => Denial::of(Attempt::ADMINISTER, path),
            GrantSelector::All(_) => Denial::of(Attempt::ADMINISTER, ""),
        };
        self.read_or_deny(caller, denial, Effort::Large, move |rows| list(rows, caller, &selector)).await
    }

    pub async fn follow_link(&self, caller: Caller, path: String) -> Result<(TenantId, String), Failure> {
        let denial = Denial::of(Attempt::WRITE, &path);
        self.read_or_deny(caller, denial, Effort::Small, move |rows| {
            resolve_write_target(rows, caller, &path)
        })
        .await
    }

    pub async fn follow_mount(
        &self,
        caller: Caller,
        request: FollowMount,
    ) -> Result<Option<(TenantId, String)>, Failure> {
        let denial = Denial::of(attempt_for(request.intent), &request.path);
        self.read_or_deny(caller, denial, Effort::Small, move |rows| mounted(rows, caller, &request.path))
            .await
    }

    pub async fn namespaces(
        &self,
        caller: Caller,
        selector: NamespaceSelector,
    ) -> Result<(Vec<NamespaceInfo>, bool), Failure> {
        let read = move |rows: &dyn Rows| list_namespaces(rows, caller, &selector);
        self.read_or_deny(caller, Denial::of(Attempt::READ, ""), Effort::Large, read).await
    }

    pub async fn shared_with_me(
        &self,
        caller: Caller,
        query: SharedWithMeQuery,
    ) -> Result<SharedWithMePage, Failure> {
        let read = move |rows: &dyn Rows| shared_with_me::list(rows, &caller.token, &query);
        self.read_or_deny(caller, Denial::of(Attempt::READ, ""), Effort::Large, read).await
    }

    async fn read_or_deny<T: Send + 'static>(
        &self,
        caller: Caller,
        denial: Denial,
        effort: Effort,
        read: impl Fn(&dyn Rows) -> OpResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        self.backend.read_barrier().await?;
        let reply = self.reader.query_for(caller.into(), effort, read).await;
        if let Err(failure) = &reply {
            self.count_denied_lookup(caller, denial.attempt, denial.tenant.as_deref(), &denial.path, failure)
                .await;
        }
        reply
    }
}
