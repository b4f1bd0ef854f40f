//! Lists the ways to reach an entry without a grant or an account: unsigned S3 requests, public links and shares.

use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
use hay_metadata::review::{AccessItem, LinkOrigin, Reader, Reason};
use hay_metadata::s3::ANONYMOUS;
use hay_permissions::s3::Known;

use super::target::Target;
use crate::access::accounts::is_active;
use crate::access::buckets::{Prospect, s3_prospect, scope};
use crate::access::permissions::{Requester, identify};
use crate::command::Caller;
use crate::features::public_links::query::active_terms;
use crate::features::shares::offer::{Offer, is_available};
use crate::rows::{OpResult, Order, Walk};
use crate::schema::public_links::{PublicLinkRow, links};
use crate::schema::shares::{self, ShareRow};
use crate::schema::values::{Actor, Row};
use crate::tree::feed::actors::ActorNames;

pub(super) const SHARE_CONDITION: &str = "must import the share, with its reference and any password";

pub(super) fn anonymous(target: &Target<'_>, is_served: bool) -> OpResult<Option<AccessItem>> {
    let auth = scope::identify(target.rows, &ANONYMOUS)?;
    let prospect = s3_prospect(target.rows, (ANONYMOUS, auth), target.tenant, &target.path)?;
    if prospect == Prospect::Denied || !target.admits(&Requester::in_tree(auth, target.tenant))? {
        return Ok(None);
    }
    let mut item = target.item(Reader::class("anonymous"), Reason::Policy, target.bucket(), prospect);
    if !is_served {
        item.condition = Some("only through a gateway with --s3-anonymous".to_owned());
    }
    Ok(Some(item))
}

pub(super) fn public_links(target: &Target<'_>, idle_ms_max: Option<u64>) -> OpResult<Vec<AccessItem>> {
    let mut found = Vec::new();
    target.rows.walk(&links(target.tenant), Order::Forward, &mut |_, value| {
        let row = PublicLinkRow::decode(value)?;
        if row.tree == target.tenant && concerns(&row.url, target) {
            found.push(row);
        }
        Ok(Walk::Continue)
    })?;
    let mut names = ActorNames::for_reader(target.rows, target.tenant, &target.caller)?;
    let mut items = Vec::new();
    for row in found {
        let Some(terms) = active_terms(target.rows, &row, idle_ms_max)? else { continue };
        let creator = identify(target.rows, Caller::new(row.token, Some(row.tree)))?;
        let (reason, prospect) = match row.url.method {
            PresignedMethod::Download => (Reason::Link, target.prospect(&creator, Known::Principal)?),
            PresignedMethod::Upload => (Reason::UploadLink, Prospect::Allowed),
        };
        if prospect != Prospect::Denied {
            let mut item = target.item(Reader::class("anonymous"), reason, &row.url.path, prospect);
            item.via = Some(format!("public link {:016x}", row.url.id));
            item.expires_ms = Some(terms.expires_ms);
            item.condition =
                item.condition.or(terms.password.map(|_| "needs the link's password".to_owned()));
            let creator = names.name(Actor::Foreign(row.home, row.creator))?;
            item.public_link = Some(LinkOrigin { label: row.label, creator });
            items.push(item);
        }
    }
    Ok(items)
}

/// A folder's upload link adds files only to the folder itself.
fn concerns(url: &PresignedEvent, target: &Target<'_>) -> bool {
    match url.method {
        PresignedMethod::Download => target.is_within(&url.path),
        PresignedMethod::Upload => {
            url.path == target.path || url.path == target.path.trim_end_matches(|c| c != '/')
        }
    }
}

/// The shares through which the entry can still be imported.
pub(super) fn shares(target: &Target<'_>) -> OpResult<Vec<AccessItem>> {
    if target.entry.source_share().is_some() || !is_active(target.rows, target.tenant)? {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    target.rows.walk(&shares::shares(target.tenant), Order::Forward, &mut |key, value| {
        let row = ShareRow::decode(value)?;
        if target.is_within(&row.path) && row.accepts_imports(target.now_ms) {
            found.extend(shares::share_in(key).map(|id| (id, row)));
        }
        Ok(Walk::Continue)
    })?;
    let mut items = Vec::new();
    for (id, row) in found {
        let mut offer = Offer::new(target.rows, target.tenant, &row)?;
        if !is_available(target.rows, target.tenant, &row)?
            || !offer.includes(&target.tree, &target.path, &target.entry)?
        {
            continue;
        }
        // The names are repeated as the owner gave them, which does not reveal whether those tenants exist.
        let named = row
            .allowed
            .iter()
            .map(|allowed| Reader { tenant: Some(allowed.name.clone()), ..Reader::class("tenant") });
        for reader in named.chain(row.allowed.is_empty().then(|| Reader::class("everybody"))) {
            items.push(AccessItem {
                via: Some(format!("share {id}")),
                expires_ms: row.expires_ms,
                condition: Some(SHARE_CONDITION.to_owned()),
                ..target.item(reader, Reason::Share, &row.path, Prospect::Allowed)
            });
        }
    }
    Ok(items)
}
