//! Spreads tenants over filers that share a database.
//!
//! A tenant's commands share transactions on one filer, and would conflict on two. Every gateway therefore ranks
//! the filers for a tenant by rendezvous hashing, and uses the first that works. Any filer can serve any call, so
//! a stale or wrong route costs only time.
//!
//! The gateway asks a filer for a request's tenant, and remembers it for a minute. The gateway skips a filer that is
//! unavailable or serves no waiting call for 3 seconds, until a probe succeeds. One slow call is not enough, because
//! moving tenants would add conflicts to a slow database.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::GROUP_CALL_TIMEOUT;
use hay_metadata::call::AnyRequest;
use hay_metadata::caller::Caller;
use hay_metadata::requests::{FindRoute, Route};
use hay_metadata::s3::ANONYMOUS;
use hay_rpc::convert::{decode_reply, encode_named};
use hay_rpc::to_failure;
use hay_rpc::v1;
use hay_rpc::v1::filer_server::Filer;
use lru::LruCache;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tonic::{Request, Status};

use super::{Group, Reply, should_fail_over};
use crate::limits::{FILER_PROBE_INTERVAL, ROUTE_TTL, ROUTES_CACHED_MAX};

/// The parts of a request that determine its tenant.
#[derive(Default, Hash)]
pub(super) struct RouteKey<'r> {
    token: &'r [u8],
    tree: &'r [u8],
    bucket: &'r str,
}

impl<'r> RouteKey<'r> {
    pub fn of_caller(caller: Option<&'r v1::Caller>) -> Option<Self> {
        caller.map(|caller| Self { token: &caller.token_hash, tree: &caller.tree, bucket: "" })
    }

    /// `request` is an encoded `BucketRequest`, whose first field is the bucket.
    pub fn of_s3(token: &'r [u8], request: &'r [u8]) -> Option<Self> {
        let (bucket, _) = postcard::take_from_bytes::<&str>(request).ok()?;
        Self::of_bucket(token, bucket)
    }

    fn of_bucket(token: &'r [u8], bucket: &'r str) -> Option<Self> {
        (token != ANONYMOUS.0 || !bucket.is_empty()).then_some(Self { token, bucket, ..Self::default() })
    }

    pub fn of_command(command: &'r v1::Command) -> Option<Self> {
        match &command.bucket {
            Some(bucket) => Self::of_bucket(&command.caller.as_ref()?.token_hash, bucket),
            None => Self::of_caller(command.caller.as_ref()),
        }
    }
}

/// Indexes of the configured filers, in a tenant's order of preference.
type Ranking = Arc<[usize]>;

/// Gateways of different releases must agree on this function.
fn rank<'a>(tenant: TenantId, addresses: impl Iterator<Item = &'a str>) -> Ranking {
    let score = |address| {
        <[u8; 32]>::from(Sha256::new_with_prefix(tenant.as_bytes()).chain_update(address).finalize())
    };
    let mut scored: Vec<_> = addresses.map(score).zip(0..).collect();
    scored.sort_unstable();
    scored.into_iter().map(|entry| entry.1).collect()
}

/// Chooses a filer for each call. Times are on the monotonic clock.
pub(super) struct Router {
    pub group: Group<dyn Filer>,
    hasher: RandomState,
    /// Rankings and their expiry, by the hash of a [`RouteKey`].
    routes: Mutex<LruCache<u64, (Ranking, u64)>>,
    /// Until this time, all calls follow the leader.
    leader_until_ms: AtomicU64,
    /// For each configured filer, 0 if it works, or else the time of its next probe.
    probe_at_ms: Vec<AtomicU64>,
    /// For each configured filer, when it last served a routed call.
    served_at_ms: Vec<AtomicU64>,
}

impl Router {
    pub fn new(group: Group<dyn Filer>) -> Arc<Self> {
        Arc::new(Self {
            hasher: RandomState::new(),
            routes: Mutex::new(LruCache::unbounded()),
            leader_until_ms: AtomicU64::new(0),
            probe_at_ms: (0..group.configured_count).map(|_| AtomicU64::new(0)).collect(),
            served_at_ms: (0..group.configured_count).map(|_| AtomicU64::new(0)).collect(),
            group,
        })
    }

