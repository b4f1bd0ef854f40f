//! Tests of a Raft group of filers in one process: redirects, failover, joining and forced recovery.

use hay_common::cluster::MembersChange;
use hay_common::ids::TenantId;
use hay_common::random::SharedRandom;
use hay_consensus::memory_network::MemoryNetwork;
use hay_namespace::schema::hints::FilePath;
use hay_rpc::{AsFollower, leader_of, to_failure};

use super::*;
use crate::FilerNetwork;

pub(super) const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];

async fn join(
    dir: &Path,
    memory_network: &MemoryNetwork,
    address: &str,
    peers: &[&str],
    random: SharedRandom,
) -> Arc<Filer> {
    let config = FilerConfig { address: address.to_owned(), snapshot_every_entries: 50, ..config(dir) };
    join_as(config, memory_network, peers, random).await.unwrap()
}

pub(super) async fn join_as(
    config: FilerConfig,
    memory_network: &MemoryNetwork,
    peers: &[&str],
    random: SharedRandom,
) -> Result<Arc<Filer>, StartError> {
    let deps = FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random };
    let peers = peers.iter().map(|peer| (*peer).to_owned()).collect();
    let address = config.address.clone();
    let network = FilerNetwork { peers, transport: memory_network.transport_for(&address) };
    let filer = Filer::join(config, deps, network).await?;
    memory_network.attach(&address, filer.group().unwrap().clone());
    Ok(filer)
}

