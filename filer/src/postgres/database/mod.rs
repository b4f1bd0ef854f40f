//! A filer's handle on the database. It queues and retries commands, and runs queries.

pub(crate) mod buckets;
pub(crate) mod failover;
pub(crate) mod lease;
pub(crate) mod lookups;
pub(crate) mod poll;
pub(crate) mod prediction;
pub(crate) mod scheduling;
pub(crate) mod shared_content;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId, TenantId};
use hay_common::limits::PROPOSAL_TIMEOUT;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_fair::FairPool;
use hay_metadata::conversion::ConversionStep;
use hay_namespace::command::{
    Action, ClientCommand, CrossTenantRead, LossChange, Op, Proposal, Reply, TokenHash, client_command,
};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{STATE_VERSION, TokenRow};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};

use super::access::fence;
use super::access::fence::{Fence, LeaseStatus};
use super::access::locks::{ContendedTenants, Isolation, LockMode, UNLOCK, reader_lock};
use super::access::rows::{TransactionRows, run_statement};
use super::commands::proposal::TenantProposal;
use super::commands::queues::{QueuedCommand, Queues};
use super::commands::transaction::{Replies, Transaction};
use super::connect::{Address, Object, Pool, with_connection};
use super::distributed::{Commands, Distributed};
use super::error::OpenError;
use super::failure::{RETRY, TransactionError, rerun_reply};
use super::{distributed, migrations};
use crate::fair_queue::FairQueue;
use crate::limits::{
    DISTRIBUTED_COMMANDS_MAX, DISTRIBUTED_TENANT_COMMANDS_MAX, POSTGRES_CLIENT_READS_MAX,
    POSTGRES_COMMANDS_MAX, POSTGRES_CONFLICTS_MAX, POSTGRES_FULL_REPORT_PERIOD, POSTGRES_LOOKUPS_MAX,
    POSTGRES_READS_MAX,
};
use crate::row_watch::RowWatches;
use crate::store::to_failure;
use buckets::KnownBuckets;
use failover::{FailoverGuard, OnLostCommits};
use lookups::Lookups;
use prediction::KnownTokens;
use scheduling::fair_queue;

/// Conflicts after which a transaction runs exclusively, where it cannot conflict again.
pub(crate) const EXCLUSIVE_AFTER_CONFLICTS: u32 = 4;

/// Attempts per query, each on a different connection.
pub(crate) const QUERY_ATTEMPTS_MAX: u32 = 3;

/// The metadata in a database that several filers may share.
pub(crate) struct Postgres {
    /// Its connections must pass `failover` before they are used.
    pub(super) pool: Pool,
    pub failover: Arc<FailoverGuard>,
    /// Set in the distributed mode.
    pub(super) distributed: Option<Arc<Distributed>>,
    runtime: Handle,
    isolation: Isolation,
    clock: SharedClock,
    random: SharedRandom,
    reads: Arc<Semaphore>,
    /// Clients' read transactions pass this before they take one of `reads`.
    pub client_reads: Arc<FairQueue>,
    pub(super) writes: Semaphore,
    tenant_queues: Queues,
    background_queue: Queues,
    /// Has a connection of its own, so that revocations and new sessions do not queue behind other writes.
    exclusive_queue: Queues,
    lookups: Lookups,
    known_tokens: KnownTokens,
    known_buckets: KnownBuckets,
    /// This filer's id among those that share the database.
    filer_id: i64,
    address: String,
    pub(super) term: watch::Sender<Option<u64>>,
    lease_status: Arc<Mutex<LeaseStatus>>,
    /// When the database last refused a transaction for lack of space, and its message.
    last_full: Mutex<Option<(Duration, String)>>,
    /// True if the metadata was moved to a filer's directory, so the database is stale.
    is_inactive: AtomicBool,
    /// Rows that this filer's clients are watching. See [`Postgres::poll_watched_rows`].
    watches: RowWatches,
    supported_version: AtomicU8,
}

