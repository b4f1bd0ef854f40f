//! The route that lists everything that is shared with the caller.

use std::sync::Arc;

use hay_api as api;
use hay_client::filer::{GrantedVia, SharedItem, SharedKind, SharedWithMeQuery};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_common::model::EntryKind;
use http::StatusCode;

use super::table::{AFTER, AccessLevel, LIMIT, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;

/// The key derivation label for cursors. All gateways of a cluster must use the same.
const CURSOR_PURPOSE: &str = "cursors of shared-with-me";

const KIND: Parameter = Parameter::text(
    "kind",
    "The kinds to list, separated by commas: `invitation`, `namespace`, `grant`, `share`, `link`. Default: all.",
);

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/shared-with-me", "listSharedWithMe", AccessLevel::Authenticated)
            .handler(handler!(call => list(call.app, call.caller, call.query())))
            .json_response::<api::SharedWithMePage>(200)
            .summary("Lists the invitations, namespaces, grants, shares and links that the caller can use.")
            .query([KIND, AFTER, LIMIT]),
    ]
}

async fn list(app: &Arc<App>, caller: Authenticated, query: Option<&str>) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let kinds = query.text("kind").unwrap_or_default().split(',').filter(|name| !name.is_empty());
    let kinds = kinds.map(parse_kind).collect::<Result<_, _>>()?;
    // A cursor holds the position of a scan over other tenants' rows, so callers may neither read nor forge it.
    let (cipher, owner) = (app.deps.key.cipher(CURSOR_PURPOSE), caller.token_hash());
    let after = query.text("after").filter(|after| !after.is_empty()).map(|after| {
        hex::decode(after).ok().and_then(|cursor| cipher.decrypt(&owner, &cursor)).ok_or_else(|| {
            let text = "`after` must be the `next` of a previous page that was requested with the same key";
            Failure::new(ErrorCode::InvalidArgument, text)
        })
    });
    let query = SharedWithMeQuery { kinds, after: after.transpose()?, limit };
    let page = app.deps.filer.shared_with_me(token(&caller), query).await?;
    let next = page.next.map(|cursor| hex::encode(cipher.encrypt(&owner, &cursor, app.deps.random.as_ref())));
    let items = page.items.into_iter().map(item_json).collect();
    Ok(reply::json(StatusCode::OK, &api::SharedWithMePage { items, next }))
}

fn kind_name(kind: SharedKind) -> &'static str {
    match kind {
        SharedKind::Invitation => "invitation",
        SharedKind::Namespace => "namespace",
        SharedKind::Grant => "grant",
        SharedKind::Share => "share",
        SharedKind::Link => "link",
    }
}

fn parse_kind(name: &str) -> Result<SharedKind, Failure> {
    use SharedKind::{Grant, Invitation, Link, Namespace, Share};
    [Invitation, Namespace, Grant, Share, Link].into_iter().find(|kind| kind_name(*kind) == name).ok_or_else(
        || {
            let text = format!("invalid kind {name:?}: use invitation, namespace, grant, share or link");
            Failure::new(ErrorCode::InvalidArgument, text)
        },
    )
}

fn item_json(item: SharedItem) -> api::SharedItem {
    let action = match (item.kind, item.entry_kind) {
        (SharedKind::Invitation, _) => "join",
        (SharedKind::Share, _) => "import",
        (_, EntryKind::Directory) => "list",
        _ => "read",
    };
    api::SharedItem {
        kind: kind_name(item.kind).to_owned(),
        name: item.name,
        path: item.path,
        entry_kind: item.entry_kind,
        owner: item.owner,
        permission: item.relation.to_string(),
        expires_at: item.expires_ms.map(api::Timestamp::from_unix_ms),
        via: item.via.map(|via| match via {
            GrantedVia::Direct => "direct".to_owned(),
            GrantedVia::Group(name) => format!("group:{name}"),
            GrantedVia::Tenant => "tenant".to_owned(),
            GrantedVia::Everybody => "everybody".to_owned(),
        }),
        target: item.target,
        share: item.share,
        password: item.has_password,
        action: action.to_owned(),
    }
}
