//! Binds a public link to its directory or file, so that it does not pass to another one that takes the path.
//!
//! A public link is bound to a directory's id. S3 keeps that directory until the link expires. A gateway checks the
//! link again after a lookup, so that a directory cannot take the path in between. A directory's presigned URL has the
//! id in its signature.

use hay_common::audit::Action;
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::ids::EntryId;
use hay_metadata::presigned::{LinkBinding, PresignedMethod};
use hay_metadata::undo::Address;

use super::{find_changeable, store};
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Caller, Context, MakeDirectory, TokenHash};
use crate::features::presigned;
use crate::rows::log_state::active_version;
use crate::rows::origin::{directories_in, directory_entries};
use crate::rows::{OpResult, RenameOverlay, Rows, RowsError, TreeView, entry_at, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::public_links::{FILES_SINCE, PublicLinkRow};
use crate::schema::values::{Attribute, TokenRow};
use crate::tree::directory::make_directory;
use crate::tree::linked_files;
use crate::tree::saved::addressed_entry;

/// The path of the entry to which a link is bound. A saved file is bound itself, because its parent may not be saved.
pub(super) fn bound_path(row: &PublicLinkRow) -> &str {
    let path = row.url.path.as_str();
    if Address::has_prefix(path) { path } else { path.trim_end_matches(|c| c != '/') }
}

/// How a link relates to what its path has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BindingState {
    Valid,
    /// The link is from an earlier release, and the upgrade could not bind it: see [`super::upgrade`].
    Suspended,
    /// Its file or directory has left the path.
    Left,
}

pub(super) fn state(rows: &dyn Rows, row: &PublicLinkRow) -> Result<BindingState, RowsError> {
    state_at(&TreeView::new(rows, row.tree)?, row, active_version(rows, u8::MAX)?)
}

/// Like [`state`], under a state-machine version. `rows` must have the overlay of the link's tree.
pub(super) fn state_at(rows: &dyn Rows, row: &PublicLinkRow, version: u8) -> Result<BindingState, RowsError> {
    let has_directory = |id: Option<EntryId>| -> Result<bool, RowsError> {
        Ok(addressed_entry(rows, row.tree, bound_path(row))?.is_some_and(|entry| Some(entry.id) == id))
    };
    let is_upgraded = version >= FILES_SINCE;
    Ok(match row.binding {
        LinkBinding::Unbound if is_upgraded => BindingState::Suspended,
        LinkBinding::Unbound | LinkBinding::Name => BindingState::Valid,
        LinkBinding::Directory(id) if !has_directory(id)? => BindingState::Left,
        LinkBinding::Directory(_) if is_upgraded && row.is_for_file() => BindingState::Suspended,
        LinkBinding::Directory(_) => BindingState::Valid,
        LinkBinding::File if linked_files::is_in_place(rows, row)? => BindingState::Valid,
        LinkBinding::File => BindingState::Left,
    })
}

/// Stores a link with what its path has now, and returns it. The batch must have the overlay of the link's tree.
pub(super) fn bind(context: &mut Context<'_, '_>, row: PublicLinkRow) -> OpResult<PublicLinkRow> {
    let is_upload = row.url.method == PresignedMethod::Upload;
    if is_upload && entry_at(context.batch, row.tree, bound_path(&row))?.is_none() {
        make_upload_directory(context, &row)?;
    }
    let row = bind_to_directory(context, row)?;
    Ok(if context.version >= FILES_SINCE { bind_to_file(context, row)? } else { row })
}

/// Stores a link with its file, if it is for one and is bound to the file's directory, and returns it.
pub(super) fn bind_to_file(
    context: &mut Context<'_, '_>,
    mut row: PublicLinkRow,
) -> Result<PublicLinkRow, RowsError> {
    if row.is_for_file()
        && let LinkBinding::Directory(Some(directory)) = row.binding
        && let Some(file) = entry_at(context.batch, row.tree, &row.url.path)?
        && file.content.hash().is_some()
    {
        linked_files::begin(context, &row, directory, &file)?;
        row.binding = LinkBinding::File;
        store(context, &row);
    }
    Ok(row)
}