impl Postgres {
    /// Opens the metadata of `cluster` in `database`, creating or migrating the tables. `address` is this
    /// filer's advertised address.
    pub async fn open(
        database: &Address,
        cluster: ClusterId,
        durability: Durability,
        address: &str,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Arc<Self>, OpenError> {
        let client = database.connect().await?;
        let mut is_citus = false;
        if database.is_distributed() {
            distributed::open::prepare(&client).await?;
        } else {
            is_citus = migrations::is_citus(&client).await?;
            migrations::migrate(&client, cluster, is_citus).await?;
        }
        drop(client);
        let postgres = Self::with_pool(database, durability, address, Isolation { is_citus }, clock, random)?;
        if let Some(distributed) = &postgres.distributed {
            distributed.blocking(move |database| database.claim_active(cluster)).await??;
        }
        Ok(postgres)
    }

    /// From now on, uses no connection before it has checked that the database has all known commits.
    pub async fn guard_against_failovers(&self, policy: OnLostCommits) -> Result<(), OpenError> {
        Ok(self.failover.enable(policy, &self.pool).await?)
    }

    /// Whether the metadata is in the distributed mode's table.
    pub fn is_distributed(&self) -> bool {
        self.distributed.is_some()
    }

    pub(crate) fn with_pool(
        database: &Address,
        durability: Durability,
        address: &str,
        isolation: Isolation,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Arc<Self>, OpenError> {
        let pool = database.pool(durability).map_err(|error| OpenError::Database(error.to_string()))?;
        // Limited to 52 bits, like a Raft member id, so that it is exact as a JSON number.
        let filer_id = i64::try_from(random.u64() >> 12).unwrap_or(1);
        let is_distributed = database.is_distributed();
        let writes_max = database.writes_max();
        let tenant_queues = match is_distributed {
            true => {
                Queues::new(writes_max, DISTRIBUTED_COMMANDS_MAX).growing_to(DISTRIBUTED_TENANT_COMMANDS_MAX)
            }
            false => Queues::new(writes_max, POSTGRES_COMMANDS_MAX),
        };
        let lease_status = Arc::default();
        let client_reads = FairPool::strict(POSTGRES_CLIENT_READS_MAX, clock.clone());
        let lookups = FairPool::strict(POSTGRES_LOOKUPS_MAX, clock.clone());
        Ok(Arc::new(Self {
            distributed: is_distributed
                .then(|| Distributed::new(pool.clone(), filer_id, clock.clone(), random.clone())),
            pool,
            failover: FailoverGuard::new(filer_id, address, clock.clone()),
            runtime: Handle::current(),
            isolation,
            reads: Arc::new(Semaphore::new(POSTGRES_READS_MAX)),
            client_reads: Arc::new(fair_queue("queries", client_reads, &lease_status, &clock)),
            writes: Semaphore::new(database.writes_max()),
            tenant_queues,
            background_queue: Queues::new(1, 1),
            exclusive_queue: Queues::new(1, 1),
            lookups: Lookups::new(fair_queue("lookups", lookups, &lease_status, &clock)),
            known_tokens: KnownTokens::default(),
            known_buckets: KnownBuckets::default(),
            filer_id,
            address: address.to_owned(),
            term: watch::Sender::new(None),
            lease_status,
            last_full: Mutex::default(),
            is_inactive: AtomicBool::new(false),
            watches: RowWatches::default(),
            supported_version: AtomicU8::new(STATE_VERSION),
            clock,
            random,
        }))
    }

    /// Applies a command durably. Once queued, the command is applied even if the caller stops waiting.
    ///
    /// # Errors
    /// Returns `not_leader` for a background command if this filer does not hold the lease.
    pub async fn propose(self: &Arc<Self>, proposal: Proposal) -> Result<Reply, Failure> {
        let is_client = matches!(proposal.op.inner(), Op::Client(_) | Op::ClientInTree { .. });
        let needs_no_lease = matches!(
            proposal.op.inner(),
            Op::OpenSessions { .. }
                | Op::Bootstrap(_)
                | Op::SignIn { .. }
                | Op::TokenSignIn { .. }
                | Op::RecordLegacyDenials { .. }
                | Op::RecordDenials { .. }
                | Op::RecordKeyUses(_)
                | Op::RecordTraffic(_)
                | Op::RecordRead(_)
                | Op::RecordLinkReads { .. }
                | Op::RecordReads { .. }
                | Op::KeyMaintenance(_)
                | Op::Conversion(_)
                | Op::RefreshHints { .. }
        );
        // Any filer serves `hay fsck --cluster`.
        let is_finding = |change: &LossChange| matches!(change, LossChange::Found { .. });
        let only_reports =
            matches!(&proposal.op, Op::RecordLosses(changes) if changes.iter().all(is_finding));
        let fence = if is_client || needs_no_lease || only_reports {
            None
        } else {
            let text = "another filer holds the background-job lease";
            Some(self.fence().ok_or_else(|| Failure::new(ErrorCode::NotLeader, text))?)
        };
        let tenant = match proposal.op.inner() {
            Op::Client(command) => self.tenant_of(command.token).await?,
            Op::ClientInTree { tree, .. }
            | Op::RecordRead(CrossTenantRead { tree, .. })
            | Op::RecordLinkReads { tree, .. }
            | Op::RecordReads { tree, .. } => Some(*tree),
            // These affect only one tenant, so they need only that tenant's lock.
            Op::MoveEntries { tenant, .. }
            | Op::SweepSaved { tenant, .. }
            | Op::CountQuota { tenant, .. }
            | Op::AdvanceWebhook { tenant, .. }
            | Op::TokenSignIn { tenant, .. }
            | Op::DedupLeaf { tenant, .. }
            | Op::ExpireFeed { tenant, .. }
            | Op::RefreshHints { tenant, .. } => Some(*tenant),
            Op::Lifecycle(expiry) => Some(expiry.tenant),
            Op::Conversion(ConversionStep::Replace { tenant, .. }) => Some(*tenant),
            Op::Conversion(ConversionStep::Encrypted(pending)) => Some(pending.tenant),
            _ => None,
        };
        let lock_mode = self.lock_mode(&proposal, tenant);
        if lock_mode == LockMode::Background && !self.is_distributed() {
            return Box::pin(self.apply_in_steps(proposal, fence)).await;
        }
        let bucket = match client_command(&proposal) {
            Some(ClientCommand { token, action: Action::S3(command), .. }) if command.op.key().is_some() => {
                self.known_bucket(*token, &command.bucket).await
            }
            _ => None,
        };
        self.enqueue(TenantProposal { proposal, tenant, bucket }, lock_mode, fence).await
    }

    async fn enqueue(
        self: &Arc<Self>,
        command: TenantProposal,
        lock_mode: LockMode,
        fence: Option<Fence>,
    ) -> Result<Reply, Failure> {
        let (reply, receiver) = oneshot::channel();
        self.queues(lock_mode).push(lock_mode, QueuedCommand { command, fence, reply })?;
        self.start_workers(lock_mode);
        receiver.await.map_err(|_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down"))?
    }

    fn queues(&self, lock_mode: LockMode) -> &Queues {
        match lock_mode {
            LockMode::Tenant(_) => &self.tenant_queues,
            LockMode::Background => &self.background_queue,
            LockMode::Sessions | LockMode::Exclusive => &self.exclusive_queue,
        }
    }

    /// Starts the workers that are due for the queues that `kind` selects.
    fn start_workers(self: &Arc<Self>, kind: LockMode) {
        for _ in 0..self.queues(kind).claim_workers() {
            tokio::spawn(self.clone().run_worker(kind));
        }
    }

    /// Runs one transaction of queued commands.
    async fn run_worker(self: Arc<Self>, kind: LockMode) {
        // Commands that arrive during this wait join the transaction. The semaphore is never closed.
        let permit = match kind {
            LockMode::Tenant(_) | LockMode::Background => self.writes.acquire().await.ok(),
            LockMode::Sessions | LockMode::Exclusive => None,
        };
        // Tenants share a transaction only if they would otherwise wait for a connection.
        let (taken, waiting) = self.queues(kind).next(self.writes.available_permits() == 0);
        if let (Some(&lock_mode), Some(first)) = (taken.first(), waiting.first()) {
            let fence = first.fence;
            let (commands, replies): (Vec<_>, Vec<_>) =
                waiting.into_iter().map(|w| (w.command, w.reply)).unzip();
            // Send errors are ignored: the caller has stopped waiting.
            match self.apply(commands.into(), lock_mode, fence).await {
                Ok(results) => {
                    results.into_iter().zip(replies).for_each(|(result, reply)| drop(reply.send(result)))
                }
                Err(failure) => replies.into_iter().for_each(|reply| drop(reply.send(Err(failure.clone())))),
            }
        }
        drop(permit);
        self.queues(kind).finish(taken);
        self.start_workers(kind);
    }

    /// Returns the database's message if it has recently refused a transaction for lack of space. Its free space
    /// cannot be queried, and a small transaction may succeed while larger ones fail.
    pub fn storage_full(&self) -> Option<String> {
        let (at, message) = self.last_full.lock().clone()?;
        (self.clock.monotonic().saturating_sub(at) < POSTGRES_FULL_REPORT_PERIOD).then_some(message)
    }

    fn record_if_full(&self, failure: &Failure) {
        if failure.code == ErrorCode::StorageFull {
            *self.last_full.lock() = Some((self.clock.monotonic(), failure.message.clone()));
        }
    }

    /// Applies commands in one transaction, with retries. Retrying is safe: client commands are deduplicated
    /// by sequence number, and background commands continue from the stored state.
    pub(crate) async fn apply(
        self: &Arc<Self>,
        commands: Arc<[TenantProposal]>,
        mut lock_mode: LockMode,
        fence: Option<Fence>,
    ) -> Result<Replies, Failure> {
        if let Some(distributed) = &self.distributed {
            let supported_version = self.supported_version();
            let apply = move |database: &Distributed| {
                database.apply(Commands { items: &commands, fence, supported_version })
            };
            let result = distributed.blocking(apply).await.map_err(TransactionError::into_failure)?;
            return result.inspect_err(|failure| self.record_if_full(failure));
        }
        let (started, mut conflicts, mut attempt) = (self.clock.monotonic(), 0, 0);
        let contended = ContendedTenants::default();
        let mut may_be_applied = false;
        loop {
            let result = self.clone().try_apply(commands.clone(), lock_mode, fence, contended.clone()).await;
            let failed = match result {
                Ok(replies) if may_be_applied => return Ok(replies.into_iter().map(rerun_reply).collect()),
                Ok(replies) => return Ok(replies),
                Err(failed) => failed,
            };
            attempt += 1;
            match &failed {
                TransactionError::Fatal(failure) => {
                    self.record_if_full(failure);
                    return Err(failed.into_failure());
                }
                TransactionError::ReadOnly(_) if may_be_applied => {
                    let text = format!("the command's outcome is unknown: {}", failed.into_failure().message);
                    return Err(Failure::new(ErrorCode::DeadlineExceeded, text));
                }
                TransactionError::ReadOnly(_) => return Err(failed.into_failure()),
                TransactionError::Conflict(reason) => {
                    tracing::debug!(
                        reason,
                        conflicts,
                        mode = lock_mode.name(),
                        "transaction conflicted; retrying"
                    );
                    metrics::counter!("hay_filer_postgres_conflicts_total").increment(1);
                    conflicts += 1;
                    if conflicts >= POSTGRES_CONFLICTS_MAX {
                        return Err(failed.into_failure());
                    }
                    if conflicts >= EXCLUSIVE_AFTER_CONFLICTS {
                        lock_mode = LockMode::Exclusive;
                    }
                }
                TransactionError::DuplicateKey(reason) => {
                    // An exclusive transaction never assumes that a row is new, so a rerun would not help.
                    if lock_mode == LockMode::Exclusive {
                        return Err(failed.into_failure());
                    }
                    tracing::debug!(reason, "retrying transaction exclusively");
                    lock_mode = LockMode::Exclusive;
                    continue;
                }
                TransactionError::Disconnected(reason) => {
                    may_be_applied = true;
                    if self.clock.monotonic().saturating_sub(started) > PROPOSAL_TIMEOUT {
                        let text = format!(
                            "lost the connection to the metadata database, so the command's outcome is unknown: {reason}"
                        );
                        return Err(Failure::new(ErrorCode::DeadlineExceeded, text));
                    }
                }
            }
            tokio::time::sleep(RETRY.pause(attempt, self.random.as_ref()).unwrap_or(RETRY.max_delay)).await;
        }
    }

    pub(crate) async fn try_apply(
        self: Arc<Self>,
        commands: Arc<[TenantProposal]>,
        lock_mode: LockMode,
        fence: Option<Fence>,
        contended: ContendedTenants,
    ) -> Result<Replies, TransactionError> {
        // A task of its own, so that a panic does not end the queue's worker.
        let task = tokio::spawn(async move {
            let connection = self.failover.checkout(&self.pool).await?;
            let transaction = Transaction {
                items: commands,
                runtime: self.runtime.clone(),
                isolation: self.isolation,
                lock_mode,
                contended,
                fence,
                supported_version: self.supported_version(),
                mark: Arc::new(self.failover.marks.reserve(self.clock.wall_ms())),
            };
            transaction.run(connection).await
        });
        task.await?
    }

    /// Waits until everything that was visible before the call is as durable as an acknowledged write,
    /// including on standbys.
    pub async fn wait_durable(self: &Arc<Self>) -> Result<(), Failure> {
        let shutting_down = || Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let postgres = self.clone();
        // Like a command, this holds a write permit and continues if the caller is cancelled, because the
        // database keeps waiting for its standby.
        let task = tokio::spawn(async move {
            let _permit = postgres.writes.acquire().await.map_err(|_| shutting_down())?;
            if postgres.is_distributed() {
                // Even a transaction without commands writes a row.
                return postgres.apply([].into(), LockMode::Exclusive, None).await.map(drop);
            }
            postgres.commit_mark().await.map_err(TransactionError::into_failure)
        });
        task.await.map_err(|_| shutting_down())?
    }

    /// Commits only a mark. Like any write, it waits for the standbys and covers all earlier commits.
    async fn commit_mark(&self) -> Result<(), TransactionError> {
        let connection = self.failover.checkout(&self.pool).await?;
        let mark = self.failover.marks.reserve(self.clock.wall_ms());
        run_statement(&connection, &mark.statement()).await?;
        mark.acknowledge();
        Ok(())
    }

    /// Runs `query` on one snapshot. After a lost connection it may run again on another snapshot.
    pub async fn query<T, Q>(self: &Arc<Self>, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        if self.is_inactive.load(Ordering::Relaxed) {
            return Err(fence::inactive_error());
        }
        let shutting_down = |_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let permit = self.reads.clone().acquire_owned().await.map_err(shutting_down)?;
        let postgres = self.clone();
        let task = hay_blocking::on_thread(move || {
            let _permit = permit;
            postgres.query_blocking(&query)
        });
        task.await.unwrap_or_else(|error| {
            tracing::error!(%error, "metadata query did not finish");
            Err(Failure::new(ErrorCode::Internal, "the metadata query was aborted; see the filer's log"))
        })
    }

    /// Runs `query` on the current thread, which blocks.
    pub(crate) fn query_blocking<T>(
        &self,
        query: &dyn Fn(&dyn Rows) -> Result<T, Refusal>,
    ) -> Result<T, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let outcome = self.try_query(query);
            match outcome {
                Ok(outcome) => return outcome.map_err(to_failure),
                Err(TransactionError::Disconnected(_) | TransactionError::Conflict(_))
                    if attempt < QUERY_ATTEMPTS_MAX => {}
                Err(failed) => return Err(failed.into_failure()),
            }
        }
    }

    fn try_query<T>(
        &self,
        query: &dyn Fn(&dyn Rows) -> Result<T, Refusal>,
    ) -> Result<Result<T, Refusal>, TransactionError> {
        if let Some(distributed) = &self.distributed {
            return distributed.query(query);
        }
        // The wait is a task, because its timer would panic on this thread during a shutdown of the runtime.
        let (failover, pool) = (self.failover.clone(), self.pool.clone());
        let checkout = self.runtime.spawn(async move { failover.checkout(&pool).await });
        let connection = self.runtime.block_on(checkout)??;
        let (begin_sql, end) = match self.isolation.is_citus {
            false => ("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY".to_owned(), "COMMIT"),
            true => (reader_lock(), UNLOCK),
        };
        let (connection, (outcome, has_begun, failed)) = with_connection(connection, |connection| {
            let mut view = TransactionRows::begun_lazily(connection, &self.runtime, begin_sql);
            (query(&view), view.has_begun(), view.into_error())
        });
        // Fail even if the query continued past a failed read, as a batch with one result per item does.
        if let Some(failed) = failed {
            drop(Object::take(connection));
            return Err(failed);
        }
        if let Err(Refusal::Rows(error @ RowsError::Engine(_))) = outcome {
            drop(Object::take(connection));
            return Err(error.into());
        }
        // End the read transaction in the background, so that the caller does not wait for it.
        self.runtime.spawn(async move {
            if has_begun && connection.batch_execute(end).await.is_err() {
                drop(Object::take(connection));
            }
        });
        Ok(outcome)
    }

    /// Returns the token's tenant, or `None` if the token is unknown.
    pub(crate) async fn tenant_of(self: &Arc<Self>, token: TokenHash) -> Result<Option<TenantId>, Failure> {
        Ok(self.token_row(token).await?.map(|row| row.tenant))
    }

    /// Returns the token's row as it was when first read.
    pub async fn token_row(self: &Arc<Self>, token: TokenHash) -> Result<Option<TokenRow>, Failure> {
        if let Some(known) = self.known_tokens.get(&token) {
            return Ok(Some(known));
        }
        let query = move |rows: &dyn Rows| Ok(read::<TokenRow>(rows, &keys::token(&token))?);
        let row = Box::pin(self.lookup(|prediction| _ = prediction.token(token), query)).await?;
        Ok(row.inspect(|row| self.known_tokens.insert(token, *row)))
    }

    /// Returns the highest state-machine version that this filer supports.
    pub(crate) fn supported_version(&self) -> u8 {
        self.supported_version.load(Ordering::Relaxed)
    }

    /// Makes this filer behave like a release that supports state-machine versions up to `version`.
    pub fn set_supported_version(&self, version: u8) {
        self.supported_version.store(version, Ordering::Relaxed);
    }

    /// Returns the rows that this filer's clients are watching.
    pub fn watches(&self) -> &RowWatches {
        &self.watches
    }

    /// Takes all read permits, so that queries block.
    #[cfg(test)]
    pub async fn block_reads(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.reads.clone().acquire_many_owned(POSTGRES_READS_MAX as u32).await.unwrap()
    }

    #[cfg(test)]
    pub fn lookup_slots(&self) -> &FairQueue {
        &self.lookups.slots
    }

    /// Watches this filer's lease term, which is `None` while it does not hold the lease.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        self.term.subscribe()
    }

    /// Returns the latest view of the filers and the lease holder.
    pub fn lease_status(&self) -> LeaseStatus {
        let status = self.lease_status.lock().clone();
        match self.failover.refusal() {
            Some(refusal) => LeaseStatus { problem: Some(refusal), is_read_only: false, ..status },
            None => status,
        }
    }

    /// Returns this filer's id.
    pub fn member(&self) -> MemberId {
        MemberId(self.filer_id.unsigned_abs())
    }
}
