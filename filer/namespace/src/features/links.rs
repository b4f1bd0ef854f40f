//! Links: entries in one tenant's tree that point into another's.
//!
//! A link grants nothing. The caller is checked at the target, in the same snapshot, as if it had named the
//! target directly. A revocation therefore disables the link in the same commit, and a link reveals nothing
//! that the caller could not otherwise see. Links are followed only once, so there are no cycles
//! (docs/design/tenants.md).
//!
//! The target is a path, so the link follows a file that a rename replaces. The link also stores the id of its first
//! target. For a caller without access, that id distinguishes the errors `link_revoked` (it still exists) and
//! `link_dangling` (it is gone), without revealing a new entry at the path.
//!
//! Writes follow the link of an ordinary user or another tenant only once it is accepted, because it could redirect
//! them even after its creator lost access. The acceptance names the target and records the link's path, since an
//! editor can replace or move the link. Checking the creator's rights would cost a lookup, and fail once the creator is
//! deleted. Administrator rights do not apply through a link, so a malicious one cannot exploit them.
//!
//! A tenant's own link needs acceptance too after another tenant renames it, or after any move if it was created in a
//! directory that the target's tenant could edit. Writes do not follow links in another tenant's tree.

use hay_common::audit::{Action as AuditAction, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::permissions::{Grantee, PermissionChange, SetPermission};
use hay_permissions::Relation;

use crate::access::audit;
use crate::access::authentication::authenticate;
use crate::access::grant_list::{Grants, StoredGrant};
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::path_tuples::entries_on_path;
use crate::access::permissions::{
    Requester, RequiredAccess, apply_set_permission, identify, lookup_entry, tenant_has_access,
};
use crate::command::description::Needs;
use crate::command::{Caller, Condition, Context, NewContent, PutFile, TokenHash};
use crate::contents::quota;
use crate::rows::renamed_target::{rename_budget, renamed_target};
use crate::rows::{OpResult, Refusal, RenameOverlay, TreeView, entry_at, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::links::StoredTarget;
use crate::schema::path::EntryPath;
use crate::schema::shares::SharingAnswer;
use crate::schema::values::{Attribute, Content, SAFEGUARDS_SINCE, TokenRow};
use crate::tree::directory::check_unused_name;
use crate::tree::follow::find_link;
use crate::tree::put;

pub use hay_metadata::shares::CreateLink;

/// First state-machine version with links.
pub const SINCE: u8 = 3;
/// First version in which links created by ordinary users cannot be written through (docs/design/tenants.md).
const READ_ONLY_SINCE: u8 = 4;

/// Creates a link in the tree of `auth`. The receiving tenant consents either by using its own token or by
/// having granted the caller write access: see
/// [`crate::access::permissions::access::Requester::authorize_action`].
pub(crate) fn create(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    auth: &TokenRow,
    request: &CreateLink,
) -> OpResult<SharingAnswer> {
    // The request names its paths as a copy would: `source` is what the link points to, and `target` is the
    // link itself.
    let (tenant, target_tree) = (auth.tenant, request.source_tree);
    let link_path = &request.target;
    if target_tree == tenant {
        let text =
            "the link and its target are in the same tenant; a link must point into another tenant's tree";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if is_shared_namespace(context.batch, tenant)? {
        let text =
            "links cannot be created in a shared namespace, because other members could not follow them";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (receiver_overlay, target_overlay) =
        (RenameOverlay::load(context.batch, tenant)?, RenameOverlay::load(context.batch, target_tree)?);
    context.batch.set_overlay(target_overlay);
    let link_target = resolve_target(context, token, tenant, request)?;
    context.batch.set_overlay(receiver_overlay);

    let path = check_unused_name(context.batch, tenant, link_path)?.to_owned();
    let file = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: request.entry_id,
        directory_seed: request.directory_seed,
        content: NewContent::Empty,
        idempotency: None,
        labels: None,
    };
    let usage_before = quota::usage(context.batch, tenant)?;
    let link_path_state = put::check_target(context.batch, tenant, &file)?;
    let detail = format!("leads to {:?} of tenant {target_tree}", link_target.path);
    let mut attributes = vec![Attribute::StoredTarget(link_target)];
    let creator = authenticate(context.batch, &token)?;
    let is_foreign = creator.tenant != tenant && !creator.administrator;
    if (context.version >= READ_ONLY_SINCE && creator.is_ordinary_user())
        || (context.version >= SAFEGUARDS_SINCE && is_foreign)
    {
        attributes.push(Attribute::ReadOnly);
    } else if context.version >= SAFEGUARDS_SINCE
        && can_be_moved_by(context, tenant, &file.path, target_tree)?
    {
        attributes.extend([Attribute::ReadOnly, Attribute::AcceptedAt(file.path.clone())]);
    }
    put::write_entry(context, tenant, &file, link_path_state, Content::Link, attributes, &usage_before)?;
    let event = audit::new_event(AuditAction::CreateLink, file.path.clone());
    let event = Event { entry: Some(request.entry_id), detail, ..event };
    audit::record_share(context, auth, tenant, Some(target_tree), event)?;
    Ok(SharingAnswer::Linked)
}

/// Whether a principal of the tenant `holder` may edit a directory above `path`. It could then move the link, with its
/// parent or through the trash, to where the tree's owner writes.
fn can_be_moved_by(
    context: &Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    holder: TenantId,
) -> OpResult<bool> {
    let mut grants = Grants::new(context.batch, tenant)?;
    for (_, entry) in entries_on_path(context.batch, tenant, EntryPath::stored(path)?, false)? {
        let is_editor = |grant: &StoredGrant| {
            grant.row.holder == holder && grant.tuple.userset.relation != Relation::VIEWER
        };
        if grants.on(&entry)?.iter().any(is_editor) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes a link read-only that another tenant has just renamed to `path`, as if that tenant had created it there.
pub(crate) fn on_foreign_rename(context: &mut Context<'_, '_>, tenant: TenantId, path: &str) -> OpResult<()> {
    if context.version >= SAFEGUARDS_SINCE
        && let Some(mut link) = entry_at(context.batch, tenant, path)?
        && link.content == Content::Link
        && !link.attributes.contains(&Attribute::ReadOnly)
    {
        link.attributes.push(Attribute::ReadOnly);
        context.batch.put(keys::entry(tenant, path.as_bytes()), &link);
    }
    Ok(())
}

/// Allows writes through a read-only link. The caller names the target, because an editor can replace the link.
pub(crate) fn accept(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    path: &str,
    target_tree: TenantId,
    target_path: &str,
) -> OpResult<()> {
    let (path, mut link) = lookup_entry(context.batch, auth.tenant, path.trim_end_matches('/'))?;
    let is_named = match link.link_target().filter(|target| target.tenant == target_tree) {
        Some(target) => names_target(context, auth, target, target_path)?,
        None => false,
    };
    if !is_named {
        let text =
            format!("{path:?} is not a link to this source; `hay ls -l` on its directory shows what it is");
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    if link.is_writable_link(&path) {
        return Ok(());
    }
    link.attributes.retain(|attribute| !matches!(attribute, Attribute::AcceptedAt(_)));
    link.attributes.push(Attribute::AcceptedAt(path.clone()));
    context.batch.put(keys::entry(auth.tenant, path.as_bytes()), &link);
    let detail = format!("accepted for writes to {target_path:?} of tenant {target_tree}");
    let event = Event { entry: Some(link.id), detail, ..audit::new_event(AuditAction::CreateLink, path) };
    Ok(audit::record_share(context, auth, auth.tenant, Some(target_tree), event)?)
}

/// Whether `path` is the original path of a link's target, or its present one. A caller who may not read the renamed
/// directory cannot use this to confirm a guess of its name.
fn names_target(
    context: &Context<'_, '_>,
    auth: &TokenRow,
    target: &StoredTarget,
    path: &str,
) -> OpResult<bool> {
    let is_named = |candidate: &str| candidate.trim_end_matches('/') == path.trim_end_matches('/');
    if is_named(&target.path) {
        return Ok(true);
    }
    let renamed = renamed_target(context.batch, target, &rename_budget())?;
    let Some(renamed) = renamed.filter(|renamed| is_named(renamed)) else { return Ok(false) };
    let tree = TreeView::new(context.batch, target.tenant)?;
    let now_ms = context.wall_ms.max(context.log_ms);
    let access =
        Requester::in_tree(*auth, target.tenant).authorize(&tree, RequiredAccess::Read(&renamed), now_ms);
    Ok(unless_refused(access)?.is_some())
}

/// Resolves the link's target, and grants the receiving tenant the requested access if it lacks it. A caller
/// who may not grant must have that access itself. The link then works only for callers who already have
/// access.
fn resolve_target(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    receiving_tenant: TenantId,
    request: &CreateLink,
) -> OpResult<StoredTarget> {
    let (tree, target_path, relation) = (request.source_tree, request.source.as_str(), request.relation);
    let now_ms = context.wall_ms.max(context.log_ms);
    let requester = identify(context.batch, Caller::new(token, Some(tree)))?;
    requester.authorize(context.batch, RequiredAccess::Read(target_path), now_ms)?;
    if let Some((link, _)) = find_link(context.batch, tree, EntryPath::parse(target_path)?)? {
        return refuse(
            ErrorCode::IsLink,
            format!("{link:?} is itself a link, and links cannot be chained; link to its target instead"),
        );
    }
    let (path, entry) = lookup_entry(context.batch, tree, target_path)?;
    if entry.source_share().is_some() {
        let text = format!(
            "{path:?} was imported from a revocable share; only the share's owner can give access to it"
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    if !tenant_has_access(context.batch, tree, EntryPath::stored(&path)?, receiving_tenant, relation)? {
        let permission = SetPermission {
            path: path.clone(),
            to: Grantee::Tenant { name: receiving_tenant.to_string() },
            change: PermissionChange::Grant { relation, expires_ms: None },
            idempotency: None,
        };
        match requester.authorize_action(context.batch, Needs::Delegation(&permission), now_ms) {
            Ok(()) => drop(apply_set_permission(context, &requester, &permission)?),
            Err(Refusal::Failure(_)) => {
                let required_access = match relation {
                    Relation::VIEWER => RequiredAccess::Read(target_path),
                    Relation::EDITOR => RequiredAccess::Write(target_path),
                    _ => RequiredAccess::Share(target_path),
                };
                requester.authorize(context.batch, required_access, now_ms)?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(StoredTarget { tenant: tree, path, entry: entry.id })
}
