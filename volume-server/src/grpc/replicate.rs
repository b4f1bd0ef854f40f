//! Handlers for other replicas: storing the needles that they forward, and listing needle names for repair.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Epoch, NeedleKey, NodeId, VolumeId};
use hay_common::limits::{LIST_NEEDLES_PAGE_MAX, NEEDLE_BYTES_MAX, RPC_BATCH_ITEMS_MAX};
use hay_needle::BlockChecksums;
use hay_rpc::Peer;
use hay_rpc::convert::{WireId, required};
use hay_rpc::credential::CredentialError;
use hay_rpc::v1::{self, append_part::Part};
use tonic::{Request, Streaming};

use super::append::{AppendsByVolume, next, receive};
use crate::failure;
use crate::failure::invalid;
use crate::server::VolumeServer;
use crate::store::{AppendError, AppendResults, NewNeedle};

/// Reads and discards the rest of a rejected needle's stream.
pub(super) async fn drain(parts: &mut Streaming<v1::AppendPart>) {
    let mut bytes_left = NEEDLE_BYTES_MAX;
    while let Ok(Some(part)) = next(parts).await {
        let Part::Data(data) = part else { continue };
        match bytes_left.checked_sub(data.len().max(1)) {
            Some(rest) => bytes_left = rest,
            None => return,
        }
    }
}

/// Returns the sender's node id. Only members of a volume may replicate to it.
pub(super) fn sender<T>(request: &Request<T>) -> Result<NodeId, Failure> {
    let peer = request.extensions().get::<Peer>();
    peer.map(|peer| peer.node).ok_or_else(|| CredentialError::Missing.into())
}

impl VolumeServer {
    /// Stores needles forwarded by another replica. Each succeeds or fails independently.
    pub(super) async fn store_forwarded_batch(
        &self,
        from: NodeId,
        request: v1::ReplicateBatchRequest,
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        if request.items.len() > RPC_BATCH_ITEMS_MAX {
            return Err(invalid(format!("the batch exceeds the limit of {RPC_BATCH_ITEMS_MAX} items")));
        }
        let mut grouped = AppendsByVolume::with_capacity(request.items.len());
        for sent in request.items {
            match self.parse_forwarded(from, sent) {
                Ok((volume, needle)) => grouped.add(volume, needle),
                Err(failure) => grouped.reject(failure),
            }
        }
        Ok(grouped.append(|volume, needles| self.store_locally(volume, needles)).await)
    }

    /// Appends locally. If the volume was sealed in a higher epoch, returns `StaleEpoch` instead of `Sealed`,
    /// which the sender would treat as a replica failure.
    async fn store_locally(&self, volume: VolumeId, needles: Vec<NewNeedle>) -> AppendResults {
        let epochs: Vec<Epoch> = needles.iter().map(NewNeedle::epoch).collect();
        let outcomes = self.store.append(volume, needles).await.into_iter().zip(epochs);
        outcomes
            .map(|(outcome, given)| outcome.map_err(|error| self.stale_epoch_if_fenced(given, error)))
            .collect()
    }

    fn stale_epoch_if_fenced(&self, given: Epoch, error: AppendError) -> AppendError {
        match error {
            AppendError::Sealed(volume) => match self.store.state(volume) {
                Some(state) if state.epoch > given => {
                    AppendError::StaleEpoch { volume, given, current: state.epoch }
                }
                _ => error,
            },
            error => error,
        }
    }

    fn parse_forwarded(
        &self,
        from: NodeId,
        sent: v1::ReplicateItem,
    ) -> Result<(VolumeId, NewNeedle), Failure> {
        let item = required("replicate_item.item", sent.item)?;
        let (volume, epoch) = (VolumeId(item.volume), Epoch(item.epoch));
        self.replication.may_accept_forwarded(volume, from).map_err(failure::append)?;
        let key = NeedleKey::from_wire("append_item.key", &item.key)?;
        let checksums = BlockChecksums::of([&item.data[..]]);
        if checksums.total() != sent.crc32c {
            let text = "the received data does not match the forwarding replica's checksum";
            return Err(Failure::new(ErrorCode::DigestMismatch, text));
        }
        let needle =
            NewNeedle::new(epoch, key, Cookie(item.cookie), item.codec, vec![item.data], Some(checksums));
        Ok((volume, needle.map_err(failure::append)?))
    }

    /// Stores a large needle forwarded by another replica.
    pub(super) async fn store_forwarded_stream(
        &self,
        from: NodeId,
        parts: &mut Streaming<v1::AppendPart>,
    ) -> Result<(), Failure> {
        let Some(Part::Head(head)) = next(parts).await? else {
            return Err(invalid("the append stream does not start with a head message"));
        };
        let length = head.length as usize;
        if length > NEEDLE_BYTES_MAX {
            return Err(failure::append(AppendError::TooLarge { bytes: length, max: NEEDLE_BYTES_MAX }));
        }
        let (volume, epoch) = (VolumeId(head.volume), Epoch(head.epoch));
        let key = NeedleKey::from_wire("append_head.key", &head.key)?;
        self.replication.may_accept_forwarded(volume, from).map_err(failure::append)?;
        let allowed = self.store.may_append(volume, epoch);
        allowed.map_err(|error| failure::append(self.stale_epoch_if_fenced(epoch, error)))?;
        // Use a separate budget. Two servers whose client streams waited for each other's append budget would
        // deadlock.
        let permits = self.replica_budget.clone().acquire_many_owned(head.length).await;
        let _budget = permits.map_err(|_| failure::append(AppendError::Closing))?;
        let (data, checksums) = receive(parts, length).await?;
        let needle = NewNeedle::new(epoch, key, Cookie(head.cookie), head.codec, data, Some(checksums))
            .map_err(failure::append)?;
        let outcome = self.store_locally(volume, vec![needle]).await.pop();
        outcome.unwrap_or(Err(AppendError::Closing)).map_err(failure::append)
    }

    /// Lists a page of needle names for a server that copies this replica. Only a sealed, confirmed replica may
    /// be listed, unless the caller sets `allow_stale`.
    pub(super) async fn list_names(
        &self,
        request: v1::ListNeedlesRequest,
    ) -> Result<v1::ListNeedlesReply, Failure> {
        let volume = VolumeId(request.volume);
        if !request.allow_stale && !self.replication.may_list(volume) {
            let text = format!("volume {volume} is not a sealed and confirmed replica on this server");
            return Err(Failure::new(ErrorCode::Unavailable, text));
        }
        let limit = (request.limit as usize).clamp(1, LIST_NEEDLES_PAGE_MAX);
        let store = self.store.clone();
        let names = self
            .store
            .blocking(move || store.names_with_times(volume, request.from, request.from_ms, limit))
            .await;
        let names = names.map_err(|_| {
            Failure::new(ErrorCode::Internal, "internal error: the thread that lists needles panicked")
        })?;
        let mut names = names.map_err(failure::read)?;
        self.set_data_lengths(volume, &mut names.names).await;
        let stored_times = names.stored_ms.into_iter();
        let needles = names.names.into_iter().zip(stored_times).map(|((key, cookie, length), stored_ms)| {
            v1::ListedNeedle { key: key.to_wire(), cookie: cookie.0, length, stored_ms }
        });
        Ok(v1::ListNeedlesReply {
            needles: needles.collect(),
            next: names.next,
            next_ms: names.next_ms,
            incarnation: names.incarnation.to_wire(),
            incomplete: names.incomplete,
        })
    }
}
