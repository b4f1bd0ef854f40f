//! Routes for shares, with which one tenant imports another's files by a secret reference.

use hay_api as api;
use hay_cluster_client::filer::{
    CreateShare, ImportShared, Intent, SecretHash, Share, ShareQuery, SharingChange, Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ImportId, ShareId};
use hay_common::model::EntryKind;
use sha2::{Digest, Sha256};

use super::call::Call;
use super::table::{Operation, serve};
use super::{share_recipients, tree};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::expiry::parse_expiry;
use crate::message::request::invalid_argument;
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_SHARES, list(call)),
        serve!(CREATE_SHARE, create(call, identity, body)),
        serve!(REVOKE_SHARE, revoke(call)),
        serve!(IMPORT_SHARE, import(call, identity, body)),
    ]
}

/// Optional prefix of a tenant's name.
const TENANT: &str = "tenant:";
/// The only permission a share can have. An imported file belongs to the importer, whose changes do not
/// affect the source.
const VIEWER: &str = "viewer";

/// Returns the names of the tenants that may import. An empty result means any tenant.
fn allowed_importers(params: &api::CreateShareRequest) -> Result<Vec<String>, Failure> {
    match &params.allowed_tenants {
        None => Ok(Vec::new()),
        // A generated list that happens to be empty must not admit all tenants.
        Some(names) if names.is_empty() => Err(invalid_argument(
            "`allowed_tenants` is empty; omit it to allow any tenant that has the reference",
        )),
        Some(names) => {
            Ok(names.iter().map(|name| name.strip_prefix(TENANT).unwrap_or(name).to_owned()).collect())
        }
    }
}

fn validate(params: &api::CreateShareRequest) -> Result<(), Failure> {
    let is_viewer = |permissions: &Vec<String>| permissions.iter().eq([VIEWER]);
    if params.permissions.as_ref().is_some_and(|permissions| !is_viewer(permissions)) {
        return Err(invalid_argument(
            "`permissions` must be [\"viewer\"], because an importer cannot change the original files",
        ));
    }
    if params.max_imports == Some(0) {
        return Err(invalid_argument("`max_imports` must be at least 1"));
    }
    Ok(())
}

/// Creates a share. Its reference appears only in this response.
async fn create(
    call: Call<'_>,
    identity: Whoami,
    params: api::CreateShareRequest,
) -> Result<api::CreatedShare, HttpError> {
    let Call { app, caller, .. } = call;
    validate(&params)?;
    let (expires_ms, allowed_tenants) =
        (params.expires_at.as_deref().map(parse_expiry).transpose()?, allowed_importers(&params)?);
    if identity.principal.administrator {
        share_recipients::require_existing(app, &caller, &allowed_tenants).await?;
    }
    let (path, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&params.path)?, Intent::Administer).await?;
    let random = app.deps.random.as_ref();
    let mut secret = [0; 32];
    random.fill(&mut secret);
    let reference = format!("hays_{}", hex::encode(secret));
    let keep = params.on_revoke == api::OnRevoke::Keep;
    let mut fingerprint =
        Fingerprint::new("create share").in_tree(caller.tree()).with(path.as_str().as_bytes());
    for name in &allowed_tenants {
        fingerprint = fingerprint.with(name.as_bytes());
    }
    let conditions = format!("{expires_ms:?} {:?} {keep} {}", params.max_imports, params.password.is_some());
    let fingerprint = fingerprint.with(conditions.as_bytes()).finish();
    let has_password = params.password.is_some();
    let password_hash = match params.password {
        Some(password) => Some(app.passwords.hash(identity.principal.tenant, password, &reference).await?),
        None => None,
    };
    let share = Share {
        id: ShareId::from_random(random.u128()),
        path: path.as_str().to_owned(),
        created_ms: app.deps.clock.wall_ms(),
        expires_ms,
        allowed_tenants,
        max_imports: params.max_imports,
        imports: 0,
        has_password,
        keep,
        locked: false,
        is_missing: false,
    };
    let command = CreateShare {
        share: share.id,
        path: share.path.clone(),
        reference: SecretHash(Sha256::digest(reference.as_bytes()).into()),
        expires_ms,
        allowed: share.allowed_tenants.clone(),
        max_imports: share.max_imports,
        password: password_hash.map(SecretHash),
        keep,
    };
    let idempotency_key = call.idempotency(fingerprint);
    let created = app
        .deps
        .filer
        .change_sharing(token(&caller), SharingChange::Create(command), idempotency_key)
        .await?;
    if created != Some(share.id) {
        // An idempotent retry: only the first response contained the reference.
        let id = created.map(|id| id.to_string()).unwrap_or_default();
        let text = format!(
            "an earlier attempt already created share {id}, and its reference cannot be shown again; revoke it and create a new one"
        );
        return Err(HttpError::new(ErrorCode::AlreadyExists, text));
    }
    let share = share_json(&share, &path.tree_prefix(), app.deps.clock.wall_ms());
    Ok(api::CreatedShare { share_ref: reference, share })
}

