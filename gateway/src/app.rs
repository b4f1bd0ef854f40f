//! State shared by all requests of a gateway.

use std::sync::Arc;
use std::time::Duration;

use hay_client::Writer;
use hay_client::filer::s3::ANONYMOUS;
use hay_client::filer::{Caller, MetadataQuery, MetadataReply, SignIn, SignedIn, TokenHash, Whoami};
use hay_common::encryption::{Encryption, RequiredEncryption};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, KIB};
use hay_fair::FairPool;
use hay_jobs::JobBoard;
use hay_proto::rpc::secrets::SecretCipher;
use http::HeaderMap;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::AdmissionControl;
use crate::auth::{Authenticated, bearer_token};
use crate::chunk_codec::ChunkCodec;
use crate::config::{GatewayConfig, GatewayDeps};
use crate::download::cache::ReadCache;
use crate::download::cold::ColdReads;
use crate::download::weights::Weights;
use crate::encryption::Secrets;
use crate::ingest::body::{BodyReader, BodyRules, ByteStream, EndDetection, SHUTDOWN_STALL_TIMEOUT};
use crate::ingest::boundaries::{BoundaryFinder, GearTable};
use crate::ingest::chunk::Chunker;
use crate::limits::HTTP2_BACKLOG_BYTES;
use crate::memory::archives::ArchiveMemory;
use crate::memory::downloads::DownloadMemory;
use crate::memory::gauge::BufferGauge;
use crate::memory::responses::ResponseMemory;
use crate::memory::spill::SpillDir;
use crate::memory::uploads::UploadMemory;
use crate::meters::Meters;
use crate::oidc::{Issuers, Sso, Verified};
use crate::passwords::Passwords;
use crate::path_locks::PathLocks;
use crate::presigned::{AuditedDownloads, UrlSigner};
use crate::resumable::rereads::Rereads;
use crate::s3::{HashWorkers, SecretCache, SessionKeys};
use crate::space::SpaceMeter;
use crate::tenant_cache::TenantCache;
use crate::tokens::Tokens;

/// The time of a readiness check, and a (role, reason) pair for each role that was not ready.
pub(crate) type Readiness = (Duration, Vec<(String, String)>);

