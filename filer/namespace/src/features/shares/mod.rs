//! Sharing between tenants by reference (docs/design/tenants.md).
//!
//! A tenant shares a file or directory and hands out the share's reference, a secret string. Another tenant
//! imports with that reference and gets its own entries on the same copies. No bytes move, and the owner's
//! later changes do not affect the importer. The owner can still revoke the share: imported entries record
//! their share, and each read checks whether it is revoked. Revocation writes one row and takes effect with
//! its commit.
//!
//! Ordinary users and other tenants' grantees can neither share nor import, because that gives away the tenant's files
//! or spends its quota.
//!
//! A revocation's 18-byte row stays forever, because removing it would need a count that every importer's delete
//! updates.

use hay_common::audit::{Action as AuditAction, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::{ShareId, TenantId};
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::undo::Source;

use crate::access::audit;
use crate::access::membership::is_shared_namespace;
use crate::command::{Context, TokenHash};
use crate::features::links;
use crate::limits::{SHARE_TENANTS_MAX, SHARES_BYTES_MAX, SHARES_PER_TENANT_MAX};
use crate::rows::saved::{SavedView, check_captured, require_set};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, entry_at, read, refuse};
use crate::schema::path::EntryPath;
use crate::schema::shares::{self, Allowed, ReferenceRow, ShareRow, SharingAnswer};
use crate::schema::values::{Answer, EmptyValue, Row, TenantNameRow, TokenRow};
use crate::schema::{arrival, keys};
use crate::tree::directory::{check_no_directory_conflict, check_no_file_conflict, make_explicit};
use crate::tree::feed::read_feed;

pub use hay_metadata::shares::{CreateShare, ImportShared, Sharing, SharingChange};

pub mod audience;
mod import;
pub(crate) mod offer;
pub mod query;

/// First state-machine version with shares.
pub const SINCE: u8 = 2;
/// First version that also limits the total bytes of a tenant's shares.
const BYTES_SINCE: u8 = 3;

/// Applies a share, import or link command.
pub(crate) fn change(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    auth: &TokenRow,
    request: &Sharing,
) -> OpResult<Answer> {
    let answer = match &request.change {
        SharingChange::Create(request) => create(context, auth, request)?,
        SharingChange::Revoke(share) => revoke(context, auth, *share)?,
        SharingChange::Import(request) => import::begin(context, auth, request)?,
        SharingChange::ContinueImport { import, batch_size } => {
            import::resume(context, auth, *import, *batch_size)?
        }
        SharingChange::Link(request) => links::create(context, token, auth, request)?,
    };
    Ok(Answer::Sharing(answer))
}

