//! `hay bench auth`: measures the latency of permission checks against a large set of tuples.

mod load;
mod report;

use std::path::Path;

use hay_command::{Exit, Output, Stop};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, MIB};
use hay_common::random::{SeededRandom, SharedRandom};
use hay_common::units::show_bytes;
use hay_filer::PathIndexMode;
use hay_filer::store::{self, Effort, Machine, Reader};
use hay_namespace::permissions::{Need, enter_for};
use hay_namespace::query::whoami;
use rocksdb::{BlockBasedOptions, Cache, DB, Options};
use tokio::runtime::Runtime;

use super::load::latencies;
use super::paths::report::Latency;
use super::paths::{TOKEN, begin, failed};
use super::store::ground::{Ground, VOLUMES};
use crate::flags::AuthBenchArgs;
use load::{Granted, Person, Way};
use report::{AuthReport, Checks};

/// Disk space budgeted per tuple, including its user's key.
const DISK_BYTES_PER_TUPLE: u64 = 500;
/// Size of the hot set of users that are checked repeatedly.
const REGULARS: u64 = 200;
/// Number of operations before switching between checks and baseline lookups.
const TURN: usize = 500;
/// Name of the database within a filer's directory.
const STATE: &str = "state-1";

/// Runs the benchmark and prints the report.
pub fn run(
    args: &AuthBenchArgs,
    out: Output,
    clock: &SharedClock,
    random: &SharedRandom,
) -> Result<Exit, Stop> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| Stop::local(format!("threads can't be started: {error}")))?;
    let ground = Ground::take(&args.dir)?;
    let wanted = args.tuples.get().saturating_mul(DISK_BYTES_PER_TUPLE);
    let free = ground.space()?.free;
    let bench = AuthBench { args, clock, random, runtime };
    let outcome = if free < wanted.saturating_add(FREE_SPACE_RESERVE_BYTES) {
        let (dir, free, wanted) = (args.dir.display(), show_bytes(free), show_bytes(wanted));
        Err(Stop::local(format!(
            "{dir} has {free} free, and {wanted} may be needed: take fewer tuples (--tuples)"
        )))
    } else {
        bench.measure(&ground.part(VOLUMES).join("filer"), out)
    };
    ground.leave(args.keep, out);
    let report = outcome?;
    if out.json() {
        out.value(&report)?;
    } else {
        report.print(out)?;
    }
    Ok(Exit::Ok)
}

struct AuthBench<'a> {
    args: &'a AuthBenchArgs,
    clock: &'a SharedClock,
    random: &'a SharedRandom,
    runtime: Runtime,
}

impl AuthBench<'_> {
    fn measure(&self, dir: &Path, out: Output) -> Result<AuthReport, Stop> {
        let started = self.clock.monotonic();
        let cache_bytes = self.args.cache_size_mb.get() * MIB;
        let opened = store::open(dir, PathIndexMode::RocksDb, cache_bytes, RealDisk::shared());
        let (mut machine, reader) = opened.map_err(failed)?;
        let granted = self.fill(&mut machine, &reader)?;
        let loaded_s = (self.clock.monotonic() - started).as_secs_f64();
        out.note(format_args!("{} tuples loaded: {loaded_s:.1} s", granted.tuples()));
        let bare = open_bare(&dir.join(STATE), cache_bytes)?;
        let mut checks = Vec::with_capacity(Way::ALL.len());
        for way in Way::ALL {
            let one = self.checks(&reader, &bare, &granted, way)?;
            out.note(format_args!("{}: 99 % within {:.0} µs", way.name(), one.any.p99_us));
            checks.push(one);
        }
        Ok(AuthReport { tuples: granted.tuples(), cache_size_mb: self.args.cache_size_mb, loaded_s, checks })
    }

    fn fill(&self, machine: &mut Machine, reader: &Reader) -> Result<Granted, Stop> {
        let wall_ms = self.clock.wall_ms();
        begin(machine, self.random, wall_ms)?;
        let who = self.runtime.block_on(reader.query(Effort::Small, |rows| whoami(rows, &TOKEN)));
        let by = who.map_err(|failure| Stop::local(failure.to_string()))?.principal.principal;
        let granted = Granted::of_tuples(self.args.tuples.get(), by, wall_ms);
        granted.load(machine)?;
        granted.make_owners(machine, self.random)?;
        Ok(granted)
    }

    /// Measures one kind of grant, first for a hot set of users and then for random ones. The random set has
    /// a warm-up pass, since it would otherwise hit the disk when the database exceeds memory.
    fn checks(&self, reader: &Reader, bare: &DB, granted: &Granted, way: Way) -> Result<Checks, Stop> {
        let count = self.args.count.get();
        let regulars = self.draw(granted, way, REGULARS);
        let again: Vec<&Person> = regulars.iter().cycle().take(count as usize).collect();
        self.timed(reader, bare, &regulars.iter().collect::<Vec<_>>())?;
        let (regular, _) = self.timed(reader, bare, &again)?;
        let people = self.draw(granted, way, count);
        let people: Vec<&Person> = people.iter().collect();
        self.timed(reader, bare, &people)?;
        let (any, floor) = self.timed(reader, bare, &people)?;
        let lookups = people.first().map_or(0, |person| person.rows.len());
        Ok(Checks::new(way.name(), count, (regular, any), (lookups, floor)))
    }

    fn draw(&self, granted: &Granted, way: Way, count: u64) -> Vec<Person> {
        let random = SeededRandom::shared(self.random.u64());
        (0..count).map(|_| granted.person(way, random.u64())).collect()
    }

    /// Returns the latency of the checks and of bare lookups of the rows they need, measured alternately.
    fn timed(&self, reader: &Reader, bare: &DB, people: &[&Person]) -> Result<(Latency, Latency), Stop> {
        let (mut checks, mut lookups) = (latencies()?, latencies()?);
        for some in people.chunks(TURN) {
            for person in some {
                let (token, path) = (person.token, person.path.clone());
                let started = self.clock.monotonic();
                let check = reader
                    .query(Effort::Small, move |rows| enter_for(rows, &token, Need::Read(&path)).map(drop));
                self.runtime.block_on(check).map_err(|failure| Stop::local(failure.to_string()))?;
                checks.saturating_record((self.clock.monotonic() - started).as_nanos() as u64);
            }
            for person in some {
                let started = self.clock.monotonic();
                for key in &person.rows {
                    if bare.get_pinned(key).map_err(failed)?.is_none() {
                        return Err(Stop::local("a row that was loaded is not there"));
                    }
                }
                lookups.saturating_record((self.clock.monotonic() - started).as_nanos() as u64);
            }
        }
        Ok((Latency::of(&checks, None), Latency::of(&lookups, None)))
    }
}

/// Opens the same files as a bare, read-only RocksDB. Writes made after the bulk load are not visible in it.
fn open_bare(dir: &Path, cache_bytes: usize) -> Result<DB, Stop> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(cache_bytes));
    blocks.set_bloom_filter(10.0, false);
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    DB::open_for_read_only(&options, dir, false).map_err(failed)
}
