//! Routes for shares, with which one tenant imports another's files by a secret reference.

use std::sync::Arc;

use hay_client::filer::{Idempotency, Intent, NewImport, NewShare, Share};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ImportId, ShareId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_common::model::EntryKind;
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::table::{self, AFTER, LIMIT, Operation, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::moment::moment;
use crate::request::path::TreePath;
use crate::request::query::Query;
use crate::request::{json, path};

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/shares", "listShares", Who::TenantWriter)
            .to(run!(call => list(call.app, call.caller, call.query())))
            .answers::<SharesPageJson>(200)
            .about("Lists a tenant's shares, without their references.")
            .query([table::TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/shares", "createShare", Who::TenantWriter)
            .to(run!(call => create(call.app, call.caller, call.ask)))
            .takes::<Wanted>()
            .answers::<MadeShareJson>(201)
            .about("Shares a file or directory by a secret reference, which is shown only in this response.")
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::delete("/api/nfs/shares/{id}", "revokeShare", Who::TenantWriter)
            .to(run!(call => revoke(call.app, call.caller, call.names.0, &call.ask.head)))
            .gives_nothing(204)
            .about(
                "Revokes a share. Imported files become unreadable unless the share has `on_revoke` set \
                 to `keep`.",
            )
            .query([table::TENANT])
            .once()
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/imports", "importShare", Who::TenantWriter)
            .to(run!(call => import(call.app, call.caller, call.ask)))
            .takes::<WantedImport>()
            .answers::<ImportedJson>(201)
            .about(
                "Imports a file or directory tree that another tenant has shared, without copying its \
                 data.",
            )
            .once()
            .fails([
                ErrorCode::NotFound,
                ErrorCode::ShareEnded,
                ErrorCode::AlreadyExists,
                ErrorCode::QuotaExceeded,
            ]),
    ]
}

/// Optional prefix of a tenant's name.
const TENANT: &str = "tenant:";
/// The only permission a share can have. An imported file belongs to the importer, whose changes do not
/// affect the source.
const VIEWER: &str = "viewer";

/// What happens to imported files when the share is revoked: `withdraw` makes them unreadable, `keep` leaves
/// them readable.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum OnRevoke {
    /// Imported files become unreadable.
    #[default]
    Withdraw,
    /// Imported files remain readable.
    Keep,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "NewShare")]
#[serde(deny_unknown_fields)]
struct Wanted {
    path: String,
    expires_at: Option<String>,
    allowed_tenants: Option<Vec<String>>,
    permissions: Option<Vec<String>>,
    max_imports: Option<u64>,
    password: Option<String>,
    #[serde(default)]
    on_revoke: OnRevoke,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "NewImport")]
#[serde(deny_unknown_fields)]
struct WantedImport {
    share_ref: String,
    target_path: String,
    password: Option<String>,
}

fn bad(text: impl Into<String>) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, text)
}

impl Wanted {
    /// Returns the names of the tenants that may import. An empty result means any tenant.
    fn allowed(&self) -> Result<Vec<String>, Failure> {
        match &self.allowed_tenants {
            None => Ok(Vec::new()),
            // A generated list that happens to be empty must not admit all tenants.
            Some(names) if names.is_empty() => {
                Err(bad("`allowed_tenants` names nobody: leave it out to let in whoever has the reference"))
            }
            Some(names) => {
                Ok(names.iter().map(|name| name.strip_prefix(TENANT).unwrap_or(name).to_owned()).collect())
            }
        }
    }

    fn check(&self) -> Result<(), Failure> {
        let is_viewer = |permissions: &Vec<String>| permissions.iter().eq([VIEWER]);
        if self.permissions.as_ref().is_some_and(|permissions| !is_viewer(permissions)) {
            return Err(bad(
                "`permissions` takes [\"viewer\"]: an import is a file of the importer's own, and nobody changes yours by it",
            ));
        }
        if self.max_imports == Some(0) {
            return Err(bad("`max_imports` is at least 1"));
        }
        Ok(())
    }
}

