//! Append handlers: batches of small needles, and one large needle streamed in parts.

use bytes::Bytes;
use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::limits::{NEEDLE_BYTES_MAX, RPC_BATCH_ITEMS_MAX};
use hay_needle::BlockChecksums;
use hay_rpc::convert::WireId;
use hay_rpc::lease::{LeaseError, LeaseToken};
use hay_rpc::to_failure;
use hay_rpc::v1::{self, append_part::Part};
use tonic::Streaming;

use crate::failure;
use crate::failure::invalid;
use crate::server::VolumeServer;
use crate::store::{AppendError, AppendResults, NewNeedle};

/// The minimum average size of a stream's parts, which keeps the list of parts small relative to the data.
const PART_BYTES_MIN: usize = 4096;

impl VolumeServer {
    /// Each needle succeeds or fails independently.
    pub(super) async fn append_items(
        &self,
        request: v1::AppendBatchRequest,
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        if request.items.len() > RPC_BATCH_ITEMS_MAX {
            return Err(invalid(format!("the batch exceeds the limit of {RPC_BATCH_ITEMS_MAX} items")));
        }
        let lease = self.leases.verify(&request.lease)?;
        let mut grouped = AppendsByVolume::with_capacity(request.items.len());
        for item in request.items {
            let volume = VolumeId(item.volume);
            match needle(&lease, item) {
                Ok(needle) => grouped.add(volume, needle),
                Err(failure) => grouped.reject(failure),
            }
        }
        let results = grouped.append(|volume, needles| self.replication.append(volume, needles)).await;
        Ok(results
            .into_iter()
            .map(|result| result.map_err(|failure| self.add_space_details(failure)))
            .collect())
    }

    /// Adds the free space and the reserve to a `storage_full` error. That code always refers to this server's
    /// disk, and writers rely on it: another replica's full disk makes the volume unwritable instead.
    pub(super) fn add_space_details(&self, failure: Failure) -> Failure {
        match failure.code {
            ErrorCode::StorageFull => Failure::new(failure.code, self.store.describe_full()),
            _ => failure,
        }
    }

    /// Appends one streamed needle. Nothing is stored unless the end message arrives and matches the data.
    pub(super) async fn append_stream(&self, mut parts: Streaming<v1::AppendPart>) -> Result<(), Failure> {
        let Some(Part::Head(head)) = next(&mut parts).await? else {
            return Err(invalid("the append stream does not start with a head message"));
        };
        let length = head.length as usize;
        if length > NEEDLE_BYTES_MAX {
            return Err(failure::append(AppendError::TooLarge { bytes: length, max: NEEDLE_BYTES_MAX }));
        }
        let (volume, epoch) = (VolumeId(head.volume), Epoch(head.epoch));
        self.leases.check(&head.lease, volume, epoch)?;
        let key = NeedleKey::from_wire("append_head.key", &head.key)?;
        // Check before receiving the data, since most rejections are already known.
        self.store.may_append(volume, epoch).map_err(failure::append)?;
        let mut volume_budget = None;
        if let Some(state) = self.store.state(volume) {
            self.replication.may_forward(volume, &state).map_err(failure::append)?;
            // Take the per-replica budget before the shared one. An append that waits for an unresponsive
            // replica must not hold memory that other volumes need.
            volume_budget = self.replication.reserve_append_budget(volume, &state, head.length).await;
            // That replica may have been marked as failed during the wait.
            self.replication.may_forward(volume, &state).map_err(failure::append)?;
        }
        let closing = || failure::append(AppendError::Closing);
        let permits = self.append_budget.clone().acquire_many_owned(head.length).await;
        let budget = permits.map_err(|_| closing())?;
        let (data, checksums) = receive(&mut parts, length).await?;
        let needle = NewNeedle::new(epoch, key, Cookie(head.cookie), head.codec, data, Some(checksums))
            .map_err(failure::append)?;
        // The task owns the permits. If the writer cancels because another volume succeeded, the budget must
        // stay reserved while the data is still in flight to an unresponsive replica.
        let replication = self.replication.clone();
        let task = tokio::spawn(async move {
            let outcomes = replication.append(volume, vec![needle]).await;
            drop((budget, volume_budget));
            outcomes
        });
        let outcome = task.await.ok().and_then(|mut outcomes| outcomes.pop());
        outcome.unwrap_or(Err(AppendError::Closing)).map_err(failure::append)
    }
}

