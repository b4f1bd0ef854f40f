use std::sync::atomic::Ordering;

use hay_common::clock::ManualClock;
use hay_common::ids::NodeId;
use hay_common::random::SeededRandom;
use hay_rpc::v1;
use hay_rpc::v1::master_server::Master;
use hay_rpc::{Peer, Role, in_process};

use super::masters::Masters;
use super::*;
use crate::testing::{FakeMaster, gateway};

fn group(members: &[Arc<FakeMaster>]) -> (Masters, Arc<ManualClock>) {
    group_of(members, gateway())
}

/// Returns a group of `members` that is called as `caller`.
fn group_of(members: &[Arc<FakeMaster>], caller: Peer) -> (Masters, Arc<ManualClock>) {
    let clock = ManualClock::at(1000);
    let member = |(index, master): (_, &Arc<FakeMaster>)| {
        Member::new(format!("master-{index}:1"), master.served_to(caller))
    };
    let served = members.iter().enumerate().map(member).collect();
    (Masters(Group::new(served, clock.clone(), SeededRandom::shared(7))), clock)
}

async fn first_volume(masters: &Masters) -> Result<u32, Status> {
    let request = v1::VolumeMapRequest { volumes: vec![1, 2, 3], ..Default::default() };
    let reply = masters.volume_map(Request::new(request)).await?.into_inner();
    Ok(reply.volumes.first().map_or(0, |volume| volume.id))
}

#[tokio::test]
async fn calls_stick_to_the_leader() {
    let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
    *members[0].failure.lock() = Some(ErrorCode::NotLeader);
    *members[1].failure.lock() = Some(ErrorCode::Unavailable);
    let (masters, _) = group(&members);
    assert_eq!(first_volume(&masters).await.unwrap(), 3);
    *members[0].failure.lock() = None;
    assert_eq!(first_volume(&masters).await.unwrap(), 3, "the next call goes to the member that replied");
    *members[2].failure.lock() = Some(ErrorCode::NotLeader);
    assert_eq!(first_volume(&masters).await.unwrap(), 1);
}

#[tokio::test]
async fn streams_reach_leader_on_first_attempt() {
    for leader in 0..3 {
        let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
        let refusals = [ErrorCode::Unavailable, ErrorCode::NotLeader];
        let others = members.iter().enumerate().filter(|(index, _)| *index != leader);
        others.zip(refusals).for_each(|((_, other), code)| *other.failure.lock() = Some(code));
        let server = Peer { role: Role::VolumeServer, node: NodeId::from_random(5) };
        let reports = in_process(futures::stream::pending());
        group_of(&members, server).0.heartbeat(Request::new(reports)).await.unwrap();
        let changes = Request::new(v1::WatchVolumeMapRequest::default());
        group_of(&members, server).0.watch_volume_map(changes).await.unwrap();
    }
}