    fn ms_after(&self, delay: Duration) -> u64 {
        (self.group.clock.monotonic() + delay).as_millis() as u64
    }

    /// Returns the index of the filer for `key`, or `None` for the member that answered last.
    pub async fn choose(self: &Arc<Self>, key: Option<RouteKey<'_>>) -> Result<Option<usize>, Status> {
        let Some(key) = key.filter(|_| self.group.configured_count > 1) else { return Ok(None) };
        let now_ms = self.ms_after(Duration::ZERO);
        if now_ms < self.leader_until_ms.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let hash = self.hasher.hash_one(&key);
        let cached = self.routes.lock().get(&hash).filter(|route| now_ms < route.1).cloned();
        let ranking = match cached {
            Some((ranking, _)) => ranking,
            None => Box::pin(self.learn(&key, hash)).await?,
        };
        // If all have failed, the cause is probably their database.
        Ok(ranking.iter().find(|index| self.check_working(**index, now_ms)).or(ranking.first()).copied())
    }

    /// Asks a filer for the tenant. The ranking is empty if there is none.
    async fn learn(&self, key: &RouteKey<'_>, hash: u64) -> Result<Ranking, Status> {
        let (token_hash, tree) = (key.token.to_vec().into(), key.tree.to_vec().into());
        let request = route_query(v1::Caller { token_hash, tree, ..Default::default() }, key.bucket);
        let route = match self.group.call_once(|filer| filer.query(request)).await {
            Ok(reply) => decode_reply(&reply.get_ref().reply).unwrap_or(Route::Any),
            // A busy filer must not get a query for each request.
            Err(status) if is_overloaded(&status) => Route::Leader,
            // A second attempt here would double the time for which the caller retries.
            Err(status) if should_fail_over(&status) => return Err(status),
            Err(_) => Route::Any,
        };
        match route {
            Route::Tenant(tenant) => {
                let members = self.group.members.load();
                let configured = members.iter().take(self.group.configured_count);
                let ranking = rank(tenant, configured.map(|member| member.address.as_str()));
                let mut routes = self.routes.lock();
                routes.put(hash, (ranking.clone(), self.ms_after(ROUTE_TTL)));
                if routes.len() > ROUTES_CACHED_MAX {
                    routes.pop_lru();
                }
                return Ok(ranking);
            }
            Route::Leader => self.follow_leader(),
            // Not cached, so that invalid tokens evict nothing.
            Route::Any => {}
        }
        Ok(Ranking::default())
    }

    /// This expires, because the filers may be upgraded or converted while the gateway runs.
    fn follow_leader(&self) {
        self.leader_until_ms.store(self.ms_after(ROUTE_TTL), Ordering::Relaxed);
    }

