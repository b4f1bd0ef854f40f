//! Gateway configuration. The defaults come from `hay_common::limits`; tests use smaller values.

pub(crate) mod backups;
pub(crate) mod cors;
pub(crate) mod proxies;

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::{FilerClient, MasterClient, VolumeClient};
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::limits::{
    CHUNK_BUDGET_BYTES, CHUNK_BUDGET_SMALL_PERCENT, CHUNK_BYTES_MAX, DOWNLOAD_BUDGET_BYTES,
    FREE_SPACE_RESERVE_BYTES, HTTP_CONNECTIONS_MAX, HTTP_HEADER_TIMEOUT, HTTP_REQUESTS_MAX,
};
use hay_common::random::SharedRandom;
use hay_common::resources::MemoryLimit;
use hay_rpc::credential::ClusterKey;
use hay_tls::ReloadingCertificate;

use crate::admission::Capacities;
use crate::encryption::MasterKeys;
use crate::identity::oidc::OidcConfig;
use crate::identity::root_key::RootKey;
use crate::limits::{
    BODY_BYTES_PER_S_MIN, BODY_EVICT_AFTER_IDLE, BODY_MEMORY_TIMEOUT, BODY_PRESSURE_BYTES_PER_S,
    BODY_PRESSURE_WINDOW, BODY_RATE_WINDOW, BODY_SPILL_AFTER_IDLE, CHUNK_BUDGET_CODEC_PERCENT,
    CHUNK_BUDGET_GROWING_PERCENT, FRAGMENT_CACHE_PERCENT, HTTP_IDLE_TIMEOUT, HTTP_TRANSFERS_MAX,
    RESPONSE_BUDGET_BYTES, SHUTDOWN_GRACE, SLOW_REQUEST, SMALL_BODY_BYTES_MAX, SPILL_BYTES_MAX,
    SPILL_PREFERRED_BYTES_MIN, SPILL_RETRY_PAUSE, SPILL_STUCK_AFTER, SPILL_WRITES_MAX,
};
use crate::memory::ledger::{LedgerLimits, SpillLimits};
use crate::memory::rate::RateLimits;
use backups::BackupSchedule;
use cors::CorsOrigin;
use proxies::TrustedProxy;

/// Operator settings.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// Whether `/metrics` is served without a token.
    pub metrics_open: bool,
    /// The certificate for HTTPS, which the gateway reloads. With `None`, it serves plain HTTP.
    pub certificate: Option<Arc<ReloadingCertificate>>,
    /// Whether S3 requests from other machines may carry secrets over plain HTTP.
    pub allow_plain_http: bool,
    /// Whether the credentials of administrators and provisioners are refused.
    pub refuse_privileged: bool,
    /// Origins whose pages may call the native API. If it is empty, no CORS headers are sent.
    pub cors_origins: Vec<CorsOrigin>,
    /// The proxies whose headers give a client's address and scheme.
    pub trusted_proxies: Vec<TrustedProxy>,
    /// External issuers whose tokens are accepted.
    pub oidc: OidcConfig,
    /// Requests that one tenant may have in progress on an idle gateway, apart from transfers.
    pub requests_max: usize,
    /// Maximum connections. A further connection evicts an idle one, or waits if all are busy.
    pub connections_max: usize,
    /// Memory budget for upload chunks, in bytes.
    pub chunk_budget_bytes: usize,
    /// Whether chunks are compressed when that saves space. Compressed chunks are readable either way.
    pub compress: bool,
    /// Master keys that wrap the encryption secrets. Without them, this gateway cannot store or read
    /// encrypted contents.
    pub master_keys: Option<Arc<dyn MasterKeys>>,
    /// Names of master keys that are permanently lost, and therefore not reported as unusable.
    pub lost_master_keys: Vec<String>,
    /// Directory to which partial chunks spill under memory pressure. It is created if missing, and leftover
    /// spill files (named `aside-N`) are removed. It must be owned by the server's user and must not be a
    /// symbolic link. Avoid a tmpfs, where up to `spill_bytes_max` would still occupy memory. With `None`,
    /// slow bodies are evicted instead of spilled.
    pub spill_dir: Option<PathBuf>,
    /// Maximum bytes spilled to disk.
    pub spill_bytes_max: usize,
    /// Free disk space that spilling must leave for stored data, in bytes.
    pub free_space_reserve_bytes: u64,
    /// Memory budget for download read-ahead, in bytes.
    pub download_budget_bytes: usize,
    /// Size of the cache of needles that are read repeatedly, in bytes. 0 disables it.
    pub read_cache_bytes: usize,
    /// Memory budget for large responses that are built in memory, in bytes.
    pub response_budget_bytes: usize,
    /// Minimum rate of a request body, in bytes per second. Slower bodies are evicted.
    pub body_bytes_per_s_min: u64,
    /// The span of waiting time over which that rate is measured.
    pub body_rate_window: Duration,
    /// Uploads, streamed responses and long polls that one tenant may have in progress on an idle gateway.
    pub transfers_max: usize,
    /// Deadline for the headers of a connection's first request. Later ones have `idle_timeout`.
    pub header_timeout: Duration,
    /// Time after which an idle connection is closed.
    pub idle_timeout: Duration,
    /// How long shutdown waits for requests in flight.
    pub shutdown_grace: Duration,
    /// How many times each read by a tenant counts towards promoting the content to a faster tier, by tenant
    /// name or ID.
    pub tenant_weights: Vec<(String, u32)>,
    /// The weight of tenants that `tenant_weights` does not list.
    pub default_weight: u32,
    /// Whether a weight that is stored with a tenant overrides these.
    pub uses_stored_weights: bool,
    /// When to store metadata backups in the volumes. With `None`, this gateway takes none by itself.
    pub backups: Option<BackupSchedule>,
    /// Settings of the S3 API.
    pub s3: S3Config,
    /// Whether native writes compute an MD5, for S3 clients. A gateway that serves S3 turns this on.
    pub computes_md5: bool,
    /// Which requests are logged and traced.
    pub records: RecordConfig,
}

