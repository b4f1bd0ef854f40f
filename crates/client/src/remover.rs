//! Deletes needles from all replicas of a volume.
//!
//! Replicas copy missing needles from each other, so a needle left on one replica can come back. It counts as
//! deleted only when every member has confirmed the delete and no member has joined in the meantime.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_proto::rpc::DynMaster;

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

    /// Deletes needles of one volume. Returns a result for each of `names`, which is `Ok` if the needle is
    /// permanently gone. Idempotent.
    ///
    /// # Errors
    /// Fails as a whole if a member is down or under repair, or if the masters cannot confirm the membership.
    pub async fn remove(
        &self,
        volume: VolumeId,
        names: &[(NeedleKey, Cookie)],
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        let Some(before) = self.find(volume).await? else { return Ok(vec![Ok(()); names.len()]) };
        if let Some(hindrance) = hindrance(&before) {
            return Err(Failure::new(ErrorCode::Unavailable, hindrance));
        }
        let on = async |address: &str| -> Result<Vec<Result<(), Failure>>, Failure> {
            let deleted = match self.peers.volume(address) {
                Ok(server) => grpc::volume::delete(&server, volume, names).await,
                Err(failure) => Err(failure),
            };
            deleted.map_err(|failure| at(address, failure))
        };
        let mut gone = vec![Ok(()); names.len()];
        for (member, answers) in
            before.members.iter().zip(join_all(before.members.iter().map(|member| on(&member.address))).await)
        {
            for (gone, answer) in gone.iter_mut().zip(answers?) {
                *gone = std::mem::replace(gone, Ok(()))
                    .and(answer.map_err(|failure| at(&member.address, failure)));
            }
        }
        // A member that joined during the delete may have copied the needles just before. Every membership
        // change raises the epoch.
        match self.find(volume).await? {
            Some(after) if after.epoch != before.epoch => {
                let text = format!("volume {volume} went on to another epoch meanwhile");
                Err(Failure::new(ErrorCode::Unavailable, text))
            }
            _ => Ok(gone),
        }
    }

    /// Returns the volume's record, confirmed by a master quorum. Returns `None` if the masters dropped it,
    /// which they do only with empty volumes. An id that they never assigned is an error, since nothing is
    /// known about it.
    async fn find(&self, volume: VolumeId) -> Result<Option<VolumeInfo>, Failure> {
        let page = grpc::master::volume_map(&self.master, vec![volume], VolumeId(0), 1).await?;
        let last_given = page.last_given;
        let found = page.volumes.into_iter().find(|info| info.id == volume);
        if found.is_none() && volume > last_given {
            let text = format!(
                "the masters know nothing of a volume {volume}: `hay cluster status` says more if they are new, or were set back"
            );
            return Err(Failure::new(ErrorCode::VolumeNotFound, text));
        }
        Ok(found)
    }
}

fn at(address: &str, failure: Failure) -> Failure {
    Failure::new(failure.code, format!("{address}: {}", failure.message))
}

