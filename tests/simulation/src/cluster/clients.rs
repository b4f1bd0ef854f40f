//! A cluster client like the one in a gateway.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use hay_cluster_client::group::masters;
use hay_cluster_client::volume::Data;
use hay_cluster_client::writer::Stored;
use hay_cluster_client::{MasterClient, ReplicaAddresses, VolumeClient, Writer};
use hay_common::error::Failure;
use hay_common::ids::{Epoch, NeedleKey, NodeId};
use hay_common::model::Codec;
use hay_common::random::SharedRandom;
use hay_rpc::{Credentials, Peer, Role};

use super::World;
use super::history::{Needle, data};
use super::machine::{Machine, Process};
use super::processes::{members, peers};

pub struct Client {
    pub name: String,
    pub master: MasterClient,
    pub volumes: VolumeClient,
    writer: Writer,
    pub random: SharedRandom,
}

impl Client {
    /// Creates the client of a process that starts on `machine`.
    pub fn start(world: &Arc<World>, machine: &Machine) -> Self {
        let Process { clock, random, .. } = machine.start();
        let peer = Peer { role: Role::Gateway, node: NodeId::from_random(random.u128()) };
        let credentials = Credentials::new(world.key.clone(), peer, clock.clone());
        let master = masters(members(world), &credentials, clock.clone(), random.clone());
        let master = MasterClient::start(master, clock, random.clone());
        let volumes = VolumeClient::new(peers(world, &credentials));
        let writer = Writer::new(master.clone(), volumes.clone(), random.clone());
        Self { name: machine.name.clone(), master, volumes, writer, random }
    }

    /// Stores a content as a gateway does.
    pub async fn store(&self, key: NeedleKey, length: u32) -> Result<(Needle, Epoch), Failure> {
        let Stored { volume, epoch, cookie, .. } =
            self.writer.store(key, Codec::PLAIN, data(key, length)).await?;
        Ok((Needle { volume, key, cookie, length }, epoch))
    }

    /// Reads a needle from the first replica in `addresses` that returns it.
    pub async fn read_at(
        &self,
        addresses: impl Into<ReplicaAddresses>,
        needle: &Needle,
    ) -> Result<Bytes, Failure> {
        match self.volumes.read(addresses, needle.range()).await? {
            Data::Whole(bytes) => Ok(bytes),
            Data::Parts(mut parts) => {
                let mut buffer = BytesMut::new();
                while let Some(part) = parts.next().await {
                    buffer.extend_from_slice(&part?);
                }
                Ok(buffer.freeze())
            }
        }
    }

    /// Reads a needle from the replicas listed in the volume map.
    pub async fn read(&self, needle: &Needle) -> Result<Bytes, Failure> {
        let addresses = self.master.locate(needle.volume).await?;
        let read = self.read_at(&addresses, needle).await;
        if read.is_err() {
            self.master.mark_location_stale(needle.volume);
        }
        read
    }
}
