//! The route that lists everything that is shared with the caller.

use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::{GrantedVia, SharedItem, SharedKind, SharedWithMeQuery};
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
    let cursors = Cursors::new(app, &caller, CURSOR_PURPOSE);
    let query = SharedWithMeQuery { kinds, after: cursors.after(&query)?, limit };
    let page = app.deps.filer.call(token(&caller), query).await?;
    let next = cursors.next(page.next);
    let items = page.items.into_iter().map(item_json).collect();
    Ok(reply::json(StatusCode::OK, &api::SharedWithMePage { items, next }))
}

/// Encrypts cursors that hold the position of a scan over other tenants' rows. Callers may neither read nor forge them.
pub(super) struct Cursors<'a> {
    app: &'a App,
    caller: &'a Authenticated,
    purpose: &'static str,
}

impl<'a> Cursors<'a> {
    pub(super) fn new(app: &'a App, caller: &'a Authenticated, purpose: &'static str) -> Self {
        Self { app, caller, purpose }
    }

    pub(super) fn after(&self, query: &Query) -> Result<Option<Vec<u8>>, Failure> {
        let Some(after) = query.text(AFTER.name).filter(|after| !after.is_empty()) else { return Ok(None) };
        let cipher = self.app.deps.key.cipher(self.purpose);
        let cursor =
            hex::decode(after).ok().and_then(|cursor| cipher.decrypt(&self.caller.token_hash(), &cursor));
        let text = "`after` must be the `next` of a previous page that was requested with the same key";
        cursor.map(Some).ok_or_else(|| Failure::new(ErrorCode::InvalidArgument, text))
    }

    pub(super) fn next(&self, cursor: Option<Vec<u8>>) -> Option<String> {
        let cipher = self.app.deps.key.cipher(self.purpose);
        Some(hex::encode(cipher.encrypt(&self.caller.token_hash(), &cursor?, self.app.deps.random.as_ref())))
    }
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
