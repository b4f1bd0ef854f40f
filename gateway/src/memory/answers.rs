//! Memory budget for large responses that are built in memory. The connection takes such a body at once,
//! which ends the request even if the client reads nothing. The bytes therefore stay charged until they are
//! written.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KIB;
use http::Method;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::downloads::tied;
use super::gauge::{BufferGauge, Held};
use crate::app::App;
use crate::auth::Authenticated;
use crate::limits::{ANSWERS_BYTES_MAX, DOWNLOAD_PIECE_BYTES};
use crate::portions::{Shared, Taken};
use crate::reply::Reply;

/// A gateway's budget for buffered responses.
pub(crate) struct AnswerMemory {
    /// One permit per KiB.
    all: Arc<Semaphore>,
    /// Each caller's share of the budget.
    portions: Shared,
    gauge: BufferGauge,
}

/// The reservation for one response, released on drop.
pub(crate) struct AnswerRoom {
    _room: OwnedSemaphorePermit,
    _portion: Taken,
    _held: Held,
}

impl AnswerMemory {
    pub(crate) fn new(gauge: BufferGauge) -> Self {
        let places = ANSWERS_BYTES_MAX / KIB;
        let all = Arc::new(Semaphore::new(places));
        Self { portions: Shared::of(&all, places), all, gauge }
    }
}

impl App {
    /// Reserves memory for a response of `bytes`. Returns `None` if the response is short, or reports a
    /// change that has already taken effect and so cannot be rejected.
    ///
    /// # Errors
    /// Returns `overloaded` if too many responses are unread, in total or by this caller. See also
    /// [`App::places`].
    pub(crate) async fn room_for_answer(
        &self,
        caller: &Authenticated,
        (method, bytes): (&Method, usize),
    ) -> Result<Option<AnswerRoom>, Failure> {
        if bytes <= DOWNLOAD_PIECE_BYTES || !method.is_safe() {
            return Ok(None);
        }
        let places = bytes.div_ceil(KIB).min(ANSWERS_BYTES_MAX / KIB);
        let portion = self.places(&self.answers.portions, caller, places).await?;
        let room = Arc::clone(&self.answers.all).try_acquire_many_owned(places as u32);
        let full =
            |_| Failure::new(ErrorCode::Overloaded, "too many answers wait for their clients: try again");
        Ok(Some(AnswerRoom {
            _room: room.map_err(full)?,
            _portion: portion,
            _held: self.answers.gauge.hold(bytes),
        }))
    }

    /// Attaches a reservation to the body of a fully buffered response.
    ///
    /// # Errors
    /// See [`App::room_for_answer`].
    pub(crate) async fn count_answer(
        &self,
        caller: &Authenticated,
        method: &Method,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        let Some(bytes) = reply.body_mut().all_bytes() else { return Ok(()) };
        if let Some(room) = self.room_for_answer(caller, (method, bytes.len())).await? {
            *bytes = tied(std::mem::take(bytes), room);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue, StatusCode};
    use http_body_util::BodyExt;

    use super::*;
    use crate::reply;

    async fn caller(app: &App, token: &'static str) -> Authenticated {
        let token = HeaderValue::from_static(token);
        app.authenticate(&HeaderMap::from_iter([(http::header::AUTHORIZATION, token)])).await.unwrap()
    }

    #[tokio::test]
    async fn answers_that_nobody_takes_are_bounded_and_leave_room_to_others() {
        let app = crate::faults::app_alone();
        let (idle, busy) = (caller(&app, "Bearer t").await, caller(&app, "Bearer other").await);
        let page = "x".repeat(3 << 20);
        // Take the whole body and drop the request, as a connection does.
        let answer = async |method: Method, caller: &Authenticated| -> Result<Bytes, Failure> {
            let mut reply = reply::json(StatusCode::OK, &page);
            app.count_answer(caller, &method, &mut reply).await?;
            Ok(reply.into_body().frame().await.unwrap().unwrap().into_data().unwrap())
        };
        let mut waiting = Vec::new();
        let refused = loop {
            match answer(Method::GET, &idle).await {
                Ok(bytes) => waiting.push(bytes),
                Err(refused) => break refused,
            }
        };
        assert_eq!(refused.code, ErrorCode::Overloaded);
        assert!(waiting.len() * page.len() <= ANSWERS_BYTES_MAX && waiting.len() > 8, "{}", waiting.len());
        assert!(app.buffers.held() >= (waiting.len() * page.len()) as u64);
        app.callers.note(busy.token_hash(), hay_common::ids::TenantId::from_random(7));
        assert!(answer(Method::GET, &busy).await.is_ok(), "another tenant is answered");
        assert!(answer(Method::POST, &idle).await.is_ok(), "it was done");
        waiting.pop();
        assert!(answer(Method::GET, &idle).await.is_ok(), "one was taken");
        drop(waiting);
        assert_eq!(app.buffers.held(), 0);
    }
}
