//! A request body, decoded and verified.
//!
//! The body reports its end only after every check has passed, and yields an error otherwise. Nothing is
//! committed before the end, so data that fails a check never becomes visible.

mod digests;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use hay_cluster_client::filer::s3::{ChecksumAlgorithm, Digests, S3Code};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::model::Chunk;
use hay_s3::checksum::{self, Declared};
use hay_s3::chunked::ChunkedDecoder;
use hay_s3::signature::BodySigning;
use http::header::EXPECT;
use http::request::Parts;
use http::{HeaderMap, Version};
use http_body::{Body, Frame};

use super::auth::Identity;
use crate::app::App;
use crate::limits::{DOWNLOAD_PIECE_BYTES, S3_HASH_BATCH_BYTES, UPLOAD_FAST_BYTES_PER_S};
use crate::memory::downloads::attach_guard;
use crate::message::unread::RequestBody;
use crate::transfer::ingest::body::BodyReader;
use digests::BodyDigests;

const DECODED_LENGTH: &str = "x-amz-decoded-content-length";

enum Source {
    Request(RequestBody, Version),
    Stream(BoxStream<'static, Result<Bytes, Failure>>),
    /// The source has ended.
    Ended,
}

/// The data of a request, of a form's file or of a copy's source.
pub(crate) struct Payload(Box<Inner>);

struct Inner {
    app: Arc<App>,
    source: Source,
    decoder: Option<Box<ChunkedDecoder>>,
    /// Bytes that the decoder has not seen yet.
    input: Bytes,
    declared_length: Option<u64>,
    expects_continue: bool,
    received: u64,
    /// Monotonic time at which the payload was created.
    started_at: Duration,
    /// The bytes that complete the declared length. They are held back until the checks have passed.
    last: Option<Bytes>,
    digests: BodyDigests,
    /// `None` until reading begins.
    verdict: Option<Verdict>,
}

/// The outcome of a payload's checks.
#[derive(Clone, Default)]
pub(crate) struct Verdict(Arc<OnceLock<Result<Digests, Failure>>>);

impl Verdict {
    /// Returns the digests of a payload that has been read to its end.
    pub(crate) fn digests(&self) -> Result<Digests, Failure> {
        let unread = || S3Code::InternalError.fail("the body was not read to its end");
        self.0.get().cloned().unwrap_or_else(unread)
    }

    /// Returns the payload's own error in place of `failure`, since [`BodyReader`] reports every error of a
    /// body as `incomplete_body`.
    pub(crate) fn explain(&self, failure: Failure) -> Failure {
        match self.0.get() {
            Some(Err(cause)) if failure.code == ErrorCode::IncompleteBody => cause.clone(),
            _ => failure,
        }
    }
}

impl Payload {
    /// # Errors
    /// Fails if the headers that describe the body are malformed or contradict each other.
    pub(crate) fn new(
        app: &Arc<App>,
        body: RequestBody,
        head: &Parts,
        identity: &Identity,
    ) -> Result<Self, Failure> {
        let (signing, declared) =
            (BodySigning::from_headers(&head.headers)?, Declared::from_headers(&head.headers)?);
        let (is_chunked, signed_sha256) = match (signing, declared.has_trailer) {
            (BodySigning::Unsigned, false) => (false, None),
            (BodySigning::Sha256(hash), false) => (false, Some(hash)),
            (BodySigning::UnsignedChunks, _) => (true, None),
            (BodySigning::SignedChunks { has_trailer }, is_declared)
                if has_trailer == is_declared && identity.signing.is_some() =>
            {
                (true, None)
            }
            _ => {
                return S3Code::InvalidRequest.fail(
                    "x-amz-content-sha256 contradicts x-amz-trailer or the request's signature version",
                );
            }
        };
        let (mut length, mut decoder) = (body.size_hint().exact(), None);
        if is_chunked {
            let (decoded, trailer) =
                (decoded_length(&head.headers)?, declared.algorithm.filter(|_| declared.has_trailer));
            length = Some(decoded);
            decoder = Some(Box::new(ChunkedDecoder::new(decoded, identity.signing.clone(), trailer)));
        } else if head.headers.contains_key(DECODED_LENGTH) {
            // Otherwise the framing of an aws-chunked body would be stored as data.
            let decoded = decoded_length(&head.headers)?;
            if *length.get_or_insert(decoded) != decoded {
                return S3Code::InvalidRequest.fail(
                    "x-amz-decoded-content-length differs from the body's length; an aws-chunked body needs a \
                     STREAMING value in x-amz-content-sha256",
                );
            }
        }
        let mut payload = Self::from_source(app, Source::Request(body, head.version), length);
        (payload.0.decoder, payload.0.digests) = (decoder, BodyDigests::new(declared, signed_sha256));
        payload.0.expects_continue = head.headers.contains_key(EXPECT);
        Ok(payload)
    }

