//! Races between the commands of two filers.
//!
//! In each, one command has read its rows and is about to commit when the rival's commands run. A serializable
//! database makes it start again. In all races but the first, the two sides write different rows, so snapshot
//! isolation lets both commit. The checks judge the resulting metadata, not the database's error codes.
//!
//! A pause ends after 8 s, because on some databases the paused transaction's reads block the other's writes. A
//! correct result is then reported with a warning, since a stall would look the same. If the check's preparation
//! took more than 4 s, the database is too slow for the race to prove anything, and the check fails.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{
    ClusterId, ContentHash, Cookie, CopyId, EntryId, PrincipalId, SessionId, TenantId, VolumeId,
};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_namespace::command::{
    Action, Bootstrap, ChunkRef, ClientCommand, Condition, Delete, Merge, NewContent, Op, Proposal, PutFile,
    Reply, TokenHash,
};
use hay_namespace::gc;
use hay_namespace::rows::{Rows, RowsError, read};
use hay_namespace::schema::jobs::{self, CursorRow, Partition};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{CopyRow, STATE_VERSION, UsageRow};

use super::Check;
use super::scratch::{Outcome, Problem, Scratch, require};
use crate::postgres::access::fence::Fence;
use crate::postgres::commands::proposal::TenantProposal;
use crate::postgres::distributed::{Commands, Distributed, control};
use crate::postgres::failure::TransactionError;

pub(super) const CHECKS: [Check; 8] = [
    Check { name: "lost-update", requirement: "Concurrent writes of a tenant all count", run: lost_update },
    Check {
        name: "gc-mark",
        requirement: "A copy that gains a reference is not marked for deletion",
        run: mark_against_reference,
    },
    Check {
        name: "gc-reference",
        requirement: "A copy that is marked for deletion gains no reference",
        run: reference_against_mark,
    },
    Check {
        name: "gc-merge",
        requirement: "Deduplication never keeps a marked copy",
        run: merge_against_mark,
    },
    Check {
        name: "gc-release",
        requirement: "A copy that two tenants release at once is collected",
        run: release_against_release,
    },
    Check {
        name: "gc-queue",
        requirement: "No copy is queued behind the collector",
        run: release_against_collector,
    },
    Check { name: "leader-lease", requirement: "A replaced leader changes nothing", run: leader_lease },
    Check {
        name: "partition-lease",
        requirement: "A filer that has lost a partition changes nothing",
        run: partition_lease,
    },
];

/// The commands' clock starts here, and advances by a second with each command.
const START_MS: u64 = 1_700_000_000_000;
/// All files have this content.
const CHUNK: Chunk = Chunk { hash: ContentHash([1; 32]), size: 100 };
const MARK: Op = Op::MarkGarbage { grace_ms: 0, max: 16 };
/// A renewal may lose a conflict, after which a filer tries again.
const RENEWALS_MAX: u32 = 8;
const DATA_LOSS: &str = "a copy is both referenced and marked for deletion, so a file would lose its content";
const LEAK: &str = "an unreferenced copy is never collected, so its space would be lost";

/// A tenant, with a token and a session of its own.
#[derive(Clone, Copy)]
struct Tenant(u8);

const ONE: Tenant = Tenant(1);
const TWO: Tenant = Tenant(2);

impl Tenant {
    fn id(self) -> TenantId {
        TenantId::from_random(self.0.into())
    }

    fn session(self) -> SessionId {
        SessionId::from_random(self.0.into())
    }

    fn token(self) -> TokenHash {
        TokenHash([self.0; 32])
    }

    /// The copy that this tenant uploads. No volume has it.
    fn copy(self) -> Copy {
        Copy {
            id: CopyId::from_random(self.0.into()),
            location: Location::Volume { volume: VolumeId(1), cookie: Cookie(self.0.into()) },
            codec: Codec::PLAIN,
            stored_bytes: CHUNK.size,
            state: CopyState::Live,
        }
    }
}

/// What garbage collection knows of a copy.
struct CopyStatus {
    is_held: bool,
    is_marked: bool,
}

/// Metadata with two tenants, in the scratch table.
struct Store<'s> {
    scratch: &'s Scratch,
    count: AtomicU64,
}

impl<'s> Store<'s> {
    fn new(scratch: &'s Scratch) -> Outcome<Self> {
        scratch.rival.claim_active(ClusterId(uuid::Uuid::from_u128(1)))?;
        let store = Self { scratch, count: AtomicU64::new(1) };
        store.run(Op::ActivateVersion { version: STATE_VERSION })?;
        store.run(Op::OpenSessions { sessions: vec![ONE.session(), TWO.session()] })?;
        for tenant in [ONE, TWO] {
            store.run(Op::Bootstrap(Bootstrap {
                tenant_name: format!("tenant-{}", tenant.0),
                tenant: tenant.id(),
                root: EntryId::from_random(tenant.0.into()),
                principal: PrincipalId::from_random(tenant.0.into()),
                token: tenant.token(),
            }))?;
        }
        Ok(store)
    }

