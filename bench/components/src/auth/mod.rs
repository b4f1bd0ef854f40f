//! `hay-component-bench auth`: measures the latency of permission checks against a large set of tuples.
//!
//! A *tuple* is one stored permission or group membership: a subject, a relation and an object. The baseline
//! is *bare* RocksDB: the same files, read without any Haystore code.

mod load;
mod report;

use std::path::Path;

use hay_bench::load::latencies;
use hay_bench::render;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, MIB};
use hay_common::random::{SeededRandom, SharedRandom};
use hay_common::units::format_bytes;
use hay_filer::PathIndexMode;
use hay_filer::store::{self, Effort, Machine, Reader};
use hay_namespace::permissions::{RequiredAccess, authorize_for};
use hay_namespace::query::whoami;
use rocksdb::{BlockBasedOptions, Cache, DB, Options};
use tokio::runtime::Runtime;

use crate::flags::AuthBenchArgs;
use crate::paths::report::Latency;
use crate::paths::{TOKEN, bootstrap_tenant, local_error};
use crate::store::work_dir::{VOLUMES_DIR, WorkDir};
use load::{Dataset, GrantKind, User};
use report::{AuthReport, Checks};

/// Disk space budgeted per tuple, including its user's key.
const DISK_BYTES_PER_TUPLE: u64 = 500;
/// Size of the hot set of users that are checked repeatedly.
const HOT_USERS: u64 = 200;
/// Number of operations before switching between checks and baseline lookups.
const BATCH_SIZE: usize = 500;
/// Name of the database within a filer's directory.
const DATABASE_DIR: &str = "state-1";

/// Runs the benchmark and prints the report.
pub fn run(
    args: &AuthBenchArgs,
    out: Output,
    clock: &SharedClock,
    random: &SharedRandom,
) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let work_dir = WorkDir::claim(&args.dir)?;
    let needed = args.tuples.get().saturating_mul(DISK_BYTES_PER_TUPLE);
    let free = work_dir.space()?.free;
    let bench = AuthBench { args, clock, random, runtime };
    let outcome = if free < needed.saturating_add(FREE_SPACE_RESERVE_BYTES) {
        let (dir, free, needed) = (args.dir.display(), format_bytes(free), format_bytes(needed));
        Err(CommandError::local(format!(
            "{dir} has {free} free, but the benchmark may need {needed}; use fewer tuples (--tuples)"
        )))
    } else {
        bench.measure(&work_dir.join(VOLUMES_DIR).join("filer"), out)
    };
    work_dir.clean_up(args.keep, out);
    render::print(out, &outcome?)
}

struct AuthBench<'a> {
    args: &'a AuthBenchArgs,
    clock: &'a SharedClock,
    random: &'a SharedRandom,
    runtime: Runtime,
}