/// The components and memory budgets of one gateway.
pub(crate) struct App {
    pub(crate) config: GatewayConfig,
    pub(crate) deps: GatewayDeps,
    /// Appends chunks to volumes, using the clients in `deps`.
    pub(crate) writer: Writer,
    pub(crate) uploads: UploadMemory,
    pub(crate) downloads: DownloadMemory,
    pub(crate) read_cache: Option<ReadCache>,
    pub(crate) cold_reads: ColdReads,
    pub(crate) archives: ArchiveMemory,
    pub(crate) response_memory: ResponseMemory,
    pub(crate) chunk_codec: Arc<ChunkCodec>,
    /// Secrets for content encryption.
    pub(crate) secrets: Secrets,
    /// Keyed table for content-defined chunk boundaries.
    pub(crate) gear_table: Arc<GearTable>,
    pub(crate) buffers: BufferGauge,
    pub(crate) meters: Meters,
    /// Bytes of partially received request headers.
    pub(crate) partial_headers: BufferGauge,
    /// KiB of request data that HTTP/2 connections have received, and handlers have not read.
    pub(crate) http2_backlog: FairPool,
    pub(crate) admission: AdmissionControl,
    pub(crate) tenant_cache: TenantCache,
    /// How much each tenant's reads count towards promoting a content to a faster tier.
    pub(crate) weights: Weights,
    /// Resumable uploads that are being reread, to verify a digest or to rechunk them.
    pub(crate) rereads: Rereads,
    /// Per-file locks for PATCH.
    pub(crate) patch_locks: PathLocks,
    pub(crate) passwords: Passwords,
    /// Issues and verifies temporary tokens.
    pub(crate) tokens: Tokens,
    pub(crate) url_signer: UrlSigner,
    pub(crate) audited_downloads: AuditedDownloads,
    /// Verifies tokens from external issuers.
    pub(crate) issuers: Issuers,
    pub(crate) sso: Option<Sso>,
    /// Encrypts API key secrets for storage in the filer.
    pub(crate) key_secret_cipher: SecretCipher,
    /// The secrets with which S3 requests are signed.
    pub(crate) s3_secrets: SecretCache,
    pub(crate) s3_sessions: SessionKeys,
    pub(crate) s3_hash_workers: HashWorkers,
    /// The cached result of the last readiness check.
    pub(crate) readiness: tokio::sync::Mutex<Option<Readiness>>,
    pub(crate) space: SpaceMeter,
    pub(crate) jobs: JobBoard,
    /// Cancelled when shutdown begins.
    pub(crate) stopping: CancellationToken,
    /// Connection and upload tasks, which shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

impl App {
    pub(crate) fn new(
        config: GatewayConfig,
        deps: GatewayDeps,
        spill: Option<SpillDir>,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let buffers = BufferGauge::default();
        let (clock, backlog_kib) = (&deps.clock, HTTP2_BACKLOG_BYTES / KIB);
        Arc::new(Self {
            uploads: UploadMemory::new(config.ledger(), deps.clock.clone(), buffers.clone(), spill),
            downloads: DownloadMemory::new(config.download_budget_bytes, buffers.clone(), clock),
            read_cache: ReadCache::new(config.read_cache_bytes),
            cold_reads: ColdReads::new(clock.clone()),
            archives: ArchiveMemory::new(clock),
            response_memory: ResponseMemory::new(config.response_budget_bytes, buffers.clone(), clock),
            chunk_codec: ChunkCodec::new(&config, buffers.clone(), clock),
            secrets: Secrets::new(config.master_keys.clone(), deps.clock.clone()),
            writer: Writer::new(deps.master.clone(), deps.volumes.clone(), deps.random.clone()),
            buffers,
            meters: Meters::new(),
            partial_headers: BufferGauge::default(),
            http2_backlog: FairPool::elastic(backlog_kib, backlog_kib, clock.clone()),
            admission: AdmissionControl::new(&config, &deps),
            tenant_cache: TenantCache::default(),
            weights: Weights::new(&config),
            rereads: Rereads::new(clock.clone()),
            patch_locks: PathLocks::default(),
            passwords: Passwords::new(clock),
            tokens: Tokens::new(&deps.key),
            url_signer: UrlSigner::new(&deps.key),
            audited_downloads: AuditedDownloads::default(),
            issuers: Issuers::new(&config.oidc, &deps.clock),
            sso: Sso::new(&config.oidc, &deps.key, &deps.clock, &deps.random),
            key_secret_cipher: deps.key.access_key_cipher(),
            // This key derivation label must never change.
            gear_table: Arc::new(GearTable::new(&deps.key.seeds().original().derive("boundaries of chunks"))),
            s3_secrets: SecretCache::default(),
            s3_sessions: SessionKeys::new(&deps.key),
            s3_hash_workers: HashWorkers::default(),
            readiness: tokio::sync::Mutex::new(None),
            space: SpaceMeter::default(),
            jobs: JobBoard::new(deps.clock.clone()),
            stopping,
            tasks: TaskTracker::new(),
            config,
            deps,
        })
    }

    /// Returns the content-defined chunker for a destination with this encryption. Under `tenant` encryption,
    /// the boundaries derive from the tenant's own secret.
    ///
    /// # Errors
    /// Returns `key_unavailable` if that secret cannot be unwrapped.
    pub(crate) async fn boundary_finder(
        &self,
        required: Option<&RequiredEncryption>,
    ) -> Result<BoundaryFinder, Failure> {
        let gear_table = match required.filter(|required| required.encryption == Encryption::Tenant) {
            Some(required) => {
                Arc::new(GearTable::new(&self.secrets.unwrap_cached(&required.key).await?.boundary_key()))
            }
            None => Arc::clone(&self.gear_table),
        };
        Ok(BoundaryFinder::new(gear_table))
    }

    /// Whether shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Starts receiving the body of a native request.
    pub(crate) fn receive<B: ByteStream>(&self, body: B, version: http::Version) -> Chunker<B> {
        let length = body.size_hint().exact();
        let reader = BodyReader::new(body, length, self.body_rules(version), self.deps.clock.clone());
        Chunker::new(reader, self.uploads.clone(), CHUNK_BYTES_MAX)
    }

