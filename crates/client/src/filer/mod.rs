//! The filer's operations in domain types, each command acting once however often it is sent.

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
pub use permissions::{Granted, Grantee, Permit, PermitChange, WhichGrants};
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

/// How often and how fast an unanswered call is repeated.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: 4,
    pause_first: Duration::from_millis(20),
    pause_max: Duration::from_millis(500),
};
/// The same for filers in other processes, of which one may be starting again: some eight seconds in all.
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

/// After which failures a call that acts once, or only reads, is sent again as it was.
fn unanswered(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::Unavailable | ErrorCode::DeadlineExceeded | ErrorCode::NotLeader)
}

impl FilerClient {
    /// Over `filer`.
    pub fn new(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, RETRY)
    }

    /// Over filers in other processes: waits out an election, or a restart.
    pub fn patient(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, PATIENT)
    }

    fn with_retry(filer: DynFiler, clock: SharedClock, random: SharedRandom, retry: RetryPolicy) -> Self {
        let stage_bytes_max = Arc::<AtomicU32>::default();
        let sessions = SessionPool::new(filer.clone(), clock, random.clone(), retry, stage_bytes_max.clone());
        Self(Arc::new(Inner { filer, random, sessions, retry, stage_bytes_max }))
    }

    /// A live ingest session. An upload takes one before its first append and uses it for all its commands: copies
    /// must be committed under the session that they were appended in.
    pub async fn session(&self) -> Result<Arc<Session>, Failure> {
        self.0.sessions.session().await
    }

    /// Who is behind the token.
    pub async fn whoami(&self, caller: Caller) -> Result<Whoami, Failure> {
        self.once_more((), |()| grpc::whoami(&self.0.filer, caller, (None, false))).await
    }

    /// The same for somebody who `wants` something that only administrators may: others are refused, and the audit log tells of it.
    pub async fn administrator(&self, caller: Caller, wants: &str) -> Result<Whoami, Failure> {
        let wants = Some(wants.to_owned());
        self.once_more(wants, |wants| grpc::whoami(&self.0.filer, caller, (wants, false))).await
    }

    /// The same for what users may, too, who manage their tenant.
    pub async fn manager(&self, caller: Caller) -> Result<Whoami, Failure> {
        let wants = Some(String::new());
        self.once_more(wants, |wants| grpc::whoami(&self.0.filer, caller, (wants, true))).await
    }

    /// Asks before bytes move: may it be, and is it perhaps done already? `known`: of the content what is known
    /// (hash and size of the only chunk, no copy); `size`: bytes that will come.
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

    /// Makes the file appear. After `copy_gone` its chunks must be stored again, and come under the same ticket; after
    /// `session_expired` under one of another session. All other failures that may pass were repeated here.
    pub async fn put(
        &self,
        caller: Caller,
        ticket: &Ticket,
        put: PutFile,
        content: Content,
    ) -> Result<Put, Failure> {
        grpc::put_done(self.commit(caller, ticket, grpc::put_op(put, content)).await?)
    }

    /// Up to how many bytes a content may have that comes with its put, as the filer said last; 0: none may, or nothing was said yet.
    pub fn stage_bytes_max(&self) -> u32 {
        self.0.stage_bytes_max.load(Ordering::Relaxed)
    }

    /// Makes a file of one chunk appear whose bytes come with the command. After `copy_gone` the filer takes none now, and the tenant
    /// does not own the content: nothing was done, and the put goes on under the same ticket. Other failures as for [`FilerClient::put`].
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

    /// Adds references to an unpublished manifest. Failures as for [`FilerClient::put`].
    pub async fn add_references(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        add: AddReferences,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::add_references_op(add)).await.map(drop)
    }

    /// Gives an unpublished manifest up.
    pub async fn abandon_manifest(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::abandon_op(manifest)).await.map(drop)
    }

    /// Gives up what was stored for an upload that comes to nothing. Nothing that counts on it may be sent any more.
    pub async fn discard(
        &self,
        caller: Caller,
        session: &Arc<Session>,
        discard: Discard,
    ) -> Result<(), Failure> {
        self.commit(caller, &session.ticket(), grpc::discard_op(discard)).await.map(drop)
    }

    /// Makes a directory.
    pub async fn make_directory(&self, caller: Caller, make: MakeDirectory) -> Result<Put, Failure> {
        grpc::put_done(self.commit_anywhere(caller, grpc::make_directory_op(make)).await?)
    }

    /// Removes a file or a directory; one command, to be repeated while there is `more`.
    pub async fn delete(&self, caller: Caller, delete: Delete) -> Result<Deleted, Failure> {
        grpc::deleted(&self.commit_anywhere(caller, grpc::delete_op(delete)).await?)
    }

    /// Gives a file or a directory another name, for every reader at once. Says whether something was there, and is gone.
    pub async fn rename(&self, caller: Caller, rename: Rename) -> Result<bool, Failure> {
        Ok(self.commit_anywhere(caller, grpc::rename_op(rename)).await?.replaced)
    }

    /// Says that `copy` of a content was found corrupt or missing: nothing relies on it any more, and the next put of
    /// the content brings a new one. Does nothing where the tenant has the content through another copy.
    pub async fn report_damaged(
        &self,
        caller: Caller,
        hash: ContentHash,
        copy: CopyId,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::report_damaged_op(hash, copy)).await.map(drop)
    }

    /// An entry and where its chunks are, of one moment.
    pub async fn resolve(&self, caller: Caller, resolve: Resolve) -> Result<Resolved, Failure> {
        self.resolve_of(caller, "", resolve).await.map(|(resolved, _)| resolved)
    }

    /// The same in the tree of the tenant that is named, if one is. Its id comes with it where that is not the caller's own.
    pub async fn resolve_of(
        &self,
        caller: Caller,
        tenant: &str,
        resolve: Resolve,
    ) -> Result<(Resolved, Option<TenantId>), Failure> {
        // The usual case sends the path itself; only a repeated call needs another.
        self.once_more(resolve, |resolve| grpc::resolve(&self.0.filer, caller, tenant, resolve)).await
    }

    /// Further chunks of a file: `count` of them from number `first_number`.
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

    /// Which of these contents the tenant owns, with a live copy that is kept as secret as `path` wants it. Without a path: as secret as any
    /// of its directories does. Where bytes are `coming` that the quota has no room for, that is said now.
    pub async fn find_own(
        &self,
        caller: Caller,
        hashes: &[ContentHash],
        place: (Option<&str>, Option<Coming>),
    ) -> Result<Owned, Failure> {
        self.once_more((), |()| grpc::find_own(&self.0.filer, caller, hashes, place)).await
    }

    /// One page of a directory.
    pub async fn list(&self, caller: Caller, list: List) -> Result<Page, Failure> {
        self.once_more(list, |list| grpc::list(&self.0.filer, caller, list)).await
    }

    /// Compares a page of a sealed volume's needles with the records; with `remove` has those deleted that nothing names. `from`: where
    /// the last one ended. Repeatable.
    pub async fn check_volume(
        &self,
        volume: VolumeId,
        from: Option<&str>,
        remove: bool,
    ) -> Result<VolumeChecked, Failure> {
        grpc::check_volume(&self.0.filer, volume, from, remove).await
    }

    /// Tries whether the contents after `after` can be read.
    pub async fn check_contents(&self, after: Option<ContentHash>) -> Result<ContentsChecked, Failure> {
        grpc::check_contents(&self.0.filer, after).await
    }

    /// How the filer is.
    pub async fn status(&self) -> Result<FilerStatus, Failure> {
        grpc::status(&self.0.filer).await
    }

    /// Has the tenant, which is made where it is not there, know an administrator by `token`: at its making, or where `renew`
    /// asks for one more. Gives whether it does. For filers only.
    pub async fn bootstrap(&self, tenant: &str, token_hash: [u8; 32], renew: bool) -> Result<bool, Failure> {
        self.once_more((), |()| grpc::bootstrap(&self.0.filer, tenant, token_hash, renew)).await
    }

    /// Gives a filer that follows a vote, or takes one out of the group; with `dry_run` says what that would do. `name` is an id
    /// or an address.
    pub async fn change_filers(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, Failure> {
        grpc::change_filers(&self.0.filer, name, change, dry_run).await
    }

    /// Commits under `ticket`, once.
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

    /// Sends a command, and remembers what may come with the next ones.
    async fn send(&self, command: v1::Command) -> Result<v1::Outcome, Failure> {
        let (outcome, stage_bytes_max) = grpc::commit(&self.0.filer, command).await?;
        self.0.stage_bytes_max.store(stage_bytes_max, Ordering::Relaxed);
        outcome
    }

    /// Commits what relies on no copy, so under whatever session lives.
    async fn commit_anywhere(&self, caller: Caller, op: v1::command::Op) -> Result<v1::Outcome, Failure> {
        let session = self.session().await?;
        let command = grpc::command(caller, &session.ticket(), op.clone());
        // The first answer alone says surely that the command was not applied: after an unanswered try it may have
        // been, and must not be sent under another name.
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

    /// Sends `request`, and again as it is while no answer comes.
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
                // It was refused now, but whether an unanswered try before was applied is not known: the filer
                // keeps answers for a while only.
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