    fn next(&self) -> u64 {
        self.count.fetch_add(1, Ordering::Relaxed)
    }

    fn client(&self, tenant: Tenant, action: Action) -> Op {
        let sequence = self.next();
        Op::Client(ClientCommand { token: tenant.token(), session: tenant.session(), sequence, action })
    }

    fn put(&self, tenant: Tenant, path: &str, copy: Copy) -> Op {
        let file = PutFile {
            path: path.to_owned(),
            condition: Condition::default(),
            content_type: None,
            user_metadata: Vec::new(),
            entry_id: EntryId::from_random(self.next().into()),
            directory_seed: 0,
            content: NewContent::Chunk(ChunkRef { chunk: CHUNK, new_copy: Some(copy) }),
            idempotency: None,
            labels: None,
        };
        self.client(tenant, Action::PutFile(file))
    }

    fn delete(&self, tenant: Tenant, path: &str) -> Op {
        let request = Delete {
            path: path.to_owned(),
            condition: Condition::default(),
            recursive: false,
            idempotency: None,
        };
        self.client(tenant, Action::Delete(request))
    }

    /// Applies a command as a filer does, with its retries. A refusal is an error.
    fn apply(&self, filer: &Distributed, op: Op, fence: Option<Fence>) -> Result<(), Failure> {
        let proposal = Proposal { wall_ms: START_MS + 1_000 * self.next(), op };
        let items = [TenantProposal { proposal, tenant: None, bucket: None }];
        for reply in filer.apply(Commands { items: &items, fence, supported_version: STATE_VERSION })? {
            if let Reply::Client(Err(refusal)) = reply? {
                return Err(refusal);
            }
        }
        Ok(())
    }

    fn run(&self, op: Op) -> Outcome {
        Ok(self.apply(&self.scratch.rival, op, None)?)
    }

    /// Runs `rival` between the reads and the commit of `op`. `op` may be refused with the code `refusal`.
    fn race<T>(
        &self,
        op: Op,
        fence: Option<Fence>,
        refusal: Option<ErrorCode>,
        rival: impl FnOnce() -> Outcome<T>,
    ) -> Outcome<T> {
        let filer = &self.scratch.first;
        let first = |pause| {
            *filer.pause_before_commit.lock() = Some(pause);
            let applied = self.apply(filer, op, fence);
            filer.pause_before_commit.lock().take();
            applied
        };
        match self.scratch.interleave(first, rival)? {
            (Ok(()), Some(result)) => Ok(result),
            (Err(failure), Some(result)) if Some(failure.code) == refusal => Ok(result),
            (Err(failure), _) => Err(failure.into()),
            (Ok(()), None) => Err(Problem::Failed("the command did not reach its commit".to_owned())),
        }
    }

    fn query<T>(&self, query: impl Fn(&dyn Rows) -> Result<T, RowsError>) -> Outcome<T> {
        Ok(self.scratch.rival.query(&query)??)
    }

    fn status(&self, copy: Copy) -> Outcome<CopyStatus> {
        self.query(|rows| {
            let row = read::<CopyRow>(rows, &keys::copy(&CHUNK.hash, copy.id))?;
            let is_marked = row.is_some_and(|row| row.copy.state == CopyState::PendingDeletion);
            Ok(CopyStatus { is_held: gc::is_held(rows, copy.id)?, is_marked })
        })
    }

    /// Leaves the tenant's copy unreferenced, and due to be marked.
    fn add_garbage(&self, tenant: Tenant) -> Outcome {
        self.run(self.put(tenant, "garbage", tenant.copy()))?;
        self.run(self.delete(tenant, "garbage"))?;
        self.run(Op::Tick)?;
        require(self.query(|rows| gc::is_due(rows, 0))?, LEAK)
    }

    fn collect(&self) -> Outcome {
        self.run(Op::Tick)?;
        self.run(MARK)
    }

    /// Requires that the copy is either referenced or marked, after the collector has run.
    fn verify(&self, copy: Copy) -> Outcome {
        self.collect()?;
        let CopyStatus { is_held, is_marked } = self.status(copy)?;
        require(!(is_held && is_marked), DATA_LOSS)?;
        require(is_held || is_marked, LEAK)
    }
}