/// Stores a link with the directory that its path has now, and returns it.
pub(super) fn bind_to_directory(
    context: &mut Context<'_, '_>,
    mut row: PublicLinkRow,
) -> Result<PublicLinkRow, RowsError> {
    let path = bound_path(&row).to_owned();
    let entry = addressed_entry(context.batch, row.tree, &path)?;
    row.binding = LinkBinding::Directory(entry.as_ref().map(|entry| entry.id));
    store(context, &row);
    if entry.is_none() || Address::has_prefix(&path) {
        return Ok(row);
    }
    // Implicit ancestors are marked too, so that S3 does not list them as prefixes once they have no objects.
    for (at, mut entry) in directories_in(&path).zip(directory_entries(context.batch, row.tree, &path)?) {
        if (at == path || entry.is_implicit()) && entry.bound_until_ms() < row.url.expires_ms {
            entry.attributes.retain(|attribute| !matches!(attribute, Attribute::BoundUntil(_)));
            entry.attributes.push(Attribute::BoundUntil(row.url.expires_ms));
            context.batch.put(keys::entry(row.tree, at.as_bytes()), &entry);
        }
    }
    Ok(row)
}

/// Creates the directory that the link's first upload would create, provided that its creator still may.
fn make_upload_directory(context: &mut Context<'_, '_>, row: &PublicLinkRow) -> OpResult<()> {
    let creator = identify(context.batch, Caller::new(row.token, Some(row.tree))).and_then(|creator| {
        creator.authorize(
            context.batch,
            RequiredAccess::Write(&row.url.path),
            context.wall_ms.max(context.log_ms),
        )?;
        Ok(creator)
    });
    let Some(creator) = unless_refused(creator)? else { return Ok(()) };
    // The command carries no random ids, but that of the link is random.
    let digest = content_hash(&[row.expiry_key().as_slice(), &context.wall_ms.to_be_bytes()].concat());
    let seed = u128::from_be_bytes(digest.0.first_chunk().copied().unwrap_or_default());
    let request = MakeDirectory {
        path: bound_path(row).to_owned(),
        entry_id: EntryId::from_random(seed),
        directory_seed: seed.wrapping_add(1),
        exist_ok: true,
        idempotency: None,
    };
    make_directory(context, &creator.auth, &request).map(drop)
}

/// Binds a suspended link to what its path has now. Any other link never gets another file or directory.
pub(crate) fn resume(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    id: u64,
) -> OpResult<()> {
    let row = find_changeable(context, token, requester, id)?;
    let overlay = RenameOverlay::load(context.batch, row.tree)?;
    context.batch.set_overlay(overlay);
    // In older log entries, this command bound any link that had no directory.
    if context.version < FILES_SINCE {
        if matches!(row.binding, LinkBinding::Directory(_)) {
            return Ok(());
        }
        audit(context, requester, &row, "bound to its directory")?;
        return bind(context, row).map(drop);
    }
    match state_at(context.batch, &row, context.version)? {
        BindingState::Valid => return Ok(()),
        BindingState::Left => {
            let text = format!(
                "public link {id:016x} cannot be resumed, because its file or folder was moved or deleted; \
                 create a new link"
            );
            return refuse(ErrorCode::PreconditionFailed, text);
        }
        BindingState::Suspended => {}
    }
    let row = bind(context, row)?;
    if state_at(context.batch, &row, context.version)? != BindingState::Valid {
        let text = format!(
            "the file or folder of public link {id:016x} is missing; restore it, and then resume the link"
        );
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    Ok(audit(context, requester, &row, "resumed")?)
}

pub(crate) fn follow_name(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    id: u64,
) -> OpResult<()> {
    let row = find_changeable(context, token, requester, id)?;
    if row.token != token {
        return refuse(ErrorCode::Forbidden, "only its creator can let a public link follow its name");
    }
    audit(context, requester, &row, "follows its name")?;
    if row.binding == LinkBinding::File {
        context.batch.remove(row.file_key());
    }
    store(context, &PublicLinkRow { binding: LinkBinding::Name, ..row });
    Ok(())
}

fn audit(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    row: &PublicLinkRow,
    change: &str,
) -> Result<(), RowsError> {
    if !context.exists(&keys::tenant(row.tree))? {
        return Ok(());
    }
    let auth = TokenRow { tenant: row.tree, ..requester.auth };
    presigned::audit(context, &auth, &row.url, Action::CreateShare, None, &format!(": {change}"))
}
