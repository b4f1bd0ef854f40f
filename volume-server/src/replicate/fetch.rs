//! Fetches locally unreadable needles from the volume's other replicas.

use hay_common::ids::VolumeId;
use hay_rpc::DynVolume;

use super::Replication;
use crate::peers::copy;
use crate::peers::copy::Copied;
use crate::store::{Name, NewNeedle};

impl Replication {
    /// Returns clients for the other replicas whose addresses are known.
    pub fn others(&self, id: VolumeId) -> Vec<DynVolume> {
        let Some(state) = self.store.state(id) else { return Vec::new() };
        let confirmed =
            self.existing_entry(id).map(|entry| entry.lock().members.1.clone()).unwrap_or_default();
        let members = if confirmed.is_empty() { &state.members } else { &confirmed };
        let others = members.iter().filter(|node| **node != self.node);
        others.filter_map(|node| self.peer(*node).ok()).collect()
    }

    /// Fetches a needle from the first replica that returns it intact.
    pub async fn fetch_from_replicas(&self, id: VolumeId, name: Name) -> Option<NewNeedle> {
        let epoch = self.store.state(id)?.epoch;
        for server in self.others(id) {
            match copy::read_one(&server, id, self.cold_form(), name).await {
                Ok(Copied { name: (key, cookie, _), codec, parts, checksums }) => {
                    return NewNeedle::new(epoch, key, cookie, codec, parts, Some(checksums)).ok();
                }
                Err(failure) => {
                    let (key, reason) = (name.0, failure.message);
                    tracing::warn!(volume = %id, %key, reason, "cannot read needle from replica");
                }
            }
        }
        None
    }
}
