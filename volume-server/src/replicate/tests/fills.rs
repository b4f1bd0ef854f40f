//! Tests fills, which copy a replica from other servers or complete it in place.

use hay_cluster_client::volume::NeedleRange;
use hay_common::limits::LIST_NEEDLES_PAGE_MAX;

use super::super::Fill;
use super::*;
use crate::limits::FILL_UNREADABLE_MAX;
use crate::store::{NewNeedle, VolumeInfo};

const SEAL_EPOCH: Epoch = Epoch(2);
const REPAIR_EPOCH: Epoch = Epoch(3);

impl TestCluster {
    pub(super) fn fill_command(&self, epoch: Epoch, sources: &[usize], members: &[usize]) -> Fill {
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
            accept_loss: false,
            salvage: None,
            stripe: None,
            move_options: None,
            bytes_per_s: None,
        }
    }

    /// Runs a fill on server `n` and waits for its result.
    async fn fill(&self, n: usize, sources: &[usize], members: &[usize]) -> Result<(), String> {
        self.fill_in_epoch(REPAIR_EPOCH, n, sources, members).await
    }

    async fn fill_in_epoch(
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
        self.fill_with(n, self.fill_command(epoch, sources, members)).await
    }

    pub(super) async fn fill_with(&self, n: usize, fill: Fill) -> VolumeInfo {
        let server_core = self.server_core(n);
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        let is_finished = || server_core.replication.fill_permits.available_permits() > 0;
        while !is_finished() {
            tokio::task::yield_now().await;
        }
        server_core.replication.fill(fill, stopped);
        while !is_finished() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        self.info(n)
    }

    pub(super) fn info(&self, n: usize) -> VolumeInfo {
        let infos = self.server_core(n).replication.infos();
        infos.into_iter().find(|info| info.id == VOLUME).unwrap()
    }

    /// Corrupts a needle on a server's disk and deletes the checkpoint, so that startup finds the corruption.
    pub(super) async fn damage(&mut self, n: usize, needle: u128, len: usize) {
        self.shut_down(n).await;
        let path = self.servers[n].dir.path().join("00000007.vol");
        let mut bytes = std::fs::read(&path).unwrap();
        let expected = data(needle, len);
        let at = bytes.windows(expected.len()).position(|window| window == expected).unwrap();
        bytes[at + len / 2] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        std::fs::remove_file(path.with_extension("checkpoint")).unwrap();
        self.start(n).await;
        assert!(self.info(n).read_only.is_some() && self.info(n).opened_corrupt);
    }

    /// Corrupts all needles on a server's disk. The checkpoint covers them, so only a read finds the
    /// corruption.
    async fn corrupt(&mut self, n: usize) {
        let end = self.info(n).size_bytes as usize;
        self.shut_down(n).await;
        let path = self.servers[n].dir.path().join("00000007.vol");
        let mut bytes = std::fs::read(&path).unwrap();
        // A record has at least 40 bytes.
        bytes.iter_mut().take(end).skip(4096).step_by(36).for_each(|byte| *byte ^= 1);
        std::fs::write(path, bytes).unwrap();
        self.start(n).await;
        assert_eq!(self.info(n).read_only, None);
    }

    fn has_rewrite_files(&self, n: usize) -> bool {
        let mut names = std::fs::read_dir(self.servers[n].dir.path()).unwrap();
        names.any(|name| name.unwrap().file_name().to_str().unwrap().contains(".anew."))
    }

    /// Three sealed replicas with 20 needles each.
    async fn sealed() -> Self {
        let cluster = Self::new(3, SizeClass::Small).await;
        for needle in 0..20 {
            cluster.append(needle, 3000).await.unwrap();
        }
        for n in 0..3 {
            cluster.seal(n, SEAL_EPOCH).await;
        }
        cluster
    }

    /// Three servers, two of which hold a sealed volume with `count` small needles.
    async fn with_needles(count: u128) -> Self {
        let cluster = Self::with_holders(3, 2, SizeClass::Small).await;
        let new =
            |needle| NewNeedle::new(FIRST_EPOCH, NeedleKey(needle), COOKIE, 0, vec![data(needle, 4)], None);
        for first in (0..count).step_by(500) {
            let needles: Vec<_> =
                (first..count.min(first + 500)).map(|needle| new(needle).unwrap()).collect();
            for n in 0..2 {
                let stored = cluster.server_core(n).store().append(VOLUME, needles.clone()).await;
                assert!(stored.iter().all(Result::is_ok));
            }
        }
        for n in 0..2 {
            cluster.seal(n, SEAL_EPOCH).await;
        }
        cluster
    }

    /// Stops a server, edits one of its files and starts it again.
    pub(super) async fn edit(&mut self, n: usize, name: &str, edit: impl FnOnce(&mut Vec<u8>)) {
        self.shut_down(n).await;
        let path = self.servers[n].dir.path().join(name);
        let mut bytes = std::fs::read(&path).unwrap();
        edit(&mut bytes);
        std::fs::write(&path, bytes).unwrap();
        self.start(n).await;
    }

    async fn can_read_all(&self, n: usize) -> bool {
        for needle in 0..20 {
            if !self.can_read(n, needle, 3000).await {
                return false;
            }
        }
        true
    }

    /// Confirms the sources, which otherwise refuse to list their needles.
    pub(super) async fn confirm_sources(&self, sources: &[usize]) {
        for n in sources {
            while self.server_core(*n).ready().is_err() {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
            self.confirm(*n, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_replica_receives_every_needle() {
    for (class, needles, len) in [(SizeClass::Small, 1500, 700), (SizeClass::Large, 5, (2 << 20) + 5)] {
        let mut cluster = TestCluster::with_holders(3, 2, class).await;
        for needle in 0..needles {
            cluster.append(needle, len).await.unwrap();
        }
        for n in 0..2 {
            cluster.seal(n, SEAL_EPOCH).await;
        }
        cluster.confirm_sources(&[0, 1]).await;
        cluster.holders = 3;
        cluster.stop(1);
        cluster.fill(2, &[1, 0], &[0, 2]).await.unwrap();
        for needle in 0..needles {
            assert!(cluster.can_read(2, needle, len).await, "{needle}");
        }
        let info = cluster.server_core(2).store().infos().remove(0);
        assert_eq!(
            (info.needles, info.epoch, info.state),
            (needles as u64, REPAIR_EPOCH, VolumeState::Sealed)
        );
        // Repeating a finished fill changes nothing, even if its source is gone.
        let state_before = cluster.server_core(2).store().state(VOLUME).unwrap();
        cluster.stop(0);
        cluster.fill(2, &[0], &[0, 2]).await.unwrap();
        assert_eq!(cluster.server_core(2).store().infos().remove(0).size_bytes, info.size_bytes);
        assert_eq!(cluster.server_core(2).store().state(VOLUME).unwrap(), state_before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_replica_is_filled_in_place() {
    let mut cluster = TestCluster::new(2, SizeClass::Small).await;
    for needle in 0..300 {
        cluster.append(needle, 500).await.unwrap();
    }
    // Server 1 loses everything except its id. Server 0 gets an extra needle that was never acknowledged.
    cluster.links.set(0, 1, LinkFault::Partitioned);
    assert!(cluster.append(1000, 10).await.is_err());
    cluster.links.heal();
    cluster.shut_down(1).await;
    let dir = cluster.servers[1].dir.path().to_owned();
    for ending in ["vol", "state", "checkpoint"] {
        let _ = std::fs::remove_file(dir.join(format!("00000007.{ending}")));
    }
    let text = "haystore volumes 1\n";
    std::fs::write(dir.join("inventory"), format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes())))
        .unwrap();
    cluster.start(1).await;
    cluster.seal(0, SEAL_EPOCH).await;

    // An unconfirmed source may be stale itself.
    cluster.kill_and_start(0).await;
    let reason = cluster.fill(1, &[0], &[0, 1]).await.unwrap_err();
    assert!(reason.contains("not a sealed and confirmed replica"), "{reason}");
    cluster.confirm_sources(&[0]).await;
    cluster.links.set(1, 0, LinkFault::Partitioned);
    cluster.fill(1, &[0], &[0, 1]).await.unwrap_err();
    cluster.links.heal();
    // After a kill in the middle of the fill, the partial copy is not authoritative.
    cluster.kill_and_start(1).await;
    let state = cluster.server_core(1).store().state(VOLUME).unwrap();
    assert!(state.filling && state.sealed.is_none());
    cluster.confirm(1, REPAIR_EPOCH, VolumeState::Sealed, Membership::Filling).await;
    let absent = NeedleRange { volume: VOLUME, key: NeedleKey(7), cookie: COOKIE, offset: 0, length: 500 };
    let failure = cluster.client.read_whole(&[address(1)], absent).await.unwrap_err();
    assert_eq!(
        failure.code,
        ErrorCode::Unavailable,
        "a volume that is being filled must not report needles as absent"
    );
    // A confirmation from before the fill does not cancel it.
    cluster.confirm(1, SEAL_EPOCH, VolumeState::Sealed, Membership::Member).await;
    assert!(cluster.server_core(1).store().state(VOLUME).unwrap().filling);
    cluster.fill(1, &[0], &[0, 1]).await.unwrap();
    for needle in (0..300).chain([1000]) {
        let len = if needle == 1000 { 10 } else { 500 };
        assert!(cluster.can_read(1, needle, len).await, "{needle}");
    }
    cluster.kill_and_start(1).await;
    let state = cluster.server_core(1).store().state(VOLUME).unwrap();
    assert!(!state.filling && state.sealed.is_some() && state.epoch == REPAIR_EPOCH && !state.incomplete);
    assert!(cluster.can_read(1, 299, 500).await);
    assert!(cluster.append_at(1, REPAIR_EPOCH, 5000, 1).await.is_err(), "the volume stays sealed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_needle_is_reported_and_the_rest_copied() {
    let mut cluster = TestCluster::sealed().await;
    // Server 2 has lost everything. Servers 0 and 1 each have a different corrupt needle.
    cluster.damage(0, 3, 3000).await;
    cluster.damage(1, 4, 3000).await;
    cluster.stop(2);
    let fresh = tempfile::tempdir().unwrap();
    std::fs::copy(cluster.servers[2].dir.path().join("node"), fresh.path().join("node")).unwrap();
    let text = "haystore volumes 1\n";
    std::fs::write(
        fresh.path().join("inventory"),
        format!("{text}crc32c {:08x}\n", crc32c::crc32c(text.as_bytes())),
    )
    .unwrap();
    cluster.servers[2].dir = fresh;
    cluster.start(2).await;
    cluster.confirm_sources(&[0, 1]).await;
    // The fill waits for the second source, which may have the needle that the first cannot supply.
    cluster.links.set(2, 1, LinkFault::Partitioned);
    let reason = cluster.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap_err();
    assert!(reason.contains("cannot copy from every source"), "{reason}");
    assert_eq!(cluster.info(2).fill_failures, 0, "the failure is not local");
    cluster.links.heal();
    // Now the second source is permanently gone.
    cluster.fill(2, &[0], &[0, 1, 2]).await.unwrap();
    let info = cluster.info(2);
    let reason = info.fill_problem.unwrap();
    assert!(
        reason.starts_with("1 needles are unreadable on every source replica, including 0000"),
        "{reason}"
    );
    assert_eq!((info.needles, info.incomplete, info.read_only), (19, true, None));
    for needle in (0..20).filter(|needle| *needle != 3) {
        assert!(cluster.can_read(2, needle, 3000).await, "{needle}");
    }
    // Repeat the fill with a source that has the needle.
    cluster.fill_in_epoch(Epoch(4), 2, &[0, 1], &[0, 1, 2]).await.unwrap();
    assert!(cluster.can_read_all(2).await);
    assert_eq!((cluster.info(2).incomplete, cluster.info(2).fill_problem), (false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_replicas_are_rebuilt_from_each_other() {
    let mut cluster = TestCluster::sealed().await;
    cluster.damage(0, 3, 3000).await;
    cluster.damage(1, 4, 3000).await;
    cluster.confirm_sources(&[1]).await;
    cluster.confirm(0, REPAIR_EPOCH, VolumeState::Sealed, Membership::Filling).await;
    let before = cluster.server_core(0).store().state(VOLUME).unwrap();
    assert!(before.read_only.is_some());
    // During the rebuild, and after it fails, reads use the old file.
    cluster.links.set(0, 1, LinkFault::Partitioned);
    let reason = cluster.fill(0, &[1], &[0, 1]).await.unwrap_err();
    assert!(reason.contains("cannot copy from every source"), "{reason}");
    assert!(cluster.info(0).filling && cluster.info(0).read_only.is_some());
    let held = NeedleRange { volume: VOLUME, key: NeedleKey(7), cookie: COOKIE, offset: 0, length: 3000 };
    assert_eq!(cluster.client.read_whole(&[address(0)], held).await.unwrap(), data(7, 3000));
    cluster.links.heal();
    cluster.kill_and_start(0).await;
    assert!(
        cluster.info(0).read_only.is_some() && !cluster.info(0).filling,
        "the copy restarted from the beginning"
    );
    cluster.fill(0, &[1], &[0, 1]).await.unwrap();
    assert!(cluster.can_read_all(0).await);
    // Now rebuild the other replica from the first.
    cluster.confirm(0, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    cluster.fill_in_epoch(Epoch(4), 1, &[0], &[0, 1]).await.unwrap();
    for n in 0..2 {
        for _ in 0..2 {
            assert!(cluster.can_read_all(n).await);
            let state = cluster.server_core(n).store().state(VOLUME).unwrap();
            assert!(state.read_only.is_none() && !state.incomplete && state.sealed.is_some(), "{state:?}");
            assert_ne!(state.incarnation, before.incarnation);
            let names = std::fs::read_dir(cluster.servers[n].dir.path()).unwrap();
            let names: Vec<String> =
                names.map(|name| name.unwrap().file_name().into_string().unwrap()).collect();
            assert!(
                !names.iter().any(|name| name.contains("anew") || name.contains("replaced")),
                "{names:?}"
            );
            cluster.kill_and_start(n).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_replica_rebuilds_from_itself_and_keeps_old_file_on_loss() {
    let mut cluster = TestCluster::sealed().await;
    cluster.damage(0, 3, 3000).await;
    cluster.fill(0, &[], &[0]).await.unwrap();
    let info = cluster.info(0);
    assert_eq!((info.needles, info.incomplete, info.read_only), (19, true, None));
    assert!(info.fill_problem.unwrap().starts_with("1 needles"));
    let names = std::fs::read_dir(cluster.servers[0].dir.path()).unwrap();
    let kept = names.filter(|name| {
        name.as_ref().unwrap().file_name().to_str().unwrap().starts_with("00000007.replaced-")
    });
    assert_eq!(kept.count(), 1);
    // A volume that cannot be opened is rebuilt entirely from other replicas.
    cluster.shut_down(1).await;
    let path = cluster.servers[1].dir.path().join("00000007.state");
    let mut bytes = std::fs::read(&path).unwrap();
    // Damage more than one bit, since a single flip would be corrected.
    bytes[28..32].fill(0xa5);
    std::fs::write(&path, bytes).unwrap();
    cluster.start(1).await;
    assert_eq!(cluster.server_core(1).store().broken().len(), 1);
    cluster.confirm_sources(&[2]).await;
    cluster.fill(1, &[2], &[1, 2]).await.unwrap();
    assert!(cluster.can_read_all(1).await);
    assert_eq!(cluster.server_core(1).store().broken().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_fill_restores_the_previous_replica() {
    let mut cluster = TestCluster::sealed().await;
    cluster.damage(1, 4, 3000).await;
    // One replica is being completed in place and the other rebuilt. Their source fails.
    for n in 0..2 {
        cluster.confirm(n, REPAIR_EPOCH, VolumeState::Sealed, Membership::Filling).await;
        cluster.links.set(n, 2, LinkFault::Partitioned);
        cluster.fill(n, &[2], &[0, 1, 2]).await.unwrap_err();
        assert!(cluster.info(n).filling);
    }
    cluster.stop(2);
    cluster.confirm(0, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    let state = cluster.server_core(0).store().state(VOLUME).unwrap();
    assert!(
        !state.filling && state.sealed.is_some() && !state.incomplete,
        "the replica was complete: {state:?}"
    );
    cluster.confirm(1, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    assert!(!cluster.info(1).filling && cluster.info(1).read_only.is_some());
    assert_eq!((cluster.info(0).fill_problem, cluster.info(1).fill_problem), (None, None));
    assert!(cluster.can_read_all(0).await);
    // Both can act as sources again.
    let fresh = tempfile::tempdir().unwrap();
    cluster.servers[2].dir = fresh;
    let server_core = start(2, cluster.servers[2].dir.path(), &cluster.links, 0).await;
    cluster.servers[2].node = server_core.node();
    cluster.links.set_server(2, Some(server_core));
    cluster.links.heal();
    cluster.confirm_sources(&[0, 1]).await;
    cluster.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap();
    assert!(cluster.can_read_all(2).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_without_enough_space_frees_what_it_used() {
    let mut cluster = TestCluster::sealed().await;
    cluster.damage(1, 4, 3000).await;
    cluster.shut_down(1).await;
    cluster.start_with(1, u64::MAX / 2).await;
    cluster.confirm_sources(&[0]).await;
    let info = cluster.try_to_fill(REPAIR_EPOCH, 1, &[0], &[0, 1]).await;
    assert!(info.fill_problem.unwrap().contains("only its free-space reserve is left"));
    assert_eq!((info.filling, info.fill_failures), (false, 1));
    assert!(info.read_only.is_some() && !cluster.has_rewrite_files(1));
    assert!(cluster.can_read(1, 7, 3000).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_can_cancel_a_fill_at_any_stage() {
    let mut cluster = TestCluster::sealed().await;
    cluster.damage(1, 4, 3000).await;
    cluster.confirm_sources(&[0]).await;
    // The fill is cancelled while its command is still queued.
    cluster.confirm(1, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    let info = cluster.try_to_fill(REPAIR_EPOCH, 1, &[0], &[0, 1]).await;
    assert!(info.read_only.is_some() && info.fill_problem.is_none(), "{info:?}");

    // The fill is cancelled while it is copying.
    let later = Epoch(REPAIR_EPOCH.0 + 1);
    cluster.confirm(1, later, VolumeState::Sealed, Membership::Filling).await;
    cluster.links.set(1, 0, LinkFault::Slow(std::time::Duration::from_millis(300)));
    let cancel = async {
        while !cluster.info(1).filling {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        cluster.confirm(1, later, VolumeState::Sealed, Membership::Member).await;
        assert!(!cluster.info(1).filling && !cluster.has_rewrite_files(1), "immediately");
    };
    let (info, ()) = tokio::join!(cluster.try_to_fill(later, 1, &[0], &[0, 1]), cancel);
    assert!(info.read_only.is_some() && info.fill_problem.is_none(), "{info:?}");
    assert!(!info.filling && !cluster.has_rewrite_files(1));
    assert!(cluster.can_read(1, 7, 3000).await);

    // A server that is no longer a member also stops copying.
    let last = Epoch(later.0 + 1);
    cluster.links.heal();
    cluster.confirm(1, last, VolumeState::Sealed, Membership::NonMember).await;
    let info = cluster.try_to_fill(last, 1, &[0], &[0, 1]).await;
    assert!(info.read_only.is_some() && !info.filling, "{info:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn needle_supplied_by_second_source_is_not_missing() {
    let count = FILL_UNREADABLE_MAX as u128 + 100;
    let mut cluster = TestCluster::with_needles(count).await;
    cluster.corrupt(0).await;
    cluster.confirm_sources(&[0, 1]).await;
    cluster.holders = 3;
    cluster.fill(2, &[0, 1], &[0, 1, 2]).await.unwrap();
    let info = cluster.info(2);
    assert_eq!((u128::from(info.needles), info.incomplete, info.fill_problem), (count, false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_confirmed_replica_reports_corruption() {
    let mut cluster = TestCluster::new(2, SizeClass::Small).await;
    for needle in 0..3 {
        cluster.append(needle, 3000).await.unwrap();
    }
    cluster.corrupt(0).await;
    let read = async |cluster: &TestCluster, length| {
        let range = NeedleRange { volume: VOLUME, key: NeedleKey(1), cookie: COOKIE, offset: 0, length };
        let small = cluster.client.read_whole(&[address(0)], range).await.unwrap_err().code;
        let parts = cluster.client.read_parts(&[address(0)], range).await.err().unwrap().code;
        assert_eq!(small, parts);
        small
    };
    while cluster.server_core(0).ready().is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    // This replica may be stale, and the current members may have the needle intact.
    assert_eq!(read(&cluster, 3000).await, ErrorCode::Unavailable);
    cluster.confirm(0, FIRST_EPOCH, VolumeState::Writable, Membership::NonMember).await;
    assert_eq!(read(&cluster, 3000).await, ErrorCode::Unavailable);
    cluster.confirm(0, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
    assert_eq!(read(&cluster, 3000).await, ErrorCode::Corrupt);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_listing_page_marks_the_copy_incomplete() {
    let count = LIST_NEEDLES_PAGE_MAX as u128 + 100;
    let mut cluster = TestCluster::with_needles(count).await;
    // Corrupt the first needle's header. A checkpoint covers it, so only a listing notices.
    cluster.edit(0, "00000007.vol", |bytes| bytes[4096 + 32 + 9] ^= 1).await;
    assert!(!cluster.info(0).incomplete && cluster.info(0).read_only.is_none());
    cluster.confirm_sources(&[0]).await;
    cluster.holders = 3;
    cluster.fill(2, &[0], &[0, 1, 2]).await.unwrap();
    let info = cluster.info(2);
    assert_eq!((u128::from(info.needles), info.incomplete), (count - 1, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn complete_replica_stays_complete_with_incomplete_source() {
    let mut cluster = TestCluster::with_needles(10).await;
    // Corrupt a needle's header. A checkpoint covers it, so only a listing notices.
    cluster.edit(0, "00000007.vol", |bytes| bytes[4096 + 32 + 9] ^= 1).await;
    cluster.confirm_sources(&[0]).await;
    cluster.fill(1, &[0], &[0, 1]).await.unwrap();
    let info = cluster.info(1);
    assert_eq!((info.needles, info.incomplete, info.fill_problem), (10, false, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_new_copy_is_marked_incomplete() {
    let mut cluster = TestCluster::with_needles(10).await;
    cluster.holders = 3;
    cluster.links.set(2, 0, LinkFault::Partitioned);
    cluster.fill(2, &[0], &[0, 1, 2]).await.unwrap_err();
    assert!(cluster.info(2).filling);
    cluster.confirm(2, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    let state = cluster.server_core(2).store().state(VOLUME).unwrap();
    assert!(!state.filling && state.sealed.is_some() && state.incomplete, "{state:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_of_unopenable_volume_can_be_cancelled() {
    let mut cluster = TestCluster::sealed().await;
    // Corrupt the superblock and the first record, which is needed to reconstruct it.
    cluster.edit(1, "00000007.vol", |bytes| [30, 4096 + 9].into_iter().for_each(|at| bytes[at] ^= 4)).await;
    assert_eq!(cluster.server_core(1).store().broken().len(), 1);
    cluster.links.set(1, 0, LinkFault::Partitioned);
    cluster.fill(1, &[0], &[0, 1]).await.unwrap_err();
    assert!(cluster.has_rewrite_files(1));
    cluster.confirm(1, REPAIR_EPOCH, VolumeState::Sealed, Membership::Member).await;
    assert!(!cluster.has_rewrite_files(1));
    assert_eq!(cluster.server_core(1).store().broken().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_confirmed_replica_reports_corruption_mid_stream() {
    let mut cluster = TestCluster::new(2, SizeClass::Small).await;
    for needle in 0..3 {
        cluster.append(needle, 3000).await.unwrap();
    }
    cluster.damage(0, 1, 3000).await;
    let server_core = cluster.server_core(0);
    while server_core.ready().is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    // Without a budget, a needle is read in parts, starting with its intact header.
    let budget = server_core.read_budget.clone();
    let all = budget.available_permits() as u32;
    let _taken = budget.try_acquire_many_owned(all).unwrap();
    let range = NeedleRange { volume: VOLUME, key: NeedleKey(1), cookie: COOKIE, offset: 0, length: 3000 };
    let read = async || cluster.client.read_parts(&[address(0)], range).await.err().unwrap().code;
    assert_eq!(read().await, ErrorCode::Unavailable);
    cluster.confirm(0, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
    assert_eq!(read().await, ErrorCode::Corrupt);
}