/// Which requests are logged and traced.
#[derive(Debug, Clone)]
pub struct RecordConfig {
    /// The file that gets the record of every request, or `-` for the standard output.
    pub access_log: Option<PathBuf>,
    /// The duration from which a request is logged as slow.
    pub slow_after: Duration,
    /// The share of requests that are traced, if the process exports traces.
    pub trace_ratio: f64,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            metrics_open: false,
            certificate: None,
            allow_plain_http: false,
            refuse_privileged: false,
            cors_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            oidc: OidcConfig::default(),
            requests_max: HTTP_REQUESTS_MAX,
            connections_max: HTTP_CONNECTIONS_MAX,
            chunk_budget_bytes: CHUNK_BUDGET_BYTES,
            compress: true,
            master_keys: None,
            lost_master_keys: Vec::new(),
            spill_dir: None,
            spill_bytes_max: SPILL_BYTES_MAX,
            free_space_reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            download_budget_bytes: DOWNLOAD_BUDGET_BYTES,
            read_cache_bytes: 0,
            response_budget_bytes: RESPONSE_BUDGET_BYTES,
            body_bytes_per_s_min: BODY_BYTES_PER_S_MIN,
            body_rate_window: BODY_RATE_WINDOW,
            transfers_max: HTTP_TRANSFERS_MAX,
            header_timeout: HTTP_HEADER_TIMEOUT,
            idle_timeout: HTTP_IDLE_TIMEOUT,
            shutdown_grace: SHUTDOWN_GRACE,
            tenant_weights: Vec::new(),
            default_weight: 1,
            uses_stored_weights: true,
            backups: None,
            s3: S3Config::default(),
            computes_md5: false,
            records: RecordConfig { access_log: None, slow_after: SLOW_REQUEST, trace_ratio: 0.0 },
        }
    }
}

impl GatewayConfig {
    /// The defaults, with memory budgets that fit `memory`.
    pub fn within(memory: MemoryLimit) -> Self {
        Self {
            chunk_budget_bytes: memory.scale(CHUNK_BUDGET_BYTES),
            download_budget_bytes: memory.scale(DOWNLOAD_BUDGET_BYTES),
            response_budget_bytes: memory.scale(RESPONSE_BUDGET_BYTES),
            transfers_max: memory.scale(HTTP_TRANSFERS_MAX),
            ..Self::default()
        }
    }

    pub(crate) fn capacities(&self) -> Capacities {
        Capacities {
            requests: self.requests_max,
            transfers: self.transfers_max,
            connections: self.connections_max,
        }
    }

    pub(crate) fn rate(&self) -> RateLimits {
        RateLimits { bytes_per_s_min: self.body_bytes_per_s_min, window: self.body_rate_window }
    }

    pub(crate) fn pressure(&self) -> RateLimits {
        RateLimits {
            bytes_per_s_min: BODY_PRESSURE_BYTES_PER_S,
            window: BODY_PRESSURE_WINDOW.min(self.body_rate_window),
        }
    }

