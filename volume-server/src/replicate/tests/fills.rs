//! Tests copying volumes to other servers and completing them in place.

use hay_client::volume::NeedleRange;
use hay_common::limits::LIST_NEEDLES_PAGE_MAX;

use super::super::Fill;
use super::*;
use crate::limits::FILL_UNREAD_MAX;
use crate::store::{NewNeedle, VolumeInfo};

const SEALED: Epoch = Epoch(2);
const REPAIR: Epoch = Epoch(3);

impl World {
    pub(super) fn fill_of(&self, epoch: Epoch, sources: &[usize], members: &[usize]) -> Fill {
        let all = self.members();
        let pick = |of: &[usize]| of.iter().map(|n| all[*n].clone()).collect();
        let (sources, members) = (pick(sources), pick(members));
        Fill {
            volume: VOLUME,
            epoch,
            class: self.class,
            sources,
            members,
            size_bytes: 0,
            mixed: false,
            move_options: None,
        }
    }

    /// Runs a fill on server `n` and waits for its result.
    async fn fill(&self, n: usize, sources: &[usize], members: &[usize]) -> Result<(), String> {
        self.fill_in(REPAIR, n, sources, members).await
    }

    async fn fill_in(
        &self,
        epoch: Epoch,
        n: usize,
        sources: &[usize],
        members: &[usize],
    ) -> Result<(), String> {
        let info = self.try_to_fill(epoch, n, sources, members).await;
        if info.filling {
            return Err(info.fill_problem.unwrap());
        }
        assert_eq!((info.state, info.epoch >= epoch), (VolumeState::Sealed, true), "{info:?}");
        Ok(())
    }

    /// Runs a fill that may fail, and returns the volume's status afterwards.
    async fn try_to_fill(&self, epoch: Epoch, n: usize, sources: &[usize], members: &[usize]) -> VolumeInfo {
        self.fill_with(n, self.fill_of(epoch, sources, members)).await
    }

    pub(super) async fn fill_with(&self, n: usize, fill: Fill) -> VolumeInfo {
        let core = self.core(n);
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        let is_over = || core.replication.fills.available_permits() > 0;
        while !is_over() {
            tokio::task::yield_now().await;
        }
        core.replication.fill(fill, stopped);
        while !is_over() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        self.info(n)
    }

    pub(super) fn info(&self, n: usize) -> VolumeInfo {
        let infos = self.core(n).replication.infos();
        infos.into_iter().find(|info| info.id == VOLUME).unwrap()
    }

    /// Corrupts a needle on a server's disk and deletes the checkpoint, so that startup finds the corruption.
    pub(super) async fn damage(&mut self, n: usize, needle: u128, len: usize) {
        self.halt(n).await;
        let path = self.servers[n].dir.path().join("00000007.vol");
        let mut bytes = std::fs::read(&path).unwrap();
        let wanted = data(needle, len);
        let at = bytes.windows(wanted.len()).position(|window| window == wanted).unwrap();
        bytes[at + len / 2] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        std::fs::remove_file(path.with_extension("checkpoint")).unwrap();
        self.start(n).await;
        assert!(self.info(n).read_only.is_some());
    }

    /// Corrupts all needles on a server's disk. The checkpoint covers them, so only a read finds the
    /// corruption.
    async fn spoil(&mut self, n: usize) {
        let end = self.info(n).size_bytes as usize;
        self.halt(n).await;
        let path = self.servers[n].dir.path().join("00000007.vol");
        let mut bytes = std::fs::read(&path).unwrap();
        // A record has at least 40 bytes.
        bytes.iter_mut().take(end).skip(4096).step_by(36).for_each(|byte| *byte ^= 1);
        std::fs::write(path, bytes).unwrap();
        self.start(n).await;
        assert_eq!(self.info(n).read_only, None);
    }

    fn has_files_written_anew(&self, n: usize) -> bool {
        let mut names = std::fs::read_dir(self.servers[n].dir.path()).unwrap();
        names.any(|name| name.unwrap().file_name().to_str().unwrap().contains(".anew."))
    }

