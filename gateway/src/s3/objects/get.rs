//! GetObject and HeadObject.

use std::ops::Range;
use std::sync::Arc;

use hay_cluster_client::filer::HintUse;
use hay_cluster_client::filer::s3::{
    Checksum, ErrorFields, FoundObject, ObjectAspect, ObjectLookup, ObjectRef, S3Code, is_markup,
};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::checksum;
use hay_s3::headers::{self, CustomerKey, ReadConditions, ReadOutcome};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, StatusCode};

use super::encryption::verify_key;
use super::source::Source;
use crate::message::reply;
use crate::message::reply::{Reply, ReplyBody};
use crate::message::request::range::{RangeRequest, Selection, Span, content_range};
use crate::operations::read::ChunkPage;
use crate::s3::request::S3Request;
use crate::s3::response;

/// The number of headers in a typical response.
const OBJECT_HEADERS: usize = 12;

pub(crate) async fn get_object(request: &Arc<S3Request>) -> Result<Reply, Failure> {
    let mut hints = HintUse::Accept;
    loop {
        match get_once(request, hints).await {
            // The hint was stale and the object has changed, so the response describes its new state.
            Err(failure) if failure.code == ErrorCode::CopyGone && hints == HintUse::Accept => {
                hints = HintUse::Ignore
            }
            result => return result,
        }
    }
}

async fn get_once(request: &Arc<S3Request>, hints: HintUse) -> Result<Reply, Failure> {
    headers::refuse_server_encryption(&request.headers)?;
    let overrides = headers::overrides(|name| request.params.get(name))?;
    if request.is_anonymous && !overrides.is_empty() {
        return S3Code::InvalidRequest.fail("only a signed request can override response headers");
    }
    let (key, conditions) = (CustomerKey::parse(&request.headers)?, ReadConditions::parse(&request.headers)?);
    let (wanted, is_head) = (Wanted::parse(request)?, request.method == Method::HEAD);
    let page = if is_head { ChunkPage::at(0).limit(0) } else { wanted.first_chunks().hints(hints) };
    let source = Source { request: Arc::clone(request), object: request.object()? };
    let lookup = source.look_up(ObjectAspect::Data, page.into(), matches!(wanted, Wanted::Part(_))).await;
    let mut found = match lookup {
        Ok(ObjectLookup::Found(found)) => found,
        lookup => return absence(request, &source.object, lookup),
    };
    let info = &found.info;
    let selected = wanted.select(request, &found)?;
    let key = verify_key(request, key, &info.settings.encryption)?;
    let mut reply = reply::empty(StatusCode::OK);
    match conditions.evaluate(&info.digests.etag, info.modified_ms) {
        ReadOutcome::Failed => {
            return S3Code::PreconditionFailed.fail("the object does not satisfy the precondition");
        }
        ReadOutcome::NotModified => {
            *reply.status_mut() = StatusCode::NOT_MODIFIED;
            headers::put_validators(reply.headers_mut(), info);
            return Ok(reply);
        }
        ReadOutcome::Proceed => {}
    }
    let Some(Selected { range, is_partial, checksum }) = selected else {
        return Ok(unsatisfiable(request, info.size));
    };
    let response = reply.headers_mut();
    response.reserve(OBJECT_HEADERS);
    headers::put_object(response, &found);
    headers::echo_customer_key(&request.headers, response);
    for (name, value) in overrides {
        response.insert(name, value);
    }
    // The native API promises that its files never run scripts. A page that an S3 client stored may, as on S3.
    if found.is_native && response.get(CONTENT_TYPE).is_some_and(|value| is_markup(value.as_bytes())) {
        reply::entry::sandbox(response);
    }
    if let Some(checksum) = checksum.filter(|_| headers::wants_checksum(&request.headers)) {
        checksum::write_headers(response, checksum);
        // The type describes the object, even beside the checksum of a part.
        let of_object = info.digests.checksum.as_ref().unwrap_or(checksum);
        headers::put_text(response, "x-amz-checksum-type", checksum::type_name(of_object));
    }
    if matches!(wanted, Wanted::Part(_)) && info.parts > 0 {
        response.insert("x-amz-mp-parts-count", info.parts.into());
    }
    let length = range.end - range.start;
    response.insert(CONTENT_LENGTH, length.into());
    if is_partial {
        headers::put_text(response, "content-range", &content_range(&range, info.size));
        *reply.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    *reply.body_mut() = match is_head || length == 0 {
        true => ReplyBody::length_only(length),
        false => source.read(&mut found, hints, key, range).await?.into(),
    };
    Ok(reply)
}

/// Responds to a lookup that found no object.
pub(super) fn absence(
    request: &S3Request,
    object: &ObjectRef,
    lookup: Result<ObjectLookup, Failure>,
) -> Result<Reply, Failure> {
    let (version, modified_ms) = match lookup {
        Ok(ObjectLookup::DeleteMarker { version, modified_ms }) => (version, modified_ms),
        Ok(ObjectLookup::Found(_)) => return S3Code::InternalError.fail("an object was reported as absent"),
        Err(failure) if S3Code::of(&failure).0 == S3Code::NoSuchKey => {
            let mut reply = response::error(&failure);
            headers::put_delete_marker(reply.headers_mut(), false);
            return Ok(reply);
        }
        Err(failure) => return Err(failure),
    };
    let mut reply = response::error(&request.describe(match object.version {
        None => S3Code::NoSuchKey.failure("the latest version of the object is a delete marker"),
        Some(_) => {
            S3Code::MethodNotAllowed.failure("the version is a delete marker, which can only be deleted")
        }
    }));
    let response = reply.headers_mut();
    headers::put_delete_marker(response, true);
    headers::put_version(response, Some(version));
    if object.version.is_some() {
        headers::put_last_modified(response, modified_ms);
        headers::put_text(response, "allow", "DELETE");
    }
    Ok(reply)
}

fn unsatisfiable(request: &S3Request, size: u64) -> Reply {
    let failure = S3Code::InvalidRange
        .failure(format_args!("the range is outside the object of {size} bytes"))
        .with("RangeRequested", request.header("range").ok().flatten().unwrap_or_default())
        .with("ActualObjectSize", size);
    let mut reply = response::error(&failure);
    response::set_header(&mut reply, "content-range", format_args!("bytes */{size}"));
    reply
}

/// The bytes that a request asks for.
enum Wanted {
    /// At most one range.
    Range(RangeRequest),
    /// The position of a part in the object, from 0.
    Part(usize),
}

/// The bytes to send.
struct Selected<'o> {
    range: Range<u64>,
    /// Whether the status is 206.
    is_partial: bool,
    /// The checksum of exactly these bytes.
    checksum: Option<&'o Checksum>,
}

