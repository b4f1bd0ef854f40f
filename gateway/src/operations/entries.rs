//! Operations that involve only metadata: list, make directory, update, rename and delete.

use hay_cluster_client::filer::{
    Action, Attributes, Condition, Delete, Deleted, Idempotency, ListQuery, MakeDirectory, NewIds, Put,
    Rename, UpdateMetadata,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryInfo;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::operations::fingerprint::Fingerprint;
use crate::transfer::ingest::links::follow_link;

/// Selects one page of a listing.
pub(crate) struct ListParams<'a> {
    /// Ends in a slash, or is empty for the root.
    pub(crate) directory: &'a str,
    /// Selects direct children by name prefix.
    pub(crate) prefix: &'a str,
    pub(crate) recursive: bool,
    pub(crate) limit: usize,
    /// The previous page's [`Listing::next`].
    pub(crate) after: Option<&'a str>,
}

/// One page of a listing, sorted bytewise by path.
pub(crate) struct Listing {
    pub(crate) entries: Vec<EntryInfo>,
    /// The last entry's path relative to the directory, or `None` on the last page.
    pub(crate) next: Option<String>,
}

pub(crate) async fn list_directory(
    app: &App,
    caller: &Authenticated,
    params: ListParams<'_>,
) -> Result<Listing, Failure> {
    let ListParams { directory, prefix, recursive, limit, after } = params;
    let request = ListQuery {
        directory: directory.to_owned(),
        prefix: prefix.to_owned(),
        recursive,
        limit,
        after: after.unwrap_or_default().to_owned(),
    };
    let page = app.deps.filer.call(token(caller), request).await?;
    let last = page.entries.last().filter(|_| page.more);
    let next = last.map(|last| last.path.strip_prefix(directory).unwrap_or(&last.path).to_owned());
    Ok(Listing { entries: page.entries, next })
}

/// Creates a directory and its missing parents. A link in the path is followed.
///
/// # Errors
/// Fails if the directory exists, unless `exist_ok` is set.
pub(crate) async fn make_directory(
    app: &App,
    caller: &Authenticated,
    path: &str,
    exist_ok: bool,
    idempotency_key: Option<String>,
) -> Result<Put, Failure> {
    let idempotency = idempotency_key.map(|key| {
        let fingerprint = Fingerprint::new("MKDIR").in_tree(caller.tree()).with(path.as_bytes());
        Idempotency { key, fingerprint: fingerprint.with(&[u8::from(!exist_ok)]).finish() }
    });
    let NewIds { entry: entry_id, directories: directory_seed } = NewIds::generate(app.deps.random.as_ref());
    let command = MakeDirectory { path: path.to_owned(), entry_id, directory_seed, exist_ok, idempotency };
    match app.deps.filer.make_directory(token(caller), command.clone()).await {
        Err(failure) if failure.code == ErrorCode::IsLink => {
            let (path, caller) = follow_link(&app.writes, caller, path, failure).await?;
            app.deps.filer.make_directory(token(&caller), MakeDirectory { path, ..command }).await
        }
        result => result,
    }
}

/// Changes an entry's user metadata. A link in the path is followed.
pub(crate) async fn update_metadata(
    app: &App,
    caller: &Authenticated,
    mut command: UpdateMetadata,
    idempotency_key: Option<String>,
) -> Result<(), Failure> {
    command.idempotency = idempotency_key.map(|key| {
        let fingerprint = Fingerprint::new("METADATA")
            .in_tree(caller.tree())
            .with(command.path.as_bytes())
            .with(command.remove.join("\0").as_bytes())
            .with_condition(&command.condition)
            .with_attributes(&Attributes { content_type: None, user_metadata: command.set.clone() });
        Idempotency { key, fingerprint: fingerprint.finish() }
    });
    if let Err(failure) = app.deps.filer.commit(token(caller), Action::UpdateMetadata(command.clone())).await
    {
        let (path, caller) = follow_link(&app.writes, caller, &command.path, failure).await?;
        command.path = path;
        app.deps.filer.commit(token(&caller), Action::UpdateMetadata(command)).await?;
    }
    Ok(())
}

/// A rename within one tree.
pub(crate) struct RenameParams<'a> {
    pub(crate) from: &'a str,
    pub(crate) to: &'a str,
    /// Whether an existing entry at `to` may be replaced.
    pub(crate) replace: bool,
    /// Applies to the entry at `from`.
    pub(crate) condition: Condition,
    pub(crate) idempotency_key: Option<String>,
}