    /// Three sealed replicas with 20 needles each.
    async fn sealed() -> Self {
        let world = Self::new(3, SizeClass::Small).await;
        for needle in 0..20 {
            world.append(needle, 3000).await.unwrap();
        }
        for n in 0..3 {
            world.seal(n, SEALED).await;
        }
        world
    }

    /// Three servers, two of which hold a sealed volume with `count` small needles.
    async fn with_many(count: u128) -> Self {
        let world = Self::spread(3, 2, SizeClass::Small).await;
        let new = |needle| NewNeedle::new(FIRST, NeedleKey(needle), COOKIE, 0, vec![data(needle, 4)], None);
        for first in (0..count).step_by(500) {
            let needles: Vec<_> =
                (first..count.min(first + 500)).map(|needle| new(needle).unwrap()).collect();
            for n in 0..2 {
                let stored = world.core(n).store().append(VOLUME, needles.clone()).await;
                assert!(stored.iter().all(Result::is_ok));
            }
        }
        for n in 0..2 {
            world.seal(n, SEALED).await;
        }
        world
    }

    /// Stops a server, edits one of its files and starts it again.
    pub(super) async fn edit(&mut self, n: usize, name: &str, edit: impl FnOnce(&mut Vec<u8>)) {
        self.halt(n).await;
        let path = self.servers[n].dir.path().join(name);
        let mut bytes = std::fs::read(&path).unwrap();
        edit(&mut bytes);
        std::fs::write(&path, bytes).unwrap();
        self.start(n).await;
    }

    async fn holds_all(&self, n: usize) -> bool {
        for needle in 0..20 {
            if !self.holds(n, needle, 3000).await {
                return false;
            }
        }
        true
    }