impl AuthBench<'_> {
    fn measure(&self, dir: &Path, out: Output) -> Result<AuthReport, CommandError> {
        let started = self.clock.monotonic();
        let cache_bytes = self.args.cache_size_mb.get() * MIB;
        let opened = store::open(dir, PathIndexMode::RocksDb, cache_bytes, RealDisk::shared());
        let (mut machine, reader) = opened.map_err(local_error)?;
        let dataset = self.fill(&mut machine, &reader)?;
        let loaded_s = (self.clock.monotonic() - started).as_secs_f64();
        out.note(format_args!("{} tuples loaded: {loaded_s:.1} s", dataset.tuples()));
        let bare_db = open_bare(&dir.join(DATABASE_DIR), cache_bytes)?;
        let mut checks = Vec::with_capacity(GrantKind::ALL.len());
        for grant_kind in GrantKind::ALL {
            let result = self.checks(&reader, &bare_db, &dataset, grant_kind)?;
            out.note(format_args!("{}: {} µs", grant_kind.name(), result.uniform.tail.labelled(1.0, 0)));
            checks.push(result);
        }
        Ok(AuthReport { tuples: dataset.tuples(), cache_size_mb: self.args.cache_size_mb, loaded_s, checks })
    }

    fn fill(&self, machine: &mut Machine, reader: &Reader) -> Result<Dataset, CommandError> {
        let wall_ms = self.clock.wall_ms();
        bootstrap_tenant(machine, self.random, wall_ms)?;
        let identity = self.runtime.block_on(reader.query(Effort::Small, |rows| whoami(rows, &TOKEN)));
        let grantor =
            identity.map_err(|failure| CommandError::local(failure.to_string()))?.principal.principal;
        let dataset = Dataset::with_tuples(self.args.tuples.get(), grantor, wall_ms);
        dataset.load(machine)?;
        dataset.create_tenants(machine, self.random)?;
        Ok(dataset)
    }

    /// Measures one kind of grant, first for a hot set of users and then for random ones. The random set has
    /// a warm-up pass, since it would otherwise hit the disk when the database exceeds memory.
    fn checks(
        &self,
        reader: &Reader,
        bare_db: &DB,
        dataset: &Dataset,
        grant_kind: GrantKind,
    ) -> Result<Checks, CommandError> {
        let count = self.args.count.get();
        let hot_users = self.pick_users(dataset, grant_kind, HOT_USERS);
        let repeated: Vec<&User> = hot_users.iter().cycle().take(count as usize).collect();
        self.time_checks(reader, bare_db, &hot_users.iter().collect::<Vec<_>>())?;
        let (hot, _) = self.time_checks(reader, bare_db, &repeated)?;
        let users = self.pick_users(dataset, grant_kind, count);
        let users: Vec<&User> = users.iter().collect();
        self.time_checks(reader, bare_db, &users)?;
        let (uniform, baseline) = self.time_checks(reader, bare_db, &users)?;
        let lookups = users.first().map_or(0, |user| user.rows.len());
        Ok(Checks::new(grant_kind.name(), count, hot, uniform, lookups, baseline))
    }

    fn pick_users(&self, dataset: &Dataset, grant_kind: GrantKind, count: u64) -> Vec<User> {
        let random = SeededRandom::shared(self.random.u64());
        (0..count).map(|_| dataset.pick_user(grant_kind, random.u64())).collect()
    }

    /// Returns the latency of the checks and of bare lookups of the rows they need, measured alternately.
    fn time_checks(
        &self,
        reader: &Reader,
        bare_db: &DB,
        users: &[&User],
    ) -> Result<(Latency, Latency), CommandError> {
        let (mut checks, mut lookups) = (latencies()?, latencies()?);
        for batch in users.chunks(BATCH_SIZE) {
            for user in batch {
                let (token, path) = (user.token, user.path.clone());
                let started = self.clock.monotonic();
                let check = reader.query(Effort::Small, move |rows| {
                    authorize_for(rows, &token, RequiredAccess::Read(&path)).map(drop)
                });
                self.runtime.block_on(check).map_err(|failure| CommandError::local(failure.to_string()))?;
                checks.saturating_record((self.clock.monotonic() - started).as_nanos() as u64);
            }
            for user in batch {
                let started = self.clock.monotonic();
                for key in &user.rows {
                    if bare_db.get_pinned(key).map_err(local_error)?.is_none() {
                        return Err(CommandError::local("a bulk-loaded row is missing from the database"));
                    }
                }
                lookups.saturating_record((self.clock.monotonic() - started).as_nanos() as u64);
            }
        }
        Ok((Latency::new(&checks, None), Latency::new(&lookups, None)))
    }
}

/// Opens the filer's files with plain, read-only RocksDB. Writes made after the bulk load are not visible in
/// it.
fn open_bare(dir: &Path, cache_bytes: usize) -> Result<DB, CommandError> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(cache_bytes));
    blocks.set_bloom_filter(10.0, false);
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    DB::open_for_read_only(&options, dir, false).map_err(local_error)
}
