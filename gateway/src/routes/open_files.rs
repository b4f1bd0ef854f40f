//! The routes of locks, handles, write checks and the outcomes of writes. None of them follows a link.

use hay_api as api;
use hay_cluster_client::filer::leases::{LeaseAnswer, LeaseOp, LockRange, SetLocks, WriteCheck};
use hay_cluster_client::filer::undo::Source;
use hay_cluster_client::filer::{Action, Intent};
use hay_common::error::{ErrorCode, Failure};

use super::call::Call;
use super::compose::parse_etag;
use super::table::{Operation, serve};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::conditions::entity_tag;
use crate::message::request::invalid_argument;
use crate::message::request::path::{TreePath, public_path};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(SET_LOCKS, set_locks(call, body)),
        serve!(HOLD_FILE, hold(call, body)),
        serve!(CHECK_WRITE, check_write(call, body)),
        serve!(SETTLE_WRITE, settle(call, body)),
    ]
}

async fn open(
    app: &App,
    caller: Authenticated,
    path: &str,
    intent: Intent,
) -> Result<(TreePath, Authenticated), Failure> {
    tree::open_for(app, caller, TreePath::parse_unencoded(path)?, intent).await
}

pub(super) fn unexpected_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer returned a reply of an unexpected type")
}

async fn commit(app: &App, caller: &Authenticated, op: LeaseOp) -> Result<LeaseAnswer, Failure> {
    app.deps.filer.commit(token(caller), Action::Lease(op)).await?.lease.ok_or_else(unexpected_reply)
}

async fn set_locks(call: Call<'_>, request: api::LockRequest) -> Result<api::LockResult, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = open(app, caller, &request.path, Intent::Read).await?;
    if path.is_address() || path.is_directory() {
        return Err(invalid_argument("only a current file can be locked").into());
    }
    let range = |range: &api::LockRange| LockRange {
        first: range.first,
        last: range.last,
        is_exclusive: range.exclusive,
    };
    let set = SetLocks {
        path: path.into_string(),
        entry: request.id.parse().map_err(|_| invalid_argument("`id` must be the ID of the file"))?,
        holder: request.holder,
        sequence: request.sequence,
        ranges: request.ranges.iter().map(range).collect(),
        is_removed: request.removed,
        is_dry_run: request.dry_run,
    };
    let mut result = api::LockResult::default();
    if let LeaseAnswer::Conflict(held) = commit(app, &caller, LeaseOp::SetLocks(set)).await? {
        result.conflict =
            Some(api::LockRange { first: held.first, last: held.last, exclusive: held.is_exclusive });
    }
    Ok(result)
}

async fn hold(call: Call<'_>, body: api::HandleRequest) -> Result<api::Handle, HttpError> {
    let Call { app, caller, .. } = call;
    let api::HandleRequest { path, holder, if_match, close } = body;
    let (path, caller) = open(app, caller, &path, Intent::Read).await?;
    let if_match = if_match.as_deref().map(parse_etag).transpose()?;
    let op = match Source::split(path.as_str()) {
        Some((Source::Handle(id), _)) if close => LeaseOp::CloseHandle { id, holder },
        _ if close => return Err(invalid_argument("`close` needs the address of a handle as `path`").into()),
        _ => LeaseOp::Hold { path: path.as_str().to_owned(), holder, if_match },
    };
    let mut handle = api::Handle::default();
    if let LeaseAnswer::Handle { id, etag } = commit(app, &caller, op).await? {
        let (original, _) = path.split_source();
        handle.address = public_path(&original.tree_prefix(), &Source::Handle(id).address(original.as_str()));
        handle.etag = entity_tag(etag);
    }
    Ok(handle)
}

async fn check_write(
    call: Call<'_>,
    body: api::WriteCheckRequest,
) -> Result<api::WriteCheckResult, HttpError> {
    let Call { app, caller, .. } = call;
    let api::WriteCheckRequest { path, size, other_bytes, uploaded_bytes, append } = body;
    let (path, caller) = open(app, caller, &path, Intent::Write).await?;
    let query = WriteCheck { path: path.into_string(), size, other_bytes, uploaded_bytes, is_append: append };
    let prospect = app.deps.filer.call(token(&caller), query).await?;
    let mut result = api::WriteCheckResult::default();
    result.spare_bytes = prospect.spare_bytes;
    result.keeps_versions = prospect.keeps_versions;
    result.encryption = prospect.encryption;
    Ok(result)
}

async fn settle(call: Call<'_>, body: api::SettleRequest) -> Result<api::SettleResult, HttpError> {
    let Call { app, caller, .. } = call;
    let api::SettleRequest { path, idempotency_key: key } = body;
    let (path, caller) = open(app, caller, &path, Intent::Write).await?;
    let mut result = api::SettleResult::default();
    if let LeaseAnswer::Applied(file) =
        commit(app, &caller, LeaseOp::Settle { path: path.into_string(), key }).await?
    {
        result.applied = true;
        result.id = file.map(|file| file.id.to_string());
        result.etag = file.map(|file| entity_tag(file.etag));
        result.size = file.map(|file| file.size);
    }
    Ok(result)
}
