//! Reads a request body while enforcing a minimum rate.
//!
//! A write is committed only after [`BodyReader::next`] has returned `None`, so a body that was cut short must end
//! in an error. While the reader waits for the client, other uploads can reclaim the memory of its buffer.

mod error;
#[cfg(test)]
pub(crate) mod tests;

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::limits::FILE_BYTES_MAX;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use tokio_util::sync::CancellationToken;

pub(crate) use self::error::BodyError;
use crate::admission::Admission;
use crate::admission::pace::{ClientPace, Speed};
use crate::limits::UPLOAD_FAST_BYTES_PER_S;
use crate::memory::buffer::{BufferError, ChunkBuffer};
use crate::memory::rate::{PressureFloor, RateFloor, RateLimits};
use crate::memory::uploads::Reclaim;

/// How long a body may stall during shutdown.
pub(crate) const SHUTDOWN_STALL_TIMEOUT: Duration = Duration::from_secs(2);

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

/// What the connection delivers next.
enum Delivery {
    Data(Bytes),
    Trailers,
    End,
    /// The connection closed or violated HTTP.
    Broken,
}

impl Delivery {
    fn of<E>(next_frame: Option<Result<Frame<Bytes>, E>>) -> Self {
        match next_frame {
            Some(Ok(frame)) => frame.into_data().map_or(Self::Trailers, Self::Data),
            Some(Err(_)) => Self::Broken,
            None => Self::End,
        }
    }
}

/// What ends a wait for the client.
enum Wakeup {
    Delivered(Delivery),
    TimedOut,
    /// Other uploads need the buffer's memory.
    Reclaimed(Reclaim),
}

/// A request body with its progress and rate accounting.
pub(crate) struct BodyReader<B> {
    body: B,
    /// Below this rate, the request fails.
    floor: RateFloor,
    /// Below this rate, the buffer counts as slow when other uploads need memory.
    pressure: PressureFloor,
    /// Whether the client is fast enough to fill a chunk soon.
    pace: ClientPace,
    rules: BodyRules,
    clock: SharedClock,
    declared_length: Option<u64>,
    received: u64,
    has_ended: bool,
}

