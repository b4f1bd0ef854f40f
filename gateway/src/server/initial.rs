//! Creates the keys and buckets of a server's configuration, before the gateway serves its first request.
//!
//! Each takes one command, which the filer accepts once in the life of the store. A start after a crash creates
//! what is missing, and gateways that start together need no coordination. A bucket's policy takes a second command;
//! a crash before it leaves the bucket private.
//!
//! While the configuration has keys, a start also disables the initial keys that it lacks, and enables those that
//! have returned. If gateways differ, the one that started last decides.

use std::time::Duration;

use hay_cluster_client::filer::declarations::{Declare, DeclareOp, INITIAL_KEY_PREFIX, InitialKey, Item};
use hay_cluster_client::filer::requests::InitialKeys;
use hay_cluster_client::filer::requests::WasCreated;
use hay_cluster_client::filer::s3::{BucketRequest, RequestContext, S3Code, S3Read, S3Write, Setting};
use hay_cluster_client::filer::{Access, Caller, Change, InitialItem, NewKey, TokenHash};
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_common::shell;
use hay_s3::access_key::AccessKey;
use hay_s3::initial_bucket::InitialBucket;
use hay_s3::key_file::bare_secret;

use crate::config::GatewayDeps;
use crate::identity::access_keys::{encrypt_imported, fetch, key_id};
use crate::limits::INITIAL_SETUP_TIMEOUT;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The name under which the store records what the configuration lists.
const DOCUMENT: &str = "--initial-keys";

/// Keys and buckets for the administrator's tenant.
pub struct InitialSetup {
    pub tenant_name: &'static str,
    pub keys: Vec<AccessKey>,
    pub buckets: Vec<InitialBucket>,
}

impl InitialSetup {
    /// Creates those that the store has never had, with an administrator's token.
    ///
    /// # Errors
    /// Fails if one is refused, or if the filers stay unavailable.
    pub async fn apply(&self, deps: &GatewayDeps, token: TokenHash) -> Result<(), Failure> {
        let creator = Creator { deps, token, caller: Caller::from(&token) };
        // Buckets come first, so that a key which works on another gateway also finds them.
        for bucket in &self.buckets {
            creator.ensure_bucket(bucket).await?;
        }
        for key in &self.keys {
            let change = |tenant| import(deps, key, tenant);
            creator.ensure(&format!("key {}", key.id), InitialItem::Key(key_id(&key.id)), &change).await?;
            compare_secret(deps, key).await?;
        }
        // Operators remove the setting after the first start, and expect its keys to stay.
        if !self.keys.is_empty() {
            creator.retry("keys", || self.prune_keys(&creator)).await?;
        }
        Ok(())
    }

