//! Read handlers of a server whose volumes hold stubs: small needles that point to data in the bucket or in
//! shards.

use std::ops::Range;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::RPC_MESSAGE_BYTES_MAX;
use hay_needle::erasure::CodedStub;
use hay_needle::{BLOCK_BYTES, STUB_CODEC, Stub};
use hay_rpc::Role;
use hay_rpc::v1;
use tokio::sync::Semaphore;

use super::read::{ReadRequest, reply_too_large, with_permit};
use crate::erasure::Coded;
use crate::failure;
use crate::limits::TIER_READS_BYTES_MAX;
use crate::server::VolumeServer;
use crate::store::{Located, Name, Needle, ReadError, Span};
use crate::tiers::{Cold, ColdError};

/// The place to which a server's stubs point.
pub(super) trait Backing: Sync {
    type Stub: Clone + Send + Sync;
    type Error: Send;

    /// Returns a stub and the length of its data.
    fn decode(stored: &Needle) -> Option<(Self::Stub, u32)>;
    /// Whether the caller keeps the same kind of stub. Any other caller needs the data.
    fn wants_stub(request: &ReadRequest) -> bool;
    fn budget(&self) -> &Arc<Semaphore>;
    fn read(
        &self,
        volume: VolumeId,
        ranges: &[(Self::Stub, Range<usize>)],
    ) -> impl Future<Output = Vec<Result<Needle, Self::Error>>> + Send;
    fn failure(&self, server: &VolumeServer, request: &ReadRequest, error: Self::Error) -> Failure;
}

impl Backing for Cold {
    type Stub = Stub;
    type Error = ColdError;

    fn decode(stored: &Needle) -> Option<(Self::Stub, u32)> {
        let stub = Self::Stub::decode(&stored.data)?;
        let length = stub.length;
        Some((stub, length))
    }

    fn wants_stub(request: &ReadRequest) -> bool {
        request.stub
    }

    fn budget(&self) -> &Arc<Semaphore> {
        &self.budget
    }

    async fn read(
        &self,
        volume: VolumeId,
        ranges: &[(Self::Stub, Range<usize>)],
    ) -> Vec<Result<Needle, Self::Error>> {
        self.fetch(volume, ranges).await
    }

    /// Filers keep the record of losses and review it, so only they are told that data is gone. Only a member may
    /// say so, because the objects of a former member are deleted on purpose.
    fn failure(&self, server: &VolumeServer, request: &ReadRequest, error: ColdError) -> Failure {
        let volume = request.id.volume;
        let is_loss = matches!(error, ColdError::Object(_, damage) if damage.is_loss());
        if is_loss
            && request.is_from_filer
            && self.is_member(volume)
            && server.replication.may_report_corrupt(volume)
        {
            return Failure::new(ErrorCode::Corrupt, format!("cold volume {volume}: {error}"));
        }
        error.into()
    }
}

impl Backing for Coded {
    type Stub = CodedStub;
    type Error = Failure;

    fn decode(stored: &Needle) -> Option<(Self::Stub, u32)> {
        let stub = Self::Stub::decode(&stored.data)?;
        let length = stub.length;
        Some((stub, length))
    }

    fn wants_stub(request: &ReadRequest) -> bool {
        request.coded_stub
    }

    fn budget(&self) -> &Arc<Semaphore> {
        &self.budget
    }

    async fn read(
        &self,
        volume: VolumeId,
        ranges: &[(Self::Stub, Range<usize>)],
    ) -> Vec<Result<Needle, Self::Error>> {
        self.fetch(volume, ranges).await
    }

    /// The shards may have moved, so only the masters can tell that they are lost.
    fn failure(&self, _: &VolumeServer, _: &ReadRequest, error: Failure) -> Failure {
        Failure::new(ErrorCode::Unavailable, error.message)
    }
}

/// Where the bytes of a read are.
enum Resolved<S> {
    Local(Needle),
    Remote(S, Range<usize>),
}

impl VolumeServer {
    async fn resolve<B: Backing>(
        &self,
        request: &ReadRequest,
        located: Located,
    ) -> Result<Resolved<B::Stub>, Failure> {
        let stored =
            located.read(Span::ALL).await.map_err(|error| self.read_failure(error, request.checksum))?;
        let range = |length| request.span.within(length).map_err(failure::read);
        if stored.codec != STUB_CODEC {
            return Ok(Resolved::Local(Needle { data: stored.data.slice(range(stored.length)?), ..stored }));
        }
        if B::wants_stub(request) {
            return Ok(Resolved::Local(stored));
        }
        let unknown =
            || Failure::new(ErrorCode::Unavailable, "a stub has an unknown version; use a newer release");
        let (stub, length) = B::decode(&stored).ok_or_else(unknown)?;
        let range = range(length)?;
        Ok(Resolved::Remote(stub, range))
    }

