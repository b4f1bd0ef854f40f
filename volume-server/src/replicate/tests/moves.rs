//! Moves a volume between directories and a bucket on simulated disks. The tests act as the masters.
//!
//! A move starts with a fill, which copies the replica to the target. Then a release deletes the old replica,
//! and a purge deletes the volume's objects from the bucket.

use std::time::Duration;

use hay_bucket::{Bucket, IndexName, Owner};
use hay_common::tiers::{BUCKET_LABEL, Cleanup, CleanupKind, Heat, MoveOptions};
use hay_rpc::DynVolume;
use hay_rpc::convert::WireId;
use hay_simulated_disk::{Choices, CrashKind, SimulatedDisk};

use super::super::Fill;
use super::super::moves::CleanupCommand;
use super::*;
use crate::TierRole;
use crate::store::NewNeedle;
use crate::store::rules::{Rule, disable_rule};

// The indexes of the servers.
const HOT: usize = 0;
const WARM: usize = 1;
const COLD: usize = 2;
const OTHER_COLD: usize = 3;
const LABELS: [&str; 4] = ["hot", "warm", BUCKET_LABEL, BUCKET_LABEL];
/// The length of each needle. A needle's key is its position.
const LENGTHS: [usize; 4] = [1, 3_000, 70_000, 500];
const DELETED_KEY: u128 = 3;

/// Starts server `n` on a simulated disk.
pub(super) async fn start_simulated(
    links: &Arc<Links>,
    n: usize,
    disk: &SimulatedDisk,
    tier: &str,
    role: TierRole,
    seed: u64,
) {
    let store =
        StoreConfig { zero_ahead_bytes: 0, reserve_bytes: 0, ..StoreConfig::new("/d", key().cluster()) };
    let (rack, zone, tier) = (String::new(), String::new(), tier.to_owned());
    let to_others = links.clone();
    let deps = Deps {
        disk: disk.start(),
        clock: SystemClock::shared(),
        random: SeededRandom::shared(seed),
        lease_key: key().public(),
        master: Box::new(move |_| acknowledging_master()),
        peers: Box::new(move |node| to_others.peers(n, node)),
    };
    let config = VolumeServerConfig { store, address: address(n), rack, zone, tier };
    links.set_server(n, Some(VolumeServer::start_in_tier(config, deps, role).await.unwrap()));
}

struct Cluster {
    links: Arc<Links>,
    disks: Vec<SimulatedDisk>,
    bucket: Arc<Bucket>,
    epoch: Epoch,
    members: Vec<usize>,
    target: Option<usize>,
    crashes: u32,
}

impl Cluster {
    /// A sealed volume with one deleted needle, on the servers in `members`.
    async fn new(members: &[usize], seed: u64) -> Self {
        let mut cluster = Self {
            links: Links::between(LABELS.len()),
            disks: LABELS.iter().map(|_| SimulatedDisk::new(Choices::seeded(seed))).collect(),
            bucket: Bucket::in_memory(key().cluster(), SystemClock::shared()),
            epoch: Epoch(2),
            members: members.to_vec(),
            target: None,
            crashes: 0,
        };
        for n in 0..LABELS.len() {
            cluster.start(n).await;
        }
        for server_core in members.iter().map(|n| cluster.server_core(*n)) {
            server_core
                .replication
                .create(VOLUME, FIRST_EPOCH, SizeClass::Small, &cluster.peers(members))
                .unwrap();
            let new = |(key, length)| {
                NewNeedle::new(FIRST_EPOCH, NeedleKey(key), COOKIE, 0, vec![data(key, length)], None).unwrap()
            };
            let stored = server_core.store().append(VOLUME, (0..).zip(LENGTHS).map(new).collect()).await;
            assert!(stored.iter().all(Result::is_ok));
            server_core.store().seal(VOLUME, cluster.epoch).unwrap();
            server_core.store().delete(VOLUME, vec![(NeedleKey(DELETED_KEY), COOKIE)]).unwrap();
        }
        cluster.restart_and_confirm().await;
        cluster
    }

