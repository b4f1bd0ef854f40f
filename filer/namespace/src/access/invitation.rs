//! Reserves the mount path of a shared namespace in an invited tenant's tree.
//!
//! A write to `shared/NAME` is meant for the namespace. Before the tenant has joined, it would create an
//! ordinary directory that no member sees and that blocks the mount. Only a free name is reserved, so an
//! invitation never affects what the tenant already has.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::shell;

use crate::access::membership::member_of;
use crate::access::permissions::Requester;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Rows, RowsError, entry_at, read, refuse};
use crate::schema::shared_namespaces::{MOUNT_DIRECTORY, SharedNamespaceRow, mount_path, namespace_key};

/// First state-machine version in which an invitation reserves the mount path.
pub const RESERVED_SINCE: u8 = 6;

/// If `path` is at or below the mount path of a namespace to which `tenant` is invited, returns its name.
pub(crate) fn invited_at<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &'p str,
) -> Result<Option<&'p str>, RowsError> {
    let Some(name) = path.strip_prefix(MOUNT_DIRECTORY).and_then(|below| below.split('/').next()) else {
        return Ok(None);
    };
    let Some(row) = read::<SharedNamespaceRow>(rows, &namespace_key(name))? else { return Ok(None) };
    Ok(member_of(rows, row.id, tenant)?.filter(|member| !member.has_joined).map(|_| name))
}

/// The error message for a tenant that uses a namespace before it has joined.
pub(crate) fn not_joined(name: &str) -> String {
    let word = shell::last_argument(name);
    format!(
        "your tenant is invited to shared namespace {name:?} but has not joined; accept with `hay namespace \
         join {word}`, or decline with `hay namespace leave {word}` to use the path for your own files"
    )
}

/// Checks that a write to `path` would not take a reserved name. `rows` must have the pending-rename overlay
/// applied.
///
/// # Errors
/// `forbidden`.
pub(crate) fn check_not_reserved(rows: &dyn Rows, requester: &Requester, path: &str) -> OpResult<()> {
    let tenant = requester.auth.tenant;
    let Some(name) = invited_at(rows, tenant, path)? else { return Ok(()) };
    if active_version(rows, u8::MAX)? < RESERVED_SINCE {
        return Ok(());
    }
    let mount = mount_path(name);
    // `shared` may itself be a link, below which the tenant has directories in another tree.
    for existing_path in [mount.as_str(), &format!("{mount}/"), MOUNT_DIRECTORY.trim_end_matches('/')] {
        if entry_at(rows, tenant, existing_path)?.is_some() {
            return Ok(());
        }
    }
    let text = match requester.is_foreign() {
        true => format!("the name {mount:?} is reserved in that tenant's tree; choose another path"),
        false => not_joined(name),
    };
    refuse(ErrorCode::Forbidden, text)
}