/// The needles of a batch grouped by volume, with a result slot for each.
pub(super) struct AppendsByVolume {
    results: Vec<Result<(), Failure>>,
    volumes: Vec<(VolumeId, Vec<usize>, Vec<NewNeedle>)>,
}

impl AppendsByVolume {
    pub fn with_capacity(items: usize) -> Self {
        Self { results: Vec::with_capacity(items), volumes: Vec::with_capacity(1) }
    }

    pub fn reject(&mut self, failure: Failure) {
        self.results.push(Err(failure));
    }

    pub fn add(&mut self, volume: VolumeId, needle: NewNeedle) {
        let at = self.results.len();
        self.results.push(Ok(()));
        // A batch rarely names more than one volume, so a linear search is faster than a map.
        match self.volumes.iter_mut().find(|(id, _, _)| *id == volume) {
            Some((_, positions, needles)) => {
                positions.push(at);
                needles.push(needle);
            }
            None => self.volumes.push((volume, vec![at], vec![needle])),
        }
    }

    /// Appends to all volumes concurrently.
    pub async fn append<F: Future<Output = AppendResults>>(
        self,
        append: impl Fn(VolumeId, Vec<NewNeedle>) -> F,
    ) -> Vec<Result<(), Failure>> {
        let Self { mut results, volumes } = self;
        let appends = volumes.into_iter().map(|(volume, positions, needles)| {
            let outcomes = append(volume, needles);
            async move { (positions, outcomes.await) }
        });
        for (positions, outcomes) in join_all(appends).await {
            for (at, outcome) in positions.into_iter().zip(outcomes) {
                if let (Some(result), Err(error)) = (results.get_mut(at), outcome) {
                    *result = Err(failure::append(error));
                }
            }
        }
        results
    }
}

fn needle(lease: &LeaseToken, item: v1::AppendItem) -> Result<NewNeedle, Failure> {
    let (volume, epoch) = (VolumeId(item.volume), Epoch(item.epoch));
    if !lease.covers(volume, epoch) {
        return Err(LeaseError::NotCovered { volume, epoch }.into());
    }
    let key = NeedleKey::from_wire("append_item.key", &item.key)?;
    NewNeedle::new(epoch, key, Cookie(item.cookie), item.codec, vec![item.data], None)
        .map_err(failure::append)
}

pub(super) async fn next(parts: &mut Streaming<v1::AppendPart>) -> Result<Option<Part>, Failure> {
    let message = parts.message().await.map_err(|status| to_failure(&status))?;
    match message {
        None => Ok(None),
        Some(v1::AppendPart { part: Some(part) }) => Ok(Some(part)),
        Some(v1::AppendPart { part: None }) => {
            Err(invalid("the append stream contains a message of an unknown kind"))
        }
    }
}

/// Receives the data and computes its checksums. Verifies the length and CRC32C against the end message.
pub(super) async fn receive(
    parts: &mut Streaming<v1::AppendPart>,
    length: usize,
) -> Result<(Vec<Bytes>, BlockChecksums), Failure> {
    let incomplete = |received: usize| {
        let text = format!("the append ended after {received} of {length} bytes; nothing was stored");
        Failure::new(ErrorCode::IncompleteBody, text)
    };
    let (mut data, mut received, mut checksums) = (Vec::new(), 0, BlockChecksums::default());
    loop {
        match next(parts).await? {
            // A cancelled call also ends this way, so a stream without an end message is never stored.
            None => return Err(incomplete(received)),
            Some(Part::Head(_)) => return Err(invalid("the append stream contains a second head message")),
            Some(Part::Data(part)) => {
                received += part.len();
                if received > length {
                    return Err(invalid(format!(
                        "the append stream exceeds its declared length of {length} bytes"
                    )));
                }
                if data.len() > length / PART_BYTES_MIN + 1 {
                    return Err(invalid("the parts of the append stream are too small"));
                }
                checksums.add(&part);
                data.push(part);
            }
            Some(Part::End(end)) => {
                if received != length || end.length as usize != length {
                    return Err(incomplete(received));
                }
                if end.crc32c != checksums.total() {
                    let text = "the received data does not match the sender's checksum; nothing was stored";
                    return Err(Failure::new(ErrorCode::DigestMismatch, text));
                }
                return Ok((data, checksums));
            }
        }
    }
}
