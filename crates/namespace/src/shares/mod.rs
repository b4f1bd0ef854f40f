//! What tenants share with each other by references.
//!
//! A tenant makes a share of something in its tree, and gives its reference to whom it likes. Another tenant imports by that: it gets entries of
//! its own on the same copies, so that no byte moves, and what the owner does to his files later is no matter of theirs. Only the owner can take
//! it back: entries remember the share that they came by, and each read of one looks whether that is withdrawn. One row says so, from its commit
//! on (docs/design/sharing.md).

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

mod import;
pub mod query;

/// From this version of what commands do on there are shares.
pub const SINCE: u8 = 2;
/// From this version on they are bounded by their bytes, too.
const BYTES_SINCE: u8 = 3;

/// A change of what is shared, or an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    /// What.
    pub change: SharingChange,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// See [`Sharing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingChange {
    /// Lets other tenants import something.
    Create(CreateShare),
    /// Ends a share. What was imported by it can't be read any more, unless it was made to stay.
    Revoke(ShareId),
    /// Imports what another tenant shares.
    Import(ImportShared),
    /// Brings more of an import.
    GoOn {
        /// Which.
        import: ImportId,
        /// At most so many files, directories and chunks.
        at_once: u32,
    },
    /// Makes a link into the tree of another tenant. See [`links::SINCE`].
    Link(CreateLink),
}

/// Lets other tenants import something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateShare {
    /// Its id. Random.
    pub share: ShareId,
    /// What is shared.
    pub path: String,
    /// SHA-256 of the reference.
    pub reference: Hidden,
    /// From then on nobody imports it, in ms.
    pub expires_ms: Option<u64>,
    /// Names or ids of tenants; none: whoever has the reference.
    pub allowed: Vec<String>,
    /// How often it may be imported.
    pub max_imports: Option<u64>,
    /// What a slow hash makes of its password.
    pub password: Option<Hidden>,
    /// Whether what was imported stays when it is revoked.
    pub keep: bool,
}

/// Imports what another tenant shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportShared {
    /// Its id. Random; those of what is made follow from it.
    pub import: ImportId,
    /// SHA-256 of the reference.
    pub reference: Hidden,
    /// As in [`CreateShare::password`].
    pub password: Option<Hidden>,
    /// Where it is to stand. A slash at the end changes nothing: whether it is a directory the share knows.
    pub target: String,
    /// At most so many files, directories and chunks come with this command; more by others.
    pub at_once: u32,
}

impl SharingChange {
    /// From which version of what commands do on there is this.
    pub fn since(&self) -> u8 {
        if matches!(self, Self::Link(_)) { links::SINCE } else { SINCE }
    }
}

/// Changes what is shared, or imports.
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

/// Whether a tenant shares as much as it may.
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

/// The tenant of a name, or of an id in its place.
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
        // For good: nobody counts the entries that came by it.
        context.batch.put(shares::withdrawn(share), &Mark);
    }
    tell(context, who, Deed::RevokeShare, (share, &row))?;
    Ok(SharingAnswer::Revoked)
}

/// Has the audit log tell what the owner does with a share.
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

/// Whether what came by a share was taken back.
pub(super) fn is_withdrawn(rows: &dyn Rows, share: ShareId) -> Result<bool, RowsError> {
    Ok(rows.get(&shares::withdrawn(share))?.is_some())
}

/// Lets pass what no share gave, or one that holds. Guests of the tree don't read what can be taken back: whom a share lets in its owner says.
///
/// # Errors
/// `share_withdrawn`; `forbidden` to guests.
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

/// Forgets some of what a deleted tenant shared and imported. What others have from it stays theirs.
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