/// `tree_prefix` is how the request addressed another tenant or a shared namespace, such as `tenant:NAME/`.
fn share_json(share: &Share, tree_prefix: &str, now_ms: u64) -> api::Share {
    let allowed = share.allowed_tenants.iter().map(|name| format!("{TENANT}{name}"));
    api::Share {
        id: share.id,
        path: public_path(tree_prefix, &share.path),
        created: api::Timestamp::from_unix_ms(share.created_ms),
        expires_at: share.expires_ms.map(api::Timestamp::from_unix_ms),
        expired: share.expires_ms.is_some_and(|ms| ms <= now_ms),
        allowed_tenants: (!share.allowed_tenants.is_empty()).then(|| allowed.collect()),
        permissions: [VIEWER.to_owned()],
        max_imports: share.max_imports,
        imports: share.imports,
        password: share.has_password,
        locked: share.locked,
        missing: share.is_missing,
        on_revoke: if share.keep { api::OnRevoke::Keep } else { api::OnRevoke::Withdraw },
    }
}

/// Makes the caller act on the tenant named by `tenant=`, if any. Also returns the prefix of that tenant's
/// paths.
async fn select_tenant(
    app: &App,
    caller: Authenticated,
    query: &Query,
) -> Result<(String, Authenticated), Failure> {
    match query.non_empty(api::TENANT) {
        None => Ok((String::new(), caller)),
        Some(name) => {
            let root = TreePath::parse_unencoded(&format!("{TENANT}{name}/"))?;
            let (root, caller) = tree::open_for(app, caller, root, Intent::Administer).await?;
            Ok((root.tree_prefix(), caller))
        }
    }
}

/// Lists a tenant's shares, paginated by `after` and `limit`.
async fn list(call: Call<'_>) -> Result<api::SharePage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let after = call.query.non_empty(api::AFTER).map(str::parse::<ShareId>).transpose();
    let after = after.map_err(|_| invalid_argument("`after` must be the `next` of the previous page"))?;
    let (tree_prefix, caller) = select_tenant(app, caller, call.query).await?;
    let (shares, has_more) = app.deps.filer.call(token(&caller), ShareQuery { after, limit }).await?;
    let (next, now_ms) = (shares.last().filter(|_| has_more).map(|last| last.id), app.deps.clock.wall_ms());
    let shares = shares.iter().map(|share| share_json(share, &tree_prefix, now_ms)).collect();
    Ok(api::SharePage { shares, next })
}

/// Revokes a share. Its imported files become unreadable, unless the share lets importers keep them.
async fn revoke(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    // Authenticate first: a revocation delays all other filer commands, and some metadata engines run it
    // alone, so an invalid token must not be able to submit one.
    app.whoami(&caller).await?;
    let id = call.name;
    let (_, caller) = select_tenant(app, caller, call.query).await?;
    let Ok(share) = id.parse::<ShareId>() else {
        return Err(HttpError::new(
            ErrorCode::NotFound,
            format!("share {id:?} does not exist; specify a share by its ID"),
        ));
    };
    let fingerprint = Fingerprint::new("revoke share").in_tree(caller.tree()).with(share.as_bytes()).finish();
    let idempotency_key = call.idempotency(fingerprint);
    app.deps.filer.change_sharing(token(&caller), SharingChange::Revoke(share), idempotency_key).await?;
    Ok(())
}