impl<B> BodyReader<B>
where
    B: Body<Data = Bytes> + Unpin,
{
    /// `declared_length` is the `Content-Length`, if any.
    pub(crate) fn new(body: B, declared_length: Option<u64>, rules: BodyRules, clock: SharedClock) -> Self {
        Self {
            body,
            floor: RateFloor::new(rules.rate),
            pressure: PressureFloor::new(rules.pressure),
            pace: ClientPace::new(UPLOAD_FAST_BYTES_PER_S),
            rules,
            clock,
            declared_length,
            received: 0,
            has_ended: false,
        }
    }

    /// Bytes remaining, if the length is known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        self.declared_length.map(|length| length.saturating_sub(self.received))
    }

    /// Whether the body is known to be complete.
    pub(crate) fn is_finished(&self) -> bool {
        self.body.is_end_stream() && self.matches_declared_length()
    }

    fn matches_declared_length(&self) -> bool {
        self.declared_length.is_none_or(|length| length == self.received)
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
        while !self.has_ended {
            let polled = futures::poll!(self.body.frame()).map(Delivery::of);
            let delivery = match polled {
                Poll::Ready(delivery) => {
                    // The buffer is still marked idle if the data arrived during a spill.
                    if let Some(buffer) = buffer.as_deref_mut() {
                        let is_slow = self.pressure.is_exhausted();
                        buffer.mark_active(is_slow).map_err(|_| self.too_slow())?;
                    }
                    delivery
                }
                Poll::Pending => match self.wait(buffer.as_deref_mut()).await? {
                    Some(delivery) => delivery,
                    None => continue,
                },
            };
            match delivery {
                Delivery::Data(data) => {
                    self.count_received(data.len(), buffer.as_deref_mut())?;
                    if !data.is_empty() {
                        return Ok(Some(data));
                    }
                }
                Delivery::Trailers => {}
                Delivery::End if self.lacks_end_stream_flag() => return Err(self.incomplete()),
                Delivery::End => self.has_ended = true,
                Delivery::Broken => return Err(self.incomplete()),
            }
        }
        if self.matches_declared_length() { Ok(None) } else { Err(self.incomplete()) }
    }

    fn lacks_end_stream_flag(&self) -> bool {
        self.rules.end == EndDetection::EndStreamFlag && !self.body.is_end_stream()
    }

    fn count_received(&mut self, bytes: usize, buffer: Option<&mut ChunkBuffer>) -> Result<(), BodyError> {
        self.received += bytes as u64;
        if self.received > FILE_BYTES_MAX {
            return Err(BodyError::TooLarge);
        }
        // `wait` has recorded the time.
        self.pace.record(bytes, Duration::ZERO);
        if let Some(buffer) = buffer {
            buffer.set_lagging(self.pace.speed() == Speed::Slow);
        }
        Ok(())
    }

    /// Waits for the client, and counts that time against the minimum rates. Returns `None` if nothing arrived,
    /// but the body is not yet too slow.
    async fn wait(&mut self, mut buffer: Option<&mut ChunkBuffer>) -> Result<Option<Delivery>, BodyError> {
        let started_at = self.clock.monotonic();
        // The tenant's bandwidth limit holds the data back for this long, which is not the client's fault.
        let pacing_delay = Admission::current().pacing_delay();
        let timeout = self.floor.time_left() + pacing_delay;
        if let Some(buffer) = buffer.as_deref_mut() {
            buffer.mark_idle();
        }
        let wakeup = self.next_wakeup(timeout, buffer.as_deref()).await?;

        // This is measured before a spill, whose time does not count against the client.
        let elapsed = self.clock.monotonic().saturating_sub(started_at);
        let (bytes, waited) = match &wakeup {
            Wakeup::Delivered(Delivery::Data(data)) => (data.len(), elapsed),
            Wakeup::Delivered(_) | Wakeup::Reclaimed(_) => (0, elapsed),
            // Trust the timeout, even if the injected clock disagrees.
            Wakeup::TimedOut => (0, elapsed.max(timeout)),
        };
        // `count_received` records the bytes.
        self.pace.record(0, waited);
        let client_delay = waited.saturating_sub(pacing_delay);
        let is_slow = self.pressure.record(bytes, client_delay);
        if let Some(buffer) = buffer {
            let kept = match wakeup {
                Wakeup::Reclaimed(Reclaim::Evicted) => Err(BufferError::Evicted),
                Wakeup::Reclaimed(Reclaim::Spill) => buffer.spill().await,
                Wakeup::Delivered(_) | Wakeup::TimedOut => {
                    buffer.mark_active(is_slow).map_err(|_| BufferError::Evicted)
                }
            };
            match kept {
                Ok(()) => {}
                // A client that was held back must not be told that it was too slow.
                Err(BufferError::Evicted) if !pacing_delay.is_zero() => return Err(BodyError::OutOfMemory),
                Err(cause) => return Err(self.buffer_error(cause)),
            }
        }
        self.floor.record(bytes, client_delay).map_err(|_| self.too_slow())?;
        match wakeup {
            Wakeup::Delivered(delivery) => Ok(Some(delivery)),
            Wakeup::TimedOut | Wakeup::Reclaimed(_) => Ok(None),
        }
    }

    /// Fails if the body stalls during a shutdown.
    async fn next_wakeup(
        &mut self,
        timeout: Duration,
        buffer: Option<&ChunkBuffer>,
    ) -> Result<Wakeup, BodyError> {
        let reclaim_request = async {
            match buffer {
                Some(buffer) => buffer.reclaim_request().await,
                None => std::future::pending().await,
            }
        };
        let stalled_in_shutdown = async {
            self.rules.stopping.cancelled().await;
            tokio::time::sleep(self.rules.shutdown_stall_timeout).await;
        };
        tokio::select! {
            timed = tokio::time::timeout(timeout, self.body.frame()) => match timed {
                Ok(next_frame) => Ok(Wakeup::Delivered(Delivery::of(next_frame))),
                Err(_) => Ok(Wakeup::TimedOut),
            },
            reclaim = reclaim_request => Ok(Wakeup::Reclaimed(reclaim)),
            () = stalled_in_shutdown => Err(BodyError::Stopping),
        }
    }

    /// Converts the loss of a buffer into the client's error.
    pub(crate) fn buffer_error(&self, cause: BufferError) -> BodyError {
        match cause {
            BufferError::Evicted => self.too_slow(),
            BufferError::OutOfMemory => BodyError::OutOfMemory,
            BufferError::SpillLost => BodyError::SpillLost,
        }
    }

    fn too_slow(&self) -> BodyError {
        BodyError::TooSlow(self.rules.rate.bytes_per_s_min)
    }

    /// The error for a body that has not arrived whole.
    fn incomplete(&self) -> BodyError {
        // The suspension of a tenant cuts off its transfers.
        if Admission::current().is_suspended() {
            return BodyError::Suspended;
        }
        BodyError::Incomplete { received: self.received, declared_length: self.declared_length }
    }
}
