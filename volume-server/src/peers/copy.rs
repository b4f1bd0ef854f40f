//! Client calls that list and read needles on other replicas, for repair.

use bytes::Bytes;
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::{APPEND_UNARY_BYTES_MAX, LIST_NEEDLES_PAGE_MAX};
use hay_needle::{BlockChecksums, STUB_CODEC};
use hay_rpc::convert::WireId;
use hay_rpc::v1;
use hay_rpc::{DynVolume, to_failure, use_own_stream};
use tonic::Request;

use crate::store::Name;

/// What a source returns for a needle that it holds as a stub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColdNeedleForm {
    Data,
    /// The stub if it points to the bucket, and otherwise the data.
    Stub,
    /// The stub if it points to a shard, and otherwise the data.
    CodedStub,
}

/// A listing cursor: the offset of the next page, and the source's incarnation to which it refers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cursor {
    incarnation: Bytes,
    offset: u64,
}

/// One page of a source's needle names.
pub(crate) struct Page {
    pub names: Vec<Name>,
    pub is_first: bool,
    /// `None` on the last page.
    pub next: Option<Cursor>,
    pub incomplete: bool,
}

/// A needle received from a source, with its transfer checksum verified.
pub(crate) struct Copied {
    pub name: Name,
    pub codec: u32,
    pub parts: Vec<Bytes>,
    pub checksums: BlockChecksums,
}

/// Lists one page. Restarts from the first page if the source has compacted the volume, which changes its
/// offsets. The source must be a sealed, confirmed replica, unless `allow_stale` is set.
pub(crate) async fn list(
    source: &DynVolume,
    volume: VolumeId,
    from: Option<Cursor>,
    allow_stale: bool,
) -> Result<Page, Failure> {
    let limit = LIST_NEEDLES_PAGE_MAX as u32;
    let page = |from| async move {
        let request =
            v1::ListNeedlesRequest { volume: volume.0, from, limit, allow_stale, ..Default::default() };
        let reply = source.list_needles(Request::new(request)).await;
        reply.map(tonic::Response::into_inner).map_err(|status| to_failure(&status))
    };
    let mut reply = page(from.as_ref().map_or(0, |cursor| cursor.offset)).await?;
    let is_first = from.as_ref().is_none_or(|cursor| cursor.incarnation != reply.incarnation);
    if is_first && from.is_some() {
        reply = page(0).await?;
    }
    let name = |needle: v1::ListedNeedle| -> Result<Name, Failure> {
        let key = NeedleKey::from_wire("listed_needle.key", &needle.key)?;
        Ok((key, Cookie(needle.cookie), needle.length))
    };
    let names = reply.needles.into_iter().map(name).collect::<Result<_, _>>()?;
    let incarnation = reply.incarnation;
    let next = reply.next.map(|offset| Cursor { incarnation, offset });
    Ok(Page { names, next, is_first, incomplete: reply.incomplete })
}

/// Whether a sealed, confirmed replica may be missing needles. Fails for any other replica.
pub(crate) async fn is_incomplete(source: &DynVolume, volume: VolumeId) -> Result<bool, Failure> {
    let request = v1::ListNeedlesRequest { volume: volume.0, limit: 1, ..Default::default() };
    let reply = source.list_needles(Request::new(request)).await;
    Ok(reply.map_err(|status| to_failure(&status))?.into_inner().incomplete)
}

/// The reads and writes by clients since the source's start.
pub(crate) async fn client_requests(source: &DynVolume) -> Option<u64> {
    let request = Request::new(v1::VolumeStatusRequest { probe: Some(Bytes::new()) });
    Some(source.volume_status(request).await.ok()?.into_inner().client_requests)
}

fn item(volume: VolumeId, cold_form: ColdNeedleForm, key: NeedleKey, cookie: Cookie) -> v1::ReadItem {
    v1::ReadItem {
        volume: volume.0,
        key: key.to_wire(),
        cookie: cookie.0,
        offset: 0,
        length: 0,
        checksum: true,
        stub: cold_form == ColdNeedleForm::Stub,
        coded_stub: cold_form == ColdNeedleForm::CodedStub,
        ..Default::default()
    }
}

/// Reads one needle of any size.
pub(crate) async fn read_one(
    source: &DynVolume,
    volume: VolumeId,
    cold_form: ColdNeedleForm,
    name: Name,
) -> Result<Copied, Failure> {
    if name.2 as usize > APPEND_UNARY_BYTES_MAX {
        return read_large(source, volume, cold_form, name).await;
    }
    let read = read_small(source, volume, cold_form, &[name]).await?.pop();
    read.unwrap_or_else(|| Err(Failure::new(ErrorCode::Unavailable, "the source replica returned no result")))
}

/// Reads small needles in one call. Each succeeds or fails independently.
pub(crate) async fn read_small(
    source: &DynVolume,
    volume: VolumeId,
    cold_form: ColdNeedleForm,
    names: &[Name],
) -> Result<Vec<Result<Copied, Failure>>, Failure> {
    let items = names.iter().map(|(key, cookie, _)| item(volume, cold_form, *key, *cookie)).collect();
    let mut request = Request::new(v1::ReadBatchRequest { items });
    use_own_stream(&mut request);
    let reply = source.read_batch(request).await;
    let results = reply.map_err(|status| to_failure(&status))?.into_inner().results;
    if results.len() != names.len() {
        return Err(Failure::new(
            ErrorCode::Unavailable,
            "the source replica returned the wrong number of needles",
        ));
    }
    let checked = names.iter().zip(results).map(|(name, result)| match result.failure {
        Some(failure) => Err(failure.into()),
        None => {
            check(&result.data, result.crc32c)?;
            assemble(*name, result.codec, vec![result.data])
        }
    });
    Ok(checked.collect())
}

/// Reads a large needle as a stream.
pub(crate) async fn read_large(
    source: &DynVolume,
    volume: VolumeId,
    cold_form: ColdNeedleForm,
    name: Name,
) -> Result<Copied, Failure> {
    let request = Request::new(item(volume, cold_form, name.0, name.1));
    let reply = source.read(request).await.map_err(|status| to_failure(&status))?;
    let (mut stream, mut parts, mut codec) = (reply.into_inner(), Vec::new(), 0);
    while let Some(part) = stream.next().await {
        let part = part.map_err(|status| to_failure(&status))?;
        check(&part.data, part.crc32c)?;
        codec = part.codec;
        parts.push(part.data);
    }
    assemble(name, codec, parts)
}

fn check(data: &Bytes, checksum: Option<u32>) -> Result<(), Failure> {
    match checksum == Some(crc32c::crc32c(data)) {
        true => Ok(()),
        false => Err(Failure::new(ErrorCode::DigestMismatch, "a needle was corrupted in transit")),
    }
}

fn assemble(name: Name, codec: u32, parts: Vec<Bytes>) -> Result<Copied, Failure> {
    // A listing has the length of the data, not of its stub.
    if codec != u32::from(STUB_CODEC) && parts.iter().map(Bytes::len).sum::<usize>() != name.2 as usize {
        return Err(Failure::new(
            ErrorCode::Unavailable,
            "a needle's length differs from the source replica's listing",
        ));
    }
    let checksums = BlockChecksums::of(parts.iter().map(|part| &part[..]));
    Ok(Copied { name, codec, parts, checksums })
}
