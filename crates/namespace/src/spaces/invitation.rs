//! Reserves the mount path of a shared namespace in an invited tenant's tree.
//!
//! A write to `shared/NAME` is meant for the namespace. Before the tenant has joined, it would create an
//! ordinary directory that no member sees and that is in the mount's way. Only a free name is reserved, so an
//! invitation never affects what the tenant already has.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::member_of;
use crate::apply::{Applied, refuse, version_in_use};
use crate::command::Action;
use crate::directory::entry_at;
use crate::permissions::Visitor;
use crate::rows::{Rows, RowsError, read};
use crate::schema::spaces::{MOUNTS, SpaceRow, mount_path, space};
use crate::shares::{Sharing, SharingChange};
use crate::staging::PutStaged;
use crate::uploads::Uploading;

/// First state-machine version in which an invitation reserves the mount path.
pub const RESERVED_SINCE: u8 = 6;

/// The path at which an action may create an entry.
pub(crate) fn destination(action: &Action) -> Option<&str> {
    match action {
        Action::PutFile(put) | Action::PutStaged(PutStaged { file: put, .. }) => Some(&put.path),
        Action::Compose(compose) => Some(&compose.file.path),
        Action::MakeDirectory(make) => Some(&make.path),
        Action::Rename(rename) => Some(&rename.to),
        Action::Upload(upload) => match upload {
            Uploading::Begin(begin) => Some(&begin.file.path),
            Uploading::Complete(complete) => Some(&complete.path),
            Uploading::CompleteCut(complete) => Some(&complete.path),
            Uploading::Join(join) => Some(&join.file.path),
            Uploading::Take(_) | Uploading::SetSize { .. } | Uploading::Abort { .. } => None,
        },
        Action::Sharing(Sharing { change, .. }) => match change {
            SharingChange::Import(import) => Some(&import.target),
            SharingChange::Link(link) => Some(&link.target),
            SharingChange::Create(_) | SharingChange::Revoke(_) | SharingChange::GoOn { .. } => None,
        },
        Action::AddReferences(_)
        | Action::AbandonManifest { .. }
        | Action::Discard(_)
        | Action::Delete(_)
        | Action::DeleteRest(..)
        | Action::ReportDamaged { .. }
        | Action::Permit(_)
        | Action::Administer(_) => None,
    }
}

/// If `path` is at or below the mount path of a namespace to which `tenant` is invited, returns its name.
pub(crate) fn invited_at<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &'p str,
) -> Result<Option<&'p str>, RowsError> {
    let Some(name) = path.strip_prefix(MOUNTS).and_then(|below| below.split('/').next()) else {
        return Ok(None);
    };
    let Some(row) = read::<SpaceRow>(rows, &space(name))? else { return Ok(None) };
    Ok(member_of(rows, row.id, tenant)?.filter(|member| !member.has_joined).map(|_| name))
}

/// The error message for a tenant that uses a namespace before it has joined.
pub(crate) fn not_joined(name: &str) -> String {
    format!(
        "your tenant is invited to shared namespace {name:?} but has not joined; accept with `hay namespace \
         join {name}`, or decline with `hay namespace leave {name}` to use the path for your own files"
    )
}

/// Checks that a write to `path` would not take a reserved name. `rows` must have the pending-rename overlay
/// applied.
///
/// # Errors
/// `forbidden`.
pub(crate) fn check_not_reserved(rows: &dyn Rows, visitor: &Visitor, path: &str) -> Applied<()> {
    let tenant = visitor.who.tenant;
    let Some(name) = invited_at(rows, tenant, path)? else { return Ok(()) };
    if version_in_use(rows, u8::MAX)? < RESERVED_SINCE {
        return Ok(());
    }
    let mount = mount_path(name);
    // `shared` may itself be a link, below which the tenant has directories in another tree.
    for own in [mount.as_str(), &format!("{mount}/"), MOUNTS.trim_end_matches('/')] {
        if entry_at(rows, tenant, own)?.is_some() {
            return Ok(());
        }
    }
    let text = match visitor.is_stranger() {
        true => format!("the name {mount:?} is reserved in that tenant's tree; choose another path"),
        false => not_joined(name),
    };
    refuse(ErrorCode::Forbidden, text)
}
