//! Reads a request body while enforcing a minimum rate.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FILE_BYTES_MAX;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use tokio_util::sync::CancellationToken;

use crate::admission::pace::{ClientPace, Speed};
use crate::admission::{Admission, Suspended};
use crate::limits::UPLOAD_FAST_BYTES_PER_S;
use crate::memory::buffer::{BufferError, ChunkBuffer};
use crate::memory::rate::{PressureFloor, RateFloor, RateLimits};
use crate::memory::uploads::Reclaim;

/// Why a body could not be read to its end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyError {
    /// The body fell below the minimum rate, or was idle under memory pressure.
    #[error("the body arrived too slowly; send it again at more than {0} bytes per second")]
    TooSlow(u64),
    /// The connection closed or violated HTTP.
    #[error("the body ended after {received} bytes{length_suffix}; nothing was stored")]
    Incomplete {
        /// Bytes received.
        received: u64,
        /// " of N" if the length N is known, otherwise empty.
        length_suffix: String,
    },
    /// The body exceeds the maximum file size.
    #[error("the file exceeds the limit of {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// No buffer became free within the maximum wait.
    #[error("no buffer memory became available for the body; nothing was stored, try again later")]
    OutOfMemory,
    /// Spilled data could not be read back intact.
    #[error("cannot read the spilled body back from disk; nothing was stored, send it again")]
    SpillLost,
    /// The body stalled during shutdown.
    #[error("the server is shutting down; nothing was stored, send the request again")]
    Stopping,
    #[error("{}", Suspended)]
    Suspended,
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        let code = match error {
            BodyError::TooSlow(_) => ErrorCode::TooSlow,
            BodyError::Incomplete { .. } => ErrorCode::IncompleteBody,
            BodyError::TooLarge => ErrorCode::TooLarge,
            BodyError::Suspended => ErrorCode::Forbidden,
            BodyError::OutOfMemory => ErrorCode::Overloaded,
            BodyError::SpillLost | BodyError::Stopping => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// How long a body may stall during shutdown.
pub(crate) const SHUTDOWN_STALL_TIMEOUT: Duration = Duration::from_secs(2);

type NextFrame<B> = Option<Result<Frame<Bytes>, <B as Body>::Error>>;

/// How the end of a body is detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndDetection {
    /// HTTP/1: a truncated body yields an error.
    Framing,
    /// HTTP/2: only the last frame's END_STREAM flag counts, because a reset with `NO_ERROR` otherwise looks
    /// like a normal end.
    EndStreamFlag,
}

/// The limits that apply to a request body.
#[derive(Clone)]
pub(crate) struct BodyRules {
    /// The minimum rate at all times.
    pub(crate) rate: RateLimits,
    /// The minimum rate while other uploads are waiting for buffers.
    pub(crate) pressure: RateLimits,
    pub(crate) end: EndDetection,
    /// Once this is cancelled, a stalled body is aborted.
    pub(crate) stopping: CancellationToken,
    /// How long a body may stall after `stopping` is cancelled.
    pub(crate) shutdown_stall_timeout: Duration,
}

/// A body that can be received in a task of its own.
pub(crate) trait ByteStream: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static {}

impl<B: Body<Data = Bytes, Error: Send> + Send + Unpin + 'static> ByteStream for B {}

/// A request body with its progress and rate accounting.
pub(crate) struct BodyReader<B> {
    body: B,
    floor: RateFloor,
    pressure: PressureFloor,
    pace: ClientPace,
    rules: BodyRules,
    clock: SharedClock,
    declared_length: Option<u64>,
    received: u64,
    ended: bool,
}