    /// Budget for compression and encryption output, in bytes.
    pub(crate) fn codec_output_bytes(&self) -> usize {
        if self.compress || self.master_keys.is_some() {
            self.percent_of_budget(CHUNK_BUDGET_CODEC_PERCENT)
        } else {
            0
        }
    }

    pub(crate) fn fragment_cache_bytes(&self) -> usize {
        self.percent_of_budget(FRAGMENT_CACHE_PERCENT)
    }

    fn percent_of_budget(&self, percent: usize) -> usize {
        self.chunk_budget_bytes / 100 * percent
    }

    pub(crate) fn ledger(&self) -> LedgerLimits {
        let small_bytes = self.percent_of_budget(CHUNK_BUDGET_SMALL_PERCENT);
        let growing_bytes = self.percent_of_budget(CHUNK_BUDGET_GROWING_PERCENT);
        let reserved = small_bytes + growing_bytes + self.codec_output_bytes();
        let slots = self.chunk_budget_bytes.saturating_sub(reserved) / CHUNK_BYTES_MAX;
        LedgerLimits {
            small_bytes,
            small_buffer_max: SMALL_BODY_BYTES_MAX,
            growing_bytes,
            // Without a slot, partial chunks could deadlock.
            slots: slots.max(1),
            spill_after_idle: BODY_SPILL_AFTER_IDLE,
            evict_after_idle: BODY_EVICT_AFTER_IDLE.min(self.body_rate_window),
            wait_max: BODY_MEMORY_TIMEOUT,
            spill: SpillLimits {
                bytes: self.spill_bytes_max,
                concurrency: SPILL_WRITES_MAX,
                preferred_min: SPILL_PREFERRED_BYTES_MIN,
                buffer_max: CHUNK_BYTES_MAX,
                pause: SPILL_RETRY_PAUSE,
                stuck_after: SPILL_STUCK_AFTER,
            },
        }
    }
}

/// Readiness check of one role. The error is the reason why it is not ready.
pub type ReadyCheck = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;

/// Renders the installed recorder's metrics in the Prometheus text format.
pub type RenderMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// A gateway's dependencies.
#[derive(Clone)]
pub struct GatewayDeps {
    /// Client for metadata: paths, permissions and references.
    pub filer: FilerClient,
    /// Client for write leases and volume locations.
    pub master: MasterClient,
    /// Client for reading and appending needles.
    pub volumes: VolumeClient,
    /// The disk to which request bodies spill.
    pub disk: SharedDisk,
    /// Source of wall-clock and monotonic time.
    pub clock: SharedClock,
    /// Source of cookies, IDs and request IDs.
    pub random: SharedRandom,
    /// The cluster key, used to issue tokens and encrypt API key secrets.
    pub key: Arc<ClusterKey>,
    /// Renders `/metrics`. Its recorder must be installed before the gateway starts.
    pub metrics: RenderMetrics,
    /// Further (role, check) pairs for `/readyz`, besides the filer and the master.
    pub ready: Vec<(String, ReadyCheck)>,
}

/// Operator settings of the S3 API.
#[derive(Debug, Clone, Default)]
pub struct S3Config {
    /// Lower-case domains below which a host name selects a bucket.
    pub domains: Vec<String>,
    /// Whether bucket policies and ACLs can admit unsigned requests.
    pub allow_anonymous: bool,
    /// How long a copy or completion may take before its response begins. `None` selects the default.
    pub keep_alive_after: Option<std::time::Duration>,
    /// The endpoint for the console and for the `Location` of uploads, where a proxy or port mapping hides `port`.
    pub public_url: Option<String>,
    /// The listening port. The gateway sets it when it starts.
    pub port: Option<u16>,
    /// Set in the drop-in mode for MinIO, in which ACLs are accepted and not stored.
    pub drop_in: Option<DropInConfig>,
    /// MinIO's root credentials, in the drop-in mode.
    pub root_key: Option<RootKey>,
}

impl S3Config {
    /// Turns a key that a request names into the one that is authorised and stored.
    pub(crate) fn normalize_key(&self, key: &mut String) {
        if self.drop_in.is_some() {
            hay_s3::minio::trim_key(key);
        }
    }
}

/// Settings of the drop-in mode for MinIO.
#[derive(Debug, Clone)]
pub struct DropInConfig {
    /// The origins that may use a bucket without CORS rules. `*` and `?` are wildcards.
    pub cors_origins: Vec<String>,
}
