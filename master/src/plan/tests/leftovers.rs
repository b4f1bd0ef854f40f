//! Tests that leftovers are reported, and removed only when certainly useless.

use super::spread::unlabelled;
use super::*;

fn at(address: &str, n: u8) -> Node {
    Node { address: address.to_owned(), ..info(n) }
}

#[test]
fn a_server_that_is_gone_is_forgotten_once_another_one_speaks_at_its_address() {
    let mut world = unlabelled(3, 2);
    for (n, address) in [(10, "server-2"), (11, "elsewhere")] {
        world.state.apply(Command::Register { node: id(n), info: at(address, n) });
    }
    world.settle();
    assert_eq!(world.state.nodes.len(), 5, "nobody is called dead yet");
    world.now += HEARTBEAT_TIMEOUT;
    (0..3).for_each(|n| world.report(n));
    world.settle();
    assert!(!world.state.nodes.contains_key(&id(10)) && world.state.nodes.contains_key(&id(11)));
    assert_eq!(gone(&world.view()), ["elsewhere"], "an operator knows whether it comes back");
    // A server with volumes may hold the last copy of a needle, so it stays registered even if its address is
    // reused.
    world.connect(12, BTreeMap::new());
    world.state.apply(Command::Register { node: id(12), info: at("server-1", 12) });
    world.paused.insert(1);
    world.now += HEARTBEAT_TIMEOUT;
    [0, 2, 12].into_iter().for_each(|n| world.report(n));
    world.settle();
    assert!(world.state.held_count(id(1)) > 0 && world.state.nodes.contains_key(&id(1)));
}

#[test]
fn files_that_are_no_copies_of_their_volumes_are_named_and_stay() {
    let mut world = unlabelled(3, 2);
    assert_eq!(strays(&world.view()), []);
    let is_on = |volume: &Volume| volume.members.iter().any(|member| member.node == id(0));
    let volume = *world.state.volumes.iter().find(|(_, volume)| !is_on(volume)).unwrap().0;
    // A partial replica left by a cancelled repair.
    let part = VolumeReport {
        filling: true,
        needles: 3,
        size_bytes: 900,
        ..fresh(volume, Epoch(1), SizeClass::Small)
    };
    world.servers.get_mut(&0).unwrap().volumes.insert(volume, part);
    world.report(0);
    world.settle();
    let expected = Strays { node: id(0), count: 1, first: vec![volume], bytes: 900 };
    assert_eq!(strays(&world.view()), [expected]);
    world.now += HEARTBEAT_TIMEOUT;
    assert_eq!(strays(&world.view()), [], "what a dead server has is not known");
}