    /// Wraps data that has no framing and no declared digests.
    pub(crate) fn from_stream(
        app: &Arc<App>,
        stream: impl Stream<Item = Result<Bytes, Failure>> + Send + 'static,
        length: Option<u64>,
    ) -> Self {
        Self::from_source(app, Source::Stream(stream.boxed()), length)
    }

    fn from_source(app: &Arc<App>, source: Source, declared_length: Option<u64>) -> Self {
        Self(Box::new(Inner {
            app: Arc::clone(app),
            source,
            decoder: None,
            input: Bytes::new(),
            declared_length,
            expects_continue: false,
            received: 0,
            started_at: app.deps.clock.monotonic(),
            last: None,
            digests: BodyDigests::default(),
            verdict: None,
        }))
    }

    /// Sets the digests that the data must have.
    pub(super) fn with_digests(mut self, declared: Declared) -> Self {
        self.0.digests.declared = declared;
        self
    }

    /// The length of the decoded data, if it is known.
    pub(crate) fn declared_length(&self) -> Option<u64> {
        self.0.declared_length
    }

    /// The size and SHA-256 that the data is checked against before its last byte is passed on.
    pub(crate) fn signed_content(&self) -> Option<Chunk> {
        Some(Chunk {
            hash: ContentHash(self.0.digests.signed_sha256?),
            size: self.0.declared_length?.try_into().ok()?,
        })
    }

    /// Whether the client waits for `100 Continue`, which the first read sends.
    pub(crate) fn expects_continue(&self) -> bool {
        self.0.expects_continue
    }

    /// Computes this checksum unless the request has another.
    pub(crate) fn default_checksum(&mut self, algorithm: ChecksumAlgorithm) {
        self.0.digests.declared.algorithm.get_or_insert(algorithm);
    }

    /// Computes this checksum even if the request has none.
    ///
    /// # Errors
    /// Returns `InvalidRequest` if the request has a checksum of another algorithm.
    pub(crate) fn require_checksum(&mut self, algorithm: ChecksumAlgorithm) -> Result<(), Failure> {
        match *self.0.digests.declared.algorithm.get_or_insert(algorithm) {
            sent if sent == algorithm => Ok(()),
            sent => S3Code::InvalidRequest.fail(format!(
                "the request has a {} checksum, but the upload requires {}",
                checksum::name(sent),
                checksum::name(algorithm)
            )),
        }
    }

    /// Starts reading the data of an object or part, under the gateway's minimum rates.
    /// `wrap` must preserve the length.
    pub(crate) fn into_reader_with<B>(self, wrap: impl FnOnce(Self) -> B) -> (BodyReader<B>, Verdict)
    where
        B: Body<Data = Bytes> + Unpin,
    {
        self.start(true, wrap)
    }

    /// Starts reading a body that needs no ETag.
    pub(super) fn into_document_reader(self) -> (BodyReader<Self>, Verdict) {
        self.start(false, |payload| payload)
    }

    fn start<B>(mut self, wants_etag: bool, wrap: impl FnOnce(Self) -> B) -> (BodyReader<B>, Verdict)
    where
        B: Body<Data = Bytes> + Unpin,
    {
        self.0.digests.start(wants_etag);
        let verdict = self.0.verdict.insert(Verdict::default()).clone();
        // The payload itself detects a reset HTTP/2 stream, and fails like a truncated HTTP/1 body.
        let (rules, clock) = (self.0.app.writes.body_rules(Version::HTTP_11), self.0.app.deps.clock.clone());
        let length = self.declared_length();
        (BodyReader::new(wrap(self), length, rules, clock), verdict)
    }

