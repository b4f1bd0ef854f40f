//! State shared by all requests of a gateway.

use std::sync::Arc;
use std::time::Duration;

use hay_client::Writer;
use hay_client::filer::{Caller, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_WAITING_MAX;
use hay_proto::rpc::sealed::Seals;
use http::HeaderMap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::Authenticated;
use crate::callers::Callers;
use crate::coding::Coding;
use crate::compose::Turns;
use crate::config::{GatewayConfig, GatewayDeps};
use crate::download::weights::Weights;
use crate::encryption::Secrets;
use crate::ingest::body::{BodyRules, EndMark, STOPPING_PATIENCE};
use crate::ingest::cutter::Boundaries;
use crate::memory::answers::AnswerMemory;
use crate::memory::archives::ArchiveMemory;
use crate::memory::aside::AsideRoom;
use crate::memory::downloads::DownloadMemory;
use crate::memory::gauge::BufferGauge;
use crate::memory::uploads::UploadMemory;
use crate::meters::Meters;
use crate::oidc::Issuers;
use crate::passwords::Passwords;
use crate::portions::Shared;
use crate::resumable::check::Checks;
use crate::tokens::Tokens;

/// The time of a readiness check, and a (role, reason) pair for each role that was not ready.
pub(crate) type Readiness = (Duration, Vec<(String, String)>);

/// Per-tenant and per-token shares of the gateway's concurrency limits.
pub(crate) struct CallerPortions {
    pub(crate) requests: Shared,
    pub(crate) bodies: Shared,
    pub(crate) watchers: Shared,
}

/// The components and memory budgets of one gateway.
pub(crate) struct App {
    pub(crate) config: GatewayConfig,
    pub(crate) deps: GatewayDeps,
    /// Appends chunks to volumes, using the clients in `deps`.
    pub(crate) writer: Writer,
    pub(crate) uploads: UploadMemory,
    pub(crate) downloads: DownloadMemory,
    pub(crate) archives: ArchiveMemory,
    pub(crate) answers: AnswerMemory,
    pub(crate) coding: Arc<Coding>,
    /// Secrets for content encryption.
    pub(crate) secrets: Secrets,
    /// Keyed table for content-defined chunk boundaries.
    pub(crate) boundaries: Arc<Boundaries>,
    pub(crate) buffers: BufferGauge,
    pub(crate) meters: Meters,
    /// Bytes of partially received request headers.
    pub(crate) heads: BufferGauge,
    /// One permit per request in flight.
    pub(crate) requests: Arc<Semaphore>,
    /// One permit per upload being received. Separate from `requests`, so that slow senders do not block
    /// other requests.
    pub(crate) bodies: Arc<Semaphore>,
    /// One permit per request waiting on the change feed.
    pub(crate) watchers: Arc<Semaphore>,
    /// Each caller's share of the three limits above.
    pub(crate) portions: CallerPortions,
    pub(crate) callers: Callers,
    /// The weights with which callers' reads count towards heat.
    pub(crate) weights: Weights,
    /// Resumable uploads whose digests are being verified.
    pub(crate) checks: Checks,
    /// Per-file locks for PATCH.
    pub(crate) changing: Turns,
    pub(crate) passwords: Passwords,
    /// Issues and verifies temporary tokens.
    pub(crate) tokens: Tokens,
    /// Verifies tokens from external issuers.
    pub(crate) issuers: Issuers,
    /// Encrypts API key secrets for storage in the filer.
    pub(crate) seals: Seals,
    /// The cached result of the last readiness check.
    pub(crate) readiness: tokio::sync::Mutex<Option<Readiness>>,
    /// Cancelled when shutdown begins.
    pub(crate) stopping: CancellationToken,
    /// Connection and upload tasks, which shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

impl App {
    pub(crate) fn new(
        config: GatewayConfig,
        deps: GatewayDeps,
        aside: Option<AsideRoom>,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let buffers = BufferGauge::default();
        let places = [config.requests_max, config.bodies_max, CHANGES_WAITING_MAX];
        let [requests, bodies, watchers] = places.map(|places| Arc::new(Semaphore::new(places)));
        let portions = CallerPortions {
            requests: Shared::of(&requests, config.requests_max),
            bodies: Shared::of(&bodies, config.bodies_max),
            watchers: Shared::of(&watchers, CHANGES_WAITING_MAX),
        };
        Arc::new(Self {
            uploads: UploadMemory::new(config.ledger(), deps.clock.clone(), buffers.clone(), aside),
            downloads: DownloadMemory::new(config.download_budget_bytes, buffers.clone()),
            archives: ArchiveMemory::default(),
            answers: AnswerMemory::new(buffers.clone()),
            coding: Coding::new(&config, buffers.clone()),
            secrets: Secrets::new(config.masters.clone(), deps.clock.clone()),
            writer: Writer::new(deps.master.clone(), deps.volumes.clone(), deps.random.clone()),
            buffers,
            meters: Meters::new(),
            heads: BufferGauge::default(),
            requests,
            bodies,
            watchers,
            portions,
            callers: Callers::default(),
            weights: Weights::new(&config),
            checks: Checks::default(),
            changing: Turns::default(),
            passwords: Passwords::default(),
            tokens: Tokens::new(&deps.key),
            issuers: Issuers::new(&config.oidc, &deps.clock),
            seals: deps.key.seals("secrets of keys"),
            boundaries: Arc::new(Boundaries::new(&deps.key.derive("boundaries of chunks"))),
            readiness: tokio::sync::Mutex::new(None),
            stopping,
            tasks: TaskTracker::new(),
            config,
            deps,
        })
    }

    /// Takes a concurrency permit without waiting.
    ///
    /// # Errors
    /// Returns `overloaded` if none is free.
    pub(crate) fn enter(places: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Failure> {
        Arc::clone(places)
            .try_acquire_owned()
            .map_err(|_| Failure::new(ErrorCode::Overloaded, "too many requests are in work: try again"))
    }

    /// Whether shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Returns the rate limits and framing rules for a request body in this HTTP version.
    pub(crate) fn body_rules(&self, version: http::Version) -> BodyRules {
        let end = if version == http::Version::HTTP_2 { EndMark::Flag } else { EndMark::Given };
        let (rate, pressure) = (self.config.rate(), self.config.pressure());
        let stopping = self.stopping.clone();
        BodyRules { rate, pressure, end, stopping, stopping_patience: STOPPING_PATIENCE }
    }

    /// Parses the bearer token and verifies what the gateway can. The filer does the rest on each call.
    pub(crate) async fn authenticate(&self, headers: &HeaderMap) -> Result<Authenticated, Failure> {
        let clock = self.deps.clock.as_ref();
        Authenticated::from_headers(headers, (&self.tokens, &self.issuers), clock).await
    }

    /// Verifies the caller's token with the filer. For requests that would otherwise make no filer call.
    pub(crate) async fn whoami(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.whoami(token(caller)).await
    }

    /// Requires a cluster administrator, and returns the caller's identity.
    pub(crate) async fn administrator(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        let who = self.deps.filer.administrator(token(caller), "").await.map_err(who_may_ask)?;
        if who.principal.administrator {
            return Ok(who);
        }
        Err(Failure::new(ErrorCode::Forbidden, "only the cluster's administrator may see this"))
    }

    /// Requires a tenant manager or a cluster administrator, and returns the caller's identity.
    pub(crate) async fn manager(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.manager(token(caller)).await.map_err(who_may_ask)
    }
}

/// Explains that authorisation failed because the filer is unreachable.
fn who_may_ask(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::Unavailable | ErrorCode::NotLeader | ErrorCode::DeadlineExceeded => {
            let text = format!("the filer, which knows who may ask, does not answer: {}", failure.message);
            Failure::new(failure.code, text)
        }
        _ => failure,
    }
}

/// Converts the caller to the form used in internal calls.
pub(crate) fn token(caller: &Authenticated) -> Caller {
    Caller { token_hash: caller.token_hash(), tree: caller.tree() }
}
