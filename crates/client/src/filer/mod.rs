//! The filer's operations in domain types. Each command applies at most once, however often it is retried.

mod audit;
mod backups;
mod changes;
mod compose;
mod encryption;
mod namespaces;
mod people;
mod permissions;
mod session;
mod shares;
mod tenants;
pub mod types;
mod uploads;
mod usage;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, ManifestId, SessionId, TenantId, VolumeId};
use hay_common::model::{Chunk, LocatedChunk};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_proto::rpc::DynFiler;
use hay_proto::v1;

use crate::grpc::filer as grpc;
use crate::members::{MembersChange, MembersChanged};
use session::SessionPool;

pub use audit::{Audit, AuditPage};
pub use backups::{Backup, BackupsChange};
pub use changes::{ChangeKind, Changes, ChangesPage, Since, TreeChange};
pub use compose::Original;
pub use encryption::{
    Borrowed, ChunkedDirectory, ClusterEncryption, EncryptedDirectory, EncryptedTree, KeysDone, KeysFound,
    KeysWanted, Reopened, TreeChunking, TreeEncryption,
};
pub use namespaces::{Member, Namespace, NamespaceDeed, NewMember, WhichNamespaces};
pub use people::{NamedPrincipal, PeopleChange, Person, WhichPeople};
pub use permissions::{Granted, Grantee, Intent, Permit, PermitChange, WhichGrants};
pub use session::{Session, Ticket};
pub use shares::{Imported, NewImport, NewLink, NewShare, Share};
pub use tenants::{Change, Key, NewSecret, Tenant, WhichTenants};
pub use types::*;
pub use uploads::{
    Arrived, CameOfIt, FoundUpload, JoinUploads, NewUpload, TakeChunks, Upload, UploadPage, UploadRun,
    UploadSeen,
};
pub use usage::{
    ChargingState, ContentReport, ContentTenant, SharedContent, SharedContents, UsageDay, UsagePeriod,
    UsageReport,
};

/// Retry policy for unanswered calls.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: 4,
    pause_first: Duration::from_millis(20),
    pause_max: Duration::from_millis(500),
};
/// Retry policy for remote filers, which may be restarting: about eight seconds in total.
const PATIENT: RetryPolicy = RetryPolicy { attempts_max: 24, ..RETRY };

/// A client of the filer. Cheap to clone.
#[derive(Clone)]
pub struct FilerClient(Arc<Inner>);

struct Inner {
    filer: DynFiler,
    random: SharedRandom,
    sessions: SessionPool,
    retry: RetryPolicy,
    /// See [`FilerClient::stage_bytes_max`].
    stage_bytes_max: Arc<AtomicU32>,
}

/// Whether `failure` allows an idempotent or read-only call to be resent unchanged.
fn unanswered(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::Unavailable | ErrorCode::DeadlineExceeded | ErrorCode::NotLeader)
}