/// Creates a share. Its reference appears only in this response.
pub(super) async fn create(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let home = app.whoami(&caller).await?.principal.tenant;
    let once = idempotency::key(&ask.head.headers)?;
    let wanted: Wanted = json::read(ask.body).await?;
    wanted.check()?;
    let (expires_ms, allowed_tenants) =
        (wanted.expires_at.as_deref().map(moment).transpose()?, wanted.allowed()?);
    let (path, caller) =
        tree::open_for(app, caller, TreePath::of_json(&wanted.path)?, Intent::Administer).await?;
    let random = app.deps.random.as_ref();
    let mut secret = [0; 32];
    random.fill(&mut secret);
    let reference = format!("hays_{}", hex::encode(secret));
    let keep = wanted.on_revoke == OnRevoke::Keep;
    let mut print = Fingerprint::of("create share").in_tree(caller.tree()).with(path.as_str().as_bytes());
    for name in &allowed_tenants {
        print = print.with(name.as_bytes());
    }
    let conditions = format!("{expires_ms:?} {:?} {keep} {}", wanted.max_imports, wanted.password.is_some());
    let fingerprint = print.with(conditions.as_bytes()).finish();
    let has_password = wanted.password.is_some();
    let password_hash = match wanted.password {
        Some(password) => Some(app.passwords.hash(home, password, &reference).await?),
        None => None,
    };
    let share = Share {
        id: ShareId::from_random(random.u128()),
        path: path.as_str().to_owned(),
        created_ms: app.deps.clock.wall_ms(),
        expires_ms,
        allowed_tenants,
        max_imports: wanted.max_imports,
        imports: 0,
        has_password,
        keep,
        locked: false,
    };
    let new = NewShare {
        id: share.id,
        path: share.path.clone(),
        reference_hash: Sha256::digest(reference.as_bytes()).into(),
        expires_ms,
        allowed_tenants: share.allowed_tenants.clone(),
        max_imports: share.max_imports,
        password_hash,
        keep,
    };
    let once = once.map(|key| Idempotency { key, fingerprint });
    let made = app.deps.filer.create_share(token(&caller), new, once).await?;
    if made != Some(share.id) {
        // An idempotent retry: only the first response contained the reference.
        let id = made.map(|id| id.to_string()).unwrap_or_default();
        let text = format!(
            "share {id} was made by an earlier try, whose answer alone had its reference: revoke it first"
        );
        return Err(Refusal::new(ErrorCode::AlreadyExists, text));
    }
    let share = ShareJson::of(&share, &path.front(), app.deps.clock.wall_ms());
    Ok(reply::json(StatusCode::CREATED, &MadeShareJson { share_ref: reference, share }))
}