fn create(context: &mut Context<'_, '_>, auth: &TokenRow, request: &CreateShare) -> OpResult<SharingAnswer> {
    let tenant = auth.tenant;
    let (snapshot, path) = match Source::split(&request.path) {
        Some((source @ Source::Snapshot(_), path)) if context.version >= crate::schema::saved::SINCE => {
            (Some(require_set(context.batch, tenant, &source)?), path)
        }
        _ => (None, request.path.as_str()),
    };
    snapshot.iter().try_for_each(check_captured)?;
    let path = EntryPath::parse(path)?;
    if path.is_root() {
        return refuse(
            ErrorCode::InvalidPath,
            "the root directory cannot be shared; share a file or directory inside it",
        );
    }
    if is_shared_namespace(context.batch, tenant)? {
        let text = "files in a shared namespace cannot be shared by reference; copy them to a tenant's \
             tree and share them there";
        return refuse(ErrorCode::Forbidden, text);
    }
    let view = SavedView::new(context.batch, tenant, "", snapshot.as_ref().map(|set| set.id));
    let Some(existing) = entry_at(&view, tenant, path.as_str())? else {
        match path.is_directory() {
            true => check_no_file_conflict(&view, tenant, path.as_str())?,
            false => check_no_directory_conflict(&view, tenant, path.as_str())?,
        }
        return refuse(ErrorCode::NotFound, format!("{:?} not found", request.path));
    };
    if existing.source_share().is_some() || existing.is_link() {
        return refuse(
            ErrorCode::Forbidden,
            format!(
                "{:?} is a link or was imported from a revocable share; only the original owner can share it",
                request.path
            ),
        );
    }
    if request.allowed.len() > SHARE_TENANTS_MAX {
        return refuse(ErrorCode::TooLarge, format!("a share can name at most {SHARE_TENANTS_MAX} tenants"));
    }
    if is_at_share_limit(context, tenant)? {
        let text = format!(
            "the tenant has reached its limit of {SHARES_PER_TENANT_MAX} shares (fewer if they \
             name many tenants); revoke unused shares"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    let (key, reference) = (shares::share(tenant, request.share), shares::reference(&request.reference));
    if context.exists(&key)? || context.exists(&reference)? {
        return refuse(ErrorCode::AlreadyExists, "the share reference is already in use; generate a new one");
    }
    let allowed = request.allowed.iter().map(|name| resolve_recipient(context.batch, name));
    let last_change = read_feed(context.batch, tenant)?.last;
    let row = ShareRow {
        path: request.path.clone(),
        entry: existing.id,
        reference: request.reference,
        created_ms: context.wall_ms,
        expires_ms: request.expires_ms,
        allowed: allowed.collect::<OpResult<_>>()?,
        max_imports: request.max_imports,
        imports: 0,
        password: request.password,
        wrong_passwords: 0,
        keep: request.keep,
        last_change: (context.version >= arrival::SINCE).then_some(last_change),
    };
    // The share refers to this entry, so it must outlast its objects.
    if snapshot.is_none() {
        make_explicit(context, tenant, path.as_str(), &existing);
    }
    context.batch.put(key, &row);
    context.batch.put(reference, &ReferenceRow { tenant, share: request.share });
    audit_share(context, auth, AuditAction::CreateShare, request.share, &row)?;
    Ok(SharingAnswer::Created(request.share))
}

/// Whether a tenant has reached its limit on shares.
fn is_at_share_limit(context: &Context<'_, '_>, tenant: TenantId) -> Result<bool, RowsError> {
    let bytes_max = if context.version < BYTES_SINCE { usize::MAX } else { SHARES_BYTES_MAX };
    let (mut count, mut bytes) = (0, 0);
    let is_over = |count, bytes| count >= SHARES_PER_TENANT_MAX || bytes >= bytes_max;
    context.batch.walk(&shares::shares(tenant), Order::Forward, &mut |key, value| {
        count += 1;
        bytes += key.len() + value.len();
        Ok(if is_over(count, bytes) { Walk::Stop } else { Walk::Continue })
    })?;
    Ok(is_over(count, bytes))
}

/// Resolves a recipient's name or id.
fn resolve_recipient(rows: &dyn Rows, name: &str) -> OpResult<Allowed> {
    if name.is_empty() || name.len() > SEGMENT_BYTES_MAX {
        return refuse(ErrorCode::InvalidArgument, format!("invalid tenant name {name:?}"));
    }
    let tenant = match name.parse() {
        Ok(id) => Some(id),
        Err(_) => read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant),
    };
    Ok(Allowed { name: name.to_owned(), tenant })
}

fn revoke(context: &mut Context<'_, '_>, auth: &TokenRow, share: ShareId) -> OpResult<SharingAnswer> {
    let key = shares::share(auth.tenant, share);
    let Some(row) = context.read::<ShareRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("there is no share {share}"));
    };
    context.batch.remove(key);
    context.batch.remove(shares::reference(&row.reference));
    // With `keep`, importers keep their files after the revocation, so the share is not marked as revoked.
    if !row.keep && row.imports > 0 {
        // The marker is kept forever, because the imported entries are not counted.
        context.batch.put(shares::revoked_share(share), &EmptyValue);
    }
    audit_share(context, auth, AuditAction::RevokeShare, share, &row)?;
    Ok(SharingAnswer::Revoked)
}

/// Records the owner's action on a share in the audit log.
fn audit_share(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    action: AuditAction,
    share: ShareId,
    row: &ShareRow,
) -> Result<(), RowsError> {
    let names: Vec<_> = row.allowed.iter().map(|allowed| allowed.name.as_str()).collect();
    // This text is stored in the audit log and must not change.
    let to = if names.is_empty() { "whoever has the reference".to_owned() } else { names.join(", ") };
    let detail = format!("share {share}, for {to}, {} imports", row.imports);
    let event = Event { entry: Some(row.entry), detail, ..audit::new_event(action, row.path.clone()) };
    let caller_tenant = audit::foreign_caller_tenant(context, auth.tenant)?;
    audit::record_share(context, auth, auth.tenant, caller_tenant, event)
}

/// Removes up to `max` of a deleted tenant's shares and imports. Importers keep their files.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut removed = Vec::new();
    context.batch.walk(&shares::shares(tenant), Order::Forward, &mut |key, value| {
        removed.push((key.to_vec(), shares::reference(&ShareRow::decode(value)?.reference)));
        Ok(if removed.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    let imports = collect_keys(context.batch, &shares::imports(tenant), Order::Forward, max - removed.len())?;
    let done = removed.len() + imports.len();
    let keys = removed.into_iter().flat_map(|(share, reference)| [share, reference]).chain(imports);
    keys.for_each(|key| context.batch.remove(key));
    Ok(done)
}
