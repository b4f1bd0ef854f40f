//! Measures filer commits, including the Raft log, against a bare RocksDB that syncs as many bytes per
//! commit.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hay_bench::alternate::{Alternation, Round, format_ops_rate};
use hay_bench::counters::cpu_seconds;
use hay_bench::load::{self, Load, LoadError, LoadLimits};
use hay_bench::schedule::Schedule;
use hay_bench::stats::{divide, median};
use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::{Attributes, Caller, ChunkRef, NewContent, NewIds, PutFile};
use hay_command::{CommandError, Output};
use hay_common::clock::Clock;
use hay_common::disk::RealDisk;
use hay_common::ids::{ContentHash, Cookie, CopyId, NodeId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::random::SharedRandom;
use hay_consensus::GroupCounters;
use hay_filer::{Filer, FilerConfig, FilerDeps};
use hay_rpc::credential::ClusterKey;
use hay_rpc::{Guard, Peer, Role, direct_filer};
use rocksdb::{DB, WriteBatch, WriteOptions};

use super::report::Commits;
use super::{PathsBench, TOKEN, local_error};

/// Numbers of concurrent clients to measure.
const CONCURRENCIES: [usize; 2] = [16, 64];
/// Number of rows written by a put of new content.
const ROWS_PER_PUT: usize = 5;

/// A load that commits new files with unique contents.
struct Puts<'a> {
    client: &'a FilerClient,
    random: &'a SharedRandom,
}

impl Load for Puts<'_> {
    type Session = ();

    async fn open(&self) -> Result<(), LoadError> {
        Ok(())
    }

    async fn execute(&self, _: &mut (), number: u64) -> Result<(), LoadError> {
        let session = self.client.session().await.map_err(LoadError::local)?;
        let mut hash = [0; 32];
        self.random.fill(&mut hash);
        let copy = Copy {
            id: CopyId::from_random(self.random.u128()),
            location: Location::Volume { volume: VolumeId(1), cookie: Cookie(number as u32) },
            codec: Codec::PLAIN,
            stored_bytes: 4_096,
            state: CopyState::Live,
        };
        let put = PutFile::new(
            format!("commits/{:04}/{number:012}", number / 1_000),
            Attributes { content_type: None, user_metadata: Vec::new() },
            NewIds::generate(self.random.as_ref()),
        );
        let chunk = Chunk { hash: ContentHash(hash), size: 4_096 };
        let content = NewContent::Chunk(ChunkRef { chunk, new_copy: Some(copy) });
        let caller = Caller::new(TOKEN, None);
        self.client
            .put(caller, &session.ticket(), put, content, None)
            .await
            .map(drop)
            .map_err(LoadError::local)
    }
}

/// A bare RocksDB, which group-commits the writes of concurrent threads.
struct BareRocksDb(DB);

impl BareRocksDb {
    /// Returns the commits per second of `writers` threads that write `bytes` bytes per commit.
    fn run(
        &self,
        writers: usize,
        bytes: usize,
        time: Duration,
        clock: &dyn Clock,
    ) -> Result<f64, CommandError> {
        let started = clock.monotonic();
        let write = |writer: usize| -> Result<u64, rocksdb::Error> {
            let mut synced = WriteOptions::default();
            synced.set_sync(true);
            let value = vec![writer as u8; (bytes / ROWS_PER_PUT).saturating_sub(24)];
            let mut done = 0u64;
            while clock.monotonic().saturating_sub(started) < time {
                let mut batch = WriteBatch::default();
                for row in 0..ROWS_PER_PUT {
                    batch.put(format!("{row}{writer:07}{:016x}", started.as_nanos() as u64 + done), &value);
                }
                self.0.write_opt(batch, &synced)?;
                done += 1;
            }
            Ok(done)
        };
        let done: Result<Vec<u64>, CommandError> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..writers).map(|writer| scope.spawn(move || write(writer))).collect();
            let results = threads.into_iter().map(|thread| match thread.join() {
                Ok(done) => done.map_err(local_error),
                Err(_) => Err(CommandError::local("a worker thread panicked")),
            });
            results.collect()
        });
        let seconds = clock.monotonic().saturating_sub(started).as_secs_f64();
        Ok(done?.iter().sum::<u64>() as f64 / seconds.max(1e-9))
    }
}

