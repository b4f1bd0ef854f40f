//! Binds a public link to its directory, so that it does not pass to another one that takes the path.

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
use crate::rows::origin::{directories_in, directory_entries};
use crate::rows::{OpResult, RenameOverlay, Rows, RowsError, TreeView, entry_at, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::public_links::PublicLinkRow;
use crate::schema::values::{Attribute, TokenRow};
use crate::tree::directory::make_directory;
use crate::tree::saved::addressed_entry;

/// The path of the entry to which a link is bound. A saved file is bound itself, because its parent may not be saved.
fn bound_path(row: &PublicLinkRow) -> &str {
    let path = row.url.path.as_str();
    if Address::has_prefix(path) { path } else { path.trim_end_matches(|c| c != '/') }
}

/// Whether the link's path still has the directory to which it is bound, if it is bound.
pub(super) fn holds(rows: &dyn Rows, row: &PublicLinkRow) -> Result<bool, RowsError> {
    let LinkBinding::Directory(id) = row.binding else { return Ok(true) };
    let entry = addressed_entry(&TreeView::new(rows, row.tree)?, row.tree, bound_path(row))?;
    Ok(entry.is_some_and(|entry| Some(entry.id) == id))
}

/// Stores a link with the directory that its path has now. The batch must have the overlay of the link's tree.
pub(super) fn bind(context: &mut Context<'_, '_>, mut row: PublicLinkRow) -> OpResult<()> {
    let path = bound_path(&row).to_owned();
    if row.url.method == PresignedMethod::Upload && entry_at(context.batch, row.tree, &path)?.is_none() {
        make_upload_directory(context, &row)?;
    }
    let entry = addressed_entry(context.batch, row.tree, &path)?;
    row.binding = LinkBinding::Directory(entry.as_ref().map(|entry| entry.id));
    store(context, &row);
    if entry.is_none() || Address::has_prefix(&path) {
        return Ok(());
    }
    // Implicit ancestors are marked too, so that S3 does not list them as prefixes once they have no objects.
    for (at, mut entry) in directories_in(&path).zip(directory_entries(context.batch, row.tree, &path)?) {
        if (at == path || entry.is_implicit()) && entry.bound_until_ms() < row.url.expires_ms {
            entry.attributes.retain(|attribute| !matches!(attribute, Attribute::BoundUntil(_)));
            entry.attributes.push(Attribute::BoundUntil(row.url.expires_ms));
            context.batch.put(keys::entry(row.tree, at.as_bytes()), &entry);
        }
    }
    Ok(())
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

/// Binds a link that follows its name. A link that is bound already never gets another directory.
pub(crate) fn bind_existing(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    id: u64,
) -> OpResult<()> {
    let row = find_changeable(context, token, requester, id)?;
    if matches!(row.binding, LinkBinding::Directory(_)) {
        return Ok(());
    }
    let overlay = RenameOverlay::load(context.batch, row.tree)?;
    context.batch.set_overlay(overlay);
    audit(context, requester, &row, "bound to its directory")?;
    bind(context, row)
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
