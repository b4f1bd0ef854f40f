//! Creates a group from existing state, as if its only member had received a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use hay_common::disk::SharedDisk;
use hay_common::ids::MemberId;
use openraft::{BasicNode, CommittedLeaderId};

use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};
use crate::machine::StateError;
use crate::storage::identity;
use crate::storage::snapshot::{PublishError, Snapshots};
use crate::storage::types::{LogId, Membership, SnapshotMeta};

/// Initialises `config.dir` for a group whose state is supplied by `write_state`. Like
/// [`StateMachine::snapshot`](crate::StateMachine::snapshot), `write_state` writes the state into an empty
/// directory. The member gets a new group id at its next start. Blocks.
///
/// # Errors
/// Fails if the directory is not empty, or if the disk or `write_state` fails.
pub fn create_from_state(
    config: &GroupConfig,
    disk: &SharedDisk,
    write_state: impl FnOnce(&Path) -> Result<(), StateError>,
) -> Result<(), StartError> {
    let dir = config.dir.as_path();
    let io = |what| io_failed(what, dir);
    disk.create_dir_all(dir).map_err(io("cannot create"))?;
    if !disk.read_dir(dir).map_err(io("cannot list"))?.is_empty() {
        let not_empty = io::Error::new(io::ErrorKind::AlreadyExists, "the directory is not empty");
        return Err(io("cannot create a Raft group in")(not_empty));
    }
    let _lock = disk
        .lock(&dir.join("lock"))
        .map_err(io("another process may be using the directory: cannot lock"))?;
    let member = identity::check(disk.as_ref(), config, || MemberId(1))?;
    let snapshots = Snapshots::open(dir.join("snapshots"), disk.clone())?;
    let first = LogId::new(CommittedLeaderId::new(0, 0), 0);
    let nodes = BTreeMap::from([(member.0, BasicNode::new(&config.address))]);
    let members = openraft::Membership::new(vec![BTreeSet::from([member.0])], nodes);
    let meta = SnapshotMeta {
        last_log_id: Some(first),
        last_membership: Membership::new(Some(first), members),
        snapshot_id: "first".to_owned(),
    };
    let published = snapshots.publish(&meta, write_state).map(drop);
    published.map_err(|error| match error {
        PublishError::Io(source) => io("cannot write a snapshot in")(source),
        PublishError::WriteState(source) => StartError::State { group: config.name.clone(), source },
    })
}
