//! `hay-component-bench paths`: benchmarks the filer's metadata engine in this process, on temporary files.

mod commits;
mod gets;
mod load;
mod reads;
pub(super) mod report;

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use hay_bench::render;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::{ContentHash, Cookie, CopyId, EntryId, PrincipalId, SessionId, TenantId, VolumeId};
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, MIB, RENAME_BATCH_ENTRIES_MAX};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::random::SharedRandom;
use hay_common::units::format_bytes;
use hay_consensus::StateMachine;
use hay_filer::store::{self, Machine, Reader};
use hay_filer::{PathIndexMode, TokenHash};
use hay_namespace::command::{
    Action, Bootstrap, ChunkRef, ClientCommand, Condition, NewContent, Op, Proposal, PutFile, Rename, Reply,
    decode, encode,
};
use hay_namespace::schema::values::STATE_VERSION;
use tokio::runtime::Runtime;

use crate::flags::{PathsBenchArgs, PathsPart};
use crate::store::memory;
use crate::store::work_dir::{VOLUMES_DIR, WorkDir};
use report::{EngineReport, Lookups, PathsReport, Renamed};

/// Number of files in the one large directory. The others are in directories of [`SMALL_DIRECTORY_FILES`]
/// files.
const LARGE_DIRECTORY_FILES: u64 = 1_000_000;
const SMALL_DIRECTORY_FILES: u64 = 1_000;
/// The directory that is renamed gets another `--count` files, up to this number.
const RENAMED_FILES_MAX: u64 = 100_000;
/// Commands applied per batch, as under load.
pub(super) const COMMANDS_PER_BATCH: u64 = 64;
/// Disk space budgeted per bulk-loaded path, and per put while the engine is still compacting.
const DISK_BYTES_PER_PATH: u64 = 350;
const DISK_BYTES_PER_PUT: u64 = 2_000;
/// Number of paths written by timed, individual puts. The earlier ones are [bulk-loaded](load).
const TIMED_PUTS_MAX: u64 = 200_000;
/// Hash of the administrator's token, with which all commands are sent.
pub(super) const TOKEN: TokenHash = TokenHash([7; 32]);
/// The bits of the benchmark tenant's id.
const TENANT_ID_BITS: u128 = 7;

struct PathsBench<'a> {
    mode: PathIndexMode,
    args: &'a PathsBenchArgs,
    clock: &'a SharedClock,
    random: &'a SharedRandom,
    runtime: Runtime,
    work_dir: WorkDir,
}

/// Runs the benchmark and prints the report.
pub fn run(
    args: &PathsBenchArgs,
    out: Output,
    clock: &SharedClock,
    random: &SharedRandom,
) -> Result<Exit, CommandError> {
    let mode = args.mode.with_layout(args.layout).map_err(|error| CommandError::usage(error.to_string()))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let work_dir = WorkDir::claim(&args.dir)?;
    let count = if args.only == Some(PathsPart::Commits) { 0 } else { args.count.get() };
    let needed = count.saturating_mul(DISK_BYTES_PER_PATH);
    let needed = needed.saturating_add((count.min(TIMED_PUTS_MAX) + RENAMED_FILES_MAX) * DISK_BYTES_PER_PUT);
    let free = work_dir.space()?.free;
    let bench = PathsBench { mode, args, clock, random, runtime, work_dir };
    let outcome = if free < needed.saturating_add(FREE_SPACE_RESERVE_BYTES) {
        let (dir, free, needed) = (args.dir.display(), format_bytes(free), format_bytes(needed));
        Err(CommandError::local(format!(
            "{dir} has {free} free, but the benchmark may need {needed}; use fewer paths (--count)"
        )))
    } else {
        bench.measure(out)
    };
    bench.work_dir.clean_up(args.keep, out);
    render::print(out, &outcome?)
}

fn file_path(n: u64) -> String {
    match n {
        0..LARGE_DIRECTORY_FILES => format!("large/{n:012}"),
        _ => format!("small/{:09}/{n:012}", n / SMALL_DIRECTORY_FILES),
    }
}

pub(super) fn local_error(error: impl std::error::Error + Send + Sync + 'static) -> CommandError {
    CommandError::local(format!("{:#}", anyhow::Error::new(error)))
}

/// Creates the benchmark tenant.
pub(super) fn bootstrap_tenant(
    machine: &mut Machine,
    random: &SharedRandom,
    wall_ms: u64,
) -> Result<(), CommandError> {
    let bootstrap = Op::Bootstrap(Bootstrap {
        tenant_name: "bench".to_owned(),
        tenant: TenantId::from_random(TENANT_ID_BITS),
        root: EntryId::from_random(random.u128()),
        principal: PrincipalId::from_random(random.u128()),
        token: TOKEN,
    });
    apply(machine, vec![bootstrap], wall_ms).map(drop)
}

