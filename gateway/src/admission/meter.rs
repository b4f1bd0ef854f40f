//! Passes on the data of a request or response body at the tenant's rate, and ends it if the tenant is
//! suspended. Bytes are counted as they flow, so neither a large transfer nor a missing length escapes a limit.
//!
//! Time spent waiting for a limit does not count when the gateway checks whether a body arrives too slowly.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hay_rpc::{Phase, PhaseGuard};
use http_body::{Frame, SizeHint};
use tokio::time::Sleep;

use super::accounts::Direction;
use super::request::Admission;

/// The tenant was suspended during the transfer.
#[derive(Debug, thiserror::Error)]
#[error("the tenant was suspended during the transfer; ask a cluster administrator to resume it")]
pub(crate) struct Suspended;

type NextFrame<E> = Poll<Option<Result<Frame<Bytes>, E>>>;

pub(crate) struct Meter {
    admission: Arc<Admission>,
    direction: Direction,
    /// Data that has been taken from the body, and not passed on yet.
    held: Bytes,
    /// The size of the next slice of `held`, and its delay.
    scheduled: Option<(usize, Pin<Box<Sleep>>)>,
    /// Set while the data waits for that delay, or while a request's body waits for the client.
    waiting: Option<PhaseGuard>,
}

impl Meter {
    pub(crate) fn for_request(admission: Arc<Admission>) -> Self {
        Self { admission, direction: Direction::Write, held: Bytes::new(), scheduled: None, waiting: None }
    }

    /// This meter also measures how fast the client reads.
    pub(crate) fn for_response(admission: Arc<Admission>) -> Self {
        Self { direction: Direction::Read, ..Self::for_request(admission) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Adds the data that the meter holds to the size of the body's remainder.
    pub(crate) fn size_hint(&self, rest: &SizeHint) -> SizeHint {
        let (held, mut hint) = (self.held.len() as u64, SizeHint::new());
        hint.set_lower(rest.lower() + held);
        rest.upper().inspect(|upper| hint.set_upper(upper + held));
        hint
    }

    /// Returns the next frame. `poll_body` supplies the body's own frames.
    pub(crate) fn poll_frame<E: From<Suspended>>(
        &mut self,
        cx: &mut Context<'_>,
        poll_body: impl FnOnce(&mut Context<'_>) -> NextFrame<E>,
    ) -> NextFrame<E> {
        let frame = self.poll_paced(cx, poll_body);
        let is_request = self.direction == Direction::Write;
        let phase = if self.scheduled.is_some() {
            Some(Phase::Admission)
        } else {
            is_request.then_some(Phase::Client)
        };
        self.waiting =
            phase.filter(|_| frame.is_pending()).map(|phase| self.admission.stopwatch.enter(phase));
        if is_request && let Poll::Ready(Some(Ok(frame))) = &frame {
            self.admission.notes.lock().count_received(frame.data_ref().map_or(0, Bytes::len));
        }
        frame
    }

    fn poll_paced<E: From<Suspended>>(
        &mut self,
        cx: &mut Context<'_>,
        poll_body: impl FnOnce(&mut Context<'_>) -> NextFrame<E>,
    ) -> NextFrame<E> {
        if self.admission.is_suspended() && self.admission.kind().direction() == Some(self.direction) {
            return Poll::Ready(Some(Err(Suspended.into())));
        }
        if self.held.is_empty() {
            let is_response = self.direction == Direction::Read;
            if is_response {
                self.admission.finish_sending();
            }
            self.held = match ready!(poll_body(cx)).map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            };
            if is_response {
                self.admission.start_sending(self.held.len());
            }
        }
        let bytes = ready!(self.poll_slice(cx));
        Poll::Ready(Some(Ok(Frame::data(self.held.split_to(bytes)))))
    }

    /// Waits for the turn of the next slice, and returns its size.
    fn poll_slice(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        let (bytes, delay) = match &mut self.scheduled {
            Some(scheduled) => scheduled,
            None => match self.admission.schedule_slice(self.direction, self.held.len()) {
                (bytes, delay) if delay.is_zero() => return Poll::Ready(bytes),
                (bytes, delay) => self.scheduled.insert((bytes, Box::pin(tokio::time::sleep(delay)))),
            },
        };
        ready!(delay.as_mut().poll(cx));
        let bytes = *bytes;
        self.scheduled = None;
        Poll::Ready(bytes)
    }
}
