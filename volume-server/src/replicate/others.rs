//! Fetches locally unreadable needles from the volume's other replicas.

use hay_common::ids::VolumeId;
use hay_proto::rpc::DynVolume;

use super::Replication;
use crate::grpc::copy::{self, Copied, Name};
use crate::store::NewNeedle;

impl Replication {
    /// Returns clients for the other replicas whose addresses are known.
    pub fn others(&self, id: VolumeId) -> Vec<DynVolume> {
        let Some(state) = self.store.state(id) else { return Vec::new() };
        let heard = self.known(id).map(|entry| entry.lock().members.1.clone()).unwrap_or_default();
        let members = if heard.is_empty() { &state.members } else { &heard };
        let others = members.iter().filter(|node| **node != self.node);
        others.filter_map(|node| self.peer(*node).ok()).collect()
    }

    /// Fetches a needle from the first replica that returns it intact.
    pub async fn ask_others(&self, id: VolumeId, name: Name) -> Option<NewNeedle> {
        let epoch = self.store.state(id)?.epoch;
        for server in self.others(id) {
            match copy::read_one(&server, (id, self.form()), name).await {
                Ok(Copied { name: (key, cookie, _), codec, parts, sums }) => {
                    return NewNeedle::new(epoch, key, cookie, codec, parts, Some(sums)).ok();
                }
                Err(failure) => {
                    let (key, reason) = (name.0, failure.message);
                    tracing::warn!(volume = %id, %key, reason, "another replica could not give a needle");
                }
            }
        }
        None
    }
}
