//! Tests of the commands about hosts and shards, and of their stored formats.

use hay_common::tiers::{Scheme, StripeId};

use super::maintenance::{STALE, VOLUME, apply, assert_matches_fixture, begin, sealed_state};
use super::*;
use crate::state::TierLabel;

fn shard(step: ShardStep) -> Command {
    Command::Shard { volume: VOLUME, step }
}

fn stripe(holders: Vec<NodeId>) -> Stripe {
    let scheme = Scheme::new(2, 1).unwrap();
    Stripe {
        id: StripeId(50),
        scheme,
        domain: Domain::Rack,
        holders,
        indexes: 1,
        replicas: 2,
        data_bytes: None,
        generation: 0,
    }
}

#[test]
fn coding_snapshot_fixture_is_read_and_reproduced() {
    let (mut state, transfer) = (sealed_state(), Transfer { source: node(1), target: node(4) });
    let encode = |epoch| {
        shard(ShardStep::Encode { epoch: Epoch(epoch), transfer, stripe: stripe([1, 2, 3].map(node).into()) })
    };
    let step = |step| Command::Move { volume: VOLUME, step };
    let index_server = Command::Register { node: node(4), info: Node { tier: TierLabel::Coded, ..info(4) } };
    apply(&mut state, [index_server, Command::SetHost { node: node(1), host: "a".to_owned() }]);
    apply(&mut state, [begin(MoveReason::Idle), encode(2), step(MoveStep::Abort { epoch: Epoch(3) })]);
    apply(&mut state, [step(MoveStep::Released { node: node(4), epoch: Epoch(4) }), encode(4)]);
    assert_eq!(state.coding.stripes[&VOLUME].id, StripeId(51), "each attempt has its own id");

    let commit = step(MoveStep::Commit { epoch: Epoch(5) });
    assert_eq!(state.apply(commit.clone()), STALE, "the shards are not verified");
    apply(&mut state, [shard(ShardStep::Verified { epoch: Epoch(5), data_bytes: 300 }), commit]);
    let rebuild = Rebuild { target: node(2), generation: 1, is_move: false };
    apply(&mut state, [shard(ShardStep::Rebuild { stripe: StripeId(51), number: 1, rebuild })]);
    assert_eq!(state.apply(Command::Forget { node: node(3) }), Outcome::Refused(Rejection::InUse));
    assert_matches_fixture(&state, "masters-7");
}

#[test]
fn golden_bytes_of_coding_commands() {
    let (epoch, node) = (Epoch(3), NodeId::from_slice(&[9; 16]).unwrap());
    let (id, stripe_bytes) = (&[&[16][..], &[9; 16]].concat()[..], &[50, 2, 1, 1, 0, 1, 2, 0, 0][..]);
    let (rebuild, transfer) =
        (Rebuild { target: node, generation: 6, is_move: true }, Transfer { source: node, target: node });
    let steps = [
        (
            ShardStep::Encode { epoch, transfer, stripe: stripe(Vec::new()) },
            [&[0, 3], id, id, stripe_bytes].concat(),
        ),
        (ShardStep::Verified { epoch, data_bytes: 5 }, vec![1, 3, 5]),
        (ShardStep::Adopt { epoch, stripe: stripe(Vec::new()) }, [&[2, 3], stripe_bytes].concat()),
        (
            ShardStep::Rebuild { stripe: StripeId(50), number: 4, rebuild },
            [&[3, 50, 4], id, &[6, 1]].concat(),
        ),
        (ShardStep::Commit { number: 4, rebuild }, [&[4, 4], id, &[6, 1]].concat()),
        (ShardStep::Cancel { number: 4, rebuild }, [&[5, 4], id, &[6, 1]].concat()),
        (ShardStep::Purged(StripeId(50)), vec![6, 50]),
        (ShardStep::SetHolders { before: Vec::new(), after: vec![node] }, [&[7, 0, 1], id].concat()),
    ];
    for (step, bytes) in steps {
        assert_eq!(shard(step).encode().unwrap(), [vec![8, 34, 2], bytes].concat());
    }
    assert_eq!(
        Command::SetHost { node, host: "a".to_owned() }.encode().unwrap(),
        [&[8, 33], id, b"\x01a"].concat()
    );
}
