//! Encoding of the message bodies between members. Entry payloads use the same encoding as in the log.
//!
//! ```text
//! append: header length u32, little-endian | header (postcard) | concatenated entry payloads
//! all others: postcard
//! ```

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Malformed;
use crate::limits::LOG_RECORD_BYTES_MAX;
use crate::storage::group_id::GroupId;
use crate::storage::lineage::Lineage;
use crate::storage::log::payload;
use crate::storage::types::{Entry, LogId, SnapshotMeta, Types, Vote};

/// Precedes the group's name in the `Describe` call of a client. The reply is an optional [`Lineage`].
pub(crate) const LINEAGE_PREFIX: &str = "lineage of ";

#[derive(Serialize, Deserialize)]
struct AppendHeader {
    vote: Vote,
    previous: Option<LogId>,
    committed: Option<LogId>,
    /// Each entry's id and payload length.
    entries: Vec<(LogId, u32)>,
}

/// The header that precedes a snapshot's files.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
}

/// A member's report of its own state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerState {
    pub(crate) member: u64,
    /// The address that it advertises.
    pub(crate) address: String,
    /// Whether it has a log.
    pub(crate) has_log: bool,
    /// Whether it has voted. If so, it cannot initiate a bootstrap.
    pub(crate) voted: bool,
    pub(crate) group_id: Option<GroupId>,
    /// The leader's id and address.
    pub(crate) leader: Option<(u64, String)>,
    /// All members that it knows of, including learners.
    pub(crate) members: BTreeMap<u64, String>,
    /// As in [`GroupConfig`](crate::GroupConfig).
    pub(crate) state_version: u8,
    /// `None` unless it has a log and a group id.
    pub(crate) lineage: Option<Lineage>,
}

/// A request to join the group, with the sender's address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) address: String,
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Result<Bytes, Malformed> {
    postcard::to_vec(message).map(Bytes::from).map_err(|_| Malformed)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    postcard::from_bytes(bytes).map_err(|_| Malformed)
}

pub(crate) fn encode_vote(request: &VoteRequest<u64>) -> Result<Bytes, Malformed> {
    encode(request)
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<Types>) -> Result<Bytes, Malformed> {
    let mut entries = Vec::with_capacity(request.entries.len());
    let mut data = Vec::with_capacity(request.entries.len());
    for entry in &request.entries {
        let payload = payload::encode(&entry.payload).map_err(|_| Malformed)?;
        entries.push((entry.log_id, u32::try_from(payload.len()).map_err(|_| Malformed)?));
        data.push(payload);
    }
    let header = AppendHeader {
        vote: request.vote,
        previous: request.prev_log_id,
        committed: request.leader_commit,
        entries,
    };
    let header = postcard::to_vec(&header).map_err(|_| Malformed)?;
    let bytes = 4 + header.len() + data.iter().map(Vec::len).sum::<usize>();
    let mut body = Vec::with_capacity(bytes);
    body.extend_from_slice(&u32::try_from(header.len()).map_err(|_| Malformed)?.to_le_bytes());
    body.extend_from_slice(&header);
    data.iter().for_each(|data| body.extend_from_slice(data));
    Ok(body.into())
}

pub(crate) fn decode_append(mut body: Bytes) -> Result<AppendEntriesRequest<Types>, Malformed> {
    let length = body.try_get_u32_le().map_err(|_| Malformed)? as usize;
    if body.len() < length {
        return Err(Malformed);
    }
    let header: AppendHeader = decode(&body.split_to(length))?;
    let mut entries: Vec<Entry> = Vec::with_capacity(header.entries.len());
    for (log_id, length) in header.entries {
        let length = length as usize;
        if length > LOG_RECORD_BYTES_MAX || body.len() < length {
            return Err(Malformed);
        }
        let payload = payload::decode(body.split_to(length)).map_err(|_| Malformed)?;
        entries.push(Entry { log_id, payload });
    }
    // Do not trust the sender: the indexes in one message must be consecutive.
    let consecutive = entries
        .iter()
        .zip(entries.iter().skip(1))
        .all(|(a, b)| a.log_id.index.checked_add(1) == Some(b.log_id.index));
    if !body.is_empty() || !consecutive {
        return Err(Malformed);
    }
    Ok(AppendEntriesRequest {
        vote: header.vote,
        prev_log_id: header.previous,
        leader_commit: header.committed,
        entries,
    })
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;
    use crate::storage::types::Batch;

    fn request() -> AppendEntriesRequest<Types> {
        let id = |index| LogId::new(CommittedLeaderId::new(3, 7), index);
        let batch = Batch::new(vec![Bytes::from_static(b"one"), Bytes::from_static(b"two")]);
        let membership = openraft::Membership::new(vec![[1, u64::MAX].into()], None);
        let payloads =
            [EntryPayload::Normal(batch), EntryPayload::Blank, EntryPayload::Membership(membership)];
        let entries = (10..).zip(payloads).map(|(index, payload)| Entry { log_id: id(index), payload });
        AppendEntriesRequest {
            vote: Vote::new_committed(3, 7),
            prev_log_id: Some(id(9)),
            leader_commit: None,
            entries: entries.collect(),
        }
    }

    #[test]
    fn append_round_trips_and_truncation_fails() {
        let body = encode_append(&request()).unwrap();
        let read = decode_append(body.clone()).unwrap();
        assert_eq!(read.entries, request().entries);
        assert_eq!((read.vote, read.prev_log_id), (request().vote, request().prev_log_id));
        for cut in 0..body.len() {
            assert_eq!(decode_append(body.slice(..cut)).err(), Some(Malformed), "cut at {cut}");
        }
        let longer = [body.as_ref(), b"x"].concat();
        assert_eq!(decode_append(longer.into()).err(), Some(Malformed));
    }

    #[test]
    fn gap_between_entries_is_rejected() {
        let mut gap = request();
        gap.entries.remove(1);
        assert_eq!(decode_append(encode_append(&gap).unwrap()).err(), Some(Malformed));
        let mut last = request();
        last.entries[0].log_id.index = u64::MAX;
        assert_eq!(decode_append(encode_append(&last).unwrap()).err(), Some(Malformed));
    }

    proptest::proptest! {
        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200)) {
            let _ = decode_append(bytes.into());
        }
    }
}