    async fn prune_keys(&self, creator: &Creator<'_>) -> Result<(), Failure> {
        let filer = &creator.deps.filer;
        for stored in filer.call(creator.caller, InitialKeys { tenant: self.tenant_name.to_owned() }).await? {
            let Some(op) = key_change(&stored, &self.keys) else { continue };
            let name = key_name(&stored.access_key_id);
            let items = vec![Item::Key(name.clone())];
            let request = Declare { tenant: stored.tenant, document: DOCUMENT.to_owned(), op, items };
            match filer.administer(creator.caller, Change::Declare(Box::new(request)), None).await {
                Ok(_) if op == DeclareOp::Disable => {
                    tracing::warn!(key = name, "initial key disabled, because the configuration lacks it");
                }
                Ok(_) => tracing::info!(key = name, "initial key is in the configuration again"),
                Err(failure) if failure.code == ErrorCode::Unauthenticated => {
                    let text = format!(
                        "key {name} was removed or put back, but the first administrator's token is no longer \
                         valid; remove this setting, and use `hay key disable` or `hay key enable`"
                    );
                    return Err(Failure::new(ErrorCode::PreconditionFailed, text));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}

fn key_name(access_key_id: &str) -> String {
    format!("{INITIAL_KEY_PREFIX}{access_key_id}")
}

/// What a start must do with a stored key. One without a declaration counts as listed, so a start with unchanged
/// settings writes nothing.
fn key_change(stored: &InitialKey, configured: &[AccessKey]) -> Option<DeclareOp> {
    let is_listed = configured.iter().any(|key| key.id == stored.access_key_id);
    let was_listed = stored.declaration.as_ref().is_none_or(|found| found.is_listed_by(DOCUMENT));
    if is_listed {
        (!was_listed).then_some(DeclareOp::Enable)
    } else {
        (was_listed && !stored.is_disabled).then_some(DeclareOp::Disable)
    }
}

/// Called only for a new key, so that a store which already has an ambiguous one still starts.
fn import(deps: &GatewayDeps, key: &AccessKey, tenant: TenantId) -> Result<Change, Failure> {
    if key.is_ambiguous() {
        let text = "a comment or quotes would become part of its secret; remove them";
        return Err(Failure::new(ErrorCode::InvalidArgument, text));
    }
    if contains_key(&key.secret) {
        let text =
            "its secret seems to contain another key; separate keys with commas, or with lines in a file";
        return Err(Failure::new(ErrorCode::InvalidArgument, text));
    }
    let new_key = NewKey {
        tenant,
        name: key_name(&key.id),
        user: None,
        principal: PrincipalId::from_random(deps.random.u128()),
        access: Access::Write,
        secret: encrypt_imported(key, &deps.key, deps.random.as_ref())?,
        ends_ms: None,
    };
    Ok(Change::ImportKey { key: new_key, access_key_id: key.id.clone() })
}

/// Whether a secret continues with a valid `ID:SECRET`, as in a list with the wrong separator.
fn contains_key(secret: &str) -> bool {
    let mut pairs = secret.split([' ', ';']).skip(1).filter_map(|rest| rest.split_once(':'));
    pairs.any(|pair| AccessKey { id: pair.0.to_owned(), secret: pair.1.to_owned() }.check().is_ok())
}

/// Fails if the store has another secret. Starting would let the operator believe that it no longer works.
async fn compare_secret(deps: &GatewayDeps, key: &AccessKey) -> Result<(), Failure> {
    match fetch(&deps.filer, &deps.key, key_id(&key.id)).await {
        Ok(Some(stored)) if stored.secret == bare_secret(&key.secret).as_bytes() => {}
        Ok(Some(stored)) if stored.secret == key.secret.as_bytes() => tracing::warn!(
            access_key_id = key.id,
            "initial key has a comment or quotes in its secret; correct it with `hay key import --replace`"
        ),
        Ok(Some(_)) => {
            let text = format!(
                "initial key {id} exists with another secret; configure that secret, or start without this \
                 key and run `hay key import default {name} --replace`",
                id = key.id,
                name = shell::word(key_name(&key.id))
            );
            return Err(Failure::new(ErrorCode::AlreadyExists, text));
        }
        Ok(None) => {}
        Err(error) => tracing::warn!(access_key_id = key.id, %error, "initial key is not usable"),
    }
    Ok(())
}

fn in_bucket<Op>(name: &str, op: Op) -> BucketRequest<Op> {
    BucketRequest { bucket: name.to_owned(), context: RequestContext::default(), op }
}

type BuildChange<'a> = &'a (dyn Fn(TenantId) -> Result<Change, Failure> + Sync);

struct Creator<'a> {
    deps: &'a GatewayDeps,
    token: TokenHash,
    caller: Caller,
}

impl Creator<'_> {
    async fn ensure_bucket(&self, bucket: &InitialBucket) -> Result<(), Failure> {
        let (name, label) = (&bucket.name, format!("bucket {}", bucket.name));
        let policy = match &bucket.policy {
            Some(policy) => self.retry(&label, || self.is_new_bucket(name)).await?.then_some(policy),
            None => None,
        };
        let entry_id = EntryId::from_random(self.deps.random.u128());
        let change = |_| Ok(Change::CreateInitialBucket { name: name.clone(), entry_id });
        self.ensure(&label, InitialItem::Bucket(name.clone()), &change).await?;
        if let Some(policy) = policy {
            let command = in_bucket(name, S3Write::SetBucket(Setting::Policy(Some(policy.clone()))));
            self.retry(&label, || self.deps.filer.s3_commit(self.token, command.clone())).await?;
            tracing::info!(bucket = name.as_str(), "bucket admits unsigned requests by configuration");
        }
        Ok(())
    }

    /// Whether the bucket is about to be created: it does not exist, and the configuration never created it.
    async fn is_new_bucket(&self, name: &str) -> Result<bool, Failure> {
        if self.was_created(&InitialItem::Bucket(name.to_owned())).await? {
            return Ok(false);
        }
        let found = self.deps.filer.s3_query(self.token, in_bucket(name, S3Read::HeadBucket)).await;
        let Err(failure) = found else { return Ok(false) };
        match S3Code::of(&failure).0 {
            S3Code::NoSuchBucket => Ok(true),
            S3Code::AccessDenied => Ok(false),
            _ => Err(failure),
        }
    }

    async fn ensure(&self, label: &str, item: InitialItem, change: BuildChange<'_>) -> Result<(), Failure> {
        self.retry(label, || self.create(label, &item, change)).await
    }

    /// Repeats a step of creating `label` while the filers are unavailable.
    async fn retry<T, F>(&self, label: &str, step: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let deadline = self.deps.clock.monotonic() + INITIAL_SETUP_TIMEOUT;
        let mut logged = None;
        loop {
            let error = match step().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_transient = matches!(error.code.remedy(), Remedy::RetryLater | Remedy::Refresh);
            if !is_transient || self.deps.clock.monotonic() >= deadline {
                let cause = match error.code {
                    ErrorCode::Unauthenticated => {
                        "the first administrator's token is no longer valid; remove this setting, and \
                         use `hay key import` or `hay mkdir`"
                    }
                    _ => &error.message,
                };
                return Err(Failure::new(error.code, format!("cannot set up initial {label}: {cause}")));
            }
            if logged.replace(error.code) != Some(error.code) {
                tracing::info!(item = label, %error, "initial setup waits for the filers");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn create(&self, label: &str, item: &InitialItem, change: BuildChange<'_>) -> Result<(), Failure> {
        if self.was_created(item).await? {
            return Ok(());
        }
        let tenant = self.deps.filer.whoami(self.caller).await?.principal.tenant;
        match self.deps.filer.administer(self.caller, change(tenant)?, None).await {
            Ok(_) => tracing::info!(item = label, "created by configuration"),
            // Another gateway was faster.
            Err(_) if self.was_created(item).await? => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn was_created(&self, item: &InitialItem) -> Result<bool, Failure> {
        match self.deps.filer.call(self.caller, WasCreated { item: item.clone() }).await? {
            Some(was_created) => Ok(was_created),
            None => {
                Err(Failure::new(ErrorCode::Unavailable, "the filers have not created the first tenant yet"))
            }
        }
    }
}
