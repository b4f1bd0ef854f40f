//! Deletes needles from all replicas of a volume.
//!
//! Replicas copy missing needles from each other, so a needle left on one replica can come back. It counts as
//! deleted only when every member has confirmed the delete and no member has joined in the meantime.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_rpc::DynMaster;

use crate::grpc;
use crate::master::VolumeInfo;
use crate::peers::Peers;

/// Deletes needles on all servers that the volume map lists. Cheap to clone.
#[derive(Clone)]
pub struct Remover {
    master: DynMaster,
    peers: Peers,
}

impl Remover {
    pub fn new(master: DynMaster, peers: Peers) -> Self {
        Self { master, peers }
    }

    /// Deletes needles of one volume. Returns a result for each (key, cookie) pair in `names`, which is `Ok`
    /// if the needle is permanently gone. Idempotent.
    ///
    /// # Errors
    /// Fails as a whole if a member is down or under repair, or if the masters cannot confirm the membership.
    pub async fn remove(
        &self,
        volume: VolumeId,
        names: &[(NeedleKey, Cookie)],
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        let Some(before) = self.find(volume).await? else { return Ok(vec![Ok(()); names.len()]) };
        if let Some(blocker) = blocker(&before) {
            return Err(Failure::new(ErrorCode::Unavailable, blocker));
        }
        let delete_on = async |address: &str| -> Result<Vec<Result<(), Failure>>, Failure> {
            let deleted = match self.peers.volume(address) {
                Ok(server) => grpc::volume::delete(&server, volume, names).await,
                Err(failure) => Err(failure),
            };
            deleted.map_err(|failure| with_address(address, failure))
        };
        let mut results = vec![Ok(()); names.len()];
        for (member, replies) in before
            .members
            .iter()
            .zip(join_all(before.members.iter().map(|member| delete_on(&member.address))).await)
        {
            for (result, reply) in results.iter_mut().zip(replies?) {
                *result = std::mem::replace(result, Ok(()))
                    .and(reply.map_err(|failure| with_address(&member.address, failure)));
            }
        }
        // A member that joined during the delete may have copied the needles just before. Every membership
        // change raises the epoch.
        match self.find(volume).await? {
            Some(after) if after.epoch != before.epoch => {
                let text = format!("the epoch of volume {volume} changed during the delete; retry later");
                Err(Failure::new(ErrorCode::Unavailable, text))
            }
            _ => Ok(results),
        }
    }

    /// Returns the volume's record, confirmed by a master quorum. Returns `None` if the masters dropped it,
    /// which they do only with empty and abandoned volumes. An id that they never assigned is an error, since
    /// nothing is known about it.
    async fn find(&self, volume: VolumeId) -> Result<Option<VolumeInfo>, Failure> {
        let page = grpc::master::volume_map(&self.master, vec![volume], VolumeId(0), 1).await?;
        let last_assigned = page.last_assigned;
        let found = page.volumes.into_iter().find(|info| info.id == volume);
        if found.is_none() && volume > last_assigned {
            let text = format!(
                "volume {volume} is unknown to the masters, which may be new or restored from an older state; check `hay cluster status`"
            );
            return Err(Failure::new(ErrorCode::VolumeNotFound, text));
        }
        Ok(found)
    }
}

fn with_address(address: &str, failure: Failure) -> Failure {
    Failure::new(failure.code, format!("{address}: {}", failure.message))
}

