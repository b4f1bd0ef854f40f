//! The entry whose readers are listed.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::review::{AccessItem, Reader, Reason};
use hay_metadata::undo::Address;
use hay_permissions::s3::Known;

use crate::access::accounts::is_active;
use crate::access::authentication::authenticate;
use crate::access::buckets::{Prospect, native_prospect};
use crate::access::grant_list::{Grants, StoredGrant};
use crate::access::permissions::path_tuples::entries_on_path;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Caller, TokenHash};
use crate::contents::imports::check_import_readable;
use crate::features::public_links::query::tree_prefix;
use crate::limits::GRANTS_LISTED_MAX;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, TreeView, refuse, unless_refused};
use crate::schema::path::EntryPath;
use crate::schema::values::{EntryRow, TokenRow};
use crate::tree::follow::follow;

pub(super) struct Target<'r> {
    pub rows: &'r dyn Rows,
    /// `rows` with the overlay of `tenant`.
    pub tree: TreeView<'r>,
    pub tenant: TenantId,
    pub path: String,
    pub entry: EntryRow,
    /// The grants on the entry and its ancestors, with their present paths.
    pub grants: Vec<StoredGrant>,
    pub token: TokenHash,
    /// The caller's row, with its own tenant.
    pub caller: TokenRow,
    pub now_ms: u64,
    /// How the caller addresses the tree.
    prefix: String,
}

impl<'r> Target<'r> {
    /// Follows a link in `path`, because a link grants nothing. The answer names the grantees of the directories above
    /// the entry, so the caller must manage the whole tree.
    pub fn find(rows: &'r dyn Rows, caller: Caller, path: &str) -> OpResult<Self> {
        let requester = identify(rows, caller)?;
        requester.authorize_now(rows, RequiredAccess::Manage)?;
        if Address::has_prefix(path) {
            let text = "the readers of saved files are among those of the directory that they came from; name that directory";
            return refuse(ErrorCode::InvalidPath, text);
        }
        let (requester, path) = match follow(rows, caller, &requester, EntryPath::stored(path)?)? {
            Some(link) => (link.requester, link.path),
            None => (requester, path.to_owned()),
        };
        if unless_refused(requester.authorize_now(rows, RequiredAccess::Manage))?.is_none() {
            return refuse(
                ErrorCode::Forbidden,
                "the path leads into another tree; ask the owner of that tree",
            );
        }
        let tenant = requester.auth.tenant;
        let tree = TreeView::new(rows, tenant)?;
        let entries = entries_on_path(&tree, tenant, EntryPath::stored(&path)?, true)?;
        let found =
            entries.first().filter(|(found, _)| found.trim_end_matches('/') == path.trim_end_matches('/'));
        let Some((path, entry)) = found.cloned() else {
            return refuse(ErrorCode::NotFound, format!("{path:?} not found"));
        };
        let auth = authenticate(rows, &caller.token)?;
        Ok(Self {
            rows,
            tree,
            tenant,
            path,
            entry,
            grants: if is_active(rows, tenant)? { grants_on(rows, tenant, &entries)? } else { Vec::new() },
            token: caller.token,
            caller: auth,
            now_ms: log_time(rows)?.max(rows.clock_ms()),
            prefix: tree_prefix(rows, tenant, auth.tenant)?,
        })
    }

    /// Whether the entry is the one at `path`, or is below that directory.
    pub fn is_within(&self, path: &str) -> bool {
        crate::rows::origin::contains(path, &self.path)
    }

    /// Whether the share from which the file was imported, if any, admits a caller.
    pub fn admits(&self, requester: &Requester) -> OpResult<bool> {
        let checked = check_import_readable(self.rows, self.entry.source_share(), requester.is_foreign());
        Ok(unless_refused(checked)?.is_some())
    }

    /// What remains of a caller's native right to read the entry.
    pub fn prospect(&self, requester: &Requester, known: Known) -> OpResult<Prospect> {
        if !self.admits(requester)? {
            return Ok(Prospect::Denied);
        }
        native_prospect(&self.tree, requester, known, &self.path)
    }

    /// An item for access that is given on `path`.
    pub fn item(&self, reader: Reader, reason: Reason, path: &str, prospect: Prospect) -> AccessItem {
        AccessItem {
            condition: prospect.condition(),
            ..AccessItem::new(reader, reason, format!("{}{path}", self.prefix))
        }
    }

    /// The top-level directory, which S3 sees as a bucket.
    pub fn bucket(&self) -> &str {
        self.path.split_inclusive('/').next().unwrap_or_default()
    }
}

fn grants_on(
    rows: &dyn Rows,
    tenant: TenantId,
    entries: &[(String, EntryRow)],
) -> OpResult<Vec<StoredGrant>> {
    let mut stored = Grants::new(rows, tenant)?;
    let mut found = Vec::new();
    for (path, entry) in entries {
        for mut grant in stored.on(entry)? {
            grant.row.path.clone_from(path);
            found.push(grant);
        }
        if found.len() > GRANTS_LISTED_MAX {
            let text =
                format!("more than {GRANTS_LISTED_MAX} grants apply to this path; use `hay permission list`");
            return refuse(ErrorCode::TooLarge, text);
        }
    }
    Ok(found)
}
