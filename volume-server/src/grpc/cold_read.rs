//! Read handlers of a cold-tier server. Its volumes hold stubs: small needles that point to data in the
//! bucket.

use std::ops::Range;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::RPC_MESSAGE_BYTES_MAX;
use hay_needle::{BLOCK_BYTES, STUB_CODEC, Stub};
use hay_proto::rpc::Role;
use hay_proto::v1;

use super::failure;
use super::read::{ReadRequest, reply_too_large, with_permit};
use crate::limits::TIER_READS_BYTES_MAX;
use crate::server::VolumeServer;
use crate::store::{Located, Name, Needle, ReadError, Span};
use crate::tiers::{Cold, ColdError, decode_stub};

/// Where the bytes of a read are.
enum Resolved {
    Local(Needle),
    Bucket(Stub, Range<usize>),
}

impl VolumeServer {
    async fn resolve(&self, request: &ReadRequest, located: Located) -> Result<Resolved, Failure> {
        let stored = located.read(Span::ALL).await.map_err(|error| self.read_failure(error))?;
        let range = |length| request.span.within(length).map_err(failure::read);
        if stored.codec != STUB_CODEC {
            return Ok(Resolved::Local(Needle { data: stored.data.slice(range(stored.length)?), ..stored }));
        }
        if request.stub {
            return Ok(Resolved::Local(stored));
        }
        let stub = decode_stub(&stored)?;
        let range = range(stub.length)?;
        Ok(Resolved::Bucket(stub, range))
    }

    /// Filers keep the record of losses and review it, so only they are told that data is gone. Only a member may
    /// say so, because the objects of a former member are deleted on purpose.
    fn cold_failure(&self, cold: &Cold, request: &ReadRequest, error: ColdError) -> Failure {
        let volume = request.id.volume;
        let is_loss = matches!(error, ColdError::Object(_, damage) if damage.is_loss());
        if is_loss
            && request.is_from_filer
            && cold.is_member(volume)
            && self.replication.may_report_corrupt(volume)
        {
            return Failure::new(ErrorCode::Corrupt, format!("cold volume {volume}: {error}"));
        }
        error.into()
    }

    /// Reads one range. Its bytes count against the memory budget until they are dropped.
    pub(super) async fn read_cold(
        &self,
        cold: &Cold,
        request: &ReadRequest,
        located: Located,
    ) -> Result<Needle, Failure> {
        let (stub, range) = match self.resolve(request, located).await? {
            Resolved::Local(needle) => return Ok(needle),
            Resolved::Bucket(stub, range) => (stub, range),
        };
        let permit = cold.budget.clone().acquire_many_owned((range.len() + 2 * BLOCK_BYTES) as u32).await;
        let permit = permit.map_err(|_| failure::read(ReadError::Closing))?;
        let needle = cold.fetch(request.id.volume, &[(stub, range)]).await.pop();
        let needle = needle.ok_or_else(|| failure::read(ReadError::Closing))?;
        let needle = needle.map_err(|error| self.cold_failure(cold, request, error))?;
        self.count_read(request, &needle);
        Ok(Needle { data: with_permit(needle.data, permit), ..needle })
    }

    /// Reads a batch. The stubs' data is fetched together, so that moving a volume needs few bucket requests.
    pub(super) async fn read_cold_items(
        &self,
        cold: &Cold,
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
                    None => self.resolve(&request, located).await?,
                };
                match resolved {
                    Resolved::Local(needle) => {
                        reply_bytes_left =
                            reply_bytes_left.checked_sub(needle.data.len()).ok_or_else(reply_too_large)?;
                        Ok(request.result(needle))
                    }
                    Resolved::Bucket(stub, range) => {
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
            let Ok(_budget) = cold.budget.acquire_many(bytes.min(TIER_READS_BYTES_MAX) as u32).await else {
                break;
            };
            for ((at, request, _), needle) in
                same_volume.iter().zip(cold.fetch(first.id.volume, &ranges).await)
            {
                let Some(result) = results.get_mut(*at) else { continue };
                *result = match needle {
                    Ok(needle) => {
                        self.count_read(request, &needle);
                        request.result(needle)
                    }
                    Err(error) => failed(self.cold_failure(cold, request, error)),
                };
            }
        }
        results
    }

    /// Replaces the lengths of stubs with those of their data. An unreadable stub keeps its own, and fails
    /// when it is read.
    pub(super) async fn set_data_lengths(&self, volume: VolumeId, names: &mut [Name]) {
        if self.tiers.cold.is_none() {
            return;
        }
        for (key, cookie, length) in names {
            let stored =
                self.store.read(volume, *key, *cookie).await.ok().filter(|stored| stored.codec == STUB_CODEC);
            *length =
                stored.and_then(|stored| Stub::decode(&stored.data)).map_or(*length, |stub| stub.length);
        }
    }
}
