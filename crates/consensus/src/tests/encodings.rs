//! Pins the stored values that contain openraft's types, so that a new release of it cannot change them unnoticed.

use std::collections::BTreeMap;
use std::fmt::Debug;

use openraft::{BasicNode, EntryPayload};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::network::wire;
use crate::storage::apply::Applied;
use crate::storage::log::payload;
use crate::storage::types::{LeaderId, LogId, Membership, SnapshotMeta, Vote};

/// Two sets of voters, then three members with their addresses.
const MEMBERS: &[u8] = b"\x02\x01\x01\x02\x01\x02\x03\x01\x01a\x02\x01b\x03\x01c";

fn members() -> openraft::Membership<u64, BasicNode> {
    let nodes = [(1, "a"), (2, "b"), (3, "c")].map(|(id, address)| (id, BasicNode::new(address)));
    openraft::Membership::new(vec![[1].into(), [1, 2].into()], BTreeMap::from(nodes)).unwrap()
}

fn id(index: u64) -> Option<LogId> {
    Some(LogId::new(LeaderId::new(5, 2), index))
}

fn assert_encoding<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, bytes: &[u8]) {
    assert_eq!(wire::encode(value).unwrap(), bytes);
    assert_eq!(wire::decode::<T>(bytes).unwrap(), *value);
}

#[test]
fn golden_bytes_of_vote_and_membership_entry() {
    assert_encoding(&Vote::new_committed(5, 2), &[5, 2, 1]);
    assert_eq!(payload::encode(&EntryPayload::Membership(members())).unwrap(), [&[2], MEMBERS].concat());
}

#[test]
fn golden_bytes_of_applied_position_and_snapshot_metadata() {
    let membership = Membership::new(id(7), members());
    let position = [&[1, 5, 2, 9, 1, 5, 2, 7], MEMBERS].concat();
    assert_encoding(&Applied { last: id(9), membership: membership.clone() }, &position);
    let snapshot_id = format!("9-{}", LeaderId::new(5, 2));
    let meta = SnapshotMeta { last_log_id: id(9), last_membership: membership, snapshot_id };
    assert_encoding(&meta, &[&position[..], b"\x079-T5-N2"].concat());
    assert_encoding(&Applied::default(), &[0, 0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_entry_names_no_member() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = super::start(super::config(dir.path())).await.unwrap();
    let first = group.inner.log.shared.index.lock().id(0);
    assert_eq!(first, Some(LogId::new(LeaderId::new(0, 0), 0)));
    group.shutdown().await.unwrap();
}