#[tokio::test]
async fn non_retryable_error_is_returned_immediately() {
    let members = [1, 2].map(|id| FakeMaster::new([id]));
    *members[0].failure.lock() = Some(ErrorCode::StorageFull);
    let (masters, _) = group(&members);
    let status = first_volume(&masters).await.unwrap_err();
    assert_eq!(to_failure(&status).code, ErrorCode::StorageFull);
    assert_eq!(members[1].fetches.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn election_is_awaited_until_timeout() {
    let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
    members.iter().for_each(|member| *member.failure.lock() = Some(ErrorCode::NotLeader));
    let (masters, clock) = group(&members);
    let masters = Arc::new(masters);
    let waiting = tokio::spawn({
        let masters = masters.clone();
        async move { first_volume(&masters).await }
    });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished());
    *members[1].failure.lock() = None;
    assert_eq!(waiting.await.unwrap().unwrap(), 2);

    *members[1].failure.lock() = Some(ErrorCode::NotLeader);
    let leaderless = tokio::spawn(async move { first_volume(&masters).await });
    tokio::time::sleep(Duration::from_millis(20)).await;
    clock.advance(GROUP_CALL_TIMEOUT);
    let status = leaderless.await.unwrap().unwrap_err();
    assert_eq!(to_failure(&status).code, ErrorCode::NotLeader);
}

#[tokio::test]
async fn unresponsive_member_is_skipped() {
    let members = [1, 2].map(|id| FakeMaster::new([id]));
    let (mut masters, _) = group(&members);
    masters.0.attempt_timeout = Duration::from_millis(30);
    let calls = AtomicUsize::new(0);
    let reply = masters.0.call_until_served(|_| {
        let first = calls.fetch_add(1, Ordering::SeqCst) == 0;
        Box::pin(async move {
            if first {
                std::future::pending::<()>().await;
            }
            Ok(Response::new("a reply"))
        })
    });
    assert_eq!(reply.await.unwrap().into_inner(), "a reply");
    assert_eq!(masters.0.current.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn malformed_addresses_are_rejected() {
    for bad in ["10.0.0.1", "http://10.0.0.1:9", "host:7001/path", "a@b:1", ":7001", "host:", "host:99999"] {
        assert!(Members::from_addresses(&[bad.to_owned()]).is_err(), "{bad}");
    }
    assert!(Members::from_addresses(&["host:7001".to_owned(), "[::1]:7001".to_owned()]).is_ok());
    assert!(matches!(Members::from_addresses(&[]), Err(GroupError::Empty)));
    let error = Members::from_addresses(&["127.0.0.1:1".to_owned(), "no address".to_owned()]).unwrap_err();
    assert!(error.to_string().contains("no address"), "{error}");
}

fn not_leader(leader: &str) -> Status {
    let failure = hay_common::error::Failure::new(ErrorCode::NotLeader, "not the leader");
    hay_rpc::with_leader(hay_rpc::to_status(failure), leader)
}

#[tokio::test]
async fn redirect_is_followed_unless_target_is_down() {
    let members = [1, 2, 3, 4].map(|id| FakeMaster::new([id]));
    let (masters, _) = group(&members);
    let group = masters.0;
    group.fail_over(0, &not_leader("master-2:1"));
    assert_eq!(group.current.load(Ordering::SeqCst), 2);
    group.fail_over(2, &not_leader("master-2:1"));
    assert_eq!(group.current.load(Ordering::SeqCst), 3, "a member that redirects to itself is skipped");
    group.members.load()[1].is_unresponsive.store(true, Ordering::SeqCst);
    group.fail_over(3, &not_leader("master-1:1"));
    assert_eq!(group.current.load(Ordering::SeqCst), 0, "the redirect target is down");
    group.fail_over(0, &not_leader("elsewhere:1"));
    assert_eq!(group.current.load(Ordering::SeqCst), 1);
    group.fail_over(0, &not_leader("master-3:1"));
    assert_eq!(group.current.load(Ordering::SeqCst), 1, "another call has already failed over");
}

/// Returns a group that lists only the first master but can dial all of them.
fn group_with_dialler(members: &[Arc<FakeMaster>]) -> Masters {
    let (mut masters, _) = group(&members[..1]);
    let served: Vec<_> = members.iter().map(FakeMaster::served).collect();
    masters.0.dial = Some(Box::new(move |address| {
        let number = address.strip_prefix("master-")?.strip_suffix(":1")?;
        served.get(number.parse::<usize>().ok()?).cloned()
    }));
    masters
}

#[tokio::test]
async fn unlisted_leader_is_learned() {
    let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
    *members[0].failure.lock() = Some(ErrorCode::NotLeader);
    *members[0].leader.lock() = Some("master-1:1".into());
    let masters = group_with_dialler(&members);
    // `lease_write` makes only one round, so the redirect must be followed within it.
    let lease = masters.lease_write(Request::new(v1::LeaseWriteRequest::default())).await.unwrap();
    assert_eq!(lease.into_inner().volumes[0].volume, 2);
    // The learned leader redirects to another, and the listed master is down permanently.
    *members[0].failure.lock() = Some(ErrorCode::Unavailable);
    *members[1].failure.lock() = Some(ErrorCode::NotLeader);
    *members[1].leader.lock() = Some("master-2:1".into());
    assert_eq!(first_volume(&masters).await.unwrap(), 3);
    assert_eq!(masters.0.count(), 3);
}

#[tokio::test]
async fn unresponsive_learned_leader_is_dropped() {
    let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
    *members[0].failure.lock() = Some(ErrorCode::NotLeader);
    *members[0].leader.lock() = Some("master-1:1".into());
    let masters = group_with_dialler(&members);
    let addresses =
        || -> Vec<String> { masters.0.members.load().iter().map(|member| member.address.clone()).collect() };
    assert_eq!(first_volume(&masters).await.unwrap(), 2);
    // While no other member leads, the learned one is kept: it may be all that remains of the group.
    *members[1].failure.lock() = Some(ErrorCode::Unavailable);
    let lease = || masters.lease_write(Request::new(v1::LeaseWriteRequest::default()));
    assert!(lease().await.is_err());
    assert_eq!(addresses(), ["master-0:1", "master-1:1"]);
    // Another unlisted leader replaces it, and stays current although its index changes.
    *members[0].leader.lock() = Some("master-2:1".into());
    assert_eq!(first_volume(&masters).await.unwrap(), 3);
    assert_eq!(addresses(), ["master-0:1", "master-2:1"]);
    assert_eq!(masters.0.current.load(Ordering::SeqCst), 1);
    // A listed member is never dropped.
    *members[0].failure.lock() = Some(ErrorCode::Unavailable);
    masters.0.current.store(0, Ordering::SeqCst);
    assert_eq!(first_volume(&masters).await.unwrap(), 3);
    assert_eq!(addresses(), ["master-0:1", "master-2:1"]);
}

#[tokio::test]
async fn learned_leaders_are_bounded() {
    let members = [1, 2].map(|id| FakeMaster::new([id]));
    let (mut masters, _) = group(&members);
    let service = FakeMaster::served(&members[0]);
    masters.0.dial = Some(Box::new(move |address| address.ends_with(":1").then(|| service.clone())));
    for n in 0..100 {
        masters.0.fail_over(0, &not_leader(&format!("new-{n}:1")));
        masters.0.current.store(0, Ordering::SeqCst);
    }
    let addresses: Vec<String> =
        masters.0.members.load().iter().map(|member| member.address.clone()).collect();
    assert_eq!(addresses.len(), 2 + GROUP_LEARNED_MAX);
    assert_eq!(addresses[..2], ["master-0:1", "master-1:1"], "configured members are kept");
    assert_eq!(addresses.last().unwrap(), "new-99:1");
    masters.0.fail_over(0, &not_leader("no address"));
    assert_eq!(masters.0.current.load(Ordering::SeqCst), 1, "a malformed address is ignored");
}

#[tokio::test]
async fn stale_map_is_read_from_any_member() {
    let members = [1, 2, 3].map(|id| FakeMaster::new([id]));
    *members[0].failure.lock() = Some(ErrorCode::Unavailable);
    members[1].hangs.store(true, Ordering::SeqCst);
    let (masters, _) = group(&members);
    let read_stale_map = || {
        let request = v1::VolumeMapRequest { limit: 10, allow_stale: true, ..Default::default() };
        masters.volume_map(Request::new(request))
    };
    assert_eq!(read_stale_map().await.unwrap().into_inner().volumes[0].id, 3);
    // The newest map wins, whichever arrives first. A master that has just restarted may not know the newest
    // volumes.
    *members[0].failure.lock() = None;
    for (index, id) in [(0, 1), (2, 3)] {
        members[index].version.fetch_add(id.into(), Ordering::SeqCst);
        assert_eq!(read_stale_map().await.unwrap().into_inner().volumes[0].id, id);
    }
    *members[0].failure.lock() = Some(ErrorCode::Unavailable);
    *members[2].failure.lock() = Some(ErrorCode::NotLeader);
    let unavailable = tokio::time::timeout(2 * GROUP_ATTEMPT_TIMEOUT, read_stale_map())
        .await
        .expect("a hanging member must not block the call");
    assert_eq!(to_failure(&unavailable.unwrap_err()).code, ErrorCode::Unavailable);
}