impl FilerClient {
    /// Creates a client that retries only briefly.
    pub fn new(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, RETRY)
    }

    /// Creates a client for remote filers, which retries long enough to outlast an election or a restart.
    pub fn patient(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, PATIENT)
    }

    fn with_retry(filer: DynFiler, clock: SharedClock, random: SharedRandom, retry: RetryPolicy) -> Self {
        let stage_bytes_max = Arc::<AtomicU32>::default();
        let sessions = SessionPool::new(filer.clone(), clock, random.clone(), retry, stage_bytes_max.clone());
        Self(Arc::new(Inner { filer, random, sessions, retry, stage_bytes_max }))
    }

    /// Returns a live ingest session. An upload takes one before its first append and uses it for all its
    /// commands, because copies must be committed in the session in which they were appended.
    pub async fn session(&self) -> Result<Arc<Session>, Failure> {
        self.0.sessions.session().await
    }

    /// Returns the principal that the caller's token authenticates.
    pub async fn whoami(&self, caller: Caller) -> Result<Whoami, Failure> {
        self.once_more((), |()| grpc::whoami(&self.0.filer, caller, (None, false))).await
    }

    /// Like `whoami`, but requires an administrator. Other callers are denied, and the denial is audited as
    /// `wants`.
    pub async fn administrator(&self, caller: Caller, wants: &str) -> Result<Whoami, Failure> {
        let wants = Some(wants.to_owned());
        self.once_more(wants, |wants| grpc::whoami(&self.0.filer, caller, (wants, false))).await
    }

    /// Like `administrator`, but also accepts users who manage their tenant.
    pub async fn manager(&self, caller: Caller) -> Result<Whoami, Failure> {
        let wants = Some(String::new());
        self.once_more(wants, |wants| grpc::whoami(&self.0.filer, caller, (wants, true))).await
    }

    /// Checks a put before any bytes are stored, and finishes it if it needs none. `known` holds the hash and
    /// size of the only chunk, if known, without a copy. `size` is the length of the body, if known.
    pub async fn begin(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: &PutFile,
        known: Option<Content>,
        size: Option<u64>,
    ) -> Result<Begun, Failure> {
        let request = grpc::begin_request(caller, ticket, put, known, size);
        let begun = self.once_more(request, |request| grpc::begin(&self.0.filer, request)).await;
        self.noting_expiry(ticket.session(), begun)
    }

    /// Creates or replaces a file.
    ///
    /// After `copy_gone`, the caller must store the chunks again and retry with the same ticket. After
    /// `session_expired`, it must do so with a ticket from another session. Other transient failures have
    /// already been retried.
    pub async fn put(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        content: Content,
    ) -> Result<Put, Failure> {
        grpc::put_done(self.commit(caller, ticket, grpc::put_op(put, content)).await?)
    }

    /// Maximum size of a content that may be staged with its put, as last reported by the filer. 0 if staging
    /// is disabled or the filer has not reported yet.
    pub fn stage_bytes_max(&self) -> u32 {
        self.0.stage_bytes_max.load(Ordering::Relaxed)
    }

    /// Puts a single-chunk file whose bytes are staged in the command.
    ///
    /// `copy_gone` means that staging is disabled and the tenant does not own the content. Nothing was done,
    /// and the caller must continue the put with the same ticket. Other failures are as for
    /// [`FilerClient::put`].
    pub async fn put_staged(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        chunk: Chunk,
        staged: StagedCopy,
    ) -> Result<Put, Failure> {
        grpc::put_done(self.commit(caller, ticket, grpc::put_staged_op(put, chunk, staged)).await?)
    }

    /// Adds references to an unpublished manifest. Fails as [`FilerClient::put`] does.
    pub async fn add_references(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        add: AddReferences,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::add_references_op(add)).await.map(drop)
    }

    /// Abandons an unpublished manifest.
    pub async fn abandon_manifest(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::abandon_op(manifest)).await.map(drop)
    }

    /// Discards the data stored for a failed upload. No command that references this data may be sent
    /// afterwards.
    pub async fn discard(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        discard: Discard,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::discard_op(discard)).await.map(drop)
    }

    /// Creates a directory.
    pub async fn make_directory(&self, caller: Caller, make: MakeDirectory) -> Result<Put, Failure> {
        grpc::put_done(self.commit_anywhere(caller, grpc::make_directory_op(make)).await?)
    }

    /// Removes a file or directory with one command. Repeat the call while the result has `more` set.
    pub async fn delete(&self, caller: Caller, delete: Delete) -> Result<Deleted, Failure> {
        grpc::deleted(&self.commit_anywhere(caller, grpc::delete_op(delete)).await?)
    }

    /// Atomically renames a file or directory. Returns whether an entry at the destination was replaced.
    pub async fn rename(&self, caller: Caller, rename: Rename) -> Result<bool, Failure> {
        Ok(self.commit_anywhere(caller, grpc::rename_op(rename)).await?.replaced)
    }

    /// Reports that `copy` was found corrupt or missing. Writes stop deduplicating against it, so the next
    /// put of the content stores a new copy. Has no effect if the tenant owns the content through another
    /// copy.
    pub async fn report_damaged(
        &self,
        caller: Caller,
        hash: ContentHash,
        copy: CopyId,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::report_damaged_op(hash, copy)).await.map(drop)
    }

    /// Returns an entry and the locations of its chunks, from one snapshot.
    pub async fn resolve(&self, caller: Caller, resolve: Resolve) -> Result<Resolved, Failure> {
        self.resolve_of(caller, "", resolve).await.map(|(resolved, _)| resolved)
    }

    /// Like `resolve`, but in the tree of `tenant` if that is not empty. Also returns that tenant's id if it
    /// is not the caller's own.
    pub async fn resolve_of(
        &self,
        caller: Caller,
        tenant: &str,
        resolve: Resolve,
    ) -> Result<(Resolved, Option<TenantId>), Failure> {
        self.once_more(resolve, |resolve| grpc::resolve(&self.0.filer, caller, tenant, resolve)).await
    }

    /// Returns `count` chunks of a file, starting with number `first_number`.
    pub async fn read_manifest(
        &self,
        caller: Caller,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        self.once_more((), |()| grpc::read_manifest(&self.0.filer, caller, manifest, first_number, count))
            .await
    }

    /// Reports which of these contents the tenant owns through a live copy that satisfies the path's
    /// encryption policy. Without a path, the tree's strictest policy applies. Fails early if the `Coming`
    /// bytes would exceed the quota.
    pub async fn find_own(
        &self,
        caller: Caller,
        hashes: &[ContentHash],
        place: (Option<&str>, Option<Coming>),
    ) -> Result<Owned, Failure> {
        self.once_more((), |()| grpc::find_own(&self.0.filer, caller, hashes, place)).await
    }

    /// Lists one page of a directory.
    pub async fn list(&self, caller: Caller, list: List) -> Result<Page, Failure> {
        self.once_more(list, |list| grpc::list(&self.0.filer, caller, list)).await
    }

    /// Compares a page of a sealed volume's needles with the metadata, and deletes orphans if `remove` is
    /// set. `from` is the previous page's cursor. Safe to repeat.
    pub async fn check_volume(
        &self,
        volume: VolumeId,
        from: Option<&str>,
        remove: bool,
    ) -> Result<VolumeChecked, Failure> {
        grpc::check_volume(&self.0.filer, volume, from, remove).await
    }

    /// Checks that the page of contents after `after` is readable.
    pub async fn check_contents(&self, after: Option<ContentHash>) -> Result<ContentsChecked, Failure> {
        grpc::check_contents(&self.0.filer, after).await
    }

    /// Returns the filer's status.
    pub async fn status(&self) -> Result<FilerStatus, Failure> {
        grpc::status(&self.0.filer).await
    }

    /// Creates `tenant` if needed, with the token as its administrator. For an existing tenant, the token is
    /// added only if `renew` is set. Returns whether the token now belongs to an administrator. Only filers
    /// may call this.
    pub async fn bootstrap(&self, tenant: &str, token_hash: [u8; 32], renew: bool) -> Result<bool, Failure> {
        self.once_more((), |()| grpc::bootstrap(&self.0.filer, tenant, token_hash, renew)).await
    }

    /// Promotes a learner to voter, or removes a filer from the Raft group. `name` is an id or an address.
    /// With `dry_run`, only reports the effect.
    pub async fn change_filers(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, Failure> {
        grpc::change_filers(&self.0.filer, name, change, dry_run).await
    }

    /// Commits `op` under `ticket`, at most once.
    async fn commit(
        &self,
        caller: Caller,
        ticket: &Ticket,
        op: v1::command::Op,
    ) -> Result<v1::Outcome, Failure> {
        let command = grpc::command(caller, ticket, op);
        let committed = self.once_more(command, |command| self.send(command)).await;
        self.noting_expiry(ticket.session(), committed)
    }

    /// Sends a command and records the staging limit from the reply.
    async fn send(&self, command: v1::Command) -> Result<v1::Outcome, Failure> {
        let (outcome, stage_bytes_max) = grpc::commit(&self.0.filer, command).await?;
        self.0.stage_bytes_max.store(stage_bytes_max, Ordering::Relaxed);
        outcome
    }

    /// Commits a command that references no new copy, and can therefore use any live session.
    async fn commit_anywhere(&self, caller: Caller, op: v1::command::Op) -> Result<v1::Outcome, Failure> {
        let session = self.session().await?;
        let command = grpc::command(caller, &session.ticket(), op.clone());
        // Only a rejection of the first attempt proves that the command was not applied. After an unanswered
        // attempt it may have been, so it must not be resent with another ticket.
        match self.send(command.clone()).await {
            Err(failure) if failure.code == ErrorCode::SessionExpired => {
                self.0.sessions.retire(session.id());
                let session = self.session().await?;
                self.commit(caller, &session.ticket(), op).await
            }
            Err(failure) if unanswered(&failure) => {
                self.repeat(command, |command| self.send(command), failure).await
            }
            answered => answered,
        }
    }

    fn noting_expiry<T>(&self, session: SessionId, result: Result<T, Failure>) -> Result<T, Failure> {
        if let Err(failure) = &result
            && failure.code == ErrorCode::SessionExpired
        {
            self.0.sessions.retire(session);
        }
        result
    }

    /// Sends `request`, and retries it unchanged while it goes unanswered.
    async fn once_more<Q, T, F>(&self, request: Q, send: impl Fn(Q) -> F) -> Result<T, Failure>
    where
        Q: Clone,
        F: Future<Output = Result<T, Failure>>,
    {
        match send(request.clone()).await {
            Err(failure) if unanswered(&failure) => self.repeat(request, send, failure).await,
            answered => answered,
        }
    }

    async fn repeat<Q, T, F>(&self, request: Q, send: impl Fn(Q) -> F, first: Failure) -> Result<T, Failure>
    where
        Q: Clone,
        F: Future<Output = Result<T, Failure>>,
    {
        let mut failure = first;
        for attempt in 1.. {
            let Some(pause) = self.0.retry.pause(attempt, self.0.random.as_ref()) else { break };
            tokio::time::sleep(pause).await;
            match send(request.clone()).await {
                Err(again) if unanswered(&again) => failure = again,
                // This attempt was rejected, but an earlier unanswered one may have been applied: the filer
                // keeps replies only for a limited time. Report the unknown outcome.
                Err(again) if matches!(again.code, ErrorCode::SequencePassed | ErrorCode::SessionExpired) => {
                    return Err(failure);
                }
                answered => return answered,
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests;