/// Returns the reason why a delete cannot be confirmed on all replicas now, if any.
fn hindrance(volume: &VolumeInfo) -> Option<String> {
    let id = volume.id;
    if volume.members.is_empty() {
        return Some(format!("no server has volume {id} now"));
    }
    let of = |is: fn(&crate::master::VolumeMember) -> bool, what: &str| {
        let member = volume.members.iter().find(|member| is(member))?;
        Some(format!("the volume server {} {what} volume {id}", member.address))
    };
    of(|member| !member.alive, "does not answer, and has")
        .or_else(|| of(|member| member.filling || member.completing, "is being filled with"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use bytes::Bytes;
    use hay_common::ids::NodeId;
    use hay_proto::convert::WireId;
    use hay_proto::rpc::{Peer, Role};

    use super::*;
    use crate::testing::{FakeMaster, FakeVolume};

    const VOLUME: VolumeId = VolumeId(7);

    struct Stage {
        master: Arc<FakeMaster>,
        servers: [Arc<FakeVolume>; 2],
        remover: Remover,
    }

    fn name(n: u32) -> (NeedleKey, Cookie) {
        (NeedleKey(u128::from(n)), Cookie(n))
    }

    /// Two servers with two needles each.
    fn stage() -> Stage {
        let peer = Peer { role: Role::Filer, node: NodeId::from_random(3) };
        let master = FakeMaster::new([]);
        master.volumes.lock().insert(VOLUME.0, "a:1,b:1".to_owned());
        master.is_calm.store(true, Ordering::SeqCst);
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
        Stage { master, servers, remover }
    }

    impl Stage {
        async fn remove(&self, volume: VolumeId) -> Result<Vec<Result<(), ErrorCode>>, ErrorCode> {
            let gone = self.remover.remove(volume, &[name(1), name(9)]).await;
            let codes =
                |gone: Vec<Result<(), Failure>>| gone.into_iter().map(|g| g.map_err(|f| f.code)).collect();
            gone.map(codes).map_err(|failure| failure.code)
        }

        fn left(&self) -> [usize; 2] {
            [0, 1].map(|n| self.servers[n].needles.lock().len())
        }
    }

    #[tokio::test]
    async fn a_needle_is_gone_when_every_server_says_so() {
        let stage = stage();
        *stage.servers[1].delete_failure.lock() = Some(ErrorCode::VolumeNotWritable);
        let refused = Err(ErrorCode::VolumeNotWritable);
        assert_eq!(stage.remove(VOLUME).await, Ok(vec![refused, refused]));
        assert_eq!(stage.left(), [1, 2]);
        *stage.servers[1].delete_failure.lock() = None;
        assert_eq!(
            stage.remove(VOLUME).await,
            Ok(vec![Ok(()), Ok(())]),
            "repeated, also for one that never was"
        );
        assert_eq!(stage.left(), [1, 1]);
    }

    #[tokio::test]
    async fn a_server_that_is_away_or_being_filled_keeps_all_from_being_gone() {
        let stage = stage();
        // The fake master now adds a dead member and one that is still being copied.
        stage.master.is_calm.store(false, Ordering::SeqCst);
        assert_eq!(stage.remove(VOLUME).await, Err(ErrorCode::Unavailable));
        assert_eq!(stage.left(), [2, 2]);
        stage.master.is_calm.store(true, Ordering::SeqCst);
        stage.master.volumes.lock().insert(VOLUME.0, "a:1,unknown:1".to_owned());
        assert_eq!(stage.remove(VOLUME).await, Err(ErrorCode::Unavailable));
        *stage.master.failure.lock() = Some(ErrorCode::Unavailable);
        assert_eq!(stage.remove(VOLUME).await, Err(ErrorCode::Unavailable));
    }

    #[tokio::test]
    async fn who_joins_meanwhile_may_have_the_needle() {
        let stage = stage();
        let (master, slow) = (stage.master.clone(), stage.servers[0].clone());
        slow.hangs.store(true, Ordering::SeqCst);
        let joins = async {
            crate::testing::until("the other server's delete", || stage.servers[1].needles.lock().len() == 1)
                .await;
            master.epoch.fetch_add(1, Ordering::SeqCst);
            slow.hangs.store(false, Ordering::SeqCst);
        };
        let (gone, ()) = tokio::join!(stage.remove(VOLUME), joins);
        assert_eq!(gone, Err(ErrorCode::Unavailable));
        assert_eq!(stage.remove(VOLUME).await, Ok(vec![Ok(()), Ok(())]));
    }

    #[tokio::test]
    async fn of_a_volume_that_was_dropped_nothing_is_left_and_of_one_never_given_nothing_is_said() {
        let stage = stage();
        assert_eq!(stage.remove(VolumeId(crate::testing::LAST_GIVEN)).await, Ok(vec![Ok(()), Ok(())]));
        let never = VolumeId(crate::testing::LAST_GIVEN + 1);
        assert_eq!(stage.remove(never).await, Err(ErrorCode::VolumeNotFound));
    }
}
