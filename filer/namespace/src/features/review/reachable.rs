//! Lists what a user or key can read, in pages. The items come in this order:
//!
//! 1. The whole tree of its tenant, if its role needs no grants.
//! 2. The tenant's buckets whose rules give it access, or limit that access to the whole tree.
//! 3. What is shared with it.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::principals::PrincipalRef;
use hay_metadata::review::{AccessItem, Reader, Reason, ReviewReply};
use hay_metadata::shared_with_me::{GrantedVia, SharedItem, SharedKind, SharedWithMeQuery};
use hay_permissions::s3::Known;
use serde::{Deserialize, Serialize};

use super::outsiders::SHARE_CONDITION;
use super::readers::{user_row, with_role, within_key_policy};
use crate::access::accounts::{existing_tenant, find_principal, find_tenant};
use crate::access::authentication::authenticate_signer;
use crate::access::buckets::{Prospect, native_prospect, s3_prospect};
use crate::access::permissions::{Requester, RequiredAccess, authorize_full};
use crate::command::{Caller, TokenHash};
use crate::features::shared_with_me::list_for;
use crate::limits::{REVIEW_PAGE_MAX, SHARED_WITH_ME_PAGE_COST_MAX};
use crate::rows::{OpResult, Rows, TreeView, read, refuse, unless_refused};
use crate::schema::keys::{self, Key};
use crate::schema::s3::buckets::{BucketSettings, buckets};
use crate::schema::values::{KeyRow, TokenRow};
use crate::tree::saved::scan;

/// The path of a tree's root directory.
const ROOT: &str = "";

/// Where the next page starts. The client holds it in encoded form, as its cursor.
#[derive(Serialize, Deserialize)]
enum Position {
    Buckets { from: Key },
    Shared { after: Option<Vec<u8>> },
}

/// The paths are those by which the principal itself addresses the files.
pub(super) fn page(
    rows: &dyn Rows,
    token: &TokenHash,
    tenant: TenantId,
    name: &str,
    after: Option<Vec<u8>>,
) -> OpResult<ReviewReply> {
    authorize_full(rows, Caller::new(*token, Some(tenant)))?;
    let home = existing_tenant(rows, tenant)?;
    let active = find_active(rows, tenant, name)?;
    let Some(auth) = active.filter(|_| home.suspended_ms.is_none()) else {
        return Ok(ReviewReply::Access { items: Vec::new(), next: None });
    };
    let reader = Reader { name: name.to_owned(), tenant: Some(home.name), id: Some(auth.principal) };
    let mut page = Page { rows, auth, reader, items: Vec::new() };
    let start = match after {
        Some(cursor) => decode(&cursor)?,
        None => {
            page.add_role();
            Position::Buckets { from: buckets(auth.tenant).start }
        }
    };
    let next = match start {
        Position::Buckets { from } => page.add_buckets(token, from)?,
        Position::Shared { after } => page.add_shared(after)?,
    };
    // Growing a `Vec` cannot fail, and postcard supports all of these types.
    let next = next.map(|position| postcard::to_vec(&position).unwrap_or_default());
    Ok(ReviewReply::Access { items: within_key_policy(page.items, &auth), next })
}

fn decode(cursor: &[u8]) -> OpResult<Position> {
    match postcard::from_bytes(cursor) {
        Ok(position) => Ok(position),
        Err(_) => refuse(ErrorCode::InvalidArgument, "invalid cursor; restart the listing"),
    }
}

/// Returns the token row with which the principal's requests would be checked, or `None` if the principal is
/// disabled or has expired.
fn find_active(rows: &dyn Rows, tenant: TenantId, name: &str) -> OpResult<Option<TokenRow>> {
    match name.split_once(':') {
        Some(("user", user)) => {
            let (id, row) = find_principal(&PrincipalRef::User(user.to_owned()), rows, tenant)?;
            Ok(user_row(tenant, id, &row))
        }
        Some(("key", key)) => match read::<KeyRow>(rows, &keys::tenant_key(tenant, key))? {
            Some(row) => Ok(unless_refused(authenticate_signer(rows, &row.token))?),
            None => refuse(ErrorCode::NotFound, format!("the tenant has no key {key:?}; see `hay key list`")),
        },
        _ => refuse(
            ErrorCode::InvalidArgument,
            format!("invalid principal {name:?}: use user:NAME or key:NAME"),
        ),
    }
}

struct Page<'r> {
    rows: &'r dyn Rows,
    /// The principal under review, not the caller.
    auth: TokenRow,
    reader: Reader,
    items: Vec<AccessItem>,
}

