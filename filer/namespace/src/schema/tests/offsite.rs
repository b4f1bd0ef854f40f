//! The rows and commands of the off-site copy.

use hay_common::offsite::{ObjectId, Placement};
use hay_metadata::offsite::PlacedContent;

use super::*;
use crate::command::offsite::{Fetched, Healed, OffsiteOp, Shipped};
use crate::schema::copies::Shipment;
use crate::schema::offsite::*;

#[test]
fn offsite_encodings_are_stable() {
    let placement = Placement { object: ObjectId { point: 2, nonce: [7; 12] }, offset: 3 };
    let (hash, copy, n, h) = (ContentHash([9; 32]), sample_copy(), "07".repeat(12), "09".repeat(32));
    let (p, needle) = (format!("02{n}03"), format!("10{M}0003effdb6f50d00ac0200"));
    check(LogTimeRow { ship_epoch: Some(4), ..LogTimeRow::new(5, 12) }, "03050c0104");
    check(
        CopyRow { shipment: Some(Shipment::Queued(4)), ..CopyRow::new(copy) },
        &format!("02{needle}00010004"),
    );
    let restored = CopyRow::new(Copy { location: Location::Offsite(placement), ..copy });
    check(
        CopyRow { shipment: Some(Shipment::Placed(placement)), ..restored },
        &format!("0210{M}02{p}00ac0200000101{p}"),
    );
    check(SourceRow { bucket: vec![8], point: (4, 5), copies: 2, bytes: 3 }, "01010804050203");

    let published = Some(PublishedPoint { id: 4, number: 5, time_ms: 6, log_index: 7 });
    let state = ShipperRow {
        epoch: 9,
        url: Some("u".into()),
        held_below: 1,
        timeline: 2,
        attempted: 3,
        published,
        unreadable: 8,
    };
    let row = FetchRow { content: PlacedContent { hash, placement, stored_bytes: 5 }, copy: copy.id };
    let fetch = format!("{h}{p}0510{M}");
    check(QueuedFetchRow { fetch: row, origin: Some(copy.location) }, &format!("02{fetch}010003effdb6f50d"));
    let first_version = [&[1][..], &postcard::to_vec(&row).unwrap()].concat();
    assert_eq!(QueuedFetchRow::decode(&first_version).unwrap(), QueuedFetchRow { fetch: row, origin: None });
    let saved = SavedKeyRow { fingerprint: "f".into(), is_saved: true };
    check(saved.clone(), "01016601");
    assert_eq!(hex(&saved_key()), "ac");
    let count = ReplicaCount { replicas: 3, is_overridden: false };
    check(ReplicaCountRow { count, is_pending: true }, "01030001");
    assert_eq!(hex(&replica_count()), "ad");
    let copies = vec![Shipped { hash, copy: copy.id, placement: Some(placement) }];
    for (op, expected) in [
        (OffsiteOp::Advance(Box::new(state)), "0009010175010203010405060708".to_owned()),
        (OffsiteOp::Shipped { epoch: 4, copies }, format!("010401{h}10{M}01{p}")),
        (
            OffsiteOp::Fetched(vec![Fetched { row, needle: Some(copy) }]),
            format!("0201{h}{p}0510{M}01{needle}"),
        ),
        (
            OffsiteOp::Healed(vec![Healed { hash, lost: copy, needle: copy }]),
            format!("0301{h}{needle}{needle}"),
        ),
        (OffsiteOp::RecordKey(saved), "04016601".to_owned()),
        (OffsiteOp::RecordReplicas(count), "050300".to_owned()),
    ] {
        check(Proposal { wall_ms: 5, op: Op::Offsite(op) }, &format!("010523{expected}"));
    }
    let keys =
        [shipper(), ship_queue(4, &hash, copy.id), source(), fetch_queue(&placement)].map(|key| hex(&key));
    assert_eq!(keys.join(" "), format!("a8 a90000000000000004{h}{M} aa ab00000002{n}00000003"));
}
