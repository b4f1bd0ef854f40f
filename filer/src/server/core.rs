//! The state of a running filer, and the queries and proposals that involve no feature.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{SessionId, TenantId};
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_common::model::{EntryInfo, LocatedChunk};
use hay_common::random::SharedRandom;
use hay_metadata::leases::WriteOptions;
use hay_metadata::requests::Identify;
use hay_metadata::scope::Scope;
use hay_metadata::status::{MergerStatus, ReconcilerTotals, StorageSizes};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Caller, ClientCommand, Details, Op, Proposal, Reply, TokenHash};
use hay_namespace::limits::SESSION_TTL;
use hay_namespace::query::{self, ClusterTotals, TokenInfo};
use hay_namespace::refusal::Refusal;
use hay_namespace::schema::values::TokenRow;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::backend::Backend;
use super::reader::Reader;
use super::state::activity::ActivityReports;
use super::state::audit::AuditState;
use super::state::backup_export::BackupExport;
use super::state::bucket_sizes::BucketSizes;
use super::state::command_gate::CommandGate;
use super::state::conversion::ConversionLeases;
use super::state::feed_waiters::FeedWaiters;
use super::state::free_space::FreeSpaceReserve;
use super::state::gc_status::GcStatus;
use super::state::hints::HintQueue;
use super::state::losses::LossAudit;
use super::state::offsite::OffsiteState;
use super::state::referrals::Referrals;
use super::state::staging::Staging;
use super::volumes::clients::VolumeClients;
use crate::store::Effort;

/// State shared by the request handlers and the background jobs.
pub(crate) struct Core {
    pub backend: Backend,
    pub reader: Reader,
    pub command_gate: CommandGate,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub reserve: FreeSpaceReserve,
    /// True once this filer has advanced the log time as the current leader.
    pub ticked: AtomicBool,
    /// Wakes the job that releases the chunk references of deleted files.
    pub drain_wakeup: Notify,
    /// Status of the garbage collector.
    pub gc_status: Mutex<GcStatus>,
    /// Status of the deduplication job.
    pub merge_status: Mutex<MergerStatus>,
    /// Totals of the consistency checks between volumes and metadata.
    pub check_totals: Mutex<ReconcilerTotals>,
    /// Wakes the job that moves the rows of pending renames.
    pub rename_wakeup: Notify,
    /// The highest state-machine version that this filer supports.
    pub state_version: u8,
    /// The active state-machine version when it was last read. See [`Core::await_version`].
    pub active_version_cache: watch::Sender<u8>,
    /// Retention of change-feed records.
    pub changes_retention: Duration,
    /// See [`super::FilerConfig::dedup_across_tenants`].
    pub dedup_across_tenants: bool,
    pub audit_state: AuditState,
    pub activity: Arc<ActivityReports>,
    /// Retention of daily usage records.
    pub usage_retention: Duration,
    /// Caught-up change-feed cursors of waiting clients.
    pub feed_waiters: FeedWaiters,
    /// The backup whose export file is on this filer.
    pub backup: Mutex<Option<BackupExport>>,
    /// Wakes the job that exports backups.
    pub backup_wakeup: Notify,
    /// Clients for the volume servers, used by background jobs and checks.
    pub volume_clients: Mutex<VolumeClients>,
    /// Controls whether small contents may be staged.
    pub staging: Staging,
    pub offsite: OffsiteState,
    pub hint_queue: HintQueue,
    pub referrals: Referrals,
    pub conversion_leases: ConversionLeases,
    pub bucket_sizes: BucketSizes,
    pub loss_audit: LossAudit,
}

/// A client command as received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressedCommand {
    pub command: ClientCommand,
    /// The addressed tree, as in [`Caller::tree`].
    pub tree: Option<TenantId>,
    pub details: Details,
    pub options: Option<WriteOptions>,
    /// See [`Caller::is_link`].
    pub is_link: bool,
    pub scope: Option<Scope>,
}

impl AddressedCommand {
    pub fn caller(&self) -> Caller {
        Caller {
            token: self.command.token,
            tree: self.tree,
            connection: self.details.connection,
            options: self.options,
            is_link: self.is_link,
            scope: self.scope,
        }
    }
}

