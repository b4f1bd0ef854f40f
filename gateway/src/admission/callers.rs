//! Finds the tenant of a request, and keeps the accounts of active tenants current.
//!
//! The gateway asks the filer for a token's tenant, and remembers it for 10 seconds. Until a caller is known, and if
//! its token is refused, it counts against one shared tenant, in which each client address is a key.
//!
//! A request counts as administration if its caller is a cluster administrator and it concerns no file. The
//! administrator's file requests are ordinary, because small installations use that key for everything.
//!
//! Once a second, a gateway reads the limits and the suspension of the tenants that it has recently served. The bodies
//! of a suspended or deleted tenant's transfers then fail at their next bytes. Another tenant's running download of a
//! file that the suspended one has granted can finish.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::activity::{Sender, link_holder};
use hay_cluster_client::filer::requests::{DescribeCaller, RefusePrivileged, TenantOfCaller};
use hay_cluster_client::filer::s3::ANONYMOUS;
use hay_cluster_client::filer::{
    Caller, CallerTenant, KeyState, KeyUse, TENANT_STATES_MAX, TokenHash, is_key_use_due,
};
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::accounts::Account;
use crate::activity::reports::Reports;
use crate::activity::{Tallies, Tally};
use crate::identity::auth::Authenticated;
use crate::limits::{
    CALLER_CACHE_ENTRIES_MAX, CALLER_NAME_TTL, CALLER_TENANT_RETENTION, CALLER_TENANT_TTL,
    TENANT_REFRESH_INTERVAL,
};

/// What determines the tenant of a request.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    Caller(&'a Authenticated),
    /// An unsigned S3 request, which counts against the bucket's owner.
    Bucket(&'a str),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum CacheKey {
    Token([u8; 32]),
    Bucket([u8; 32]),
}

impl Subject<'_> {
    fn cache_key(self) -> CacheKey {
        match self {
            Self::Caller(caller) => CacheKey::Token(caller.token_hash()),
            Self::Bucket(name) => CacheKey::Bucket(Sha256::digest(name).into()),
        }
    }

    /// Whether the sender has no credentials of the tenant, but only a URL.
    pub(super) fn is_visitor(self) -> bool {
        match self {
            Self::Caller(caller) => caller.is_presigned(),
            Self::Bucket(_) => true,
        }
    }

    /// Distinguishes a tenant's callers. The holders of a key's URLs are not that key's own client.
    pub(super) fn key(self) -> u64 {
        let (CacheKey::Token(hash) | CacheKey::Bucket(hash)) = self.cache_key();
        u64::from_le_bytes(hash.first_chunk().copied().unwrap_or_default()) ^ u64::from(self.is_visitor())
    }
}

#[derive(Clone)]
pub(super) struct KnownCaller {
    pub(super) account: Arc<Account>,
    pub(super) is_administrator: bool,
    is_provisioner: bool,
    /// A token can be revoked, and an identity or a bucket's name can pass to another tenant.
    expires_at: Duration,
    names: Arc<Names>,
}

/// The tallies of a caller, which have its names.
struct Names {
    own: Arc<Tally>,
    links: Arc<Tally>,
    key: Option<Arc<str>>,
    expires_at: Duration,
}

impl KnownCaller {
    pub(super) fn is_privileged(&self) -> bool {
        self.is_administrator || self.is_provisioner
    }

    pub(super) fn key_name(&self) -> Option<Arc<str>> {
        self.names.key.clone()
    }

    pub(super) fn tally(&self, subject: Subject<'_>) -> Arc<Tally> {
        let is_link = matches!(subject, Subject::Caller(caller) if caller.is_presigned());
        Arc::clone(if is_link { &self.names.links } else { &self.names.own })
    }
}

/// Gives the read path the stored weights of the tenants that have been admitted.
pub(crate) struct StoredWeights(pub(super) Arc<Callers>);

impl StoredWeights {
    pub(crate) fn of(&self, caller: &Authenticated) -> Option<u32> {
        let now = self.0.clock.monotonic();
        let mut known = self.0.known.lock();
        let known = known.get_mut(&Subject::Caller(caller).cache_key())?;
        // An expired entry stays expired, but is retained for as long as a download asks for it.
        known.expires_at = known.expires_at.max(now);
        *known.account.weight.lock()
    }
}

pub(super) struct Callers {
    pub(super) tallies: Tallies,
    pub(super) reports: Reports,
    filer: FilerClient,
    clock: SharedClock,
    known: Mutex<HashMap<CacheKey, KnownCaller>>,
    /// The accounts that a known caller or a running request refers to.
    accounts: Mutex<HashMap<TenantId, Arc<Account>>>,
}

impl Callers {
    pub(super) fn new(filer: FilerClient, clock: SharedClock) -> Self {
        Self {
            filer,
            clock,
            tallies: Tallies::default(),
            reports: Reports::default(),
            known: Mutex::default(),
            accounts: Mutex::default(),
        }
    }

    pub(super) fn cached(&self, subject: Subject<'_>) -> Option<KnownCaller> {
        self.outdated(subject).filter(|caller| self.clock.monotonic() < caller.expires_at)
    }

    /// Returns the last answer, even if it has expired.
    pub(super) fn outdated(&self, subject: Subject<'_>) -> Option<KnownCaller> {
        self.known.lock().get(&subject.cache_key()).filter(|caller| !caller.account.is_suspended()).cloned()
    }