/// Imports a share. A large import takes several filer commands, and a retry with the same `Idempotency-Key`
/// resumes it.
async fn import(
    call: Call<'_>,
    identity: Whoami,
    body: api::ImportRequest,
) -> Result<api::ImportResult, HttpError> {
    let Call { app, caller, .. } = call;
    let api::ImportRequest { share_ref, target_path, password } = body;
    let (target, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&target_path)?, Intent::Write).await?;
    let password_hash = match password {
        Some(password) => Some(app.passwords.hash(identity.principal.tenant, password, &share_ref).await?),
        None => None,
    };
    let reference_hash: [u8; 32] = Sha256::digest(share_ref.as_bytes()).into();
    let fingerprint = Fingerprint::new("import").in_tree(caller.tree()).with(target.as_str().as_bytes());
    let fingerprint = fingerprint.with(&reference_hash).with(&password_hash.unwrap_or_default()).finish();
    let command = ImportShared {
        import: ImportId::from_random(app.deps.random.u128()),
        reference: SecretHash(reference_hash),
        password: password_hash.map(SecretHash),
        batch_size: 0,
        target: target.as_str().to_owned(),
    };
    let idempotency_key = call.idempotency(fingerprint);
    let mut imported = app.deps.filer.import_shared(token(&caller), command, idempotency_key).await?;
    while imported.more {
        imported = app.deps.filer.continue_import(token(&caller), imported.id).await?;
    }
    let path = if imported.is_directory { target.into_directory() } else { target };
    Ok(api::ImportResult {
        path: format!("{}{}", path.tree_prefix(), path.as_str()),
        kind: if imported.is_directory { EntryKind::Directory } else { EntryKind::File },
        files: imported.files,
        directories: imported.directories,
        bytes: imported.bytes,
        skipped: imported.skipped,
    })
}

#[cfg(test)]
mod tests {
    use hay_common::date::rfc3339;

    use super::*;

    /// Uses the example requests from the requirements.
    #[test]
    fn requirements_examples_parse() {
        let share = r#"{"path":"/tenant:B/files/data.csv","expires_at":"2025-12-31","allowed_tenants":["tenant:A","tenant:C"]}"#;
        let share: api::CreateShareRequest = serde_json::from_str(share).unwrap();
        validate(&share).unwrap();
        let path = TreePath::parse_unencoded(&share.path).unwrap();
        assert_eq!((path.tenant(), path.as_str()), (Some("B"), "files/data.csv"));
        assert_eq!(allowed_importers(&share).unwrap(), ["A", "C"]);
        assert_eq!(
            parse_expiry(&share.expires_at.unwrap()).map(rfc3339).unwrap(),
            "2026-01-01T00:00:00.000Z"
        );
        assert_eq!(share.on_revoke, api::OnRevoke::Withdraw);

        let import = r#"{"share_ref":"hays_00","target_path":"/tenant:A/imports/data.csv"}"#;
        let import: api::ImportRequest = serde_json::from_str(import).unwrap();
        let path = TreePath::parse_unencoded(&import.target_path).unwrap();
        assert_eq!((path.tenant(), path.as_str()), (Some("A"), "imports/data.csv"));
    }

    #[test]
    fn invalid_share_options_are_rejected() {
        let params = |extra: &str| {
            let params: api::CreateShareRequest =
                serde_json::from_str(&format!(r#"{{"path":"a"{extra}}}"#)).unwrap();
            let expires = params.expires_at.as_deref().map(parse_expiry).transpose();
            validate(&params)
                .and(allowed_importers(&params))
                .and(expires)
                .map(drop)
                .map_err(|failure| failure.code)
        };
        for good in [
            "",
            r#","permissions":["viewer"],"max_imports":1"#,
            r#","expires_at":"2026-12-31T12:00:00+02:00""#,
            r#","allowed_tenants":["A"]"#,
        ] {
            assert_eq!(params(good), Ok(()), "{good}");
        }
        for invalid in [
            r#","permissions":["editor"]"#,
            r#","permissions":[]"#,
            r#","permissions":["viewer","editor"]"#,
            r#","max_imports":0"#,
            r#","allowed_tenants":[]"#,
            r#","expires_at":"tomorrow""#,
            r#","expires_at":"2026-02-30""#,
            r#","expires_at":"1969-01-01""#,
            r#","expires_at":"""#,
        ] {
            assert_eq!(params(invalid), Err(ErrorCode::InvalidArgument), "{invalid}");
        }
    }
}
