//! Volume server calls and the conversions of their messages.

use std::time::Duration;

use bytes::Bytes;
use crc32c::crc32c_append;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::limits::{
    LIST_NEEDLES_PAGE_MAX, RPC_BULK_PART_BYTES, RPC_MULTIPLEXED_BYTES_MAX, RPC_TIMEOUT,
};
use hay_common::model::{Codec, LeasedVolume};
use hay_common::tiers::{PinOutcome, Tier};
use hay_rpc::convert::{ConvertError, WireId, size_class, volume_state};
use hay_rpc::v1::{self, append_part::Part};
use hay_rpc::{BoxStream, DynVolume, in_process, set_timeout, to_failure, use_own_stream};
use tonic::Request;

use super::single_result;
use crate::limits::APPEND_PART_BYTES_MAX;
use crate::replicas::{ListCursor, ListedNeedle, ListedPage};
use crate::volume::{
    NeedleRange, Parts, VolumeJob, VolumeJobState, VolumeJobStatus, VolumeReport, VolumeServerStatus,
};

/// A needle to append.
pub(crate) struct Needle {
    pub key: NeedleKey,
    pub cookie: Cookie,
    pub codec: Codec,
    pub data: Bytes,
}

pub(crate) async fn append_unary(
    server: &DynVolume,
    target: &LeasedVolume,
    lease: &Bytes,
    needle: Needle,
) -> Result<(), Failure> {
    let request = v1::AppendBatchRequest { lease: lease.clone(), items: vec![append_item(target, needle)] };
    let reply = server.append_batch(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let result = single_result(reply.into_inner().results, "append_batch")?;
    result.failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn append_item(target: &LeasedVolume, needle: Needle) -> v1::AppendItem {
    v1::AppendItem {
        volume: target.volume.0,
        epoch: target.epoch.0,
        key: needle.key.to_wire(),
        cookie: needle.cookie.0,
        codec: u32::from(needle.codec.number()),
        data: needle.data,
    }
}

/// Appends `needles` in one call and returns a result for each.
pub(crate) async fn append_batch(
    server: &DynVolume,
    target: &LeasedVolume,
    lease: &Bytes,
    needles: Vec<Needle>,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let count = needles.len();
    let items = needles.into_iter().map(|needle| append_item(target, needle)).collect();
    let request = v1::AppendBatchRequest { lease: lease.clone(), items };
    let reply = server.append_batch(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let failures = reply.into_inner().results.into_iter().map(|result| result.failure);
    item_results(failures.collect(), count, "append_batch")
}

/// Converts a batch's results, checking that there is one for each item.
fn item_results(
    failures: Vec<Option<v1::Failure>>,
    items: usize,
    method: &str,
) -> Result<Vec<Result<(), Failure>>, Failure> {
    if failures.len() != items {
        let text = format!("{method} returned {} results for {items} items", failures.len());
        return Err(Failure::new(ErrorCode::Internal, text));
    }
    Ok(failures.into_iter().map(|failure| failure.map_or(Ok(()), |failure| Err(failure.into()))).collect())
}

pub(crate) async fn append_stream(
    server: &DynVolume,
    target: &LeasedVolume,
    lease: &Bytes,
    needle: Needle,
) -> Result<(), Failure> {
    let parts = in_process(stream::iter(parts(target, lease, needle)).map(Ok));
    server.append(Request::new(parts)).await.map_err(|status| to_failure(&status))?;
    Ok(())
}

/// Splits a needle into stream messages: head, data parts and end. Without the end, the server stores
/// nothing.
fn parts(
    target: &LeasedVolume,
    lease: &Bytes,
    needle: Needle,
) -> impl Iterator<Item = v1::AppendPart> + use<> {
    let Needle { key, cookie, codec, mut data } = needle;
    // A needle has at most 8 MiB.
    let length = data.len() as u32;
    let head = Part::Head(v1::AppendHead {
        lease: lease.clone(),
        volume: target.volume.0,
        epoch: target.epoch.0,
        key: key.to_wire(),
        cookie: cookie.0,
        codec: u32::from(codec.number()),
        length,
    });
    let (mut crc32c, mut has_ended) = (0, false);
    let rest = std::iter::from_fn(move || {
        if data.is_empty() {
            let needs_end = !std::mem::replace(&mut has_ended, true);
            return needs_end.then_some(Part::End(v1::AppendEnd { length, crc32c }));
        }
        let part = data.split_to(data.len().min(APPEND_PART_BYTES_MAX));
        // Checksum each part just before it is sent, so that it is still in the CPU cache when the transport
        // or the server reads it.
        crc32c = crc32c_append(crc32c, &part);
        Some(Part::Data(part))
    });
    std::iter::once(head).chain(rest).map(|part| v1::AppendPart { part: Some(part) })
}

fn read_item(range: NeedleRange, weight: u32) -> v1::ReadItem {
    v1::ReadItem {
        volume: range.volume.0,
        key: range.key.to_wire(),
        cookie: range.cookie.0,
        offset: range.offset,
        length: range.length,
        // `weight` is how many reads this counts as for tiering. It is omitted if it is 1.
        weight: (weight != 1).then_some(weight),
        ..Default::default()
    }
}

/// Reads a range into one buffer. A range that would delay small calls uses the streaming call's connection.
pub(crate) async fn read_whole(
    server: &DynVolume,
    range: NeedleRange,
    weight: u32,
) -> Result<Bytes, Failure> {
    if range.length as usize > RPC_MULTIPLEXED_BYTES_MAX {
        // Boxed, because a future is as large as its largest state and gets moved.
        let parts: Vec<Bytes> = Box::pin(read_stream(server, range, weight)).await?.try_collect().await?;
        return Ok(match parts.as_slice() {
            // The usual case, unless the volume server is short of memory.
            [only] => only.clone(),
            several => Bytes::from(several.concat()),
        });
    }
    let request = Request::new(v1::ReadBatchRequest { items: vec![read_item(range, weight)] });
    let reply = server.read_batch(request).await.map_err(|status| to_failure(&status))?;
    data_of(single_result(reply.into_inner().results, "read_batch")?, range)
}

/// Reads `ranges` in one call and returns a result for each.
pub(crate) async fn read_batch(
    server: &DynVolume,
    ranges: &[NeedleRange],
    weight: u32,
) -> Result<Vec<Result<Bytes, Failure>>, Failure> {
    let items = ranges.iter().map(|range| read_item(*range, weight)).collect();
    let mut request = Request::new(v1::ReadBatchRequest { items });
    use_own_stream(&mut request);
    let reply = server.read_batch(request).await.map_err(|status| to_failure(&status))?;
    let results = reply.into_inner().results;
    if results.len() != ranges.len() {
        let text = format!("read_batch returned {} results for {} items", results.len(), ranges.len());
        return Err(Failure::new(ErrorCode::Internal, text));
    }
    Ok(results.into_iter().zip(ranges).map(|(result, range)| data_of(result, *range)).collect())
}

fn data_of(result: v1::ReadResult, range: NeedleRange) -> Result<Bytes, Failure> {
    match result.failure {
        Some(failure) => Err(failure.into()),
        None if result.data.len() != range.length as usize => {
            Err(short_read(range, result.data.len() as u64))
        }
        None => Ok(result.data),
    }
}

/// Returns the tier from which the server would read the needle.
pub(crate) async fn locate(server: &DynVolume, range: NeedleRange) -> Result<Option<Tier>, Failure> {
    let item = v1::ReadItem { locate: true, ..read_item(NeedleRange { offset: 0, length: 1, ..range }, 0) };
    let request = Request::new(v1::ReadBatchRequest { items: vec![item] });
    let reply = server.read_batch(request).await.map_err(|status| to_failure(&status))?;
    let result = single_result(reply.into_inner().results, "read_batch")?;
    result.failure.map_or(Ok(Tier::from_label(&result.tier)), |failure| Err(failure.into()))
}

/// Has the server keep promoted copies of needles, and returns an outcome for each.
pub(crate) async fn pin(
    server: &DynVolume,
    volume: VolumeId,
    names: &[(NeedleKey, Cookie)],
    duration: Duration,
) -> Result<Vec<PinOutcome>, Failure> {
    let needles = names.iter().map(|(key, cookie)| v1::NeedleName { key: key.to_wire(), cookie: cookie.0 });
    let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let mut request =
        Request::new(v1::PinNeedlesRequest { volume: volume.0, needles: needles.collect(), duration_ms });
    use_own_stream(&mut request);
    let reply = server.pin_needles(request).await.map_err(|status| to_failure(&status))?.into_inner();
    let outcomes: Vec<_> = reply.outcomes().map(PinOutcome::try_from).collect::<Result<_, _>>()?;
    if outcomes.len() != names.len() {
        let text = format!("pin_needles returned {} results for {} items", outcomes.len(), names.len());
        return Err(Failure::new(ErrorCode::Internal, text));
    }
    Ok(outcomes)
}

/// Has the server read a range and verify its checksums. Returns why it could not, if so. An error means that the
/// server did not answer.
pub(crate) async fn verify(server: &DynVolume, range: NeedleRange) -> Result<Option<Failure>, Failure> {
    let item = v1::ReadItem { verify: true, ..read_item(range, 0) };
    let request = Request::new(v1::ReadBatchRequest { items: vec![item] });
    let reply = server.read_batch(request).await.map_err(|status| to_failure(&status))?;
    Ok(single_result(reply.into_inner().results, "read_batch")?.failure.map(Into::into))
}

pub(crate) async fn read_stream(
    server: &DynVolume,
    range: NeedleRange,
    weight: u32,
) -> Result<Parts, Failure> {
    let mut request = Request::new(read_item(range, weight));
    // The caller receives one part at once, so it cannot be the cause of a delay.
    if range.length as usize <= RPC_BULK_PART_BYTES {
        set_timeout(&mut request, RPC_TIMEOUT);
    }
    let reply = server.read(request).await.map_err(|status| to_failure(&status))?;
    let mut parts = reply.into_inner();
    // The server sends the first part after verifying the needle. Waiting for it lets the caller retry
    // earlier failures on another replica.
    let first = match parts.next().await {
        Some(Ok(first)) => first.data,
        Some(Err(status)) => return Err(to_failure(&status)),
        None => return Err(short_read(range, 0)),
    };
    Ok(Box::pin(check_length(first, parts, range)))
}

/// Yields the parts, then an error if their total length differs from the request. An interrupted stream can
/// look like one that ended normally.
fn check_length(
    first: Bytes,
    parts: BoxStream<v1::ReadPart>,
    range: NeedleRange,
) -> impl Stream<Item = Result<Bytes, Failure>> + Send {
    let rest = parts.map(|part| part.map(|part| part.data).map_err(|status| to_failure(&status)));
    let all_parts = stream::iter([Ok(first)]).chain(rest);
    stream::unfold(Some((all_parts, 0u64)), move |state| async move {
        let (mut all_parts, received) = state?;
        let expected = u64::from(range.length);
        match all_parts.next().await {
            Some(Ok(data)) => {
                let received = received + data.len() as u64;
                if received > expected {
                    Some((Err(short_read(range, received)), None))
                } else {
                    Some((Ok(data), Some((all_parts, received))))
                }
            }
            Some(Err(failure)) => Some((Err(failure), None)),
            None if received != expected => Some((Err(short_read(range, received)), None)),
            None => None,
        }
    })
}

fn short_read(range: NeedleRange, received: u64) -> Failure {
    let NeedleRange { volume, key, length, .. } = range;
    let text = format!("read of needle {key} in volume {volume} returned {received} of {length} bytes");
    Failure::new(ErrorCode::Unavailable, text)
}

/// Deletes needles on one server. Returns a result for each, which is `Ok` if the needle is gone.
pub(crate) async fn delete(
    server: &DynVolume,
    volume: VolumeId,
    names: &[(NeedleKey, Cookie)],
) -> Result<Vec<Result<(), Failure>>, Failure> {
    let name = |(key, cookie): &(NeedleKey, Cookie)| v1::NeedleName { key: key.to_wire(), cookie: cookie.0 };
    let request = v1::DeleteBatchRequest { volume: volume.0, needles: names.iter().map(name).collect() };
    let reply = server.delete_batch(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let failures = reply.into_inner().results.into_iter().map(|result| result.failure);
    item_results(failures.collect(), names.len(), "delete_batch")
}

/// Returns a page of a volume's needles and the incarnation of the file that they were read from.
pub(crate) async fn list(
    server: &DynVolume,
    volume: VolumeId,
    from: Option<ListCursor>,
    allow_stale: bool,
) -> Result<(ListedPage, Incarnation), Failure> {
    let (from, from_ms) = from.map_or((0, 0), |cursor| (cursor.offset, cursor.ms));
    let limit = LIST_NEEDLES_PAGE_MAX as u32;
    let request = v1::ListNeedlesRequest { volume: volume.0, from, limit, from_ms, allow_stale };
    let reply = server.list_needles(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::ListNeedlesReply { needles, next, incarnation, next_ms, .. } = reply.into_inner();
    let incarnation = Incarnation::from_wire("list_needles.incarnation", &incarnation)?;
    let needle = |needle: v1::ListedNeedle| -> Result<ListedNeedle, ConvertError> {
        Ok(ListedNeedle {
            key: NeedleKey::from_wire("listed_needle.key", &needle.key)?,
            cookie: Cookie(needle.cookie),
            length: needle.length,
            stored_ms: Some(needle.stored_ms).filter(|ms| *ms > 0),
        })
    };
    let needles = needles.into_iter().map(needle).collect::<Result<_, _>>()?;
    let next = next.map(|offset| ListCursor { incarnation, offset, ms: next_ms });
    Ok((ListedPage { needles, next }, incarnation))
}

pub(crate) async fn status(server: &DynVolume) -> Result<VolumeServerStatus, Failure> {
    let reply = server
        .volume_status(Request::new(v1::VolumeStatusRequest::default()))
        .await
        .map_err(|status| to_failure(&status))?;
    Ok(server_status(reply.into_inner())?)
}

/// Exchanges `padding` with a server, and returns its id.
pub(crate) async fn probe(server: &DynVolume, padding: Bytes) -> Result<NodeId, Failure> {
    let request = Request::new(v1::VolumeStatusRequest { probe: Some(padding) });
    let reply = server.volume_status(request).await.map_err(|status| to_failure(&status))?;
    Ok(NodeId::from_wire("volume_status.node", &reply.get_ref().node)?)
}

/// Starts or polls a background job.
pub(crate) async fn job(
    server: &DynVolume,
    volume: VolumeId,
    job: VolumeJob,
    status_only: bool,
) -> Result<VolumeJobStatus, Failure> {
    let kind = match job {
        VolumeJob::Verify => v1::VolumeJobKind::Verify,
        VolumeJob::Compact => v1::VolumeJobKind::Compact,
    };
    let request = v1::VolumeJobRequest { volume: volume.0, kind: kind.into(), status_only };
    let reply = server.chore(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    Ok(VolumeJobStatus {
        state: match reply.state() {
            v1::VolumeJobState::Unspecified => VolumeJobState::Unknown,
            v1::VolumeJobState::Waiting => VolumeJobState::Waiting,
            v1::VolumeJobState::Running => VolumeJobState::Running,
            v1::VolumeJobState::Done => VolumeJobState::Done,
            v1::VolumeJobState::Failed => VolumeJobState::Failed,
        },
        done_bytes: reply.done_bytes,
        total_bytes: reply.total_bytes,
        ended_ms: (reply.ended_ms > 0).then_some(reply.ended_ms),
        result: reply.result,
        damaged: reply.damaged,
    })
}

fn server_status(status: v1::VolumeStatusReply) -> Result<VolumeServerStatus, ConvertError> {
    Ok(VolumeServerStatus {
        background_jobs: status.background_jobs.into_iter().map(Into::into).collect(),
        node: NodeId::from_wire("volume_status.node", &status.node)?,
        volumes: status.volumes.into_iter().map(report).collect::<Result<_, _>>()?,
        free_bytes: status.free_bytes,
        total_bytes: status.total_bytes,
        durability: status.durability,
        not_ready: (!status.ready).then_some(status.not_ready_reason),
    })
}

fn report(report: v1::VolumeReport) -> Result<VolumeReport, ConvertError> {
    Ok(VolumeReport {
        id: VolumeId(report.id),
        epoch: Epoch(report.epoch),
        class: size_class("volume_report.class", report.class)?,
        state: volume_state("volume_report.state", report.state)?,
        read_only_reason: (!report.read_only_reason.is_empty()).then_some(report.read_only_reason),
        size_bytes: report.size_bytes,
        needles: report.needles,
        garbage_bytes: report.garbage_bytes,
        incarnation: Incarnation::from_wire("volume_report.incarnation", &report.incarnation)?,
        is_filling: report.filling,
        is_index: report.stripe.is_some(),
    })
}
