//! Tests compaction with needles fetched from other replicas, and under concurrent load.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use hay_common::clock::SharedClock;

use super::*;
use crate::store::NewNeedle;
use crate::{Chore, ChoreState, ChoreStatus};

const SEALED: Epoch = Epoch(2);

/// Compacts the volume and waits for the result.
async fn compacted(core: &VolumeServer) -> ChoreStatus {
    core.chores().compact(VOLUME).unwrap();
    loop {
        let is_it = |status: &ChoreStatus| (status.volume, status.chore) == (VOLUME, Chore::Compact);
        let status = core.chores().status().into_iter().find(is_it).unwrap();
        if matches!(status.state, ChoreState::Done | ChoreState::Failed) {
            return status;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Flips a bit on a server's disk, `from` bytes from the start of a needle's data.
fn spoil(world: &World, n: usize, needle: u128, len: usize, from: i64) {
    let path = world.servers[n].dir.path().join("00000007.vol");
    let (bytes, wanted) = (std::fs::read(&path).unwrap(), data(needle, len));
    let at = bytes.windows(len).position(|window| window == wanted).unwrap();
    let at = (at as i64 + from) as usize;
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_damaged_comes_from_another_replica_by_its_name_or_by_theirs() {
    const LEN: usize = 3000;
    let world = World::new(2, SizeClass::Small).await;
    for needle in 0..20 {
        world.append(needle, LEN).await.unwrap();
    }
    for n in 0..2 {
        world.seal(n, SEALED).await;
        while world.core(n).ready().is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        world.confirm(n, SEALED, VolumeState::Sealed, Part::Whole).await;
    }
    let core = world.core(0);
    // Corrupt the data of one needle and the header of another, whose name is then unknown locally.
    spoil(&world, 0, 5, LEN, 700);
    spoil(&world, 0, 9, LEN, -36);
    let other = world.core(1);
    world.stop(1);
    let failed = compacted(&core).await;
    assert_eq!(failed.state, ChoreState::Failed, "{failed:?}");
    assert!(failed.result.contains("1 damaged needles and places without a name"), "{failed:?}");
    for needle in (0..20).filter(|needle| ![5, 9].contains(needle)) {
        assert!(world.holds(0, needle, LEN).await, "{needle}");
    }
    world.links.place(1, Some(other));
    let done = compacted(&core).await;
    assert_eq!(done.state, ChoreState::Done, "{done:?}");
    for needle in 0..20 {
        assert!(world.holds(0, needle, LEN).await, "{needle}");
    }
    assert_eq!(core.store().infos()[0].needles, 20);
}

/// The local state file lists the members from before that copy was made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_damaged_comes_from_a_copy_that_was_made_later() {
    const LEN: usize = 3000;
    // The new copy either replaces a member or joins the only one.
    for holders in [2, 1] {
        let mut world = World::spread(3, holders, SizeClass::Small).await;
        for needle in 0..5 {
            world.append(needle, LEN).await.unwrap();
        }
        let repair = Epoch(SEALED.0 + 1);
        world.confirm_sources(&[0]).await;
        world.stop(1);
        world.holders = 3;
        let filled = world.fill_with(2, world.fill_of(repair, &[0], &[0, 2])).await;
        assert!(!filled.filling, "{filled:?}");
        let said = |epoch, members: &[usize]| {
            let all = world.members();
            let members = members.iter().map(|n| all[*n].clone()).collect();
            Confirmation { volume: VOLUME, epoch, state: VolumeState::Sealed, part: Part::Whole, members }
        };
        world.core(0).replication.hear(&said(repair, &[0, 2]));
        // A late confirmation from an older epoch has no effect.
        world.core(0).replication.hear(&said(SEALED, &[0, 1]));
        spoil(&world, 0, 3, LEN, 700);
        let done = compacted(&world.core(0)).await;
        assert_eq!(done.state, ChoreState::Done, "{holders} holders: {done:?}");
        assert!(world.holds(0, 3, LEN).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_that_is_no_more_goes_when_compaction_has_left_nothing_of_it() {
    let world = World::new(1, SizeClass::Small).await;
    for needle in 0..5 {
        world.append(needle, 3000).await.unwrap();
    }
    let core = world.core(0);
    let (own, all) = (core.clone(), (0..5).map(|key| (NeedleKey(key), COOKIE)).collect());
    let deleted = tokio::task::spawn_blocking(move || own.store().delete(VOLUME, all)).await.unwrap();
    assert_eq!(deleted.unwrap(), 5);
    world.seal(0, SEALED).await;
    // The masters report this only once, while the file still has records.
    world.confirm(0, Epoch(0), VolumeState::Sealed, Part::Gone).await;
    assert!(core.store().state(VOLUME).is_some());
    core.chores().compact(VOLUME).unwrap();
    let is_over = |status: &ChoreStatus| matches!(status.state, ChoreState::Done | ChoreState::Failed);
    while !core.chores().status().iter().all(is_over) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(core.store().state(VOLUME), None);
}

/// The measurements of a load run.
#[derive(Default)]
struct Seen {
    reads: Vec<Duration>,
    writes: usize,
}

impl Seen {
    /// Prints the measurements and returns the 99th percentile read latency.
    fn told(mut self, when: &str) -> Duration {
        self.reads.sort_unstable();
        let at = |percent| self.reads[(self.reads.len() - 1) * percent / 100];
        println!(
            "{when}: {} reads, median {:?}, 99 % within {:?}, longest {:?}; {} writes",
            self.reads.len(),
            at(50),
            at(99),
            at(100),
            self.writes,
        );
        at(99)
    }
}

const OTHER: VolumeId = VolumeId(8);

async fn read(core: Arc<VolumeServer>, clock: SharedClock, needles: u64, first: u64) -> Seen {
    let mut seen = Seen::default();
    // A deterministic pseudo-random order.
    for step in 0..1000 {
        let needle = (first + step * 7919) % (needles / 2) * 2 + 1;
        let began = clock.monotonic();
        core.store().read(VOLUME, NeedleKey(needle.into()), COOKIE).await.unwrap();
        seen.reads.push(clock.monotonic() - began);
    }
    seen
}

async fn write(core: Arc<VolumeServer>, first: u64) -> Seen {
    for step in 0..100 {
        let key = NeedleKey(u128::from(first + step));
        let needle = NewNeedle::new(FIRST, key, COOKIE, 0, vec![data(3, 4096)], None).unwrap();
        assert_eq!(core.store().append(OTHER, vec![needle]).await, [Ok(())], "no write fails");
    }
    Seen { reads: Vec::new(), writes: 100 }
}

/// Runs four readers and two writers until `is_over`. Returns the measurements with a cold page cache, and
/// for the same reads repeated with a warm one.
async fn load(world: &World, needles: u64, written: &mut u64, is_over: impl Fn() -> bool) -> [Seen; 2] {
    let (core, clock) = (world.core(0), SystemClock::shared());
    let mut both = [Seen::default(), Seen::default()];
    while !is_over() || both[0].reads.is_empty() {
        let file =
            std::fs::File::open(crate::store::tests::vol(world.servers[0].dir.path(), VOLUME)).unwrap();
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let first = *written;
        for all in &mut both {
            let mut tasks = tokio::task::JoinSet::new();
            for reader in 0..4 {
                tasks.spawn(read(core.clone(), clock.clone(), needles, first + reader * 1_000_003));
            }
            for _ in 0..2 {
                tasks.spawn(write(core.clone(), *written));
                *written += 100;
            }
            while let Some(seen) = tasks.join_next().await {
                let seen = seen.unwrap();
                all.reads.extend(seen.reads);
                all.writes += seen.writes;
            }
        }
    }
    both
}

/// With `HAY_SOAK=1` the volume has 2 GiB. Only then is read latency asserted, because the machine is
/// otherwise busy with other work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_and_writers_go_on_while_a_full_volume_is_compacted() {
    const LEN: usize = 32 << 10;
    let is_soaking = is_soaking();
    let bytes: u64 = if is_soaking { 2 << 30 } else { 32 << 20 };
    let needles = bytes / LEN as u64;
    let world = World::new(1, SizeClass::Small).await;
    let core = world.core(0);
    let (own, members) = (core.clone(), world.members());
    let made = move || own.replication.create(OTHER, FIRST, SizeClass::Small, &members);
    tokio::task::spawn_blocking(made).await.unwrap().unwrap();
    let content = data(7, LEN);
    for first in (0..needles).step_by(64) {
        let new =
            |key: u64| NewNeedle::new(FIRST, NeedleKey(key.into()), COOKIE, 0, vec![content.clone()], None);
        let many = (first..needles.min(first + 64)).map(|key| new(key).unwrap()).collect();
        assert!(core.store().append(VOLUME, many).await.iter().all(Result::is_ok));
    }
    world.seal(0, SEALED).await;
    // Delete every second needle.
    let own = core.clone();
    let even = (0..needles).step_by(2).map(|key| (NeedleKey(key.into()), COOKIE)).collect();
    let deleted = tokio::task::spawn_blocking(move || own.store().delete(VOLUME, even)).await.unwrap();
    assert_eq!(deleted.unwrap() as u64, needles / 2);

    let mut written = 0;
    let clock = SystemClock::shared();
    let until = clock.monotonic() + Duration::from_secs(if is_soaking { 20 } else { 1 });
    let alone = load(&world, needles, &mut written, || clock.monotonic() > until).await;
    let (compacting, began) = (core.clone(), clock.monotonic());
    let compaction = tokio::spawn(async move { compacted(&compacting).await });
    let beside = load(&world, needles, &mut written, || compaction.is_finished()).await;
    let status = compaction.await.unwrap();
    let took = clock.monotonic() - began;
    println!("{bytes} bytes in {took:?}: {}", status.result);
    assert_eq!(status.state, ChoreState::Done, "{status:?}");
    let info = core.store().infos().remove(0);
    assert_eq!((info.id, info.needles, info.garbage_bytes), (VOLUME, needles / 2, 0));
    // The rate limit gives a lower bound on any machine, because the whole volume was read.
    let throttled = Duration::from_secs_f64(bytes as f64 / crate::limits::CHORE_BYTES_PER_S as f64);
    assert!(took >= throttled, "it did not keep to its rate");
    for ((from, alone), beside) in ["the disk", "the page cache"].into_iter().zip(alone).zip(beside) {
        let alone = alone.told(&format!("from {from}, without compaction"));
        let beside = beside.told(&format!("from {from}, with compaction"));
        assert!(!is_soaking || beside < alone * 2, "99 % of reads from {from} take twice as long");
    }
}