/// Renames a file or directory atomically. Returns whether an entry was replaced.
pub(crate) async fn rename_entry(
    app: &App,
    caller: &Authenticated,
    params: RenameParams<'_>,
) -> Result<bool, Failure> {
    let RenameParams { from, to, replace, condition, idempotency_key } = params;
    let idempotency = idempotency_key.map(|key| {
        let fingerprint = Fingerprint::new("RENAME")
            .in_tree(caller.tree())
            .with(from.as_bytes())
            .with(to.as_bytes())
            .with(&[u8::from(replace)])
            .with_condition(&condition);
        Idempotency { key, fingerprint: fingerprint.finish() }
    });
    let directory_seed = app.deps.random.u128();
    let command = Rename {
        from: from.to_owned(),
        to: to.to_owned(),
        replace,
        condition,
        directory_seed,
        batch_size: 0,
        idempotency,
    };
    let failure = match app.deps.filer.commit(token(caller), Action::Rename(command.clone())).await {
        Ok(outcome) => return Ok(outcome.replaced),
        Err(failure) => failure,
    };
    let (from, from_caller) = behind_link(app, caller, from, failure.clone()).await?;
    let (to, to_caller) = behind_link(app, caller, to, failure.clone()).await?;
    if from_caller.tree() != to_caller.tree() {
        return Err(failure);
    }
    let action = Action::Rename(Rename { from, to, ..command });
    Ok(app.deps.filer.commit(token(&from_caller), action).await?.replaced)
}

/// With the option `edit`, follows the link above `path` that `failure` reports. A link at `path` itself is not
/// followed, because its whole target would be renamed or removed.
async fn behind_link(
    app: &App,
    caller: &Authenticated,
    path: &str,
    failure: Failure,
) -> Result<(String, Authenticated), Failure> {
    let split = path.trim_end_matches('/').rfind('/').and_then(|slash| path.split_at_checked(slash + 1));
    let Some((parent, name)) = split.filter(|_| caller.edit_options().is_some()) else { return Err(failure) };
    let (parent, caller) = Box::pin(follow_link(&app.writes, caller, parent, failure)).await?;
    Ok((parent + name, caller))
}

pub(crate) struct DeleteParams<'a> {
    pub(crate) path: &'a str,
    /// Whether everything below a directory is deleted too.
    pub(crate) recursive: bool,
    pub(crate) condition: Condition,
    pub(crate) idempotency_key: Option<String>,
}

/// Deletes a file or directory, and returns the number of entries removed.
///
/// One command removes a bounded number of entries, so a tree is deleted in batches. Each batch has an
/// idempotency key derived from the client's, so a retry gets the stored replies and resumes at the first
/// unfinished batch. If the directory is renamed meanwhile, its remaining entries survive, as does a new
/// entry with its old name.
pub(crate) async fn delete_entry(
    app: &App,
    caller: &Authenticated,
    params: DeleteParams<'_>,
) -> Result<u64, Failure> {
    let DeleteParams { path, recursive, condition, idempotency_key } = params;
    let idempotency = idempotency_key.map(|key| {
        let fingerprint = Fingerprint::new("DELETE")
            .in_tree(caller.tree())
            .with(path.as_bytes())
            .with(&[u8::from(recursive)])
            .with_condition(&condition);
        Idempotency { key, fingerprint: fingerprint.finish() }
    });
    let delete = Delete { path: path.to_owned(), condition, recursive, idempotency };
    let (mut removed, mut batch, mut directory_id) = (0, 0u64, None);
    loop {
        let mut command = delete.clone();
        if let Some(idempotency) = &mut command.idempotency {
            idempotency.key = batch_key(&idempotency.key, batch);
        }
        let Deleted { removed: count, more, directory } =
            match app.deps.filer.delete(token(caller), command.clone(), directory_id).await {
                Err(failure) if !recursive => {
                    let (path, caller) = behind_link(app, caller, path, failure).await?;
                    app.deps.filer.delete(token(&caller), Delete { path, ..command }, None).await?
                }
                deleted => deleted?,
            };
        removed += u64::from(count);
        if !more {
            return Ok(removed);
        }
        if count == 0 {
            return Err(Failure::new(
                ErrorCode::Unavailable,
                "the recursive delete made no progress; try again",
            ));
        }
        directory_id = directory;
        batch += 1;
    }
}

/// Derives the idempotency key of one batch from the client's key.
fn batch_key(key: &str, batch: u64) -> String {
    match batch {
        0 => key.to_owned(),
        _ => hex::encode(Fingerprint::new("step").with(key.as_bytes()).with(&batch.to_le_bytes()).finish()),
    }
}
