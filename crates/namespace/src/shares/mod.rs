//! Sharing between tenants by reference (docs/design/sharing.md).
//!
//! A tenant shares a file or directory and hands out the share's reference. Another tenant imports with that
//! reference and gets its own entries on the same copies. No bytes move, and the owner's later changes do not
//! affect the importer. The owner can still revoke the share: imported entries record their share, and each
//! read checks whether it is revoked. Revocation writes one row and takes effect with its commit.

use hay_common::audit::Action as Deed;
use hay_common::error::ErrorCode;
use hay_common::ids::{ImportId, ShareId, TenantId};
use hay_common::limits::SEGMENT_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::command::{Idempotency, TokenHash};
use super::directory::{entry_at, no_directory_in_the_way, no_file_in_the_way};
use super::links::CreateLink;
use super::path::EntryPath;
use super::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use super::spaces::is_space;
use super::{audit, links};
use crate::limits::{AUDIT_SHARES_KEPT_MAX, SHARE_TENANTS_MAX, SHARES_BYTES_MAX, SHARES_PER_TENANT_MAX};
use crate::schema::keys;
use crate::schema::shares::{self, Allowed, Hidden, ReferenceRow, ShareRow, SharingAnswer};
use crate::schema::values::{Answer, Mark, Row, TenantNameRow, TokenRow};

pub mod audience;
mod import;
pub mod query;

/// First state-machine version with shares.
pub const SINCE: u8 = 2;
/// First version that also limits the total bytes of a tenant's shares.
const BYTES_SINCE: u8 = 3;

/// A command that concerns shares, imports or links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    pub change: SharingChange,
    pub idempotency: Option<Idempotency>,
}

/// See [`Sharing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingChange {
    /// Creates a share.
    Create(CreateShare),
    /// Revokes a share. Its imported files become unreadable, unless it was created with `keep`.
    Revoke(ShareId),
    /// Starts an import from another tenant's share.
    Import(ImportShared),
    /// Continues an import.
    GoOn {
        import: ImportId,
        /// Maximum number of files, directories and chunks in this step.
        at_once: u32,
    },
    /// Creates a link into another tenant's tree. See [`links::SINCE`].
    Link(CreateLink),
}

/// Creates a share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateShare {
    /// A random id.
    pub share: ShareId,
    /// The file or directory to share.
    pub path: String,
    /// SHA-256 of the reference.
    pub reference: Hidden,
    /// No imports are accepted from this time on, in ms.
    pub expires_ms: Option<u64>,
    /// Names or ids of the tenants that may import. If empty, any holder of the reference may.
    pub allowed: Vec<String>,
    /// Maximum number of imports.
    pub max_imports: Option<u64>,
    /// The slow hash of the password.
    pub password: Option<Hidden>,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
}

/// Starts an import from another tenant's share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportShared {
    /// A random id, from which the ids of the new entries are derived.
    pub import: ImportId,
    /// SHA-256 of the reference.
    pub reference: Hidden,
    /// As in [`CreateShare::password`].
    pub password: Option<Hidden>,
    /// The target path. A trailing slash is ignored, since the share determines whether it is a directory.
    pub target: String,
    /// Maximum number of files, directories and chunks in this command. Further commands import the rest.
    pub at_once: u32,
}

impl SharingChange {
    /// The minimum state-machine version for this change.
    pub fn since(&self) -> u8 {
        if matches!(self, Self::Link(_)) { links::SINCE } else { SINCE }
    }
}

/// Applies a share, import or link command.
pub(super) fn change(
    context: &mut Context<'_, '_>,
    (token, who): (TokenHash, &TokenRow),
    wanted: &Sharing,
) -> Applied<Answer> {
    let answer = match &wanted.change {
        SharingChange::Create(wanted) => create(context, who, wanted)?,
        SharingChange::Revoke(share) => revoke(context, who, *share)?,
        SharingChange::Import(wanted) => import::begin(context, who, wanted)?,
        SharingChange::GoOn { import, at_once } => import::go_on(context, who, *import, *at_once)?,
        SharingChange::Link(wanted) => links::create(context, (token, who), wanted)?,
    };
    Ok(Answer::Sharing(answer))
}

