//! Looks up and lists paths.

use std::sync::Arc;

use futures::future::try_join_all;
use hay_common::error::Failure;
use hay_common::ids::ManifestId;
use hay_common::model::{EntryInfo, LocatedChunk};
use hay_metadata::lookup::ResolveItem;
use hay_metadata::s3::ANONYMOUS;
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Caller, CrossTenantRead};
use hay_namespace::permission_query::resolve_tree;
use hay_namespace::query;
use hay_namespace::query::ListQuery;
use hay_namespace::refusal::{OpResult, Refusal};
use hay_namespace::rows::{Rows, RowsError};

use crate::server::core::{Core, Resolved, ResolvedEntry, check_batch_size};
use crate::server::requests::follower::ReadAs;
use crate::server::state::hints::HintQueue;
use crate::store::{Effort, to_failure};

/// Returns the entry, its chunks, and the id of the tenant that `item` names, if that is not the caller's
/// own.
fn resolve_item(
    item: &ResolveItem,
    rows: &dyn Rows,
    hint_queue: &HintQueue,
    audited: &mut Vec<(Caller, CrossTenantRead)>,
) -> OpResult<ResolvedEntry> {
    let tree = match &item.tenant {
        Some(name) => resolve_tree(rows, &item.caller.token, name)?,
        None => item.caller.tree,
    };
    let caller = Caller { tree, ..item.caller };
    let report = |file| hint_queue.push(file);
    let query::Resolution { entry, chunks, audited_read } =
        query::resolve_reporting_hints(rows, caller, &item.path, item.chunks, &report)?;
    audited.extend(audited_read.map(|read| (caller, read)));
    Ok((entry, chunks, tree.filter(|_| item.tenant.is_some())))
}

/// Converts the result of one batch item. Only a cache miss fails the whole batch, which is then rerun on a
/// blocking thread.
fn item_result<T>(result: OpResult<T>) -> OpResult<Result<T, Failure>> {
    match result {
        Err(Refusal::Rows(RowsError::NotCached)) => Err(Refusal::Rows(RowsError::NotCached)),
        other => Ok(other.map_err(to_failure)),
    }
}

impl Core {
    /// Resolves paths, all in one snapshot.
    pub async fn resolve_all(
        &self,
        role: ReadAs,
        items: Vec<Result<ResolveItem, Failure>>,
    ) -> Result<Vec<Resolved>, Failure> {
        check_batch_size(items.len())?;
        let items = Arc::new(items);
        let requests = items.clone();
        let hint_queue = self.hint_queue.clone();
        // The items of a call have one caller.
        let token = requests.iter().flatten().next().map_or(ANONYMOUS, |item| item.caller.token);
        self.barrier_as(role, token).await?;
        let (resolved, audited): (Vec<Resolved>, Vec<_>) = self
            .reader
            .lookup(
                token.into(),
                |rows| requests.iter().flatten().for_each(|item| rows.resolve(item)),
                move |rows| {
                    let mut audited = Vec::new();
                    let resolve = |item: &Result<ResolveItem, Failure>| match item {
                        Ok(item) => item_result(resolve_item(item, rows, &hint_queue, &mut audited)),
                        Err(failure) => Ok(Err(failure.clone())),
                    };
                    Ok((items.iter().map(resolve).collect::<OpResult<_>>()?, audited))
                },
            )
            .await?;
        for failure in resolved.iter().filter_map(|resolved| resolved.as_ref().err()) {
            role.check_failure(failure)?;
        }
        if !audited.is_empty() {
            self.check_may_audit(role, token)?;
        }
        for (item, resolved) in requests.iter().zip(&resolved) {
            if let (Ok(item), Err(failure)) = (item, resolved) {
                let (tenant, path) = (item.tenant.as_deref(), &item.path);
                Box::pin(self.count_denied_lookup(item.caller, Attempt::READ, tenant, path, failure)).await;
            }
        }
        try_join_all(
            audited.into_iter().map(|(caller, read)| self.audit_read(caller.token, caller.is_link, read)),
        )
        .await?;
        Ok(resolved)
    }

    /// Returns a page of a listing, and whether there are more entries.
    pub async fn list(
        &self,
        role: ReadAs,
        caller: Caller,
        request: ListQuery,
    ) -> Result<(Vec<EntryInfo>, bool), Failure> {
        self.barrier_as(role, caller.token).await?;
        let path = request.directory.clone();
        let list = move |rows: &dyn Rows| query::list(rows, caller, &request);
        let found = self.reader.query_for(caller.into(), Effort::Large, list).await;
        if let Err(failure) = &found {
            role.check_failure(failure)?;
            self.count_denied_lookup(caller, Attempt::READ, None, &path, failure).await;
        }
        found
    }

    /// Returns a range of a manifest's chunks.
    pub async fn read_manifest(
        &self,
        role: ReadAs,
        caller: Caller,
        id: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        self.barrier_as(role, caller.token).await?;
        let read = move |rows: &dyn Rows| query::read_manifest(rows, caller, id, first_number, count);
        let found = self.reader.query_for(caller.into(), Effort::Small, read).await;
        if let Err(failure) = &found {
            role.check_failure(failure)?;
        }
        found
    }
}