    async fn start(&mut self, n: usize) {
        let role = TierRole { bucket: (n >= COLD).then(|| self.bucket.clone()), ..TierRole::default() };
        start_simulated(
            &self.links,
            n,
            &self.disks[n],
            LABELS[n],
            role,
            u64::from(self.crashes) * 10 + n as u64,
        )
        .await;
    }

    async fn stop(&self, n: usize) {
        let server_core = self.server_core(n);
        self.links.set_server(n, None);
        server_core.shutdown().await;
    }

    fn server_core(&self, n: usize) -> Arc<VolumeServer> {
        self.links.server_core(n).unwrap()
    }

    fn peers(&self, servers: &[usize]) -> Vec<Member> {
        servers.iter().map(|n| Member { node: self.server_core(*n).node(), address: address(*n) }).collect()
    }

    /// Restarts the servers that have crashed, and confirms the members and the target in the current epoch.
    async fn restart_and_confirm(&mut self) {
        loop {
            for n in 0..LABELS.len() {
                if self.disks[n].has_crashed() {
                    self.stop(n).await;
                    self.crashes += 1;
                    self.start(n).await;
                }
            }
            let current = self.members.iter().map(|n| (*n, Membership::Member));
            for (n, membership) in current.chain(self.target.map(|n| (n, Membership::Filling))) {
                let (epoch, members) = (self.epoch, self.peers(&self.members));
                let confirmation =
                    Confirmation { volume: VOLUME, epoch, state: VolumeState::Sealed, membership, members };
                let confirmed = self.server_core(n).replication.confirm(&confirmation);
                assert!(confirmed.is_ok() || self.disks[n].has_crashed(), "{confirmed:?}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            if !self.disks.iter().any(SimulatedDisk::has_crashed) {
                return;
            }
        }
    }

    /// Checks that every member gives a gateway all needles, except the deleted one.
    async fn check(&self) -> Result<(), String> {
        let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
        let item = |key| v1::ReadItem {
            volume: VOLUME.0,
            key: NeedleKey(key).to_wire(),
            cookie: COOKIE.0,
            ..Default::default()
        };
        for n in &self.members {
            let gateway = Peer { role: Role::Gateway, node: NodeId::from_random(77) };
            let server: DynVolume = direct_volume(self.links.link(LABELS.len(), *n), guard.clone(), gateway);
            let request = v1::ReadBatchRequest { items: (0..LENGTHS.len() as u128).map(item).collect() };
            let results = server.read_batch(tonic::Request::new(request)).await.unwrap().into_inner().results;
            assert_eq!(results.len(), LENGTHS.len());
            for ((key, length), result) in (0..).zip(LENGTHS).zip(results) {
                if (result.failure.is_none() && result.data == data(key, length)) == (key == DELETED_KEY) {
                    return Err(format!("needle {key} on server {n}: {:?}", result.failure));
                }
            }
        }
        Ok(())
    }

    /// Starts a move to `target` in a new epoch.
    async fn begin(&mut self, target: usize) {
        (self.epoch.0, self.target) = (self.epoch.0 + 1, Some(target));
        self.restart_and_confirm().await;
    }

    /// Sends the target one copy command. Returns whether it then reports a verified copy.
    async fn copy(&mut self, source: usize) -> bool {
        let target = self.target.unwrap();
        let after: Vec<usize> = self.members.iter().map(|n| if *n == source { target } else { *n }).collect();
        let fill = Fill {
            salvage: None,
            volume: VOLUME,
            epoch: self.epoch,
            class: SizeClass::Small,
            sources: self.peers(&self.members),
            members: self.peers(&after),
            size_bytes: 0,
            mixed: false,
            accept_loss: false,
            stripe: None,
            move_options: Some(MoveOptions { bytes_per_s: 1 << 30, heat: Heat::default() }),
            bytes_per_s: None,
        };
        let (server_core, (_stop, stopped)) = (self.server_core(target), tokio::sync::watch::channel(false));
        server_core.replication.fill(fill, stopped);
        while server_core.replication.fill_permits.available_permits() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.restart_and_confirm().await;
        self.server_core(target)
            .store()
            .state(VOLUME)
            .is_some_and(|state| !state.filling && state.sealed.is_some())
    }

    /// Replaces the source with the target, and returns the source's release command.
    async fn commit(&mut self, source: usize) -> CleanupCommand {
        let target = self.target.take().unwrap();
        self.members.iter_mut().filter(|n| **n == source).for_each(|n| *n = target);
        self.epoch.0 += 1;
        self.restart_and_confirm().await;
        let cleanup = Cleanup { kind: CleanupKind::Release, volume: VOLUME, epoch: self.epoch };
        CleanupCommand { cleanup, members: Some(self.peers(&self.members)) }
    }

    /// Sends a command once. Returns whether the server acknowledged it.
    async fn clean_up(&mut self, n: usize, command: &CleanupCommand) -> bool {
        let is_done = self.server_core(n).replication.run_cleanup(command).await.is_ok()
            && !self.disks[n].has_crashed();
        self.restart_and_confirm().await;
        is_done
    }

    /// Runs a whole move, repeating each command once if a crash interrupts it.
    async fn transfer(&mut self, source: usize, target: usize) -> Result<CleanupCommand, String> {
        self.begin(target).await;
        if !self.copy(source).await {
            self.check().await?;
            if !self.copy(source).await {
                return Err(format!(
                    "the copy does not resume: {:?}",
                    self.server_core(target).replication.infos()
                ));
            }
        }
        let release = self.commit(source).await;
        let purge = CleanupCommand {
            cleanup: Cleanup { kind: CleanupKind::Purge, ..release.cleanup },
            members: None,
        };
        let has_left_bucket = source >= COLD && self.members.iter().all(|n| *n < COLD);
        for command in [&release].into_iter().chain(has_left_bucket.then_some(&purge)) {
            self.check().await?;
            if !self.clean_up(source, command).await {
                self.check().await?;
                self.clean_up(source, command).await.then_some(()).ok_or("the cleanup does not resume")?;
            }
        }
        self.check().await.map(|()| release)
    }

    /// The error with which server `n` answers a caller's read of a needle.
    async fn read_error(&self, n: usize, role: Role, needle: u128) -> Option<ErrorCode> {
        let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
        let server = direct_volume(self.server_core(n), guard, Peer { role, node: NodeId::from_random(77) });
        let key = NeedleKey(needle).to_wire();
        let item = v1::ReadItem { volume: VOLUME.0, key, cookie: COOKIE.0, ..Default::default() };
        let streamed = server.read(tonic::Request::new(item.clone())).await.err();
        let reply = server.read_batch(tonic::Request::new(v1::ReadBatchRequest { items: vec![item] })).await;
        let failure =
            reply.unwrap().into_inner().results.remove(0).failure.map(|failure| Failure::from(failure).code);
        assert_eq!(streamed.map(|status| hay_rpc::to_failure(&status).code), failure);
        failure
    }

    /// The problem that server `n` reports, once its background job has had time to run.
    async fn problem(&self, n: usize) -> Option<String> {
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.server_core(n).replication.infos().pop()?.tiering.bucket?.problem
    }

    /// Replaces the only object and its index with what `change` makes of the object.
    async fn rewrite_object(&self, change: impl FnOnce(Bytes) -> Option<Bytes>) {
        let (name, size) = self.bucket.list(VOLUME).await.unwrap().objects.pop_first().unwrap();
        let bytes = self.bucket.get(VOLUME, name, 0..size).await.unwrap();
        self.bucket.delete_where(VOLUME, &|_| true).await.unwrap();
        if let Some(bytes) = change(bytes) {
            self.bucket.put(VOLUME, name, vec![bytes]).await.unwrap();
        }
    }

    fn files(&self, n: usize) -> Vec<String> {
        let image = self.disks[n].image();
        let names = image.paths().map(|path| path.to_str().unwrap().to_owned());
        names.filter(|name| name.contains("00000007")).collect()
    }

    async fn bucket_bytes(&self) -> u64 {
        self.bucket.list(VOLUME).await.unwrap().objects.values().sum()
    }

    async fn end(self) {
        for n in 0..LABELS.len() {
            self.stop(n).await;
        }
    }
}

/// Crashes the source, and then the target, at each modifying disk call of a move in turn.
async fn crash_at_every_change(source: usize, target: usize) {
    let live_bytes = LENGTHS[..DELETED_KEY as usize].iter().sum::<usize>() as u64;
    for (victim, crash_kind) in
        [source, target].into_iter().flat_map(|n| [(n, CrashKind::Killed), (n, CrashKind::PowerLost)])
    {
        for change in 1.. {
            let when = format!("server {victim}, {crash_kind:?} at change {change}");
            let mut cluster = Cluster::new(&[HOT], change.into()).await;
            if source != HOT {
                cluster.transfer(HOT, source).await.unwrap();
            }
            cluster.disks[victim].schedule_crash(Some((change, crash_kind)));
            cluster.transfer(source, target).await.unwrap_or_else(|error| panic!("{when}: {error}"));
            cluster.disks[victim].schedule_crash(None);

            // The result is durable.
            let has_crashed = cluster.crashes > 0;
            cluster.disks.iter().for_each(|disk| disk.crash(CrashKind::PowerLost));
            cluster.restart_and_confirm().await;
            assert_eq!(cluster.check().await, Ok(()), "{when}");
            assert_eq!(cluster.files(source), [""; 0], "{when}");
            let is_local = |name: &String| {
                [".vol", ".state", ".checkpoint", ".scrub"].iter().any(|end| name.ends_with(end))
            };
            assert!(cluster.files(target).iter().all(is_local), "{when}: {:?}", cluster.files(target));
            assert_eq!(cluster.bucket_bytes().await, if target >= COLD { live_bytes } else { 0 }, "{when}");
            let listing = cluster.bucket.list(VOLUME).await.unwrap();
            assert!(listing.indexes.keys().map(|name| &name.object).eq(listing.objects.keys()), "{when}");
            cluster.end().await;
            if !has_crashed {
                assert!(change > 10, "{when}: too few crash points");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn move_between_directories_survives_a_crash_at_every_change() {
    crash_at_every_change(HOT, WARM).await;
}

#[tokio::test(start_paused = true)]
async fn upload_survives_a_crash_at_every_change() {
    crash_at_every_change(HOT, COLD).await;
}

#[tokio::test(start_paused = true)]
async fn restore_survives_a_crash_at_every_change() {
    crash_at_every_change(COLD, WARM).await;
}

#[tokio::test(start_paused = true)]
async fn move_of_stubs_survives_a_crash_at_every_change() {
    crash_at_every_change(COLD, OTHER_COLD).await;
}

/// Checks that a scenario loses nothing, and that it does lose data once `rule` is disabled.
async fn depends_on(rule: Rule, scenario: impl AsyncFn() -> Cluster) {
    for disabled_rule in [None, Some(rule)] {
        disable_rule(disabled_rule);
        let cluster = scenario().await;
        let checked = cluster.check().await;
        assert_eq!(checked.is_err(), disabled_rule.is_some(), "with {disabled_rule:?} disabled: {checked:?}");
        cluster.end().await;
    }
}

/// Moves one of two replicas to `target`, whose copy `corrupt` damages before it is finished.
async fn move_with_damaged_copy(target: usize, corrupt: impl AsyncFnOnce(&Cluster)) -> Cluster {
    let (source, other) = if target == WARM { (HOT, COLD) } else { (HOT, WARM) };
    let mut cluster = Cluster::new(&[HOT, WARM], 0).await;
    if other == COLD {
        cluster.transfer(WARM, COLD).await.unwrap();
    }
    cluster.begin(target).await;
    // All needles arrive from the first source, but the copy cannot finish without the second.
    cluster.links.set(target, other, LinkFault::Partitioned);
    assert!(!cluster.copy(source).await);
    corrupt(&cluster).await;
    cluster.links.heal();
    if cluster.copy(source).await {
        let release = cluster.commit(source).await;
        cluster.clean_up(source, &release).await;
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn copy_that_the_disk_corrupted_does_not_replace_its_source() {
    let corrupt = async |cluster: &Cluster| {
        cluster.disks[WARM].corrupt(|image| image.flip_bit(Path::new("/d/00000007.vol"), 8 * 40_000));
    };
    depends_on(Rule::CopyVerified, async || move_with_damaged_copy(WARM, corrupt).await).await;
}

#[tokio::test(start_paused = true)]
async fn copy_that_the_bucket_corrupted_does_not_replace_its_source() {
    let corrupt = async |cluster: &Cluster| {
        let (name, size) = cluster.bucket.list(VOLUME).await.unwrap().objects.pop_first().unwrap();
        cluster.bucket.put(VOLUME, name, vec![vec![7; size as usize].into()]).await.unwrap();
    };
    depends_on(Rule::CopyVerified, async || move_with_damaged_copy(COLD, corrupt).await).await;
}

#[tokio::test(start_paused = true)]
async fn second_cold_replica_uploads_nothing_while_the_first_is_unreachable() {
    let mut cluster = Cluster::new(&[HOT, WARM], 0).await;
    cluster.transfer(HOT, COLD).await.unwrap();
    let uploaded_bytes = cluster.bucket_bytes().await;
    cluster.begin(OTHER_COLD).await;
    cluster.links.set(OTHER_COLD, COLD, LinkFault::Partitioned);
    assert!(!cluster.copy(WARM).await);
    cluster.links.heal();
    assert!(cluster.copy(WARM).await);
    cluster.commit(WARM).await;
    assert_eq!(cluster.check().await, Ok(()));
    assert_eq!(cluster.bucket_bytes().await, uploaded_bytes);
}

#[tokio::test(start_paused = true)]
async fn last_copy_is_not_released() {
    depends_on(Rule::MembersChecked, async || {
        let mut cluster = Cluster::new(&[HOT], 0).await;
        cluster.begin(WARM).await;
        assert!(cluster.copy(HOT).await);
        let release = cluster.commit(HOT).await;
        // The new replica is lost while the command is on its way.
        cluster.stop(WARM).await;
        cluster.disks[WARM].wipe();
        cluster.start(WARM).await;
        cluster.clean_up(HOT, &release).await;
        cluster.members = vec![HOT];
        cluster
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stale_release_command_is_ignored() {
    depends_on(Rule::StaleReleaseIgnored, async || {
        let mut cluster = Cluster::new(&[HOT], 0).await;
        let stale = cluster.transfer(HOT, WARM).await.unwrap();
        // The volume returns. The server that the old command names as a member still has its replica.
        cluster.begin(HOT).await;
        assert!(cluster.copy(WARM).await);
        cluster.commit(WARM).await;
        cluster.clean_up(HOT, &stale).await;
        cluster
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn stale_purge_command_keeps_newer_objects() {
    let mut cluster = Cluster::new(&[HOT], 0).await;
    cluster.transfer(HOT, COLD).await.unwrap();
    let stale = cluster.transfer(COLD, HOT).await.unwrap().cleanup;
    cluster.transfer(HOT, COLD).await.unwrap();
    let purge = CleanupCommand { cleanup: Cleanup { kind: CleanupKind::Purge, ..stale }, members: None };
    assert!(cluster.clean_up(OTHER_COLD, &purge).await);
    assert_eq!(cluster.check().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn only_a_member_reports_lost_data_and_only_a_filer_gets_corrupt() {
    let mut cluster = Cluster::new(&[HOT], 0).await;
    cluster.transfer(HOT, COLD).await.unwrap();
    cluster.rewrite_object(|bytes| Some(bytes.slice(..10_000))).await;
    assert_eq!(cluster.read_error(COLD, Role::Filer, 1).await, None, "it ends before the cut");
    assert_eq!(cluster.read_error(COLD, Role::Filer, 2).await, Some(ErrorCode::Corrupt));
    assert_eq!(cluster.read_error(COLD, Role::Gateway, 2).await, Some(ErrorCode::Unavailable));
    let truncated = cluster.problem(COLD).await.unwrap();
    cluster.disks[COLD].crash(CrashKind::PowerLost);
    cluster.restart_and_confirm().await;
    assert_eq!(cluster.problem(COLD).await.unwrap(), truncated);

    cluster.rewrite_object(|_| None).await;
    assert_eq!(cluster.read_error(COLD, Role::Filer, 1).await, Some(ErrorCode::Corrupt));
    assert_ne!(cluster.problem(COLD).await.unwrap(), truncated);

    let (epoch, members) = (Epoch(cluster.epoch.0 + 1), cluster.peers(&[WARM]));
    let membership = Membership::NonMember;
    let confirmation =
        Confirmation { volume: VOLUME, epoch, state: VolumeState::Sealed, membership, members };
    cluster.server_core(COLD).replication.confirm(&confirmation).unwrap();
    assert_eq!(cluster.read_error(COLD, Role::Filer, 1).await, Some(ErrorCode::Unavailable));
    assert_eq!(cluster.problem(COLD).await, None);
}

/// An older release wrote no indexes, so only stubs can show that an object is this store's.
#[tokio::test(start_paused = true)]
async fn purge_from_before_the_upgrade_deletes_objects_only_if_their_stubs_were_seen() {
    for is_released_before_upgrade in [false, true] {
        let mut cluster = Cluster::new(&[HOT], 0).await;
        cluster.transfer(HOT, COLD).await.unwrap();
        cluster.begin(HOT).await;
        assert!(cluster.copy(COLD).await);
        let release = cluster.commit(COLD).await;
        if is_released_before_upgrade {
            assert!(cluster.clean_up(COLD, &release).await);
        }
        cluster.rewrite_object(Some).await;
        cluster.disks[COLD].crash(CrashKind::Killed);
        cluster.restart_and_confirm().await;
        let cleanup = Cleanup { kind: CleanupKind::Purge, ..release.cleanup };
        assert!(cluster.clean_up(COLD, &release).await);
        assert!(cluster.clean_up(OTHER_COLD, &CleanupCommand { cleanup, members: None }).await);
        assert_eq!(cluster.bucket_bytes().await > 0, is_released_before_upgrade);
    }
}

/// Masters that have reused a volume id take the restored stubs of the earlier volume for a stale file.
#[tokio::test(start_paused = true)]
async fn stale_stubs_are_kept_while_they_point_to_objects_of_other_masters() {
    let mut cluster = Cluster::new(&[HOT], 0).await;
    cluster.transfer(HOT, COLD).await.unwrap();
    cluster.begin(HOT).await;
    assert!(cluster.copy(COLD).await);
    let release = CleanupCommand { members: None, ..cluster.commit(COLD).await };
    cluster.disks[COLD].crash(CrashKind::Killed);
    cluster.restart_and_confirm().await;
    cluster.rewrite_object(Some).await;
    let (object, _) = cluster.bucket.list(VOLUME).await.unwrap().objects.pop_first().unwrap();
    cluster.bucket.put(VOLUME, IndexName { object, owner: Owner(5) }, vec!["index".into()]).await.unwrap();
    assert!(!cluster.clean_up(COLD, &release).await);
    assert!(!cluster.files(COLD).is_empty());

    cluster.rewrite_object(|_| None).await;
    assert!(cluster.clean_up(COLD, &release).await);
    assert!(cluster.files(COLD).is_empty());
}
