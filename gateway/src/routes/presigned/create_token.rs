//! Creates narrow tokens.

use hay_api::{self as api, NarrowAccess};
use hay_cluster_client::filer::requests::LinkAllowanceAt;
use hay_cluster_client::filer::scope::{ScopeAccess, TokenEvent};
use hay_cluster_client::filer::{Action, Intent, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FILE_BYTES_MAX;

use super::create::{creator, expiry, shorten};
use crate::identity::auth::token;
use crate::identity::narrow;
use crate::identity::presigned::{Grant, Purpose, Salt, UrlKind};
use crate::identity::token_terms::{PrefixHash, TokenTerms};
use crate::limits::{NARROW_TOKEN_TTL_MAX, PRESIGNED_TTL_DEFAULT};
use crate::message::reply::HttpError;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::routes::call::Call;
use crate::routes::tree;

pub(super) fn scope_access(access: NarrowAccess) -> ScopeAccess {
    match access {
        NarrowAccess::Read => ScopeAccess::Read,
        NarrowAccess::Write => ScopeAccess::Write,
        NarrowAccess::Create => ScopeAccess::Create,
    }
}

pub(super) async fn create_token(
    call: Call<'_>,
    identity: Whoami,
    params: api::NarrowTokenRequest,
) -> Result<api::NarrowToken, HttpError> {
    let Call { app, caller, .. } = call;
    let (access, file_bytes_max) = (scope_access(params.access), size_limit(&params)?);
    let lifetime_s = lifetime_s(&params)?;
    let (purpose, intent) =
        if access.may_write() { (Purpose::Upload, Intent::Write) } else { (Purpose::Download, Intent::Read) };
    let (caller, end_ms) = creator(app, caller, &call.head.headers).await?;
    let (path, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&params.path)?, intent).await?;
    check_path(&params.path, &path)?;
    let tree_prefix = path.tree_prefix();
    let now_ms = app.deps.clock.wall_ms();
    let mut grant = Grant {
        salt: Salt::generate(app.deps.random.as_ref()),
        token_hash: caller.token_hash(),
        tree: Some(caller.tree().unwrap_or(identity.principal.tenant)),
        path: path.into_string(),
        purpose,
        expires_ms: expiry(lifetime_s, NARROW_TOKEN_TTL_MAX, now_ms, end_ms)?,
        kind: UrlKind::Token(TokenTerms {
            access,
            file_bytes_max,
            tree_prefix: PrefixHash::of(&tree_prefix),
        }),
    };
    let allowed = app.deps.filer.call(token(&caller), LinkAllowanceAt { path: grant.path.clone() }).await?;
    shorten(&mut grant, allowed.presigned_s_max, now_ms);
    let event = TokenEvent { grant: grant.event(false), access, file_bytes_max };
    app.deps.filer.commit(token(&caller), Action::NarrowToken(event)).await?;
    Ok(api::NarrowToken {
        token: narrow::issue(&app.credentials.url_signer, &grant),
        id: format!("{:016x}", grant.id()),
        path: format!("/{tree_prefix}{}", grant.path),
        access: params.access,
        max_size: params.max_size,
        expires_at: api::Timestamp::from_unix_ms(grant.expires_ms),
    })
}

/// A token covers a whole tree only on explicit request, and never because a variable was empty.
fn check_path(requested: &str, path: &TreePath) -> Result<(), Failure> {
    if path.is_address() {
        let text = "a narrow token cannot name a snapshot, a version or the trash; use a presigned URL";
        return Err(Failure::new(ErrorCode::InvalidPath, text));
    }
    if path.is_directory() && !requested.ends_with('/') {
        let text =
            format!("{requested:?} is the root of a tree; for a token that covers all of it, add a slash");
        return Err(Failure::new(ErrorCode::IsDirectory, text));
    }
    Ok(())
}

fn size_limit(params: &api::NarrowTokenRequest) -> Result<u64, Failure> {
    match (params.access, params.max_size) {
        (NarrowAccess::Read, None) => Ok(0),
        (NarrowAccess::Read, Some(_)) => {
            Err(invalid_argument("`max_size` applies only to `write` and `create`; remove it"))
        }
        (_, Some(bytes)) if bytes <= FILE_BYTES_MAX => Ok(bytes),
        _ => Err(invalid_argument(format!(
            "a token that writes needs `max_size`, the limit for each file: at most {FILE_BYTES_MAX} bytes"
        ))),
    }
}

fn lifetime_s(params: &api::NarrowTokenRequest) -> Result<u64, Failure> {
    let max_s = NARROW_TOKEN_TTL_MAX.as_secs();
    let lifetime_s = params.expires_in.unwrap_or(PRESIGNED_TTL_DEFAULT.as_secs());
    if (1..=max_s).contains(&lifetime_s) {
        return Ok(lifetime_s);
    }
    let max_hours = max_s / 3_600;
    Err(invalid_argument(format!(
        "a narrow token must expire after 1 to {max_s} seconds ({max_hours} hours), not {lifetime_s}; a renewed \
         token resumes its uploads"
    )))
}
