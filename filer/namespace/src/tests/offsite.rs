//! The shipping queue, and the metadata of a restored store.

use hay_common::model::Location;
use hay_common::offsite::{ObjectId, Placement};

use super::*;
use crate::command::offsite::{Fetched, Healed, OffsiteOp, Shipped};
use crate::features::offsite::healing::lost_copies;
use crate::features::offsite::restore::{Origin, detach};
use crate::features::offsite::{queued, shipper_row, unfetched};
use crate::schema::keys::Family;
use crate::schema::offsite::{ShipperRow, SourceRow, source};

const PLACEMENT: Placement = Placement { object: ObjectId { point: 1, nonce: [7; 12] }, offset: 0 };

fn done(world: &mut World, op: Op) -> u64 {
    let Reply::Progress { done, .. } = world.op(op) else { panic!("not a step") };
    done
}

fn advance(world: &mut World, epoch: u64, held_below: u64) -> u64 {
    let row = ShipperRow { epoch, url: Some("u".into()), held_below, ..ShipperRow::default() };
    done(world, Op::Offsite(OffsiteOp::Advance(Box::new(row))))
}

fn queue(world: &World) -> Vec<Shipped> {
    let (copies, _) = queued(&world.rows, &keys::all(Family::ShipQueue), 10).unwrap();
    copies
        .into_iter()
        .map(|(hash, row)| Shipped { hash, copy: row.copy.id, placement: Some(PLACEMENT) })
        .collect()
}

fn collect(world: &mut World) -> u64 {
    world.advance(1);
    done(world, Op::MarkGarbage { grace_ms: 0, max: 10 })
}

/// A store that has queued the file `a`, and is in the middle of a point.
fn shipping() -> World {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    advance(&mut world, 1, 2);
    world.advance(1);
    world.put("a", with_copy(1, 101)).unwrap();
    world
}

#[test]
fn queued_copy_is_spared_only_during_a_point() {
    let mut world = shipping();
    world.act(delete("a", false)).unwrap();
    assert_eq!((collect(&mut world), queue(&world).len()), (0, 1));
    advance(&mut world, 2, 1);
    assert_eq!((collect(&mut world), queue(&world).len()), (1, 0));
}

#[test]
fn deposed_shipper_changes_nothing() {
    let mut world = shipping();
    let copies = queue(&world);
    assert_eq!([advance(&mut world, 2, 2), advance(&mut world, 2, 1)], [1, 0]);
    assert_eq!(done(&mut world, Op::Offsite(OffsiteOp::Shipped { epoch: 1, copies: copies.clone() })), 0);
    assert!(queue(&world) == copies && shipper_row(&world.rows).unwrap().held_below == 2);
}

#[test]
fn restored_copy_is_fetched_once() {
    let mut world = shipping();
    world.op(Op::Offsite(OffsiteOp::Shipped { epoch: 1, copies: queue(&world) }));
    world.put("unshipped", with_copy(2, 102)).unwrap();
    world.put("deleted", with_copy(3, 103)).unwrap();
    world.act(delete("deleted", false)).unwrap();
    let origin = Origin { bucket: Vec::new(), url: "u".into(), point: (1, 1), timeline: 1, incarnation: 2 };
    let contents = detach(&world.rows.clone(), origin, &|_| true, &mut |key, value| {
        world.rows.remove(&key);
        world.rows.extend(value.map(|value| (key, value)));
        Ok(())
    });
    let contents = contents.unwrap();
    assert_eq!((contents.copies, contents.unshipped, world.counters().copies), (1, 1, 2));
    let (queued, restored) = unfetched(&world.rows, &Vec::new()).unwrap().0[0];
    let row = queued.fetch;
    assert_eq!(queued.origin, Some(copy(101).location));
    assert_eq!(restored.unwrap().location, Location::Offsite(PLACEMENT));

    // A retry changes nothing, and a deposed leader's needle becomes garbage.
    for needle in [201, 201, 202] {
        world.op(Op::Offsite(OffsiteOp::Fetched(vec![Fetched { row, needle: Some(copy(needle)) }])));
    }
    let fetched = CopyRow::decode(&world.rows[&keys::copy(&row.content.hash, row.copy)]).unwrap();
    assert_eq!(
        (fetched.copy.location, fetched.placed(row.content.hash)),
        (copy(201).location, Some(row.content))
    );
    assert_eq!((collect(&mut world), SourceRow::decode(&world.rows[&source()]).unwrap().copies), (1, 0));
}

#[test]
fn lost_copy_is_healed_once_and_its_old_needle_is_collected() {
    let mut world = shipping();
    let shipped = queue(&world);
    world.op(Op::Offsite(OffsiteOp::Shipped { epoch: 1, copies: shipped.clone() }));
    let lost = |world: &World| lost_copies(&world.rows, &Vec::new(), 10).unwrap().0;
    assert_eq!(lost(&world), []);
    let Shipped { hash, copy: id, .. } = shipped[0];
    world.op(Op::RecordLosses(vec![crate::command::LossChange::Found { hash, copy: id }]));
    let [(_, row)] = lost(&world)[..] else { panic!("the copy is not listed as lost") };

    // A retry changes nothing, and a deposed leader's needle becomes garbage.
    for needle in [201, 201, 202] {
        world.op(Op::Offsite(OffsiteOp::Healed(vec![Healed { hash, lost: row.copy, needle: copy(needle) }])));
    }
    let healed = CopyRow::decode(&world.rows[&keys::copy(&hash, id)]).unwrap();
    assert_eq!(healed, CopyRow { copy: hay_common::model::Copy { id, ..copy(201) }, ..row });
    assert_eq!(lost(&world), []);
    advance(&mut world, 2, 0);
    assert_eq!(collect(&mut world), 2);
}
