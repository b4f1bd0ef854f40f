//! The route that lists everything that is shared with the caller.

use hay_api as api;
use hay_cluster_client::filer::{GrantedVia, SharedItem, SharedKind, SharedWithMeQuery};
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryKind;

use super::call::Call;
use super::table::{Operation, serve};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::query::Query;

/// The key derivation label for cursors. All gateways of a cluster must use the same.
const CURSOR_PURPOSE: &str = "cursors of shared-with-me";

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_SHARED_WITH_ME, list(call))]
}

async fn list(call: Call<'_>) -> Result<api::SharedWithMePage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let kinds = call.query.text(api::SHARED_KINDS).split(',').filter(|name| !name.is_empty());
    let kinds = kinds.map(parse_kind).collect::<Result<_, _>>()?;
    let cursors = Cursors::new(app, &caller, CURSOR_PURPOSE);
    let query = SharedWithMeQuery { kinds, after: cursors.after(call.query)?, limit };
    let page = app.deps.filer.call(token(&caller), query).await?;
    let next = cursors.next(page.next);
    let items = page.items.into_iter().map(item_json).collect();
    Ok(api::SharedWithMePage { items, next })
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
        let Some(after) = query.non_empty(api::AFTER) else { return Ok(None) };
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
        invited_by: item.invited_by,
        action: action.to_owned(),
    }
}