    /// Reads the whole body. A large one counts against the tenant's share of memory until it is dropped.
    ///
    /// # Errors
    /// Returns `MaxMessageLengthExceeded` if it is longer than `bytes_max`, `overloaded` if no memory is free,
    /// or the error of a failed check.
    pub(crate) async fn read_document(self, bytes_max: usize) -> Result<Bytes, Failure> {
        let check_length = |length: u64| match length <= bytes_max as u64 {
            true => Ok(()),
            false => Err(S3Code::MaxMessageLengthExceeded
                .failure(format!("the request's body exceeds the limit of {bytes_max} bytes"))),
        };
        check_length(self.declared_length().unwrap_or_default())?;
        let (app, length) =
            (Arc::clone(&self.0.app), self.declared_length().map_or(bytes_max, |n| n as usize));
        let (mut reader, verdict) = self.into_document_reader();
        let (mut document, mut reservations, mut reserved_bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(data) = reader.next(None).await.map_err(|error| verdict.explain(error.into()))? {
            check_length((document.len() + data.len()) as u64)?;
            let needed = document.len() + data.len();
            // Memory is reserved as the data arrives, so that a slow client holds little.
            if needed > DOWNLOAD_PIECE_BYTES.max(reserved_bytes) {
                let size = (2 * needed).min(length).max(needed);
                reservations.push(app.response_memory.reserve(size - reserved_bytes)?);
                document.reserve_exact(size - document.len());
                reserved_bytes = size;
            }
            document.extend_from_slice(&data);
        }
        Ok(if reservations.is_empty() {
            document.into()
        } else {
            attach_guard(document.into(), reservations)
        })
    }

    /// Reads the body of CompleteMultipartUpload, whose checksum header describes the object instead.
    pub(crate) async fn read_completion(mut self, bytes_max: usize) -> Result<Bytes, Failure> {
        let declared = &mut self.0.digests.declared;
        if declared.checksum.take().is_some() {
            declared.algorithm = None;
        }
        self.read_document(bytes_max).await
    }
}

fn decoded_length(headers: &HeaderMap) -> Result<u64, Failure> {
    let length = headers.get(DECODED_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    length.ok_or_else(|| {
        S3Code::MissingContentLength
            .failure("an aws-chunked body needs the header x-amz-decoded-content-length")
    })
}

impl Source {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Failure>>> {
        match self {
            Self::Stream(stream) => stream.poll_next_unpin(cx),
            Self::Request(body, _) if body.is_end_stream() => Poll::Ready(None),
            Self::Request(body, version) => Poll::Ready(match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                // HTTP trailers are ignored.
                Some(Ok(frame)) => Some(Ok(frame.into_data().unwrap_or_default())),
                // An HTTP/2 stream that is reset with `NO_ERROR` ends without END_STREAM.
                None if *version != Version::HTTP_2 || body.is_end_stream() => None,
                None | Some(Err(_)) => Some(Err(wrong_length())),
            }),
            Self::Ended => Poll::Ready(None),
        }
    }
}

fn wrong_length() -> Failure {
    S3Code::IncompleteBody.failure("the body does not have its declared length; nothing was stored")
}

impl Inner {
    /// Returns the next decoded bytes, or `None` at the end of the source.
    fn poll_decoded(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Failure>> {
        while !matches!(self.source, Source::Ended) {
            let data = match &mut self.decoder {
                Some(decoder) => decoder.decode(&mut self.input)?,
                None => Some(std::mem::take(&mut self.input)).filter(|data| !data.is_empty()),
            };
            if data.is_some() {
                return Poll::Ready(Ok(data));
            }
            match ready!(self.source.poll_next(cx)) {
                Some(input) => self.input = input?,
                None => break,
            }
        }
        Poll::Ready(Ok(None))
    }

    /// A body of one batch would gain nothing from a worker. A slow one would keep it from others while it collects
    /// its batches.
    fn needs_workers(&self) -> bool {
        let elapsed = self.app.deps.clock.monotonic().saturating_sub(self.started_at);
        let is_fast = self.received as f64 >= UPLOAD_FAST_BYTES_PER_S as f64 * elapsed.as_secs_f64();
        is_fast && self.declared_length.unwrap_or(self.received) > S3_HASH_BATCH_BYTES as u64
    }

    /// Returns the next bytes that may be passed on, or the digests once the body has passed its checks.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Step, Failure>> {
        ready!(self.digests.poll_capacity(cx));
        while let Some(data) = ready!(self.poll_decoded(cx))? {
            self.received += data.len() as u64;
            self.digests.push(&data, self.needs_workers().then_some(&self.app.writes.hash_workers));
            match self.declared_length {
                Some(length) if self.received > length => return Poll::Ready(Err(wrong_length())),
                Some(length) if self.received == length => self.last = Some(data),
                _ => return Poll::Ready(Ok(Step::Data(data))),
            }
        }
        self.source = Source::Ended;
        if let Some(trailer) = self.decoder.take().map(|mut decoder| decoder.finish()).transpose()?.flatten()
        {
            self.digests.declared.checksum = Some(trailer);
        }
        if self.declared_length.is_some_and(|length| length != self.received) {
            return Poll::Ready(Err(wrong_length()));
        }
        self.digests.poll_check(cx).map_ok(Step::Verified)
    }
}

enum Step {
    Data(Bytes),
    Verified(Digests),
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        let inner = &mut *self.0;
        let Some(Verdict(verdict)) = inner.verdict.clone() else {
            return Poll::Ready(Some(S3Code::InternalError.fail("the body was read without a reader")));
        };
        let outcome = match verdict.get() {
            Some(outcome) => outcome,
            None => match ready!(inner.poll_step(cx)) {
                Ok(Step::Data(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Ok(Step::Verified(digests)) => verdict.get_or_init(|| Ok(digests)),
                Err(failure) => verdict.get_or_init(|| Err(failure)),
            },
        };
        Poll::Ready(match outcome {
            Ok(_) => inner.last.take().map(|data| Ok(Frame::data(data))),
            Err(failure) => Some(Err(failure.clone())),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.verdict.as_ref().is_some_and(|verdict| matches!(verdict.0.get(), Some(Ok(_))))
    }
}
