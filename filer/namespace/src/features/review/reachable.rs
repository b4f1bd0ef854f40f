//! Lists what a user or key can read: what its role or the buckets' rules allow, and what is shared with it.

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
    let Some(auth) = find(rows, tenant, name)?.filter(|_| home.suspended_ms.is_none()) else {
        return Ok(ReviewReply::Access { items: Vec::new(), next: None });
    };
    let reader = Reader { name: name.to_owned(), tenant: Some(home.name), id: Some(auth.principal) };
    let mut page = Page { rows, auth, reader, items: Vec::new() };
    if after.is_none() && !auth.is_ordinary_user() {
        page.items.push(with_role(page.item(Reason::Role, ""), &auth));
    }
    let next = match after.as_deref().map(postcard::from_bytes) {
        None => page.add_buckets(token, Key::new())?,
        Some(Ok(Position::Buckets { from })) => page.add_buckets(token, from)?,
        Some(Ok(Position::Shared { after })) => page.add_shared(after)?,
        Some(Err(_)) => return refuse(ErrorCode::InvalidArgument, "invalid cursor; restart the listing"),
    };
    // Growing a `Vec` cannot fail, and postcard supports all of these types.
    let next = next.map(|position| postcard::to_vec(&position).unwrap_or_default());
    Ok(ReviewReply::Access { items: within_key_policy(page.items, &auth), next })
}

/// Returns `None` for a principal that is disabled or has expired.
fn find(rows: &dyn Rows, tenant: TenantId, name: &str) -> OpResult<Option<TokenRow>> {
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
    auth: TokenRow,
    reader: Reader,
    items: Vec<AccessItem>,
}

impl Page<'_> {
    fn item(&self, reason: Reason, path: &str) -> AccessItem {
        AccessItem::new(self.reader.clone(), reason, path.trim_start_matches('/').to_owned())
    }

    /// Adds the tenant's buckets whose rules give access, or limit the access that the principal has to the whole tree.
    fn add_buckets(&mut self, token: &TokenHash, from: Key) -> OpResult<Option<Position>> {
        let tenant = self.auth.tenant;
        let requester = Requester::in_tree(self.auth, tenant);
        let rows = self.rows;
        let reads = |path: &str| {
            unless_refused(requester.authorize_now(rows, RequiredAccess::Read(path))).map(|ok| ok.is_some())
        };
        let reads_root = reads("")?;
        let all = buckets(tenant);
        let found = scan::<BucketSettings>(rows, b"", &(all.start.max(from)..all.end), REVIEW_PAGE_MAX)?;
        for (_, settings) in found.rows {
            let path = format!("{}/", settings.name);
            let prospect = if reads_root {
                native_prospect(&TreeView::new(rows, tenant)?, &requester, Known::Principal, &path)?
            } else if reads(&path)? {
                continue;
            } else {
                s3_prospect(rows, (*token, self.auth), tenant, &path)?
            };
            if prospect == Prospect::Conditional {
                self.items
                    .push(AccessItem { condition: prospect.condition(), ..self.item(Reason::Policy, &path) });
            }
        }
        match found.next {
            Some(from) => Ok(Some(Position::Buckets { from })),
            None => self.add_shared(None),
        }
    }

    fn add_shared(&mut self, after: Option<Vec<u8>>) -> OpResult<Option<Position>> {
        let query = SharedWithMeQuery { kinds: Vec::new(), after, limit: REVIEW_PAGE_MAX };
        let page = list_for(self.rows, self.auth, &query, SHARED_WITH_ME_PAGE_COST_MAX)?;
        for shared in page.items {
            let prospect = self.prospect(&shared)?;
            let (reason, via) = match (shared.kind, shared.via) {
                _ if prospect == Prospect::Denied => continue,
                (SharedKind::Invitation, _) => continue,
                (SharedKind::Namespace, _) => (Reason::Namespace, None),
                (SharedKind::Link, _) => (Reason::Link, shared.target),
                (SharedKind::Share, _) => (Reason::Share, shared.share.map(|id| format!("share {id}"))),
                (SharedKind::Grant, Some(GrantedVia::Group(name))) => {
                    (Reason::Group, Some(format!("group:{name}")))
                }
                (SharedKind::Grant, Some(GrantedVia::Everybody)) => {
                    (Reason::Grant, Some("everybody".to_owned()))
                }
                (SharedKind::Grant, Some(GrantedVia::Tenant)) => {
                    (Reason::Grant, self.reader.tenant.as_ref().map(|name| format!("tenant:{name}")))
                }
                (SharedKind::Grant, _) => (Reason::Grant, None),
            };
            self.items.push(AccessItem {
                via,
                relation: shared.relation,
                expires_ms: shared.expires_ms,
                condition: prospect.condition().or(shared.share.map(|_| SHARE_CONDITION.to_owned())),
                ..self.item(reason, shared.path.as_ref().unwrap_or(&shared.name))
            });
        }
        Ok(page.next.map(|after| Position::Shared { after: Some(after) }))
    }

    /// Applies the denials of the bucket that has the shared entry.
    fn prospect(&self, shared: &SharedItem) -> OpResult<Prospect> {
        let (Some(owner), Some(path)) = (&shared.owner, shared.target.as_ref().or(shared.path.as_ref()))
        else {
            return Ok(Prospect::Allowed);
        };
        let Some(tree) = find_tenant(self.rows, owner)? else { return Ok(Prospect::Denied) };
        let path = path.strip_prefix(&format!("/tenant:{owner}/")).unwrap_or(path.trim_start_matches('/'));
        native_prospect(
            &TreeView::new(self.rows, tree)?,
            &Requester::in_tree(self.auth, tree),
            Known::Principal,
            path,
        )
    }
}