    /// Returns the rate limits and framing rules for a request body in this HTTP version.
    pub(crate) fn body_rules(&self, version: http::Version) -> BodyRules {
        let end = if version == http::Version::HTTP_2 {
            EndDetection::EndStreamFlag
        } else {
            EndDetection::Framing
        };
        let (rate, pressure) = (self.config.rate(), self.config.pressure());
        let stopping = self.stopping.clone();
        BodyRules { rate, pressure, end, stopping, shutdown_stall_timeout: SHUTDOWN_STALL_TIMEOUT }
    }

    /// Parses the bearer token and verifies what the gateway can. The filer does the rest on each call.
    pub(crate) async fn authenticate(&self, headers: &HeaderMap) -> Result<Authenticated, Failure> {
        if self.issuers.has_rules()
            && let Some(token) = self.issuers.read(bearer_token(headers)?).await?
        {
            // Boxed, so that it does not enlarge the future of every request.
            return Box::pin(self.apply_rules(token)).await;
        }
        let clock = self.deps.clock.as_ref();
        Authenticated::from_headers(headers, &self.tokens, &self.issuers, clock).await
    }

    /// Rules come before mapped identities, or a tenant's manager could claim the subjects of another's rule.
    async fn apply_rules(&self, token: Verified) -> Result<Authenticated, Failure> {
        let token_hash = match self.issuers.match_rule(&token, None)? {
            None => token.identity.token_hash(),
            rule => self.sign_in(SignIn { identity: token.identity, rule }).await?.token.0,
        };
        Ok(Authenticated::from_identity(token_hash, token.expires_ms))
    }

    /// Returns the user of a verified identity.
    pub(crate) async fn sign_in(&self, request: SignIn) -> Result<SignedIn, Failure> {
        // The request has not been admitted yet.
        let _permit = self.admission.request_permit().await?;
        match self.deps.filer.query(Caller::from(&ANONYMOUS), &MetadataQuery::SignIn(request)).await? {
            MetadataReply::SignIn(user) => Ok(user),
            _ => Err(Failure::new(ErrorCode::Internal, "the filer's reply has an unexpected type")),
        }
    }

    /// Fails with `unauthenticated` if the caller holds a public link that was revoked.
    pub(crate) async fn check_public_link(&self, caller: &Authenticated) -> Result<(), Failure> {
        let Some((id, expires_ms)) = caller.public_link().zip(caller.expires_ms()) else { return Ok(()) };
        // Boxed, so that it does not enlarge the future of every write.
        Box::pin(async move {
            let query = MetadataQuery::CheckPublicLink { id, expires_ms };
            self.deps.filer.query(token(caller), &query).await.map(drop)
        })
        .await
    }

    /// Verifies the caller's token with the filer. For requests that would otherwise make no filer call.
    pub(crate) async fn whoami(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.whoami(token(caller)).await
    }

    /// Requires a cluster administrator, and returns the caller's identity.
    pub(crate) async fn administrator(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        let identity =
            self.deps.filer.administrator(token(caller), "").await.map_err(explain_filer_outage)?;
        if identity.principal.administrator {
            return Ok(identity);
        }
        Err(Failure::new(ErrorCode::Forbidden, "this request requires a cluster administrator"))
    }

    /// Requires a tenant manager or a cluster administrator, and returns the caller's identity.
    pub(crate) async fn manager(&self, caller: &Authenticated) -> Result<Whoami, Failure> {
        self.deps.filer.manager(token(caller)).await.map_err(explain_filer_outage)
    }
}

/// Explains that authorisation failed because the filer is unreachable.
fn explain_filer_outage(failure: Failure) -> Failure {
    match failure.code {
        ErrorCode::Unavailable | ErrorCode::NotLeader | ErrorCode::DeadlineExceeded => {
            let text = format!(
                "cannot authorise the request because the filer does not answer: {}",
                failure.message
            );
            Failure::new(failure.code, text)
        }
        _ => failure,
    }
}

/// Returns the credentials for a filer call: the caller's token hash and the tree that it operates on.
pub(crate) fn token(caller: &Authenticated) -> Caller {
    Caller { token: TokenHash(caller.token_hash()), tree: caller.tree(), connection: caller.connection() }
}