    /// Returns whether a filer works. A failed one is probed in the background, so that no request waits for it.
    fn check_working(self: &Arc<Self>, index: usize, now_ms: u64) -> bool {
        let Some(probe_at_ms) = self.probe_at_ms.get(index) else { return false };
        let due_ms = probe_at_ms.load(Ordering::Relaxed);
        if (1..=now_ms).contains(&due_ms)
            && probe_at_ms.compare_exchange(due_ms, u64::MAX, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        {
            tokio::spawn(self.clone().probe(index));
        }
        due_ms == 0
    }

    async fn probe(self: Arc<Self>, index: usize) {
        // An unknown token makes the filer read its database.
        let request = route_query(Caller::from(&ANONYMOUS).into(), "");
        let reply =
            self.group.call_member(index, self.group.attempt_timeout, |filer| filer.query(request)).await;
        self.set_working(index, reply.err().is_none_or(|status| is_overloaded(&status)));
    }

    fn set_working(&self, index: usize, is_working: bool) {
        let members = self.group.members.load();
        let (Some(probe_at_ms), Some(member)) = (self.probe_at_ms.get(index), members.get(index)) else {
            return;
        };
        let due_ms = if is_working { 0 } else { self.ms_after(FILER_PROBE_INTERVAL) };
        let address = &member.address;
        match (probe_at_ms.swap(due_ms, Ordering::Relaxed) == 0, is_working) {
            (true, false) => tracing::warn!(address, "filer is unavailable; its tenants move to the others"),
            (false, true) => tracing::info!(address, "filer has recovered; its tenants return"),
            _ => {}
        }
    }

    /// Makes one attempt on the filer that [`Router::choose`] returned.
    pub async fn call<R>(
        &self,
        chosen: Option<usize>,
        call: impl for<'m> FnOnce(&'m (dyn Filer + 'static)) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Reply<R> {
        let Some((index, served_at_ms)) =
            chosen.and_then(|index| Some((index, self.served_at_ms.get(index)?)))
        else {
            return self.group.call_once(call).await;
        };
        // A filer that still serves other calls is waiting for its database. A retry on another filer would conflict
        // with this attempt, and slow the database down further.
        let reply = tokio::select! {
            biased;
            reply = self.group.call_member(index, GROUP_CALL_TIMEOUT, call) => reply,
            () = self.wait_silent(served_at_ms) => Err(Status::unavailable("the filer did not reply in time")),
        };
        match &reply {
            Ok(_) => served_at_ms.store(self.ms_after(Duration::ZERO), Ordering::Relaxed),
            Err(status) if to_failure(status).code == ErrorCode::NotLeader => self.follow_leader(),
            Err(status) if should_fail_over(status) => {
                self.group.fail_over(index, status);
                self.set_working(index, false);
            }
            Err(_) => {}
        }
        reply
    }

    /// Waits until a filer has served nothing for the timeout of an attempt.
    async fn wait_silent(&self, served_at_ms: &AtomicU64) {
        let mut remaining = self.group.attempt_timeout;
        while !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
            let served_at = Duration::from_millis(served_at_ms.load(Ordering::Relaxed));
            remaining = (served_at + self.group.attempt_timeout).saturating_sub(self.group.clock.monotonic());
        }
    }
}

fn route_query(caller: v1::Caller, bucket: &str) -> Request<v1::QueryRequest> {
    let request = encode_named(&AnyRequest::from(FindRoute { bucket: bucket.to_owned() }));
    Request::new(v1::QueryRequest { caller: Some(caller), request, by_tenant: false })
}

fn is_overloaded(status: &Status) -> bool {
    to_failure(status).code == ErrorCode::Overloaded
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;
    use hay_common::random::SeededRandom;
    use tonic::Response;

    use super::super::Member;
    use super::*;
    use crate::testing::FakeFiler;

    #[tokio::test]
    async fn slow_filer_keeps_its_tenants_and_silent_one_loses_them() {
        let (clock, attempt_timeout) = (ManualClock::at(1000), Duration::from_millis(5));
        let member = |name: &str| Member::<dyn Filer>::new(name.to_owned(), FakeFiler::new().served());
        let group = Group::new(vec![member("a:1"), member("b:1")], clock.clone(), SeededRandom::shared(7));
        let router = Router::new(Group { attempt_timeout, ..group });
        clock.advance(ROUTE_TTL);
        router.call(Some(1), |_| Box::pin(async { Ok(Response::new(())) })).await.unwrap();
        // The clock stands still, so that call remains recent.
        let slow = async move {
            tokio::time::sleep(4 * attempt_timeout).await;
            Ok(Response::new(()))
        };
        router.call(Some(1), |_| Box::pin(slow)).await.unwrap();
        assert!(router.check_working(1, 0));

        clock.advance(attempt_timeout);
        let status = router.call::<()>(Some(1), |_| Box::pin(std::future::pending())).await.unwrap_err();
        assert_eq!(status.message(), "the filer did not reply in time");
        assert!(!router.check_working(1, 0) && router.check_working(0, 0));
    }
}
