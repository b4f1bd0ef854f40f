//! Tests with filers of an older and a newer release running together.

use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::error::Failure;
use hay_consensus::memory_network::MemoryNetwork;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::schema::values::STATE_VERSION;
use hay_real_postgres::Postgres as Server;

use super::group::{ADDRESSES, eventually, join_as, leader};
use super::*;
use crate::server::core::Core;
use crate::server::requests::state_version::PROTOCOL_STATE_VERSION;

/// The state-machine version of a hypothetical next release.
const NEWER: u8 = STATE_VERSION + 1;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_is_raised_once_all_filers_support_it() {
    let dirs: Vec<_> = ADDRESSES.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let memory_network = MemoryNetwork::new(SeededRandom::shared(5));
    let start = async |n: usize, state_version| {
        let config =
            FilerConfig { address: ADDRESSES[n].to_owned(), state_version, ..config(dirs[n].path()) };
        join_as(config, &memory_network, &ADDRESSES, SeededRandom::shared(n as u64 + 30)).await
    };
    let mut filers = Vec::new();
    for (n, version) in [NEWER, NEWER, STATE_VERSION].into_iter().enumerate() {
        filers.push(start(n, version).await.unwrap());
    }
    let leader_index = leader(&filers).await;
    assert_eq!(
        filers[leader_index].core.raise_version().await,
        Ok(STATE_VERSION),
        "one filer runs the older release"
    );
    // The version is also not raised while a member is unreachable.
    memory_network.detach(ADDRESSES[2]);
    filers.remove(2).shutdown().await.unwrap();
    let leader_index = leader(&filers).await;
    let failure = filers[leader_index].core.raise_version().await.unwrap_err();
    assert!(failure.message.contains(ADDRESSES[2]), "{failure}");

    filers.push(start(2, NEWER).await.unwrap());
    for filer in &filers {
        // The leader raises the version, and the followers apply that command.
        eventually("every filer activates the new version", async || {
            filer.core.raise_version().await.ok().filter(|v| *v == NEWER)
        })
        .await;
    }

    // Start the older release on metadata written by the newer one.
    memory_network.detach(ADDRESSES[2]);
    filers.remove(2).shutdown().await.unwrap();
    let refusal = match start(2, STATE_VERSION).await {
        Err(refused) => refused.to_string(),
        // If the engine had not yet persisted the new version, the filer stops during log replay.
        Ok(filer) => eventually("the older filer stops", async || filer.group_status().stopped).await,
    };
    assert!(refusal.contains("use a newer release") || refusal.contains("upgrade this server"), "{refusal}");
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_activates_the_version_of_the_protocol_number() {
    let dirs = ADDRESSES.map(|_| tempfile::tempdir().unwrap());
    let memory_network = MemoryNetwork::new(SeededRandom::shared(6));
    for (running, state_version) in [(3, PROTOCOL_STATE_VERSION - 1), (2, PROTOCOL_STATE_VERSION)] {
        let mut filers = Vec::new();
        for n in 0..running {
            let config =
                FilerConfig { address: ADDRESSES[n].to_owned(), state_version, ..config(dirs[n].path()) };
            let random = SeededRandom::shared((10 * running + n) as u64);
            filers.push(join_as(config, &memory_network, &ADDRESSES, random).await.unwrap());
        }
        for filer in &filers {
            eventually("the version is active", async || {
                filer.core.is_version_cached(state_version).then_some(())
            })
            .await;
        }
        for (address, filer) in ADDRESSES.iter().zip(filers) {
            memory_network.detach(address);
            filer.shutdown().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_and_jobs_wait_until_the_version_is_active() {
    let dir = tempfile::tempdir().unwrap();
    let database = Address::parse(&Server::shared().database(), None).unwrap();
    let deps = || FilerDeps {
        disk: RealDisk::shared(),
        clock: SystemClock::shared(),
        random: SeededRandom::shared(1),
    };
    // Only the holder of the lease can activate a version, and this one supports too little.
    let old_config = FilerConfig { state_version: PROTOCOL_STATE_VERSION - 1, ..config(dir.path()) };
    let old = Filer::on_postgres(old_config, deps(), database.clone()).await.unwrap();
    eventually("the older filer leads", async || old.ready().ok()).await;

    let new_dir = tempfile::tempdir().unwrap();
    let new_deps = FilerDeps { random: SeededRandom::shared(2), ..deps() };
    let new = Filer::on_postgres(config(new_dir.path()), new_deps, database).await.unwrap();
    let command = || Op::RecordKeyUses(Vec::new());
    let failure = new.core.propose(command()).await.unwrap_err();
    assert!(failure.message.contains("is not active yet"), "{failure}");
    let has_run = Arc::new(AtomicBool::new(false));
    new.start_job(Witness(new.core.clone(), has_run.clone()));

    old.shutdown().await.unwrap();
    eventually("the command is applied", async || new.core.propose(command()).await.ok()).await;
    eventually("the job runs", async || has_run.load(Ordering::Acquire).then_some(())).await;
    new.shutdown().await.unwrap();
}

/// Sets the flag if its first run finds the version active.
struct Witness(Arc<Core>, Arc<AtomicBool>);

impl Job for Witness {
    const NAME: &'static str = "witness";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let active = self.0.read_version().await?;
        self.1.store(active >= PROTOCOL_STATE_VERSION, Ordering::Release);
        Ok(Next::Idle(Duration::MAX))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ready_filer_on_a_new_database_has_all_features() {
    for is_distributed in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let database =
            Address::parse(&Server::shared().database(), None).unwrap().distributed(is_distributed);
        let deps = FilerDeps {
            disk: RealDisk::shared(),
            clock: SystemClock::shared(),
            random: SeededRandom::shared(1),
        };
        let filer = Filer::on_postgres(config(dir.path()), deps, database).await.unwrap();
        // A sleep would hide a filer that is ready too early.
        let ready = async {
            while filer.ready().is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), ready).await.unwrap();
        assert_eq!(filer.core.read_version().await, Ok(STATE_VERSION));
        filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_on_postgres_waits_for_the_oldest_filer() {
    let (dirs, database) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), Server::shared().database());
    let database = Address::parse(&database, None).unwrap();
    let start = async |n: usize, state_version| {
        let random = SeededRandom::shared(n as u64 + 40);
        let deps = FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random };
        let config = FilerConfig { state_version, ..config(dirs[n].path()) };
        Filer::on_postgres(config, deps, database.clone()).await
    };
    let old = start(0, STATE_VERSION).await.unwrap();
    eventually("the older filer is ready", async || old.ready().ok()).await;
    let new = start(1, NEWER).await.unwrap();
    eventually("the newer filer sees the older one", async || {
        (new.group_status().members.len() == 2).then_some(())
    })
    .await;
    eventually("the common version is active", async || {
        new.core.raise_version().await.ok().filter(|version| *version == STATE_VERSION)
    })
    .await;
    old.shutdown().await.unwrap();
    eventually("the newer version is active", async || {
        new.core.raise_version().await.ok().filter(|v| *v == NEWER)
    })
    .await;
    let refused = start(0, STATE_VERSION).await.err().unwrap().to_string();
    assert!(refused.contains("use a newer release"), "{refused}");
    new.shutdown().await.unwrap();
}
