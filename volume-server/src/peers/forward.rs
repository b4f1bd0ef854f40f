//! Client calls that forward needles from the server that received an append to the other replicas.

use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_rpc::convert::WireId;
use hay_rpc::v1::{self, append_part::Part};
use hay_rpc::{DynVolume, in_process, set_timeout, to_failure};
use tonic::Request;

use crate::store::NewNeedle;

/// Sends small needles and returns one result for each, in order.
pub(crate) async fn send_batch(
    server: &DynVolume,
    volume: VolumeId,
    needles: Vec<NewNeedle>,
    timeout: Duration,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let items = needles.into_iter().map(|needle| item(volume, needle)).collect();
    let mut request = Request::new(v1::ReplicateBatchRequest { items });
    set_timeout(&mut request, timeout);
    let reply = server.replicate_batch(request).await.map_err(|status| to_failure(&status))?;
    let results = reply.into_inner().results.into_iter();
    Ok(results.map(|result| result.failure.map_or(Ok(()), |failure| Err(failure.into()))).collect())
}

fn item(volume: VolumeId, needle: NewNeedle) -> v1::ReplicateItem {
    let NewNeedle { epoch, key, cookie, codec, mut parts, checksums, .. } = needle;
    let data = match parts.len() {
        1 => parts.pop().unwrap_or_default(),
        // A small needle that arrived as a stream. This is rare, and the copy is cheap.
        _ => Bytes::from(parts.concat()),
    };
    let item = v1::AppendItem {
        volume: volume.0,
        epoch: epoch.0,
        key: key.to_wire(),
        cookie: cookie.0,
        codec: u32::from(codec),
        data,
    };
    v1::ReplicateItem { item: Some(item), crc32c: checksums.total() }
}

/// Streams a large needle in its original parts, without copying. The inner result is the replica's reply.
pub(crate) async fn send_stream(
    server: &DynVolume,
    volume: VolumeId,
    needle: NewNeedle,
    timeout: Duration,
) -> Result<Result<(), Failure>, Failure> {
    let NewNeedle { epoch, key, cookie, codec, parts, length, checksums } = needle;
    let head = Part::Head(v1::AppendHead {
        lease: Bytes::new(),
        volume: volume.0,
        epoch: epoch.0,
        key: key.to_wire(),
        cookie: cookie.0,
        codec: u32::from(codec),
        length,
    });
    let end = Part::End(v1::AppendEnd { length, crc32c: checksums.total() });
    let parts = [head].into_iter().chain(parts.into_iter().map(Part::Data)).chain([end]);
    let parts = parts.map(|part| Ok(v1::AppendPart { part: Some(part) }));
    let mut request = Request::new(in_process(stream::iter(parts)));
    set_timeout(&mut request, timeout);
    let reply = server.replicate(request).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().failure.map_or(Ok(()), |failure| Err(failure.into())))
}