    /// Asks the filer. Returns `None` unless the subject belongs to a tenant that is not suspended.
    pub(super) async fn look_up(&self, subject: Subject<'_>) -> Result<Option<KnownCaller>, Failure> {
        let Some((tenant, names)) = self.identify(subject).await?.filter(|found| !found.0.state.is_suspended)
        else {
            self.known.lock().remove(&subject.cache_key());
            return Ok(None);
        };
        let account = self.active_account(tenant.id);
        account.update(tenant.state);
        let expires_at = self.clock.monotonic() + CALLER_TENANT_TTL;
        let caller = KnownCaller {
            account,
            is_administrator: tenant.is_administrator,
            is_provisioner: tenant.is_provisioner,
            expires_at,
            names,
        };
        let mut known = self.known.lock();
        if known.len() >= CALLER_CACHE_ENTRIES_MAX {
            known.clear();
        }
        known.insert(subject.cache_key(), caller.clone());
        Ok(Some(caller))
    }

    pub(super) async fn refuse_privileged(&self, caller: &Authenticated) -> Result<(), Failure> {
        // The question is about the key, so it omits the scope of a narrow token.
        let key = Caller::from(&TokenHash(caller.token_hash()));
        let checked = self.filer.call(key, RefusePrivileged {}).await;
        checked.map_err(|failure| match failure.code {
            // A visitor learns nothing about the key.
            ErrorCode::Unauthenticated if caller.is_presigned() => {
                Failure::new(failure.code, "this link is no longer valid; ask for a new one")
            }
            _ => caller.explain_failure(failure),
        })
    }

    async fn identify(&self, subject: Subject<'_>) -> Result<Option<(CallerTenant, Arc<Names>)>, Failure> {
        let (token, bucket) = match subject {
            Subject::Caller(caller) => (TokenHash(caller.token_hash()), None),
            Subject::Bucket(name) => (ANONYMOUS, Some(name)),
        };
        let caller = Caller::from(&token);
        // A key never passes to another principal.
        let is_key = matches!(subject, Subject::Caller(caller) if !caller.is_external());
        let names = self
            .outdated(subject)
            .map(|known| known.names)
            .filter(|names| is_key && self.clock.monotonic() < names.expires_at);
        let Some(names) = names else {
            let request = DescribeCaller { bucket: bucket.map(str::to_owned) };
            let Some((tenant, sender, key)) = self.filer.call(caller, request).await? else {
                return Ok(None);
            };
            if let Some(key) = &key {
                self.note_use(tenant.id, token, key);
            }
            return Ok(Some((tenant, self.names_of(sender, key))));
        };
        let Some(tenant) = self.filer.call(caller, TenantOfCaller {}).await? else { return Ok(None) };
        if names.own.sender.tenant == Some(tenant.id) {
            return Ok(Some((tenant, names)));
        }
        Ok(Some((tenant, self.names_of(Sender { tenant: Some(tenant.id), ..Sender::default() }, None))))
    }

    /// The names of an active caller are looked up about once a minute, so other requests need not note their use.
    fn note_use(&self, tenant: TenantId, token: TokenHash, key: &KeyState) {
        let used_ms = self.clock.wall_ms();
        if is_key_use_due(key.last_used_ms, used_ms) {
            self.reports.note_key_use(KeyUse { tenant, name: key.name.clone(), token, used_ms });
        }
    }

    fn names_of(&self, sender: Sender, key: Option<KeyState>) -> Arc<Names> {
        let links =
            self.tallies.of(Sender { caller: sender.caller.as_deref().map(link_holder), ..sender.clone() });
        Arc::new(Names {
            own: self.tallies.of(sender),
            links,
            key: key.map(|key| Arc::from(key.name)),
            expires_at: self.clock.monotonic() + CALLER_NAME_TTL,
        })
    }

    fn active_account(&self, tenant: TenantId) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        if let Some(account) = accounts.get(&tenant).filter(|account| !account.is_suspended()) {
            return Arc::clone(account);
        }
        let account = Arc::new(Account::new(tenant, self.clock.clone()));
        accounts.insert(tenant, Arc::clone(&account));
        account
    }

    pub(super) async fn refresh_periodically(&self) {
        loop {
            tokio::time::sleep(TENANT_REFRESH_INTERVAL).await;
            // The accounts keep their last state while the filer is unreachable.
            if let Err(failure) = self.refresh().await {
                tracing::debug!(reason = failure.message, "cannot refresh the limits of tenants");
            }
        }
    }

    async fn refresh(&self) -> Result<(), Failure> {
        let now = self.clock.monotonic();
        self.known.lock().retain(|_, caller| now < caller.expires_at + CALLER_TENANT_RETENTION);
        let active: Vec<_> = {
            let mut accounts = self.accounts.lock();
            accounts.retain(|_, account| Arc::strong_count(account) > 1 && !account.is_suspended());
            accounts.values().cloned().collect()
        };
        for accounts in active.chunks(TENANT_STATES_MAX) {
            let tenants: Vec<_> = accounts.iter().map(|account| account.tenant).collect();
            let states = self.filer.tenant_states(&tenants).await?;
            accounts.iter().zip(states).for_each(|(account, state)| account.update(state));
        }
        Ok(())
    }
}