    /// Reads one range. Its bytes count against the memory budget until they are dropped.
    pub(super) async fn read_stub<B: Backing>(
        &self,
        backing: &B,
        request: &ReadRequest,
        located: Located,
    ) -> Result<Needle, Failure> {
        let (stub, range) = match self.resolve::<B>(request, located).await? {
            Resolved::Local(needle) => return Ok(needle),
            Resolved::Remote(stub, range) => (stub, range),
        };
        let permit =
            backing.budget().clone().acquire_many_owned((range.len() + 2 * BLOCK_BYTES) as u32).await;
        let permit = permit.map_err(|_| failure::read(ReadError::Closing))?;
        let needle = backing.read(request.id.volume, &[(stub, range)]).await.pop();
        let needle = needle.ok_or_else(|| failure::read(ReadError::Closing))?;
        let needle = needle.map_err(|error| backing.failure(self, request, error))?;
        self.count_read(request, &needle);
        Ok(Needle { data: with_permit(needle.data, permit), ..needle })
    }

    /// Reads a batch. The stubs' data is fetched together, so that moving a volume needs few requests.
    pub(super) async fn read_stub_items<B: Backing>(
        &self,
        backing: &B,
        items: &[v1::ReadItem],
        caller: Option<Role>,
    ) -> Vec<v1::ReadResult> {
        let failed =
            |failure: Failure| v1::ReadResult { failure: Some(failure.into()), ..Default::default() };
        let (mut results, mut remote, mut reply_bytes_left) = (Vec::new(), Vec::new(), RPC_MESSAGE_BYTES_MAX);
        for item in items {
            let read = async {
                let request = ReadRequest::new(item, caller)?;
                let located = self.locate(&request).await?;
                if request.locate {
                    return Ok(self.serving_tier(&request).await);
                }
                // Only clients' reads have a weight. Repairs and checks must read the volume itself.
                let promoted = match request.tiering_weight {
                    Some(weight) => self.tiers.read_promoted(request.id, request.span, weight).await,
                    None => None,
                };
                let resolved = match promoted {
                    Some(needle) => Resolved::Local(needle),
                    None => self.resolve::<B>(&request, located).await?,
                };
                match resolved {
                    Resolved::Local(needle) => {
                        reply_bytes_left =
                            reply_bytes_left.checked_sub(needle.data.len()).ok_or_else(reply_too_large)?;
                        Ok(request.result(needle))
                    }
                    Resolved::Remote(stub, range) => {
                        reply_bytes_left =
                            reply_bytes_left.checked_sub(range.len()).ok_or_else(reply_too_large)?;
                        remote.push((results.len(), request, (stub, range)));
                        // A placeholder, which is replaced after the fetch.
                        Ok(failed(failure::read(ReadError::Closing)))
                    }
                }
            };
            let result = read.await.unwrap_or_else(failed);
            results.push(result);
        }
        for same_volume in remote.chunk_by(|one, other| one.1.id.volume == other.1.id.volume) {
            let Some((_, first, _)) = same_volume.first() else { continue };
            let ranges: Vec<_> = same_volume.iter().map(|(.., range)| range.clone()).collect();
            let bytes = ranges.iter().map(|(_, range)| range.len() + 2 * BLOCK_BYTES).sum::<usize>();
            let Ok(_budget) = backing.budget().acquire_many(bytes.min(TIER_READS_BYTES_MAX) as u32).await
            else {
                break;
            };
            for ((at, request, _), needle) in
                same_volume.iter().zip(backing.read(first.id.volume, &ranges).await)
            {
                let Some(result) = results.get_mut(*at) else { continue };
                *result = match needle {
                    Ok(needle) => {
                        self.count_read(request, &needle);
                        request.result(needle)
                    }
                    Err(error) => failed(backing.failure(self, request, error)),
                };
            }
        }
        results
    }

    /// Replaces the lengths of stubs with those of their data. An unreadable stub keeps its own, and fails
    /// when it is read.
    pub(super) async fn set_data_lengths(&self, volume: VolumeId, names: &mut [Name]) {
        if !self.tiers.holds_stubs() {
            return;
        }
        for (key, cookie, length) in names {
            let stored =
                self.store.read(volume, *key, *cookie).await.ok().filter(|stored| stored.codec == STUB_CODEC);
            let data_length = |stored: Needle| {
                Cold::decode(&stored).map(|cold| cold.1).or_else(|| Some(Coded::decode(&stored)?.1))
            };
            *length = stored.and_then(data_length).unwrap_or(*length);
        }
    }
}