/// Returns the reason why a delete cannot be confirmed on all replicas now, if any.
fn blocker(volume: &VolumeInfo) -> Option<String> {
    let id = volume.id;
    if volume.members.is_empty() {
        return Some(format!("volume {id} has no replicas"));
    }
    let describe = |predicate: fn(&crate::master::VolumeMember) -> bool, problem: &str| {
        let member = volume.members.iter().find(|member| predicate(member))?;
        Some(format!("the replica of volume {id} on {} {problem}", member.address))
    };
    describe(|member| !member.alive, "is unreachable")
        .or_else(|| describe(|member| member.filling || member.completing, "is under repair"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use bytes::Bytes;
    use hay_common::ids::NodeId;
    use hay_rpc::convert::WireId;
    use hay_rpc::{Peer, Role};

    use super::*;
    use crate::testing::{FakeMaster, FakeVolume};

    const VOLUME: VolumeId = VolumeId(7);

    struct Fixture {
        master: Arc<FakeMaster>,
        servers: [Arc<FakeVolume>; 2],
        remover: Remover,
    }

    fn name(n: u32) -> (NeedleKey, Cookie) {
        (NeedleKey(u128::from(n)), Cookie(n))
    }

    /// Two servers with two needles each.
    fn fixture() -> Fixture {
        let peer = Peer { role: Role::Filer, node: NodeId::from_random(3) };
        let master = FakeMaster::new([]);
        master.volumes.lock().insert(VOLUME.0, "a:1,b:1".to_owned());
        master.omits_extra_members.store(true, Ordering::SeqCst);
        let peers = Peers::new(None);
        let servers = ["a:1", "b:1"].map(|address| {
            let server = Arc::new(FakeVolume::default());
            let needles =
                [1, 2].map(name).map(|(key, cookie)| ((VOLUME.0, key.to_wire(), cookie.0), Bytes::new()));
            server.needles.lock().extend(needles);
            peers.register(address, server.served_to(peer));
            server
        });
        let remover = Remover::new(master.served_to(peer), peers);
        Fixture { master, servers, remover }
    }

    impl Fixture {
        async fn remove(&self, volume: VolumeId) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
            let results = self.remover.remove(volume, &[name(1), name(9)]).await;
            let codes = |results: Vec<Result<(), Failure>>| {
                results.into_iter().map(|result| result.map_err(|f| f.code)).collect()
            };
            results.map(codes).map_err(|failure| failure.code)
        }

        fn needle_counts(&self) -> [usize; 2] {
            [0, 1].map(|n| self.servers[n].needles.lock().len())
        }
    }

    #[tokio::test]
    async fn delete_needs_confirmation_from_every_replica() {
        let fixture = fixture();
        *fixture.servers[1].delete_failure.lock() = Some(ErrorCode::VolumeNotWritable);
        let refused = Err(ErrorCode::VolumeNotWritable);
        assert_eq!(fixture.remove(VOLUME).await, Ok(vec![refused, refused]));
        assert_eq!(fixture.needle_counts(), [1, 2]);
        *fixture.servers[1].delete_failure.lock() = None;
        assert_eq!(
            fixture.remove(VOLUME).await,
            Ok(vec![Ok(()), Ok(())]),
            "deletes are idempotent, even for an unknown needle"
        );
        assert_eq!(fixture.needle_counts(), [1, 1]);
    }

    #[tokio::test]
    async fn dead_or_filling_replica_blocks_delete() {
        let fixture = fixture();
        // The fake master now adds a dead member and one that is still being copied.
        fixture.master.omits_extra_members.store(false, Ordering::SeqCst);
        assert_eq!(fixture.remove(VOLUME).await, Err(ErrorCode::Unavailable));
        assert_eq!(fixture.needle_counts(), [2, 2]);
        fixture.master.omits_extra_members.store(true, Ordering::SeqCst);
        fixture.master.volumes.lock().insert(VOLUME.0, "a:1,unknown:1".to_owned());
        assert_eq!(fixture.remove(VOLUME).await, Err(ErrorCode::Unavailable));
        *fixture.master.failure.lock() = Some(ErrorCode::Unavailable);
        assert_eq!(fixture.remove(VOLUME).await, Err(ErrorCode::Unavailable));
    }

    #[tokio::test]
    async fn membership_change_fails_delete() {
        let fixture = fixture();
        let (master, slow) = (fixture.master.clone(), fixture.servers[0].clone());
        slow.hangs.store(true, Ordering::SeqCst);
        let change_membership = async {
            crate::testing::until("the other server's delete", || {
                fixture.servers[1].needles.lock().len() == 1
            })
            .await;
            master.epoch.fetch_add(1, Ordering::SeqCst);
            slow.hangs.store(false, Ordering::SeqCst);
        };
        let (results, ()) = tokio::join!(fixture.remove(VOLUME), change_membership);
        assert_eq!(results, Err(ErrorCode::Unavailable));
        assert_eq!(fixture.remove(VOLUME).await, Ok(vec![Ok(()), Ok(())]));
    }

    #[tokio::test]
    async fn dropped_volume_succeeds_and_unknown_volume_fails() {
        let fixture = fixture();
        assert_eq!(fixture.remove(VolumeId(crate::testing::LAST_ASSIGNED)).await, Ok(vec![Ok(()), Ok(())]));
        let unassigned = VolumeId(crate::testing::LAST_ASSIGNED + 1);
        assert_eq!(fixture.remove(unassigned).await, Err(ErrorCode::VolumeNotFound));
    }
}