/// The result of a lookup: an entry with its chunks.
pub type Resolved = Result<ResolvedEntry, Failure>;

pub(crate) type ResolvedEntry = (EntryInfo, Vec<LocatedChunk>, Option<TenantId>);

/// The result of one step of background work. See [`Reply::Progress`].
pub(crate) struct StepResult {
    pub done: u64,
    pub more: bool,
}

pub(super) fn unexpected_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the state machine returned a reply of an unexpected type")
}

impl Core {
    /// Applies a command durably.
    pub async fn propose(&self, op: Op) -> Result<Reply, Failure> {
        // A starting filer proposes these before the version is active. Every version has them.
        if !matches!(op, Op::Tick | Op::Bootstrap(_) | Op::ActivateVersion { .. }) {
            self.await_version(self.base_version()).await?;
        }
        self.backend.propose(Proposal { wall_ms: self.clock.wall_ms(), op }).await
    }

    /// Applies a command that does one step of background work.
    pub async fn propose_step(&self, op: Op) -> Result<StepResult, Failure> {
        match self.propose(op).await? {
            Reply::Progress { done, more } => Ok(StepResult { done, more }),
            _ => Err(unexpected_reply()),
        }
    }

    /// Identifies a token's holder. If the request names an action, also requires a role that may take it.
    pub async fn whoami(&self, token: TokenHash, request: &Identify) -> Result<TokenInfo, Failure> {
        self.backend.read_barrier().await?;
        let operation = request.action.as_deref();
        let info = self.reader.identify(token, query::whoami).await;
        let info = info.and_then(|info| require_role(&info.principal, request).map(|()| info));
        let attempt = if operation.is_some() { Attempt::ADMINISTER } else { Attempt::READ };
        self.audit_state.count_denial_in(Caller::from(&token), attempt, operation.unwrap_or_default(), &info);
        info
    }

    /// Opens sessions and returns their remaining lifetime in milliseconds. This may use the free-space
    /// reserve, because a gateway that has just started needs a session to delete files.
    pub async fn open_sessions(&self, sessions: Vec<SessionId>) -> Result<u64, Failure> {
        match self.propose(Op::OpenSessions { sessions }).await? {
            Reply::Sessions(opened) => {
                let opened = opened?;
                let ttl_max = SESSION_TTL.as_millis() as u64;
                Ok(opened.expires_ms.saturating_sub(opened.log_ms).min(ttl_max))
            }
            _ => Err(unexpected_reply()),
        }
    }

    /// Returns totals over all tenants.
    pub async fn totals(&self) -> Result<ClusterTotals, Failure> {
        self.reader.query(Effort::Large, |rows| query::cluster_totals(rows).map_err(Refusal::from)).await
    }

    /// Measures the size of all files before and after deduplication and compression.
    pub async fn storage_sizes(&self) -> Result<StorageSizes, Failure> {
        self.reader.query(Effort::Large, hay_namespace::savings::storage_sizes).await
    }
}

fn require_role(auth: &TokenRow, request: &Identify) -> Result<(), Failure> {
    let is_allowed = request.action.is_none()
        || auth.administrator
        || (request.allow_managers && auth.manages(auth.tenant))
        || (request.allow_provisioners && auth.provisioner);
    if is_allowed {
        return Ok(());
    }
    let others = match (request.allow_managers, request.allow_provisioners) {
        (true, true) => " or a manager of the tenant, or its provisioner",
        (true, false) => " or a manager of the tenant",
        (false, true) => " or a provisioner",
        (false, false) => "",
    };
    Err(Failure::new(
        ErrorCode::Forbidden,
        format!("this operation requires a cluster administrator{others}"),
    ))
}

/// Rejects a batch with too many items.
pub(crate) fn check_batch_size(items: usize) -> Result<(), Failure> {
    if items > RPC_BATCH_ITEMS_MAX {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("batch of {items} items exceeds the limit of {RPC_BATCH_ITEMS_MAX}"),
        ));
    }
    Ok(())
}
