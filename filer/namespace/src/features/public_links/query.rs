//! Checks and lists public links.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::presigned::{
    LinkAllowance, LinkBinding, LinkPolicy, LinkTerms, PresignedMethod, PublicLinkInfo, PublicLinkPage,
    PublicLinkQuery, PublicLinkSelector, PublicLinkState,
};
use hay_metadata::undo::Address;

use super::binding::BindingState;
use super::{Authority, binding, namespaces, unless_refused};
use crate::access::link_policy;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::Caller;
use crate::features::principals::credentials::check_sign_in;
use crate::limits::PUBLIC_LINKS_PAGE_MAX;
use crate::rows::{OpResult, Order, Rows, TreeView, Walk, read, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::public_links::{PublicLinkRow, link, links};
use crate::schema::values::{Actor, Row, TenantRow};
use crate::tree::feed::actors::ActorNames;
use crate::tree::follow::follow;
use crate::tree::saved::addressed_entry;

/// Checks that a link still exists, and that the policy allows it. The transfer itself checks the creator's access.
///
/// # Errors
/// `unauthenticated`, also if the creator's external identity now belongs to another user, or if a reused
/// `Idempotency-Key` has given the id to a later link; `not_found` if it is suspended, or its file or directory has left.
pub fn check(rows: &dyn Rows, caller: Caller, id: u64, expires_ms: u64) -> OpResult<LinkTerms> {
    let creator = identify(rows, caller)?;
    let auth = creator.auth;
    match read::<PublicLinkRow>(rows, &link(auth.tenant, id))? {
        Some(row) if row.creator == auth.principal && row.url.expires_ms == expires_ms => {
            let terms = check_policy(rows, &creator, &row)?;
            match binding::state(rows, &row)? {
                BindingState::Valid => Ok(terms),
                BindingState::Suspended => refuse(ErrorCode::NotFound, "the public link is suspended"),
                BindingState::Left => refuse(
                    ErrorCode::NotFound,
                    "the file or directory of the public link was moved or deleted",
                ),
            }
        }
        _ => refuse(ErrorCode::Unauthenticated, "the public link was revoked"),
    }
}

fn check_policy(rows: &dyn Rows, creator: &Requester, row: &PublicLinkRow) -> OpResult<LinkTerms> {
    if namespaces::is_of_earlier_membership(rows, creator, row)? {
        return refuse(ErrorCode::Unauthenticated, "the public link ended with its creator's membership");
    }
    let allowed = current_allowance(rows, creator, &row.url.path)?;
    let terms = terms_of(row, allowed.policy);
    // The gateway checks the URL's own expiry, and lets a running upload finish.
    let is_too_old = terms.expires_ms < row.url.expires_ms && terms.expires_ms <= rows.clock_ms();
    if is_too_old || !allowed.may_create {
        return refuse(ErrorCode::Unauthenticated, "the link policy no longer allows the public link");
    }
    Ok(terms)
}

fn terms_of(row: &PublicLinkRow, policy: LinkPolicy) -> LinkTerms {
    let lifetime_ms_max = policy.lifetime_s_max.unwrap_or(u64::MAX).saturating_mul(1_000);
    LinkTerms {
        label: if row.shows_label { row.label.clone() } else { String::new() },
        password: row.password,
        expires_ms: row.url.expires_ms.min(row.created_ms.saturating_add(lifetime_ms_max)),
    }
}

fn current_allowance(rows: &dyn Rows, requester: &Requester, path: &str) -> OpResult<LinkAllowance> {
    Ok(link_policy::allowance(rows, requester, path, |need| requester.authorize_now(rows, need))?)
}

/// Applies the link policy of the tree that has `path` to the caller.
///
/// # Errors
/// As [`identify`]; `not_found` for a caller of another tenant who cannot read the path.
pub fn allowance(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<LinkAllowance> {
    let (requester, path) = resolve(rows, caller, identify(rows, caller)?, path)?;
    let can_read = match requester.authorize_now(rows, RequiredAccess::Read(&path)) {
        Err(refusal) if requester.is_foreign() => return Err(refusal),
        checked => unless_refused(checked)?.is_some(),
    };
    let allowed = current_allowance(rows, &requester, &path)?;
    Ok(LinkAllowance { may_create: can_read && allowed.may_create, ..allowed })
}

/// Returns a page of the links that the caller may see, newest first, and the terms of each.
///
/// # Errors
/// As [`identify`].
pub fn list(
    rows: &dyn Rows,
    caller: Caller,
    query: &PublicLinkQuery,
    idle_ms_max: Option<u64>,
) -> OpResult<(PublicLinkPage, Vec<(LinkTerms, LinkBinding)>)> {
    let requester = identify(rows, caller)?;
    let (requester, path) = match &query.selector {
        PublicLinkSelector::Path(path) => {
            resolve(rows, caller, requester, Address::parse(path).original.as_str())?
        }
        PublicLinkSelector::All | PublicLinkSelector::Id(_) => (requester, String::new()),
    };
    let (tenant, authority) = (requester.auth.tenant, Authority::new(rows, &caller.token, &requester)?);
    let mut trees = vec![tenant];
    for namespace in authority.namespaces(rows, tenant)? {
        if overlaps(&tree_prefix(rows, namespace, tenant)?, &path) {
            trees.push(namespace);
        }
    }
    let now_ms = rows.clock_ms();
    let is_selected = |row: &PublicLinkRow| match query.selector {
        PublicLinkSelector::Id(_) => true,
        _ if row.url.expires_ms <= now_ms => false,
        PublicLinkSelector::All => true,
        PublicLinkSelector::Path(_) if row.tree != tenant => trees.contains(&row.tree),
        PublicLinkSelector::Path(_) => overlaps(Address::parse(&row.url.path).original.as_str(), &path),
    };
    let position = |row: &PublicLinkRow| (u128::from(row.created_ms) << 64) | u128::from(row.url.id);
    let mut found = Vec::new();
    for &tree in &trees {
        let range = match query.selector {
            PublicLinkSelector::Id(id) => keys::under(link(tree, id)),
            _ => links(tree),
        };
        rows.walk(&range, Order::Forward, &mut |_, value| {
            let row = PublicLinkRow::decode(value)?;
            // The tenant's own links to a namespace are stored under both.
            let is_repeated = tree != tenant && row.home == tenant;
            if !is_repeated
                && authority.covers(&row)
                && is_selected(&row)
                && query.after.is_none_or(|after| position(&row) < after)
            {
                found.push(row);
            }
            Ok(Walk::Continue)
        })?;
        found.sort_unstable_by_key(|row| Reverse(position(row)));
        found.truncate(PUBLIC_LINKS_PAGE_MAX + 1);
    }
    let has_more = found.len() > PUBLIC_LINKS_PAGE_MAX;
    found.truncate(PUBLIC_LINKS_PAGE_MAX);

    let mut page =
        PublicLinkPage { links: Vec::new(), next: found.last().filter(|_| has_more).map(position) };
    let mut names = BTreeMap::new();
    let mut terms = Vec::new();
    for row in found {
        let names_in_tree = match names.entry(row.tree) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(ActorNames::for_reader(rows, row.tree, &authority.caller)?),
        };
        terms.push((terms_of(&row, link_policy::load(rows, row.tree)?), row.binding));
        page.links.push(PublicLinkInfo {
            tree_prefix: tree_prefix(rows, row.tree, authority.caller.tenant)?,
            creator: names_in_tree.name(Actor::Foreign(row.home, row.creator))?,
            state: unless_refused(state(rows, &row, idle_ms_max))?.unwrap_or(PublicLinkState::NoAccess),
            created_ms: row.created_ms,
            url: row.url,
            label: row.label,
        });
    }
    Ok((page, terms))
}

/// Follows a link between trees in `path`, as the creation of a public link does.
fn resolve(
    rows: &dyn Rows,
    caller: Caller,
    requester: Requester,
    path: &str,
) -> OpResult<(Requester, String)> {
    let target = requester
        .authorize_now(rows, RequiredAccess::Read(path))
        .and_then(|()| follow(rows, caller, &requester, EntryPath::stored(path)?));
    Ok(match unless_refused(target)?.flatten() {
        Some(target) => (target.requester, target.path),
        None => (requester, path.to_owned()),
    })
}

/// Whether the paths are equal, or one is below the other.
fn overlaps(one: &str, other: &str) -> bool {
    one.split_terminator('/').zip(other.split_terminator('/')).all(|names| names.0 == names.1)
}

/// How a caller of the tenant `home` addresses a tree.
pub(crate) fn tree_prefix(rows: &dyn Rows, tree: TenantId, home: TenantId) -> OpResult<String> {
    Ok(match read::<TenantRow>(rows, &keys::tenant(tree))? {
        _ if tree == home => String::new(),
        Some(row) if row.is_shared_namespace() => format!("{}/", row.name),
        Some(row) => format!("tenant:{}/", row.name),
        None => format!("tenant:{tree}/"),
    })
}

/// The terms of a link that works now.
pub(crate) fn active_terms(
    rows: &dyn Rows,
    row: &PublicLinkRow,
    idle_ms_max: Option<u64>,
) -> OpResult<Option<LinkTerms>> {
    let is_active = row.url.expires_ms > rows.clock_ms()
        && unless_refused(state(rows, row, idle_ms_max))? == Some(PublicLinkState::Active);
    Ok(is_active.then_some(terms_of(row, link_policy::load(rows, row.tree)?)))
}

/// Fails if the creator has lost access, or the policy forbids the link.
fn state(rows: &dyn Rows, row: &PublicLinkRow, idle_ms_max: Option<u64>) -> OpResult<PublicLinkState> {
    idle_ms_max.map_or(Ok(()), |max| check_sign_in(rows, &row.token, max))?;
    let (creator, path) = (identify(rows, Caller::new(row.token, Some(row.tree)))?, row.url.path.as_str());
    if creator.auth.principal != row.creator {
        return Ok(PublicLinkState::NoAccess);
    }
    check_policy(rows, &creator, row)?;
    let is_upload = row.url.method == PresignedMethod::Upload;
    creator.authorize_now(
        rows,
        if is_upload { RequiredAccess::Write(path) } else { RequiredAccess::Read(path) },
    )?;
    match binding::state(rows, row)? {
        BindingState::Valid => {}
        BindingState::Suspended => return Ok(PublicLinkState::Suspended),
        BindingState::Left => return Ok(PublicLinkState::Missing),
    }
    Ok(match addressed_entry(&TreeView::new(rows, row.tree)?, row.tree, path)? {
        None if !path.is_empty() && !is_upload => PublicLinkState::Missing,
        _ => PublicLinkState::Active,
    })
}