impl Wanted {
    fn parse(request: &S3Request) -> Result<Self, Failure> {
        let range = RangeRequest::parse(&request.headers);
        match request.params.number::<u16>("partNumber")? {
            // S3 answers a request for several ranges with the whole object.
            None if range.has_several() => Ok(Self::Range(RangeRequest::default())),
            None => Ok(Self::Range(range)),
            Some(0) => Err(S3Code::invalid_argument("partNumber", "0", "partNumber starts at 1")),
            Some(number) if range.is_whole() => Ok(Self::Part(usize::from(number) - 1)),
            Some(_) => S3Code::InvalidRequest.fail("send either Range or partNumber"),
        }
    }

    fn first_chunks(&self) -> ChunkPage {
        match self {
            Self::Range(range) => match range.first() {
                None => ChunkPage::at(0),
                Some(Span::From(first, _)) => ChunkPage::at(first),
                Some(Span::Suffix(bytes)) => ChunkPage::suffix(bytes),
            },
            Self::Part(0) => ChunkPage::at(0),
            // The part's offset is not known yet.
            Self::Part(_) => ChunkPage::at(0).limit(0),
        }
    }

    /// Returns `None` if the range is outside the object.
    fn select<'o>(
        &self,
        request: &S3Request,
        found: &'o FoundObject,
    ) -> Result<Option<Selected<'o>>, Failure> {
        let info = &found.info;
        let whole =
            Selected { range: 0..info.size, is_partial: false, checksum: info.digests.checksum.as_ref() };
        match self {
            Self::Range(range) => {
                let applies = !range.is_whole()
                    && ReadConditions::range_applies(&request.headers, &info.digests.etag, info.modified_ms);
                Ok(match if applies { range.select(info.size) } else { Selection::Whole } {
                    Selection::Whole | Selection::Parts(_) => Some(whole),
                    Selection::Part(range) => {
                        let checksum = whole.checksum.filter(|_| range == whole.range);
                        Some(Selected { range, is_partial: true, checksum })
                    }
                    Selection::Unsatisfiable => None,
                })
            }
            Self::Part(0) if found.parts.is_empty() => {
                Ok(Some(Selected { is_partial: info.size > 0, ..whole }))
            }
            Self::Part(index) => {
                let Some(part) = found.parts.get(*index) else {
                    return Err(S3Code::InvalidPartNumber
                        .failure(format_args!("the object has no part {}", index + 1))
                        .with("PartNumberRequested", index + 1)
                        .with("ActualPartCount", found.parts.len().max(1)));
                };
                let start: u64 = found.parts.iter().take(*index).map(|part| part.size).sum();
                let checksum = part.digests.checksum.as_ref();
                Ok(Some(Selected { range: start..start + part.size, is_partial: part.size > 0, checksum }))
            }
        }
    }
}
