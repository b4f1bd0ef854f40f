//! Stands in for the services of a server that cannot start yet, so that its callers fail over at once.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use hay_common::error::{ErrorCode, Failure};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

use super::protocol::Protocol;
use super::tls::CertifiedRoles;
use super::{Guard, to_status};

/// Answers every call with `unavailable`. Only authenticated callers get the reason and the protocol number.
#[derive(Clone)]
pub struct Unavailable {
    pub guard: Arc<Guard>,
    pub reason: Arc<dyn Fn() -> String + Send + Sync>,
}

impl<B> Service<Request<B>> for Unavailable {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let certified = request.extensions().get::<Option<CertifiedRoles>>().copied().flatten();
        let status = match self.guard.verify(request.headers(), certified) {
            Ok(_) => Protocol::OWN.state_in(to_status(Failure::new(ErrorCode::Unavailable, (self.reason)()))),
            Err(status) => status,
        };
        ready(Ok(status.into_http()))
    }
}