/// A share, which other tenants import by its secret reference.
#[derive(Serialize, JsonSchema)]
struct ShareJson {
    id: ShareId,
    path: String,
    created: Moment,
    expires_at: Option<Moment>,
    expired: bool,
    /// The tenants that may import, as `tenant:NAME`. Null means any tenant that has the reference.
    allowed_tenants: Option<Vec<String>>,
    permissions: [&'static str; 1],
    max_imports: Option<u64>,
    /// Number of imports so far.
    imports: u64,
    /// Whether importing requires a password.
    password: bool,
    /// Whether the share is locked after too many wrong passwords.
    locked: bool,
    on_revoke: OnRevoke,
}

impl ShareJson {
    /// `front` is the tree prefix of the caller's path, if it had one.
    fn of(share: &Share, front: &str, now_ms: u64) -> Self {
        let allowed = share.allowed_tenants.iter().map(|name| format!("{TENANT}{name}"));
        Self {
            id: share.id,
            path: format!("{front}{}", share.path),
            created: Moment::of(share.created_ms),
            expires_at: share.expires_ms.map(Moment::of),
            expired: share.expires_ms.is_some_and(|ms| ms <= now_ms),
            allowed_tenants: (!share.allowed_tenants.is_empty()).then(|| allowed.collect()),
            permissions: [VIEWER],
            max_imports: share.max_imports,
            imports: share.imports,
            password: share.has_password,
            locked: share.locked,
            on_revoke: if share.keep { OnRevoke::Keep } else { OnRevoke::Withdraw },
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct SharesPageJson {
    shares: Vec<ShareJson>,
    next: Option<ShareId>,
}

/// A new share. Its reference is shown only in this response.
#[derive(Serialize, JsonSchema)]
struct MadeShareJson {
    share_ref: String,
    #[serde(flatten)]
    share: ShareJson,
}

/// The result of an import.
#[derive(Serialize, JsonSchema)]
struct ImportedJson {
    path: String,
    #[serde(rename = "type")]
    kind: EntryKind,
    files: u64,
    directories: u64,
    bytes: u64,
    /// Number of skipped files: those the owner may not share, and those whose destination was written during
    /// the import.
    left_out: u64,
}

/// Switches the caller to the tree named by `tenant=`, if any. Also returns that tree's path prefix.
async fn in_tree(
    app: &App,
    caller: Authenticated,
    query: &Query,
) -> Result<(String, Authenticated), Failure> {
    match query.text("tenant").filter(|name| !name.is_empty()) {
        None => Ok((String::new(), caller)),
        Some(name) => {
            let root = TreePath::of_json(&format!("{TENANT}{name}/"))?;
            let (root, caller) = tree::open_for(app, caller, root, Intent::Administer).await?;
            Ok((root.front(), caller))
        }
    }
}

/// Lists a tenant's shares, paginated by `after` and `limit`.
pub(super) async fn list(
    app: &Arc<App>,
    caller: Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = query.text("after").filter(|after| !after.is_empty()).map(str::parse::<ShareId>).transpose();
    let after = after.map_err(|_| bad("`after` takes `next` of an earlier answer"))?;
    let (front, caller) = in_tree(app, caller, &query).await?;
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let (shares, more) = app.deps.filer.shares(token(&caller), after, limit).await?;
    let (next, now_ms) = (shares.last().filter(|_| more).map(|last| last.id), app.deps.clock.wall_ms());
    let shares = shares.iter().map(|share| ShareJson::of(share, &front, now_ms)).collect();
    Ok(reply::json(StatusCode::OK, &SharesPageJson { shares, next }))
}

/// Revokes a share and withdraws its imported files, unless the share lets importers keep them.
pub(super) async fn revoke(
    app: &Arc<App>,
    caller: Authenticated,
    raw: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    // Authenticate first: this command delays all others, and on some engines it runs exclusively.
    app.whoami(&caller).await?;
    let id = path::decode(raw)?;
    let (_, caller) = in_tree(app, caller, &Query::parse(head.uri.query())?).await?;
    let Ok(share) = id.parse::<ShareId>() else {
        return Err(Refusal::new(ErrorCode::NotFound, format!("there is no share {id:?}: shares have ids")));
    };
    let fingerprint = Fingerprint::of("revoke share").in_tree(caller.tree()).with(share.as_bytes()).finish();
    let once = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.revoke_share(token(&caller), share, once).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Imports a share. A large import takes several commands, and a retry with the same `Idempotency-Key`
/// resumes it.
pub(super) async fn import(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let home = app.whoami(&caller).await?.principal.tenant;
    let once = idempotency::key(&ask.head.headers)?;
    let WantedImport { share_ref, target_path, password } = json::read(ask.body).await?;
    let (target, caller) =
        tree::open_for(app, caller, TreePath::of_json(&target_path)?, Intent::Write).await?;
    let password_hash = match password {
        Some(password) => Some(app.passwords.hash(home, password, &share_ref).await?),
        None => None,
    };
    let reference_hash: [u8; 32] = Sha256::digest(share_ref.as_bytes()).into();
    let print = Fingerprint::of("import").in_tree(caller.tree()).with(target.as_str().as_bytes());
    let fingerprint = print.with(&reference_hash).with(&password_hash.unwrap_or_default()).finish();
    let new = NewImport {
        id: ImportId::from_random(app.deps.random.u128()),
        reference_hash,
        password_hash,
        target: target.as_str().to_owned(),
    };
    let once = once.map(|key| Idempotency { key, fingerprint });
    let mut imported = app.deps.filer.import_shared(token(&caller), new, once).await?;
    while imported.more {
        imported = app.deps.filer.go_on_importing(token(&caller), imported.id).await?;
    }
    let path = if imported.is_directory { target.into_directory() } else { target };
    let value = ImportedJson {
        path: format!("{}{}", path.front(), path.as_str()),
        kind: if imported.is_directory { EntryKind::Directory } else { EntryKind::File },
        files: imported.files,
        directories: imported.directories,
        bytes: imported.bytes,
        left_out: imported.left_out,
    };
    Ok(reply::json(StatusCode::CREATED, &value))
}

#[cfg(test)]
mod tests {
    use hay_common::date::rfc3339;

    use super::*;

    /// Uses the example requests from the requirements.
    #[test]
    fn the_calls_of_the_requirements_are_understood() {
        let share = r#"{"path":"/tenant:B/files/data.csv","expires_at":"2025-12-31","allowed_tenants":["tenant:A","tenant:C"]}"#;
        let share: Wanted = serde_json::from_str(share).unwrap();
        share.check().unwrap();
        let path = TreePath::of_json(&share.path).unwrap();
        assert_eq!((path.tenant(), path.as_str()), (Some("B"), "files/data.csv"));
        assert_eq!(share.allowed().unwrap(), ["A", "C"]);
        assert_eq!(moment(&share.expires_at.unwrap()).map(rfc3339).unwrap(), "2026-01-01T00:00:00.000Z");
        assert_eq!(share.on_revoke, OnRevoke::Withdraw);

        let import = r#"{"share_ref":"hays_00","target_path":"/tenant:A/imports/data.csv"}"#;
        let import: WantedImport = serde_json::from_str(import).unwrap();
        let path = TreePath::of_json(&import.target_path).unwrap();
        assert_eq!((path.tenant(), path.as_str()), (Some("A"), "imports/data.csv"));
    }

    #[test]
    fn what_a_share_can_not_be_is_refused() {
        let wanted = |more: &str| {
            let wanted: Wanted = serde_json::from_str(&format!(r#"{{"path":"a"{more}}}"#)).unwrap();
            let expires = wanted.expires_at.as_deref().map(moment).transpose();
            wanted.check().and(wanted.allowed()).and(expires).map(drop).map_err(|failure| failure.code)
        };
        for good in [
            "",
            r#","permissions":["viewer"],"max_imports":1"#,
            r#","expires_at":"2026-12-31T12:00:00+02:00""#,
            r#","allowed_tenants":["A"]"#,
        ] {
            assert_eq!(wanted(good), Ok(()), "{good}");
        }
        for bad in [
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
            assert_eq!(wanted(bad), Err(ErrorCode::InvalidArgument), "{bad}");
        }
    }
}