fn lost_update(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.race(store.put(ONE, "a", ONE.copy()), None, None, || store.run(store.put(ONE, "b", ONE.copy())))?;
    let usage = store.query(|rows| read::<UsageRow>(rows, &keys::usage(ONE.id())))?;
    require(
        usage.is_some_and(|usage| usage.files == 2),
        "one of two concurrent writes overwrote the other's rows",
    )
}

/// The new reference is a phantom: it appears in a range that the collector has scanned and found empty.
fn mark_against_reference(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.add_garbage(ONE)?;
    let add_reference = || match store.apply(&scratch.rival, store.put(ONE, "file", ONE.copy()), None) {
        // A database that makes the rival wait orders the mark first.
        Err(failure) if failure.code == ErrorCode::CopyGone => Ok(()),
        applied => Ok(applied?),
    };
    store.race(MARK, None, None, add_reference)?;
    store.verify(ONE.copy())
}

fn reference_against_mark(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.add_garbage(ONE)?;
    store.race(store.put(ONE, "file", ONE.copy()), None, Some(ErrorCode::CopyGone), || store.run(MARK))?;
    store.verify(ONE.copy())
}

/// The copy that is to survive the merge loses its last reference meanwhile.
fn merge_against_mark(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.run(store.put(ONE, "file", ONE.copy()))?;
    store.run(store.put(TWO, "file", TWO.copy()))?;
    let merge = Merge { hash: CHUNK.hash, winner: ONE.copy().id, loser: TWO.copy().id, max: 16 };
    store.race(Op::Merge(merge), None, None, || {
        store.run(store.delete(ONE, "file"))?;
        store.collect()
    })?;
    store.verify(ONE.copy())?;
    store.verify(TWO.copy())
}

/// Each tenant sees the other's reference, and so would not queue the copy.
fn release_against_release(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.run(store.put(ONE, "file", ONE.copy()))?;
    store.run(store.put(TWO, "file", ONE.copy()))?;
    store.race(store.delete(ONE, "file"), None, None, || store.run(store.delete(TWO, "file")))?;
    store.verify(ONE.copy())
}

/// The delete would queue its copy at a log time that the collector has passed meanwhile.
fn release_against_collector(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.run(store.put(ONE, "file", ONE.copy()))?;
    store.add_garbage(TWO)?;
    store.race(store.delete(ONE, "file"), None, None, || store.collect())?;
    store.verify(ONE.copy())
}

/// Makes `filer` the leader and the holder of all partitions. No other filer may be live.
fn take_leases(filer: &Distributed) -> Outcome<Fence> {
    for _ in 0..RENEWALS_MAX {
        match filer.renew("check", STATE_VERSION) {
            Ok((Some(term), _)) => return Ok(Fence { holder: filer.filer_id, term }),
            Ok((None, _)) | Err(TransactionError::Conflict(_)) => {}
            Err(failed) => return Err(failed.into()),
        }
    }
    Err(Problem::Failed("a filer cannot take a lease that no other filer holds".to_owned()))
}

/// The first filer is replaced just before it commits `op`, which writes the row `key`. Once its successor has
/// read that row with `observe`, the row must not change.
fn replace_holder(
    store: &Store<'_>,
    op: Op,
    key: &Key,
    observe: impl FnOnce() -> Outcome<Option<Vec<u8>>>,
) -> Outcome {
    let Scratch { first, rival, .. } = store.scratch;
    let fence = take_leases(first)?;
    let observed = store.race(op, Some(fence), Some(ErrorCode::NotLeader), || {
        // This heartbeat ends the leases, as 15 s of silence would.
        first.beat("check", STATE_VERSION, true)?;
        take_leases(rival)?;
        observe()
    })?;
    let late = "a filer changed a row after its successor had taken its lease and read that row";
    require(store.query(|rows| rows.get(key))? == observed, late)
}

/// The successor reads in a read-only transaction.
fn leader_lease(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    store.add_garbage(ONE)?;
    let key = keys::copy(&CHUNK.hash, ONE.copy().id);
    replace_holder(&store, MARK, &key, || store.query(|rows| rows.get(&control::lease()).and(rows.get(&key))))
}

/// The successor reads with a single statement, as a lookup does.
fn partition_lease(scratch: &Scratch) -> Outcome {
    let store = Store::new(scratch)?;
    let (family, partition) = (Family::BucketLifecycle as u8, Partition(0));
    let key = jobs::cursor(family, partition);
    let op =
        Op::SaveCursor { family, partition, cursor: CursorRow { next: vec![family], within: Vec::new() } };
    replace_holder(&store, op, &key, || {
        let keys = BTreeSet::from([control::lease(), key.clone()]);
        let mut found =
            scratch.on_connection(async |connection| Ok(scratch.rival.fetch(connection, &keys).await?))?;
        Ok(found.remove(&key).flatten())
    })
}