/// Makes puts write the rows of the current release.
fn activate_version(machine: &mut Machine, wall_ms: u64) -> Result<(), CommandError> {
    apply(machine, vec![Op::ActivateVersion { version: STATE_VERSION }], wall_ms).map(drop)
}

pub(super) fn open_session(
    machine: &mut Machine,
    random: &SharedRandom,
    wall_ms: u64,
) -> Result<SessionId, CommandError> {
    let session = SessionId::from_random(random.u128());
    apply(machine, vec![Op::OpenSessions { sessions: vec![session] }], wall_ms)?;
    Ok(session)
}

pub(super) fn apply(machine: &mut Machine, ops: Vec<Op>, wall_ms: u64) -> Result<Vec<Reply>, CommandError> {
    let commands = ops.into_iter().map(|op| encode(&Proposal { wall_ms, op })).collect();
    let replies = machine.apply(commands, Bytes::from_static(b"bench")).map_err(local_error)?;
    let decoded = replies.iter().map(|reply| match decode(reply).map_err(local_error)? {
        Reply::Client(Err(failure)) => Err(CommandError::local(failure.to_string())),
        reply => Ok(reply),
    });
    decoded.collect()
}

impl PathsBench<'_> {
    fn measure(&self, out: Output) -> Result<PathsReport, CommandError> {
        let is_wanted = |part| self.args.only.is_none_or(|only| only == part);
        let engine = is_wanted(PathsPart::Engine).then(|| self.engine(out)).transpose()?;
        let dir = self.work_dir.join(VOLUMES_DIR).join("commits");
        let commits = || self.step("commits", out, || self.commits(&dir, out));
        let commits = is_wanted(PathsPart::Commits).then(commits).transpose()?;
        Ok(PathsReport {
            mode: self.mode.as_str(),
            cache_size_mb: self.args.cache_size_mb,
            engine,
            commits: commits.map(|(commits, _)| commits).unwrap_or_default(),
        })
    }

    /// Measures lookups, listings and a rename on the engine, without a Raft log.
    fn engine(&self, out: Output) -> Result<EngineReport, CommandError> {
        let count = self.args.count.get();
        let before = memory()?;
        let (mut machine, reader) = self.open()?;
        let wall_ms = self.clock.wall_ms();
        bootstrap_tenant(&mut machine, self.random, wall_ms)?;
        activate_version(&mut machine, wall_ms)?;
        let put_count = count.min(TIMED_PUTS_MAX);
        let loaded = 0..count - put_count;
        self.step("paths loaded", out, || load::load(&machine, &loaded, wall_ms))?;
        // Open the session only after loading. Its rows sort after all loaded ones, so LevelDB would
        // otherwise compact every loaded table with them.
        let session = open_session(&mut machine, self.random, wall_ms)?;
        let (_, put_s) = self.step("individual puts", out, || {
            self.fill(&mut machine, session, loaded.end..count, file_path)
        })?;
        // Fill the directory that will be renamed.
        let total = count + count.min(RENAMED_FILES_MAX);
        self.fill(&mut machine, session, count..total, |n| format!("before/{n:012}"))?;
        let snapshot = self.work_dir.join(VOLUMES_DIR).join("snapshot");
        std::fs::create_dir(&snapshot)?;
        let (_, snapshot_s) =
            self.step("snapshot", out, || machine.snapshot(&snapshot).map_err(local_error))?;
        std::fs::remove_dir_all(&snapshot)?;

        let (lookups, _) = self.step("lookups", out, || self.warm_lookups(&reader, count))?;
        let (listing, _) = self.step("listings", out, || self.listing(&reader, count))?;
        let memory_bytes = memory()?.saturating_sub(before);
        drop((machine, reader));

        let disk_bytes = total_file_bytes(&self.work_dir.join(VOLUMES_DIR))?;
        evict_from_page_cache(&self.work_dir.join(VOLUMES_DIR))?;
        let ((mut machine, reader), open_s) = self.step("start", out, || self.open())?;
        let (cold, _) = self.step("cold lookups", out, || self.cold_lookups(&reader, count))?;
        let (renamed, _) = self.step("rename", out, || self.rename(&mut machine, session, total))?;
        drop(machine);
        let (get, _) = self.step("complete GETs", out, || self.gets(reader, count))?;
        let (hot, warm) = lookups;
        Ok(EngineReport {
            paths: count,
            inserts_per_s: put_count as f64 / put_s.max(1e-9),
            snapshot_s,
            open_s,
            memory_bytes,
            disk_bytes_per_path: disk_bytes as f64 / total as f64,
            lookups: Lookups { hot, warm, cold },
            get,
            listing,
            renamed,
        })
    }

    /// Runs one step and prints its duration. Returns its result and the seconds taken.
    fn step<T>(
        &self,
        label: &str,
        out: Output,
        workload: impl FnOnce() -> Result<T, CommandError>,
    ) -> Result<(T, f64), CommandError> {
        let started = self.clock.monotonic();
        let done = workload()?;
        let seconds = (self.clock.monotonic() - started).as_secs_f64();
        out.note(format_args!("{label}: {seconds:.1} s"));
        Ok((done, seconds))
    }

    fn open(&self) -> Result<(Machine, Reader), CommandError> {
        let dir = self.work_dir.join(VOLUMES_DIR).join("filer");
        let cache_bytes = self.args.cache_size_mb.get() * MIB;
        store::open(&dir, self.mode, cache_bytes, RealDisk::shared()).map_err(local_error)
    }

    /// Stores single-chunk files with unique contents.
    fn fill(
        &self,
        machine: &mut Machine,
        session: SessionId,
        numbers: Range<u64>,
        file_path: fn(u64) -> String,
    ) -> Result<(), CommandError> {
        let wall_ms = self.clock.wall_ms();
        for first in numbers.clone().step_by(COMMANDS_PER_BATCH as usize) {
            let puts = (first..numbers.end.min(first + COMMANDS_PER_BATCH)).map(|n| {
                let action = Action::PutFile(self.put(n, file_path(n)));
                Op::Client(ClientCommand { token: TOKEN, session, sequence: n + 1, action })
            });
            apply(machine, puts.collect(), wall_ms)?;
        }
        Ok(())
    }

    /// Measures a directory rename. `last` is the session's last used sequence number.
    fn rename(&self, machine: &mut Machine, session: SessionId, last: u64) -> Result<Renamed, CommandError> {
        let wall_ms = self.clock.wall_ms();
        let action = Action::Rename(Rename {
            from: "before/".to_owned(),
            to: "after/".to_owned(),
            replace: false,
            condition: Condition::default(),
            directory_seed: self.random.u128(),
            batch_size: RENAME_BATCH_ENTRIES_MAX as u32,
            idempotency: None,
        });
        let rename = Op::Client(ClientCommand { token: TOKEN, session, sequence: last + 1, action });
        let started = self.clock.monotonic();
        apply(machine, vec![rename], wall_ms)?;
        let visible_s = (self.clock.monotonic() - started).as_secs_f64();
        loop {
            let move_rows = vec![Op::MoveEntries {
                tenant: TenantId::from_random(TENANT_ID_BITS),
                entries: RENAME_BATCH_ENTRIES_MAX as u32,
            }];
            let replies = apply(machine, move_rows, wall_ms)?;
            if !replies.iter().any(|reply| matches!(reply, Reply::Progress { done: 1.., .. })) {
                break;
            }
        }
        let complete_s = (self.clock.monotonic() - started).as_secs_f64();
        Ok(Renamed { entries: last - self.args.count.get(), visible_s, complete_s })
    }

    fn put(&self, n: u64, path: String) -> PutFile {
        let mut hash = [0; 32];
        hash.chunks_mut(16).for_each(|half| half.copy_from_slice(&self.random.u128().to_le_bytes()));
        let new_copy = Copy {
            id: CopyId::from_random(self.random.u128()),
            location: Location::Volume { volume: VolumeId(1), cookie: Cookie(n as u32) },
            codec: Codec::PLAIN,
            stored_bytes: 4_096,
            state: CopyState::Live,
        };
        PutFile {
            path,
            condition: Condition::default(),
            content_type: None,
            user_metadata: Vec::new(),
            entry_id: EntryId::from_random(self.random.u128()),
            directory_seed: self.random.u128(),
            content: NewContent::Chunk(ChunkRef {
                chunk: Chunk { hash: ContentHash(hash), size: 4_096 },
                new_copy: Some(new_copy),
            }),
            idempotency: None,
            labels: None,
        }
    }
}

/// Calls `visit` for each file in a directory tree.
fn for_each_file(dir: &Path, visit: &mut dyn FnMut(&Path) -> std::io::Result<()>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            for_each_file(&path, visit)?;
        } else {
            visit(&path)?;
        }
    }
    Ok(())
}

fn total_file_bytes(dir: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for_each_file(dir, &mut |path| {
        bytes += std::fs::metadata(path)?.len();
        Ok(())
    })?;
    Ok(bytes)
}

/// Evicts all files below `dir` from the page cache.
fn evict_from_page_cache(dir: &Path) -> std::io::Result<()> {
    for_each_file(dir, &mut |path| {
        let file = std::fs::File::open(path)?;
        file.sync_all()?;
        Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
    })
}