impl<B> BodyReader<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    /// `declared_length` is the `Content-Length`, if any.
    pub(crate) fn new(body: B, declared_length: Option<u64>, rules: BodyRules, clock: SharedClock) -> Self {
        let (floor, pressure) = (RateFloor::new(rules.rate), PressureFloor::new(rules.pressure));
        let pace = ClientPace::new(UPLOAD_FAST_BYTES_PER_S);
        Self { body, floor, pressure, pace, rules, clock, declared_length, received: 0, ended: false }
    }

    /// Bytes remaining, if the length is known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        self.declared_length.map(|length| length.saturating_sub(self.received))
    }

    /// Whether the body is known to be complete.
    pub(crate) fn is_finished(&self) -> bool {
        self.body.is_end_stream() && self.declared_length.is_none_or(|length| length == self.received)
    }

    /// Returns the next bytes, or `None` at the end of a complete body. `buffer` is the memory that this
    /// upload occupies. It is marked idle while the client stalls, and spilled if other uploads need the
    /// memory.
    ///
    /// # Errors
    /// See [`BodyError`].
    pub(crate) async fn next(
        &mut self,
        mut buffer: Option<&mut ChunkBuffer>,
    ) -> Result<Option<Bytes>, BodyError> {
        while !self.ended {
            let ready = futures::poll!(self.body.frame());
            let frame = match ready {
                Poll::Ready(ready) => {
                    // The buffer is still marked idle if the data arrived during a spill.
                    let is_slow = self.pressure.is_exhausted();
                    let outcome = buffer.as_deref_mut().map_or(Ok(()), |buffer| buffer.mark_active(is_slow));
                    outcome.map_err(|_| self.buffer_error(BufferError::Evicted))?;
                    ready
                }
                Poll::Pending => match self.wait(buffer.as_deref_mut()).await? {
                    Some(ready) => ready,
                    None => continue,
                },
            };
            match frame {
                None if self.rules.end == EndDetection::EndStreamFlag && !self.body.is_end_stream() => {
                    return Err(self.incomplete());
                }
                None => self.ended = true,
                Some(Err(_)) => return Err(self.incomplete()),
                Some(Ok(frame)) => {
                    // Trailers are ignored.
                    let Ok(data) = frame.into_data() else { continue };
                    self.received += data.len() as u64;
                    if self.received > FILE_BYTES_MAX {
                        return Err(BodyError::TooLarge);
                    }
                    self.pace.record(data.len(), Duration::ZERO);
                    if let Some(buffer) = buffer.as_deref_mut() {
                        buffer.set_lagging(self.pace.speed() == Speed::Slow);
                    }
                    if !data.is_empty() {
                        return Ok(Some(data));
                    }
                }
            }
        }
        self.end()
    }

    /// Waits for the client. Returns `None` if nothing arrived but the body is still within its rate limit.
    async fn wait(
        &mut self,
        mut buffer: Option<&mut ChunkBuffer>,
    ) -> Result<Option<NextFrame<B>>, BodyError> {
        let started = self.clock.monotonic();
        let pacing_delay = Admission::current().pacing_delay();
        let time_left = self.floor.time_left() + pacing_delay;
        if let Some(buffer) = buffer.as_deref_mut() {
            buffer.mark_idle();
        }
        let reclaim_request = async {
            match buffer.as_deref() {
                Some(buffer) => buffer.reclaim_request().await,
                None => std::future::pending().await,
            }
        };
        let stopping = async {
            self.rules.stopping.cancelled().await;
            tokio::time::sleep(self.rules.shutdown_stall_timeout).await;
        };
        let (mut next_frame, mut reclaim, mut in_time) = (None, None, true);
        tokio::select! {
            next = tokio::time::timeout(time_left, self.body.frame()) => match next {
                Ok(next) => next_frame = Some(next),
                Err(_) => in_time = false,
            },
            request = reclaim_request => reclaim = Some(request),
            () = stopping => return Err(BodyError::Stopping),
        }
        let bytes = match &next_frame {
            Some(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let mut waited = self.clock.monotonic().saturating_sub(started);
        if !in_time {
            // Trust the timeout, even if the injected clock disagrees.
            waited = waited.max(time_left);
        }
        self.pace.record(0, waited);
        // The tenant's bandwidth limit is not the client's fault.
        let waited = waited.saturating_sub(pacing_delay);
        let is_slow = self.pressure.record(bytes, waited);
        if let Some(buffer) = buffer {
            let outcome = match reclaim {
                Some(Reclaim::Evicted) => Err(BufferError::Evicted),
                // Time spent spilling does not count against the client.
                Some(Reclaim::Spill) => buffer.spill().await,
                None => buffer.mark_active(is_slow).map_err(|_| BufferError::Evicted),
            };
            // A client that was held back must not be told that it was too slow.
            let is_paced = |cause| cause == BufferError::Evicted && !pacing_delay.is_zero();
            outcome.map_err(|cause| {
                if is_paced(cause) { BodyError::OutOfMemory } else { self.buffer_error(cause) }
            })?;
        }
        self.floor.record(bytes, waited).map_err(|_| self.buffer_error(BufferError::Evicted))?;
        Ok(next_frame)
    }

    /// Converts the loss of a buffer into the client's error.
    pub(crate) fn buffer_error(&self, cause: BufferError) -> BodyError {
        match cause {
            BufferError::Evicted => BodyError::TooSlow(self.rules.rate.bytes_per_s_min),
            BufferError::OutOfMemory => BodyError::OutOfMemory,
            BufferError::SpillLost => BodyError::SpillLost,
        }
    }

    fn end(&self) -> Result<Option<Bytes>, BodyError> {
        match self.declared_length {
            Some(declared_length) if declared_length != self.received => Err(self.incomplete()),
            _ => Ok(None),
        }
    }

    fn incomplete(&self) -> BodyError {
        if Admission::current().is_suspended() {
            return BodyError::Suspended;
        }
        let length_suffix = self.declared_length.map(|length| format!(" of {length}")).unwrap_or_default();
        BodyError::Incomplete { received: self.received, length_suffix }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use hay_common::clock::ManualClock;
    use http_body_util::StreamBody;
    use std::sync::Arc;

    type Step = Result<Frame<Bytes>, &'static str>;

    /// Builds a body from (pause, step) pairs.
    pub(crate) fn scripted(
        steps: Vec<(Duration, Step)>,
        clock: Arc<ManualClock>,
    ) -> impl Body<Data = Bytes, Error = &'static str> + Unpin {
        let stream = futures::stream::unfold(steps.into_iter(), move |mut steps| {
            let clock = clock.clone();
            async move {
                let (pause, step) = steps.next()?;
                if !pause.is_zero() {
                    tokio::task::yield_now().await;
                    clock.advance(pause);
                }
                Some((step, steps))
            }
        });
        StreamBody::new(Box::pin(stream))
    }

    pub(crate) fn data(bytes: &[u8]) -> Step {
        Ok(Frame::data(Bytes::copy_from_slice(bytes)))
    }

    pub(crate) const LIMITS: RateLimits =
        RateLimits { bytes_per_s_min: 4096, window: Duration::from_secs(30) };

    pub(crate) fn rules() -> BodyRules {
        let stopping = CancellationToken::new();
        let shutdown_stall_timeout = Duration::from_millis(20);
        BodyRules {
            rate: LIMITS,
            pressure: LIMITS,
            end: EndDetection::Framing,
            stopping,
            shutdown_stall_timeout,
        }
    }

    async fn read_all(
        steps: Vec<(Duration, Step)>,
        declared_length: Option<u64>,
    ) -> Result<Vec<u8>, BodyError> {
        let clock = ManualClock::at(0);
        let mut reader = BodyReader::new(scripted(steps, clock.clone()), declared_length, rules(), clock);
        let mut all = Vec::new();
        while let Some(bytes) = reader.next(None).await? {
            all.extend_from_slice(&bytes);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn complete_body_is_read() {
        let second = Duration::from_secs(1);
        let steps = || vec![(second, data(b"ab")), (second, data(b"")), (second, data(b"c"))];
        assert_eq!(read_all(steps(), None).await.unwrap(), b"abc");
        assert_eq!(read_all(steps(), Some(3)).await.unwrap(), b"abc");
    }

    #[tokio::test]
    async fn truncated_body_is_an_error() {
        let truncated = || vec![(Duration::ZERO, data(b"ab"))];
        let error = read_all(truncated(), Some(3)).await.unwrap_err();
        assert_eq!(error, BodyError::Incomplete { received: 2, length_suffix: " of 3".into() });
        let mut broken = truncated();
        broken.push((Duration::ZERO, Err("reset")));
        assert!(matches!(read_all(broken, None).await, Err(BodyError::Incomplete { received: 2, .. })));
        assert!(
            matches!(read_all(truncated(), Some(1)).await, Err(BodyError::Incomplete { .. })),
            "longer than declared"
        );
    }

    #[tokio::test]
    async fn slow_body_is_rejected() {
        let steps = (0..100).map(|_| (Duration::from_secs(1), data(&[0; 100]))).collect();
        assert_eq!(read_all(steps, None).await, Err(BodyError::TooSlow(4096)));
        let stalled = vec![(Duration::ZERO, data(b"ab")), (Duration::from_secs(3600), data(b"c"))];
        assert_eq!(read_all(stalled, None).await, Err(BodyError::TooSlow(4096)));
        let steady = (0..100).map(|_| (Duration::from_secs(1), data(&[0; 4096]))).collect();
        assert_eq!(read_all(steady, None).await.unwrap().len(), 409_600);
    }

    #[tokio::test]
    async fn silent_body_times_out() {
        let limits = RateLimits { bytes_per_s_min: 4096, window: Duration::from_millis(20) };
        let body = StreamBody::new(futures::stream::pending::<Step>());
        let mut reader =
            BodyReader::new(body, None, BodyRules { rate: limits, ..rules() }, ManualClock::at(0));
        assert_eq!(reader.next(None).await, Err(BodyError::TooSlow(4096)));
    }

    #[tokio::test]
    async fn single_frame_body_is_finished() {
        let clock = ManualClock::at(0);
        let body = http_body_util::Full::<Bytes>::new(Bytes::from_static(b"abc"));
        let mut reader = BodyReader::new(body, Some(3), rules(), clock);
        assert!(!reader.is_finished());
        reader.next(None).await.unwrap().unwrap();
        assert!(reader.is_finished());
    }

    #[tokio::test]
    async fn http2_body_needs_end_stream() {
        let http2_rules = || BodyRules { end: EndDetection::EndStreamFlag, ..rules() };
        for declared_length in [None, Some(3)] {
            let clock = ManualClock::at(0);
            let reset = scripted(vec![(Duration::ZERO, data(b"abc"))], clock.clone());
            let mut reader = BodyReader::new(reset, declared_length, http2_rules(), clock.clone());
            reader.next(None).await.unwrap().unwrap();
            assert!(matches!(reader.next(None).await, Err(BodyError::Incomplete { received: 3, .. })));
            let whole = http_body_util::Full::<Bytes>::new(Bytes::from_static(b"abc"));
            let mut reader = BodyReader::new(whole, declared_length, http2_rules(), clock);
            reader.next(None).await.unwrap().unwrap();
            assert_eq!(reader.next(None).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn stalled_body_does_not_delay_shutdown() {
        let body = StreamBody::new(futures::stream::pending::<Step>());
        let mut reader = BodyReader::new(body, None, rules(), ManualClock::at(0));
        reader.rules.stopping.cancel();
        assert_eq!(reader.next(None).await, Err(BodyError::Stopping));
    }
}