fn counters_since(now: GroupCounters, before: GroupCounters) -> GroupCounters {
    GroupCounters {
        proposals: now.proposals - before.proposals,
        commands: now.commands - before.commands,
        syncs: now.syncs - before.syncs,
        log_bytes: now.log_bytes - before.log_bytes,
    }
}

impl PathsBench<'_> {
    /// Starts a filer in `dir` and measures its commits.
    pub(super) fn commits(&self, dir: &Path, out: Output) -> Result<Vec<Commits>, CommandError> {
        std::fs::create_dir(dir)?;
        let key = ClusterKey::load_or_create(&RealDisk, &dir.join("cluster.key"), self.random.as_ref());
        let key = key.map_err(local_error)?;
        let config = FilerConfig {
            path_index_mode: self.mode,
            cache_size_mb: self.args.cache_size_mb.get(),
            ..FilerConfig::new(dir.join("filer"), key.cluster())
        };
        let deps =
            FilerDeps { disk: RealDisk::shared(), clock: self.clock.clone(), random: self.random.clone() };
        let filer = self.runtime.block_on(Filer::start(config, deps)).map_err(local_error)?;
        let measured =
            self.runtime.block_on(filer.bootstrap("bench", TOKEN)).map_err(local_error).and_then(|_| {
                let bare = BareRocksDb(DB::open_default(dir.join("bare")).map_err(local_error)?);
                let guard = Arc::new(Guard::new(&key, self.clock.clone()));
                let peer = Peer { role: Role::Gateway, node: NodeId::from_random(self.random.u128()) };
                let filers = direct_filer(filer.clone(), guard, peer);
                let client = FilerClient::new(filers, self.clock.clone(), self.random.clone());
                let mut from = 0;
                let rounds = CONCURRENCIES
                    .map(|clients| self.run_rounds(&filer, &client, &bare, clients, &mut from, out));
                rounds.into_iter().collect()
            });
        self.runtime.block_on(filer.shutdown()).map_err(local_error)?;
        measured
    }

    fn run_rounds(
        &self,
        filer: &Filer,
        client: &FilerClient,
        bare: &BareRocksDb,
        concurrency: usize,
        from: &mut u64,
        out: Output,
    ) -> Result<Commits, CommandError> {
        let counters = || filer.group().map(|group| group.status().counters).unwrap_or_default();
        let before = counters();
        let puts = Puts { client, random: self.random };
        let label = format!("commit, concurrency {concurrency}");
        let alternation = Alternation {
            label: &label,
            baselines: &["rocksdb"],
            time_slice: self.args.schedule_args.time_slice,
            format_rate: format_ops_rate,
            out,
        };
        let round_results = alternation.run(
            // No operation quota: each round runs for a fixed time.
            Schedule::new(self.args.schedule_args.rounds, 0),
            |_, time_max| {
                let limits =
                    LoadLimits { from: *from, count_max: u64::MAX, time_max, concurrency, threads: 1 };
                let process_cpu_s = || cpu_seconds(std::process::id());
                let cpu_before = process_cpu_s();
                let measurement = load::run(&puts, limits, self.clock.as_ref(), &AtomicBool::new(false))?;
                let cpu_s = process_cpu_s().zip(cpu_before).map(|(after, before)| after - before);
                *from += measurement.ops;
                let ops = measurement.ops as f64;
                Ok((measurement, cpu_s.and_then(|cpu_s| divide(cpu_s * 1e6, ops))))
            },
            |time| {
                let log = counters_since(counters(), before);
                let bytes = log.log_bytes / log.commands.max(1);
                Ok(vec![bare.run(concurrency, bytes as usize, time, self.clock.as_ref())?])
            },
        )?;
        let log = counters_since(counters(), before);
        let baseline = |round: &Round| round.baseline_rates.first().copied().unwrap_or_default();
        Ok(Commits {
            concurrency,
            per_s: median(round_results.rounds.iter().map(|round| round.workload_rate)),
            rocksdb_per_s: median(round_results.rounds.iter().map(baseline)),
            ratio: median(
                round_results.rounds.iter().filter_map(|round| divide(round.workload_rate, baseline(round))),
            ),
            commands_per_sync: log.commands_per_sync(),
            log_bytes: log.log_bytes / log.commands.max(1),
            cpu_us: median(round_results.resource_usage.into_iter().flatten()),
        })
    }
}
