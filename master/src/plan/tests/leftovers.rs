//! Tests that leftovers are reported, and removed only when certainly useless.
//!
//! *Leftovers* are servers that are permanently gone, and stale replica files.

use super::spread::unlabelled_world;
use super::*;

fn info_with_address(address: &str, n: u8) -> Node {
    Node { address: address.to_owned(), ..node_info(n) }
}

#[test]
fn dead_empty_server_is_removed_when_address_is_reused() {
    let mut world = unlabelled_world(3, 2);
    for (n, address) in [(10, "server-2"), (11, "elsewhere")] {
        world.state.apply(Command::Register { node: node_id(n), info: info_with_address(address, n) });
    }
    world.settle();
    assert_eq!(world.state.nodes.len(), 5, "no server is dead yet");
    world.now += HEARTBEAT_TIMEOUT;
    (0..3).for_each(|n| world.report(n));
    world.settle();
    assert!(!world.state.nodes.contains_key(&node_id(10)) && world.state.nodes.contains_key(&node_id(11)));
    assert_eq!(dead_empty_servers(&world.view()), ["elsewhere"], "only an operator can remove it");
    // A server with volumes may hold the last copy of a needle, so it stays registered even if its address is
    // reused.
    world.connect(12, BTreeMap::new());
    world.state.apply(Command::Register { node: node_id(12), info: info_with_address("server-1", 12) });
    world.paused.insert(1);
    world.now += HEARTBEAT_TIMEOUT;
    [0, 2, 12].into_iter().for_each(|n| world.report(n));
    world.settle();
    assert!(world.state.volume_count_on(node_id(1)) > 0 && world.state.nodes.contains_key(&node_id(1)));
}

#[test]
fn stale_replicas_are_reported_and_kept() {
    let mut world = unlabelled_world(3, 2);
    assert_eq!(stale_replicas(&world.view()), []);
    let is_on = |volume: &Volume| volume.members.iter().any(|member| member.node == node_id(0));
    let volume = *world.state.volumes.iter().find(|(_, volume)| !is_on(volume)).unwrap().0;
    // A partial replica left by a cancelled repair.
    let partial_replica = VolumeReport {
        backfilling: true,
        needles: 3,
        size_bytes: 900,
        ..empty_report(volume, Epoch(1), SizeClass::Small)
    };
    world.servers.get_mut(&0).unwrap().volumes.insert(volume, partial_replica);
    world.report(0);
    world.settle();
    let expected = StaleReplicas {
        // The volume is open, so a file with needles on another server suggests a reused id.
        may_predate_masters: true,
        node: node_id(0),
        count: 1,
        first_ids: vec![volume],
        bytes: 900,
    };
    assert_eq!(stale_replicas(&world.view()), [expected]);
    world.now += HEARTBEAT_TIMEOUT;
    assert_eq!(stale_replicas(&world.view()), [], "dead servers are ignored");
}