fn create(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &CreateShare) -> Applied<SharingAnswer> {
    let tenant = who.tenant;
    let path = EntryPath::parse(&wanted.path)?;
    if path.is_root() {
        return refuse(ErrorCode::InvalidPath, "the root of a tree is not shared: name what is in it");
    }
    if is_space(context.batch, tenant)? {
        let text = "nothing in a shared namespace is shared by reference: copy it to the tree of a tenant, and share it there";
        return refuse(ErrorCode::Forbidden, text);
    }
    let Some(there) = entry_at(context.batch, tenant, path.as_str())? else {
        match path.is_directory() {
            true => no_file_in_the_way(context.batch, tenant, path.as_str())?,
            false => no_directory_in_the_way(context.batch, tenant, path.as_str())?,
        }
        return refuse(ErrorCode::NotFound, format!("nothing is at {:?}", wanted.path));
    };
    if there.came_by().is_some() || there.is_link() {
        return refuse(
            ErrorCode::Forbidden,
            format!("{:?} came from another tenant, which alone can share it", wanted.path),
        );
    }
    if wanted.allowed.len() > SHARE_TENANTS_MAX {
        return refuse(ErrorCode::TooLarge, format!("a share names at most {SHARE_TENANTS_MAX} tenants"));
    }
    if has_many(context, tenant)? {
        let text = format!(
            "a tenant has at most {SHARES_PER_TENANT_MAX} shares, fewer where each names many tenants: revoke those that nobody needs"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    let (key, reference) = (shares::share(tenant, wanted.share), shares::reference(&wanted.reference));
    if context.exists(&key)? || context.exists(&reference)? {
        return refuse(ErrorCode::AlreadyExists, "that reference is in use: draw another");
    }
    let allowed = wanted.allowed.iter().map(|name| named(context.batch, name));
    let row = ShareRow {
        path: wanted.path.clone(),
        entry: there.id,
        reference: wanted.reference,
        created_ms: context.wall_ms,
        expires_ms: wanted.expires_ms,
        allowed: allowed.collect::<Applied<_>>()?,
        max_imports: wanted.max_imports,
        imports: 0,
        password: wanted.password,
        wrong_passwords: 0,
        keep: wanted.keep,
    };
    context.batch.put(key, &row);
    context.batch.put(reference, &ReferenceRow { tenant, share: wanted.share });
    tell(context, who, Deed::CreateShare, (wanted.share, &row))?;
    Ok(SharingAnswer::Made(wanted.share))
}

/// Whether a tenant has reached its limit on shares.
fn has_many(context: &Context<'_, '_>, tenant: TenantId) -> Result<bool, RowsError> {
    let bytes_max = if context.version < BYTES_SINCE { usize::MAX } else { SHARES_BYTES_MAX };
    let (mut count, mut bytes) = (0, 0);
    let is_over = |count, bytes| count >= SHARES_PER_TENANT_MAX || bytes >= bytes_max;
    context.batch.walk(&shares::shares(tenant), Order::Forward, &mut |key, value| {
        count += 1;
        bytes += key.len() + value.len();
        Ok(if is_over(count, bytes) { Walk::Stop } else { Walk::On })
    })?;
    Ok(is_over(count, bytes))
}

/// Resolves a recipient's name or id.
fn named(rows: &dyn Rows, name: &str) -> Applied<Allowed> {
    if name.is_empty() || name.len() > SEGMENT_BYTES_MAX {
        return refuse(ErrorCode::InvalidArgument, format!("no tenant has the name {name:?}"));
    }
    let tenant = match name.parse() {
        Ok(id) => Some(id),
        Err(_) => read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant),
    };
    Ok(Allowed { name: name.to_owned(), tenant })
}

fn revoke(context: &mut Context<'_, '_>, who: &TokenRow, share: ShareId) -> Applied<SharingAnswer> {
    let key = shares::share(who.tenant, share);
    let Some(row) = context.read::<ShareRow>(&key)? else {
        return refuse(ErrorCode::NotFound, format!("there is no share {share}"));
    };
    context.batch.remove(key);
    context.batch.remove(shares::reference(&row.reference));
    if !row.keep && row.imports > 0 {
        // The marker is kept forever, because the imported entries are not counted.
        context.batch.put(shares::withdrawn(share), &Mark);
    }
    tell(context, who, Deed::RevokeShare, (share, &row))?;
    Ok(SharingAnswer::Revoked)
}

/// Records the owner's action on a share in the audit log.
fn tell(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    action: Deed,
    (share, row): (ShareId, &ShareRow),
) -> Result<(), RowsError> {
    let names: Vec<_> = row.allowed.iter().map(|allowed| allowed.name.as_str()).collect();
    let to = if names.is_empty() { "whoever has the reference".to_owned() } else { names.join(", ") };
    let detail = format!("share {share}, for {to}, {} imports", row.imports);
    let about = (row.path.clone(), Some(row.entry), detail);
    let by = audit::asked_from(context, who.tenant)?;
    let told = audit::of_share(context, who, (who.tenant, by), (action, about));
    audit::record_some(context, told, AUDIT_SHARES_KEPT_MAX)
}

/// Whether a share was revoked, making its imported files unreadable.
pub(super) fn is_withdrawn(rows: &dyn Rows, share: ShareId) -> Result<bool, RowsError> {
    Ok(rows.get(&shares::withdrawn(share))?.is_some())
}

/// Checks that a file is either not imported or comes from an unrevoked share. Other tenants (`is_guest`) may
/// not read revocable files, because only the share's owner chooses its recipients.
///
/// # Errors
/// `share_withdrawn`; `forbidden` for other tenants.
pub(super) fn may_be_read(rows: &dyn Rows, came_by: Option<ShareId>, is_guest: bool) -> Applied<()> {
    match came_by {
        Some(_) if is_guest => refuse(
            ErrorCode::Forbidden,
            "this came from yet another tenant, which alone lets others read it: ask there for a reference",
        ),
        Some(share) if is_withdrawn(rows, share)? => refuse(
            ErrorCode::ShareWithdrawn,
            "this came from another tenant, which has taken it back: it can only be renamed, replaced or removed",
        ),
        Some(_) | None => Ok(()),
    }
}

/// Removes up to `max` of a deleted tenant's shares and imports. Importers keep their files.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut gone = Vec::new();
    context.batch.walk(&shares::shares(tenant), Order::Forward, &mut |key, value| {
        gone.push((key.to_vec(), shares::reference(&ShareRow::decode(value)?.reference)));
        Ok(if gone.len() < max { Walk::On } else { Walk::Stop })
    })?;
    let imports = keys_of(context.batch, &shares::imports(tenant), Order::Forward, max - gone.len())?;
    let done = gone.len() + imports.len();
    let keys = gone.into_iter().flat_map(|(share, reference)| [share, reference]).chain(imports);
    keys.for_each(|key| context.batch.remove(key));
    Ok(done)
}
