//! The history of a path.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::{HistoryChange, HistoryQuery};
use hay_common::error::ErrorCode;

use super::call::Call;
use super::changes::{FILL_CALLS_MAX, actor_json};
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::request::path::{TreePath, public_path};

/// The label of the key for cursors. It must never change.
const CURSOR_KEY: &str = "cursors of histories";

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(GET_HISTORY, history(call))]
}

async fn history(call: Call<'_>) -> Result<api::HistoryPage, HttpError> {
    let app = call.app;
    let text = call.query.text(api::PATH);
    let (path, None) = TreePath::parse_unencoded(text)?.split_source() else {
        return Err(HttpError::new(
            ErrorCode::InvalidArgument,
            "a saved file has no history; use its original path",
        ));
    };
    let (path, caller) = tree::open(app, call.caller, path).await?;
    let cipher = app.deps.key.cipher(CURSOR_KEY);
    let decode = |cursor: &str| {
        serde_json::from_slice(
            &cipher.decrypt(text.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(cursor).ok()?)?,
        )
        .ok()
    };
    let invalid = || {
        HttpError::new(ErrorCode::InvalidArgument, "`after` must be the `next` of a page for the same path")
    };
    let after = call.query.non_empty(api::AFTER);
    let mut query = HistoryQuery {
        path: path.as_str().to_owned(),
        since_ms: call.query.number(api::SINCE_MS) as u64,
        limit: call.query.number(api::LIMIT),
        after: after.map(|cursor| decode(cursor).ok_or_else(invalid)).transpose()?,
    };
    let mut body = api::HistoryPage::default();
    for _ in 0..FILL_CALLS_MAX {
        let page = app.deps.filer.call(token(&caller), query.clone()).await?;
        query.limit = query.limit.saturating_sub(page.changes.len());
        query.after = page.next;
        body.retention_s = page.retention_ms / 1_000;
        body.changes.extend(page.changes.into_iter().map(|change| change_json(change, &path.tree_prefix())));
        if query.limit == 0 || query.after.is_none() {
            break;
        }
    }
    body.next = query.after.map(|cursor| {
        // Padded, so that the length does not tell the size of the change number.
        let padding = " ".repeat(u64::MAX.to_string().len() - cursor.number.to_string().len());
        let plain = serde_json::json!(cursor).to_string() + &padding;
        BASE64_URL_SAFE_NO_PAD.encode(cipher.encrypt(
            text.as_bytes(),
            plain.as_bytes(),
            app.deps.random.as_ref(),
        ))
    });
    Ok(body)
}

fn change_json(change: HistoryChange, tree_prefix: &str) -> api::HistoryChange {
    api::HistoryChange {
        time: api::Timestamp::from_unix_ms(change.ms),
        change: change.kind.name().to_owned(),
        path: public_path(tree_prefix, &change.path),
        from: change.from.map(|from| public_path(tree_prefix, &from)),
        size: change.size,
        actor: change.actor.map(actor_json),
    }
}