    /// Confirms the sources, which otherwise refuse to list their needles.
    pub(super) async fn confirm_sources(&self, sources: &[usize]) {
        for n in sources {
            while self.core(*n).ready().is_err() {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
            self.confirm(*n, REPAIR, VolumeState::Sealed, Part::Whole).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_server_gets_every_needle() {
    for (class, needles, len) in [(SizeClass::Small, 1500, 700), (SizeClass::Large, 5, (2 << 20) + 5)] {
        let mut world = World::spread(3, 2, class).await;
        for needle in 0..needles {
            world.append(needle, len).await.unwrap();
        }
        for n in 0..2 {
            world.seal(n, SEALED).await;
        }
        world.confirm_sources(&[0, 1]).await;
        world.holders = 3;
        world.stop(1);
        world.fill(2, &[1, 0], &[0, 2]).await.unwrap();
        for needle in 0..needles {
            assert!(world.holds(2, needle, len).await, "{needle}");
        }
        let info = world.core(2).store().infos().remove(0);
        assert_eq!((info.needles, info.epoch, info.state), (needles as u64, REPAIR, VolumeState::Sealed));
        // Repeating a finished fill changes nothing, even if its source is gone.
        let incarnation = world.core(2).store().state(VOLUME).unwrap();
        world.stop(0);
        world.fill(2, &[0], &[0, 2]).await.unwrap();
        assert_eq!(world.core(2).store().infos().remove(0).size_bytes, info.size_bytes);
        assert_eq!(world.core(2).store().state(VOLUME).unwrap(), incarnation);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lacks_needles_is_completed_in_its_place() {
    let mut world = World::new(2, SizeClass::Small).await;
    for needle in 0..300 {
        world.append(needle, 500).await.unwrap();
    }
    // Server 1 loses everything except its id. Server 0 gets an extra needle that was never acknowledged.
    world.links.set(0, 1, Fate::Cut);
    assert!(world.append(1000, 10).await.is_err());
    world.links.heal();
    world.halt(1).await;
    let dir = world.servers[1].dir.path().to_owned();
    for ending in ["vol", "state", "checkpoint"] {
        let _ = std::fs::remove_file(dir.join(format!("00000007.{ending}")));
    }
    let text = "haystore volumes 1\n";
    std::fs::write(dir.join("inventory"), format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes())))
        .unwrap();
    world.start(1).await;
    world.seal(0, SEALED).await;

    // An unconfirmed source may be stale itself.
    world.kill_and_start(0).await;
    let why = world.fill(1, &[0], &[0, 1]).await.unwrap_err();
    assert!(why.contains("not a sealed and confirmed replica"), "{why}");
    world.confirm_sources(&[0]).await;
    world.links.set(1, 0, Fate::Cut);
    world.fill(1, &[0], &[0, 1]).await.unwrap_err();
    world.links.heal();
    // After a kill in the middle of the fill, the partial copy is not authoritative.
    world.kill_and_start(1).await;
    let state = world.core(1).store().state(VOLUME).unwrap();
    assert!(state.filling && state.sealed.is_none());
    world.confirm(1, REPAIR, VolumeState::Sealed, Part::Filling).await;
    let absent = NeedleRange { volume: VOLUME, key: NeedleKey(7), cookie: COOKIE, offset: 0, length: 500 };
    let failure = world.client.read_whole(&[address(1)], absent).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Unavailable, "a volume that is being filled calls nothing absent");
    // A confirmation from before the fill does not cancel it.
    world.confirm(1, SEALED, VolumeState::Sealed, Part::Whole).await;
    assert!(world.core(1).store().state(VOLUME).unwrap().filling);
    world.fill(1, &[0], &[0, 1]).await.unwrap();
    for needle in (0..300).chain([1000]) {
        let len = if needle == 1000 { 10 } else { 500 };
        assert!(world.holds(1, needle, len).await, "{needle}");
    }
    world.kill_and_start(1).await;
    let state = world.core(1).store().state(VOLUME).unwrap();
    assert!(!state.filling && state.sealed.is_some() && state.epoch == REPAIR && !state.incomplete);
    assert!(world.holds(1, 299, 500).await);
    assert!(world.append_at(1, REPAIR, 5000, 1).await.is_err(), "sealed it stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_needle_that_no_source_can_give_is_named_and_the_others_are_copied() {
    let mut world = World::sealed().await;
    // Server 2 has lost everything. Servers 0 and 1 each have a different corrupt needle.
    world.damage(0, 3, 3000).await;
    world.damage(1, 4, 3000).await;
    world.stop(2);
    let fresh = tempfile::tempdir().unwrap();
    std::fs::copy(world.servers[2].dir.path().join("node"), fresh.path().join("node")).unwrap();
    let text = "haystore volumes 1\n";
    std::fs::write(
        fresh.path().join("inventory"),
        format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes())),
    )
    .unwrap();
    world.servers[2].dir = fresh;
    world.start(2).await;
    world.confirm_sources(&[0, 1]).await;
    // The fill waits for the second source, which may have the needle that the first cannot supply.
    world.links.set(2, 1, Fate::Cut);
    let why = world.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap_err();
    assert!(why.contains("not all of its sources"), "{why}");
    assert_eq!(world.info(2).fill_failures, 0, "no other server would do better");
    world.links.heal();
    // Now the second source is permanently gone.
    world.fill(2, &[0], &[0, 1, 2]).await.unwrap();
    let info = world.info(2);
    let why = info.fill_problem.unwrap();
    assert!(why.starts_with("1 needles can't be read from any source, the first: 0000"), "{why}");
    assert_eq!((info.needles, info.incomplete, info.read_only), (19, true, None));
    for needle in (0..20).filter(|needle| *needle != 3) {
        assert!(world.holds(2, needle, 3000).await, "{needle}");
    }
    // Repeat the fill with a source that has the needle.
    world.fill_in(Epoch(4), 2, &[0, 1], &[0, 1, 2]).await.unwrap();
    assert!(world.holds_all(2).await);
    assert_eq!((world.info(2).incomplete, world.info(2).fill_problem), (false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_that_can_not_be_written_to_are_written_anew_from_each_other() {
    let mut world = World::sealed().await;
    world.damage(0, 3, 3000).await;
    world.damage(1, 4, 3000).await;
    world.confirm_sources(&[1]).await;
    world.confirm(0, REPAIR, VolumeState::Sealed, Part::Filling).await;
    let before = world.core(0).store().state(VOLUME).unwrap();
    assert!(before.read_only.is_some());
    // During the rebuild, and after it fails, reads use the old file.
    world.links.set(0, 1, Fate::Cut);
    let why = world.fill(0, &[1], &[0, 1]).await.unwrap_err();
    assert!(why.contains("not all of its sources"), "{why}");
    assert!(world.info(0).filling && world.info(0).read_only.is_some());
    let held = NeedleRange { volume: VOLUME, key: NeedleKey(7), cookie: COOKIE, offset: 0, length: 3000 };
    assert_eq!(world.client.read_whole(&[address(0)], held).await.unwrap(), data(7, 3000));
    world.links.heal();
    world.kill_and_start(0).await;
    assert!(world.info(0).read_only.is_some() && !world.info(0).filling, "begun again from nothing");
    world.fill(0, &[1], &[0, 1]).await.unwrap();
    assert!(world.holds_all(0).await);
    // Now rebuild the other replica from the first.
    world.confirm(0, REPAIR, VolumeState::Sealed, Part::Whole).await;
    world.fill_in(Epoch(4), 1, &[0], &[0, 1]).await.unwrap();
    for n in 0..2 {
        for _ in 0..2 {
            assert!(world.holds_all(n).await);
            let state = world.core(n).store().state(VOLUME).unwrap();
            assert!(state.read_only.is_none() && !state.incomplete && state.sealed.is_some(), "{state:?}");
            assert_ne!(state.incarnation, before.incarnation);
            let names = std::fs::read_dir(world.servers[n].dir.path()).unwrap();
            let names: Vec<String> =
                names.map(|name| name.unwrap().file_name().into_string().unwrap()).collect();
            assert!(
                !names.iter().any(|name| name.contains("anew") || name.contains("replaced")),
                "{names:?}"
            );
            world.kill_and_start(n).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_copy_is_written_anew_from_itself_and_the_old_file_kept_where_it_lacks_something() {
    let mut world = World::sealed().await;
    world.damage(0, 3, 3000).await;
    world.fill(0, &[], &[0]).await.unwrap();
    let info = world.info(0);
    assert_eq!((info.needles, info.incomplete, info.read_only), (19, true, None));
    assert!(info.fill_problem.unwrap().starts_with("1 needles"));
    let names = std::fs::read_dir(world.servers[0].dir.path()).unwrap();
    let kept = names.filter(|name| {
        name.as_ref().unwrap().file_name().to_str().unwrap().starts_with("00000007.replaced-")
    });
    assert_eq!(kept.count(), 1);
    // A volume that cannot be opened is rebuilt entirely from other replicas.
    world.halt(1).await;
    let path = world.servers[1].dir.path().join("00000007.state");
    let mut bytes = std::fs::read(&path).unwrap();
    // Damage more than one bit, since a single flip would be corrected.
    bytes[28..32].fill(0xa5);
    std::fs::write(&path, bytes).unwrap();
    world.start(1).await;
    assert_eq!(world.core(1).store().broken().len(), 1);
    world.confirm_sources(&[2]).await;
    world.fill(1, &[2], &[1, 2]).await.unwrap();
    assert!(world.holds_all(1).await);
    assert_eq!(world.core(1).store().broken().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fill_that_is_given_up_leaves_the_replica_that_was_there() {
    let mut world = World::sealed().await;
    world.damage(1, 4, 3000).await;
    // One replica is being completed in place and the other rebuilt. Their source fails.
    for n in 0..2 {
        world.confirm(n, REPAIR, VolumeState::Sealed, Part::Filling).await;
        world.links.set(n, 2, Fate::Cut);
        world.fill(n, &[2], &[0, 1, 2]).await.unwrap_err();
        assert!(world.info(n).filling);
    }
    world.stop(2);
    world.confirm(0, REPAIR, VolumeState::Sealed, Part::Whole).await;
    let state = world.core(0).store().state(VOLUME).unwrap();
    assert!(!state.filling && state.sealed.is_some() && !state.incomplete, "it lacked nothing: {state:?}");
    world.confirm(1, REPAIR, VolumeState::Sealed, Part::Whole).await;
    assert!(!world.info(1).filling && world.info(1).read_only.is_some());
    assert_eq!((world.info(0).fill_problem, world.info(1).fill_problem), (None, None));
    assert!(world.holds_all(0).await);
    // Both can act as sources again.
    let fresh = tempfile::tempdir().unwrap();
    world.servers[2].dir = fresh;
    let core = start(2, world.servers[2].dir.path(), &world.links, 0).await;
    world.servers[2].node = core.node();
    world.links.place(2, Some(core));
    world.links.heal();
    world.confirm_sources(&[0, 1]).await;
    world.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap();
    assert!(world.holds_all(2).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_finds_no_room_for_the_rest_takes_none() {
    let mut world = World::sealed().await;
    world.damage(1, 4, 3000).await;
    world.halt(1).await;
    world.start_with(1, u64::MAX / 2).await;
    world.confirm_sources(&[0]).await;
    let info = world.try_to_fill(REPAIR, 1, &[0], &[0, 1]).await;
    assert!(info.fill_problem.unwrap().contains("full up to its reserve"));
    assert_eq!((info.filling, info.fill_failures), (false, 1));
    assert!(info.read_only.is_some() && !world.has_files_written_anew(1));
    assert!(world.holds(1, 7, 3000).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fill_that_the_masters_give_up_ends_wherever_it_is() {
    let mut world = World::sealed().await;
    world.damage(1, 4, 3000).await;
    world.confirm_sources(&[0]).await;
    // The fill is cancelled while its command is still queued.
    world.confirm(1, REPAIR, VolumeState::Sealed, Part::Whole).await;
    let info = world.try_to_fill(REPAIR, 1, &[0], &[0, 1]).await;
    assert!(info.read_only.is_some() && info.fill_problem.is_none(), "{info:?}");

    // The fill is cancelled while it is copying.
    let later = Epoch(REPAIR.0 + 1);
    world.confirm(1, later, VolumeState::Sealed, Part::Filling).await;
    world.links.set(1, 0, Fate::Slow(std::time::Duration::from_millis(300)));
    let give_up = async {
        while !world.info(1).filling {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        world.confirm(1, later, VolumeState::Sealed, Part::Whole).await;
        assert!(!world.info(1).filling && !world.has_files_written_anew(1), "at once");
    };
    let (info, ()) = tokio::join!(world.try_to_fill(later, 1, &[0], &[0, 1]), give_up);
    assert!(info.read_only.is_some() && info.fill_problem.is_none(), "{info:?}");
    assert!(!info.filling && !world.has_files_written_anew(1));
    assert!(world.holds(1, 7, 3000).await);

    // A server that is no longer a member also stops copying.
    let last = Epoch(later.0 + 1);
    world.links.heal();
    world.confirm(1, last, VolumeState::Sealed, Part::Stranger).await;
    let info = world.try_to_fill(last, 1, &[0], &[0, 1]).await;
    assert!(info.read_only.is_some() && !info.filling, "{info:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_source_could_not_give_and_another_gave_is_not_lacking() {
    let count = FILL_UNREAD_MAX as u128 + 100;
    let mut world = World::with_many(count).await;
    world.spoil(0).await;
    world.confirm_sources(&[0, 1]).await;
    world.holders = 3;
    world.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap();
    let info = world.info(2);
    assert_eq!((u128::from(info.needles), info.incomplete, info.fill_problem), (count, false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_a_needle_that_is_damaged_here_only_a_confirmed_replica_says_that_it_is() {
    let mut world = World::new(2, SizeClass::Small).await;
    for needle in 0..3 {
        world.append(needle, 3000).await.unwrap();
    }
    world.spoil(0).await;
    let read = async |world: &World, length| {
        let range = NeedleRange { volume: VOLUME, key: NeedleKey(1), cookie: COOKIE, offset: 0, length };
        let small = world.client.read_whole(&[address(0)], range).await.unwrap_err().code;
        let parts = world.client.read_parts(&[address(0)], range).await.err().unwrap().code;
        assert_eq!(small, parts);
        small
    };
    while world.core(0).ready().is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    // This replica may be stale, and the current members may have the needle intact.
    assert_eq!(read(&world, 3000).await, ErrorCode::Unavailable);
    world.confirm(0, FIRST, VolumeState::Writable, Part::Stranger).await;
    assert_eq!(read(&world, 3000).await, ErrorCode::Unavailable);
    world.confirm(0, FIRST, VolumeState::Writable, Part::Whole).await;
    assert_eq!(read(&world, 3000).await, ErrorCode::Corrupt);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_may_lack_what_any_page_of_its_sources_names_may_lack() {
    let count = LIST_NEEDLES_PAGE_MAX as u128 + 100;
    let mut world = World::with_many(count).await;
    // Corrupt the first needle's header. A checkpoint covers it, so only a listing notices.
    world.edit(0, "00000007.vol", |bytes| bytes[4096 + 32 + 9] ^= 1).await;
    assert!(!world.info(0).incomplete && world.info(0).read_only.is_none());
    world.confirm_sources(&[0]).await;
    world.holders = 3;
    world.fill(2, &[0], &[0, 1, 2]).await.unwrap();
    let info = world.info(2);
    assert_eq!((u128::from(info.needles), info.incomplete), (count - 1, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_lacks_nothing_loses_nothing_by_a_source_that_may() {
    let mut world = World::with_many(10).await;
    // Corrupt a needle's header. A checkpoint covers it, so only a listing notices.
    world.edit(0, "00000007.vol", |bytes| bytes[4096 + 32 + 9] ^= 1).await;
    world.confirm_sources(&[0]).await;
    world.fill(1, &[0], &[0, 1]).await.unwrap();
    let info = world.info(1);
    assert_eq!((info.needles, info.incomplete, info.fill_problem), (10, false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_copy_that_is_given_up_says_that_it_lacks_needles() {
    let mut world = World::with_many(10).await;
    world.holders = 3;
    world.links.set(2, 0, Fate::Cut);
    world.fill(2, &[0], &[0, 1, 2]).await.unwrap_err();
    assert!(world.info(2).filling);
    world.confirm(2, REPAIR, VolumeState::Sealed, Part::Whole).await;
    let state = world.core(2).store().state(VOLUME).unwrap();
    assert!(!state.filling && state.sealed.is_some() && state.incomplete, "{state:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_written_anew_for_a_volume_that_can_not_be_opened_is_given_up_too() {
    let mut world = World::sealed().await;
    // Corrupt the superblock and the first record, which is needed to reconstruct it.
    world.edit(1, "00000007.vol", |bytes| [30, 4096 + 9].into_iter().for_each(|at| bytes[at] ^= 4)).await;
    assert_eq!(world.core(1).store().broken().len(), 1);
    world.links.set(1, 0, Fate::Cut);
    world.fill(1, &[0], &[0, 1]).await.unwrap_err();
    assert!(world.has_files_written_anew(1));
    world.confirm(1, REPAIR, VolumeState::Sealed, Part::Whole).await;
    assert!(!world.has_files_written_anew(1));
    assert_eq!(world.core(1).store().broken().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_shows_in_the_middle_of_a_stream_is_told_by_a_confirmed_replica_alone() {
    let mut world = World::new(2, SizeClass::Small).await;
    for needle in 0..3 {
        world.append(needle, 3000).await.unwrap();
    }
    world.damage(0, 1, 3000).await;
    let core = world.core(0);
    while core.ready().is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    // Without a budget, a needle is read in parts, starting with its intact header.
    let budget = core.read_budget.clone();
    let all = budget.available_permits() as u32;
    let _taken = budget.try_acquire_many_owned(all).unwrap();
    let range = NeedleRange { volume: VOLUME, key: NeedleKey(1), cookie: COOKIE, offset: 0, length: 3000 };
    let read = async || world.client.read_parts(&[address(0)], range).await.err().unwrap().code;
    assert_eq!(read().await, ErrorCode::Unavailable);
    world.confirm(0, FIRST, VolumeState::Writable, Part::Whole).await;
    assert_eq!(read().await, ErrorCode::Corrupt);
}