pub(super) async fn eventually<T>(description: &str, probe: impl AsyncFn() -> Option<T>) -> T {
    for _ in 0..1_200 {
        if let Some(found) = probe().await {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    panic!("timed out waiting until {description}");
}

/// Waits until all filers are ready and returns the leader's index.
pub(super) async fn leader(filers: &[Arc<Filer>]) -> usize {
    eventually("a leader is elected and all filers are ready", async || {
        let all_ready = filers.iter().all(|filer| filer.ready().is_ok());
        filers.iter().position(|filer| filer.group_status().leading).filter(|_| all_ready)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_applies_once_across_failover_and_followers_redirect() {
    let dirs: Vec<_> = ADDRESSES.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let memory_network = MemoryNetwork::new(SeededRandom::shared(3));
    let mut filers = Vec::new();
    for (n, dir) in dirs.iter().enumerate() {
        let random = SeededRandom::shared(n as u64 + 10);
        filers.push(join(dir.path(), &memory_network, ADDRESSES[n], &ADDRESSES, random).await);
    }
    let first = leader(&filers).await;
    assert!(filers[first].bootstrap_once("default", TOKEN, false).await.unwrap());
    assert!(
        filers[first].bootstrap_once("default", TOKEN, false).await.unwrap(),
        "the token is already an administrator"
    );
    let other = crate::TokenHash([8; 32]);
    assert!(
        !filers[first].bootstrap_once("default", other, false).await.unwrap(),
        "a later token is not added"
    );
    assert!(
        filers[first].bootstrap_once("default", other, true).await.unwrap(),
        "`renew` adds a later token"
    );
    open_session(&filers[first]).await;

    let put_command = || command(1, Action::PutFile(put("d/file", with_copy(1, 100))));
    let follower = &filers[(first + 1) % 3];
    let request = || Request::new(v1::CommitBatchRequest { commands: vec![put_command()] });
    for refused in [
        follower.commit_batch(request()).await.unwrap_err(),
        call_as(follower, Caller::from(&TOKEN), WHOAMI).await.unwrap_err(),
        follower.filer_status(Request::new(v1::FilerStatusRequest::default())).await.unwrap_err(),
        v1::filer_server::Filer::check_contents(&**follower, Request::new(Default::default()))
            .await
            .unwrap_err(),
        to_status_of(follower.bootstrap_once("default", TOKEN, false).await, follower),
    ] {
        assert_eq!(to_failure(&refused).code, ErrorCode::NotLeader);
        assert_eq!(leader_of(&refused).as_deref(), Some(ADDRESSES[first]));
    }

    let answer = commit(&filers[first], vec![put_command()]).await.remove(0);
    assert!(answer.created, "{answer:?}");
    // The leader stops, and the client retries as if the reply had been lost.
    memory_network.detach(ADDRESSES[first]);
    filers.remove(first).shutdown().await.unwrap();
    let second = leader(&filers).await;
    assert_eq!(
        commit(&filers[second], vec![put_command()]).await,
        [answer],
        "the retry gets the stored reply"
    );
    assert_eq!(status(&filers[second]).await.tenants[0].files, 1);
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_answers_reads_and_leaves_their_records_to_the_leader() {
    let dirs: Vec<_> = ADDRESSES.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let memory_network = MemoryNetwork::new(SeededRandom::shared(6));
    let mut filers = Vec::new();
    for (n, dir) in dirs.iter().enumerate() {
        let random = SeededRandom::shared(n as u64 + 50);
        filers.push(join(dir.path(), &memory_network, ADDRESSES[n], &ADDRESSES, random).await);
    }
    let first = leader(&filers).await;
    let (leader, follower) = (&filers[first], &filers[(first + 1) % 3]);
    leader.bootstrap_once("default", TOKEN, false).await.unwrap();
    open_session(leader).await;
    commit(leader, vec![command(1, Action::PutFile(put("d/file", with_copy(1, 100))))]).await;
    let resolve = async |caller: Caller, path: &'static str| {
        let item = v1::ResolveItem {
            caller: Some(caller.into()),
            path: path.into(),
            chunks: 1,
            ..Default::default()
        };
        let mut request = Request::new(v1::ResolveBatchRequest { items: vec![item] });
        request.extensions_mut().insert(AsFollower);
        let reply = follower.resolve_batch(request).await;
        reply.map(|reply| reply.into_inner().items.remove(0)).map_err(|status| to_failure(&status).code)
    };
    let owner = Caller::from(&TOKEN);
    let served =
        async |path| eventually("the follower serves", async || resolve(owner, path).await.ok()).await;
    assert!(served("d/file").await.entry.is_some());
    assert_eq!(code(&served("absent").await.failure), Some("not_found"));

    let unknown = Caller::from(&crate::TokenHash([99; 32]));
    assert_eq!(resolve(unknown, "d/file").await, Err(ErrorCode::NotLeader), "a denial");
    let tenant = TenantId::from_wire("tenant", &status(leader).await.tenants[0].tenant).unwrap();
    let audit = administration(Change::AuditDirectory { tenant, path: "d/".to_owned(), is_on: true });
    assert_eq!(code(&commit(leader, vec![command(2, audit)]).await[0].failure), None);
    served("absent").await;
    assert_eq!(resolve(owner, "d/file").await, Err(ErrorCode::NotLeader), "an audited read");
    assert!(follower.core.audit_state.denials.lock().is_empty());

    let mut notes = leader.group().unwrap().notes();
    let stale = FilePath { tenant, path: "d/file".to_owned() };
    follower.core.hint_queue.push(stale.clone());
    let note = tokio::time::timeout(Duration::from_secs(30), notes.recv()).await.unwrap().unwrap();
    assert_eq!(note, to_postcard(&vec![stale]));
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

fn to_status_of(result: Result<bool, Failure>, filer: &Filer) -> tonic::Status {
    let status = hay_rpc::to_status(result.unwrap_err());
    hay_rpc::with_leader(status, &filer.leader_address().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filers_join_a_single_filer_by_snapshot() {
    let dirs: Vec<_> = ADDRESSES.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let memory_network = MemoryNetwork::new(SeededRandom::shared(4));
    let single = start(config(dirs[0].path())).await;
    open_session(&single).await;
    for n in 1..=300 {
        let put = put(&format!("d/{n}"), with_copy(n, u128::from(n)));
        assert_eq!(code(&commit(&single, vec![command(n, Action::PutFile(put))]).await[0].failure), None);
    }
    single.shutdown().await.unwrap();
    drop(single);

    let mut filers =
        vec![join(dirs[0].path(), &memory_network, ADDRESSES[0], &[], SeededRandom::shared(20)).await];
    eventually("the restarted filer is the leader", async || filers[0].ready().ok()).await;
    for n in 300..500 {
        filers[0].bootstrap("default", TOKEN).await.unwrap_or_else(|e| panic!("{n}: {e}"));
    }
    for n in 1..3 {
        let random = SeededRandom::shared(n as u64 + 20);
        let new = join(dirs[n].path(), &memory_network, ADDRESSES[n], &ADDRESSES, random).await;
        eventually("the new filer becomes a voter", async || {
            let change = filers[0].group().unwrap().change_members(ADDRESSES[n], MembersChange::Add, false);
            change.await.ok()
        })
        .await;
        filers.push(new);
    }
    assert!(memory_network.snapshots_sent() >= 2, "{} snapshots", memory_network.snapshots_sent());
    memory_network.detach(ADDRESSES[0]);
    filers.remove(0).shutdown().await.unwrap();
    let leader_index = leader(&filers).await;
    assert_eq!(status(&filers[leader_index]).await.tenants[0].files, 300);
    assert!(resolve(&filers[leader_index], "d/7").await.entry.is_some());
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_recovery_keeps_the_survivors_data() {
    let dirs: Vec<_> = ADDRESSES.iter().map(|_| tempfile::tempdir().unwrap()).collect();
    let memory_network = MemoryNetwork::new(SeededRandom::shared(5));
    let mut filers = Vec::new();
    for (n, dir) in dirs.iter().enumerate() {
        let random = SeededRandom::shared(n as u64 + 30);
        filers.push(join(dir.path(), &memory_network, ADDRESSES[n], &ADDRESSES, random).await);
    }
    let survivor = leader(&filers).await;
    assert!(filers[survivor].bootstrap_once("default", TOKEN, false).await.unwrap());
    open_session(&filers[survivor]).await;
    let file = put("d/file", with_copy(1, 100));
    let answer = commit(&filers[survivor], vec![command(1, Action::PutFile(file))]).await.remove(0);
    assert!(answer.created, "{answer:?}");
    let next = call(&filers[survivor], changes(Since::Now)).await.unwrap().next;
    for (address, filer) in ADDRESSES.iter().zip(filers) {
        memory_network.detach(address);
        filer.shutdown().await.unwrap();
    }

    let (dir, disk) = (config(dirs[survivor].path()).dir, RealDisk::shared());
    let (random, clock) = (SeededRandom::shared(40), SystemClock::shared());
    let dry_run = force_single_node(&dir, &disk, None).await.unwrap();
    assert_eq!((dry_run.others.len(), dry_run.is_voter), (2, true));
    let recovery = Some((random.as_ref(), clock.as_ref()));
    assert_eq!(
        force_single_node(&dir, &disk, recovery).await.unwrap(),
        dry_run,
        "the dry run changed nothing"
    );
    assert_eq!(force_single_node(&dir, &disk, recovery).await.unwrap().others, []);

    let single = join(dirs[survivor].path(), &memory_network, ADDRESSES[survivor], &ADDRESSES, random).await;
    eventually("the recovered filer is the leader", async || single.ready().ok()).await;
    assert!(resolve(&single, "d/file").await.entry.is_some());
    // Contents that only the other members knew are kept until an operator releases the backup.
    let (retained, _) = single.retained_backups().await.unwrap();
    assert!(
        retained.iter().any(|backup| backup.is_source && backup.row.expires_ms.is_none()),
        "{retained:?}"
    );
    // Other members may have served change numbers that this one will reuse.
    assert_eq!(call(&single, changes(Since::Cursor(next))).await, Err(ErrorCode::ChangesGone));
    let next = call(&single, changes(Since::Now)).await.unwrap().next;
    let new = put("new", NewContent::Empty);
    assert!(commit(&single, vec![command(2, Action::PutFile(new))]).await[0].created);
    let page = call(&single, changes(Since::Cursor(next))).await.unwrap();
    assert_eq!(page.changes.len(), 1);
    single.shutdown().await.unwrap();
}