impl Page<'_> {
    fn item(&self, reason: Reason, path: &str) -> AccessItem {
        AccessItem::new(self.reader.clone(), reason, path.trim_start_matches('/').to_owned())
    }

    fn add_role(&mut self) {
        if !self.auth.is_ordinary_user() {
            self.items.push(with_role(self.item(Reason::Role, ROOT), &self.auth));
        }
    }

    /// After the last bucket, continues with what is shared. Returns the start of the next page.
    fn add_buckets(&mut self, token: &TokenHash, from: Key) -> OpResult<Option<Position>> {
        let rows = self.rows;
        let tenant = self.auth.tenant;
        let requester = Requester::in_tree(self.auth, tenant);
        let may_read = |path: &str| {
            let authorized = requester.authorize_now(rows, RequiredAccess::Read(path));
            unless_refused(authorized).map(|granted| granted.is_some())
        };
        let may_read_whole_tree = may_read(ROOT)?;
        // The client's cursor must not lead to the rows before this tenant's buckets.
        let mut range = buckets(tenant);
        range.start = range.start.max(from);
        let found = scan::<BucketSettings>(rows, b"", &range, REVIEW_PAGE_MAX)?;
        for (_, settings) in found.rows {
            let path = format!("{}/", settings.name);
            let prospect = if may_read_whole_tree {
                // The bucket's rules can only take access away.
                let tree = TreeView::new(rows, tenant)?;
                native_prospect(&tree, &requester, Known::Principal, &path)?
            } else if may_read(&path)? {
                // The bucket is listed with what is shared.
                continue;
            } else {
                // The bucket's rules can give access through S3.
                s3_prospect(rows, (*token, self.auth), tenant, &path)?
            };
            if prospect == Prospect::Conditional {
                let item = self.item(Reason::Policy, &path);
                self.items.push(AccessItem { condition: prospect.condition(), ..item });
            }
        }
        match found.next {
            Some(from) => Ok(Some(Position::Buckets { from })),
            None => self.add_shared(None),
        }
    }

    /// Returns the start of the next page.
    fn add_shared(&mut self, after: Option<Vec<u8>>) -> OpResult<Option<Position>> {
        let every_kind = Vec::new();
        let query = SharedWithMeQuery { kinds: every_kind, after, limit: REVIEW_PAGE_MAX };
        let listed = list_for(self.rows, self.auth, &query, SHARED_WITH_ME_PAGE_COST_MAX)?;
        for shared in listed.items {
            let prospect = self.prospect(&shared)?;
            if prospect == Prospect::Denied {
                continue;
            }
            let Some((reason, via)) = self.reason_for(&shared) else { continue };
            let path = shared.path.as_ref().unwrap_or(&shared.name);
            let share_condition = shared.share.map(|_| SHARE_CONDITION.to_owned());
            self.items.push(AccessItem {
                via,
                relation: shared.relation,
                expires_ms: shared.expires_ms,
                condition: prospect.condition().or(share_condition),
                ..self.item(reason, path)
            });
        }
        Ok(listed.next.map(|after| Position::Shared { after: Some(after) }))
    }

    /// Returns the `reason` and `via` of a shared entry's item, or `None` if the entry gives no access yet.
    fn reason_for(&self, shared: &SharedItem) -> Option<(Reason, Option<String>)> {
        match shared.kind {
            SharedKind::Invitation => None,
            SharedKind::Namespace => Some((Reason::Namespace, None)),
            SharedKind::Link => Some((Reason::Link, shared.target.clone())),
            SharedKind::Share => Some((Reason::Share, shared.share.map(|id| format!("share {id}")))),
            SharedKind::Grant => Some(self.reason_for_grant(shared.via.as_ref())),
        }
    }

    fn reason_for_grant(&self, grantee: Option<&GrantedVia>) -> (Reason, Option<String>) {
        match grantee {
            Some(GrantedVia::Group(name)) => (Reason::Group, Some(format!("group:{name}"))),
            Some(GrantedVia::Everybody) => (Reason::Grant, Some("everybody".to_owned())),
            Some(GrantedVia::Tenant) => {
                (Reason::Grant, self.reader.tenant.as_ref().map(|name| format!("tenant:{name}")))
            }
            Some(GrantedVia::Direct) | None => (Reason::Grant, None),
        }
    }

    /// Whether the shared entry can be read despite the denials of the bucket that it is in.
    fn prospect(&self, shared: &SharedItem) -> OpResult<Prospect> {
        // A shared namespace has no owner, and a share has no path.
        let Some(owner) = &shared.owner else { return Ok(Prospect::Allowed) };
        let Some(address) = shared.target.as_ref().or(shared.path.as_ref()) else {
            return Ok(Prospect::Allowed);
        };
        let Some(tenant) = find_tenant(self.rows, owner)? else { return Ok(Prospect::Denied) };
        let tree = TreeView::new(self.rows, tenant)?;
        let requester = Requester::in_tree(self.auth, tenant);
        native_prospect(&tree, &requester, Known::Principal, path_in_tree(address, owner))
    }
}

/// Converts the path by which a principal addresses an entry of `owner` to its path from the root of that tree.
fn path_in_tree<'a>(address: &'a str, owner: &str) -> &'a str {
    match address.strip_prefix(&format!("/tenant:{owner}/")) {
        Some(path) => path,
        None => address.trim_start_matches('/'),
    }
}
