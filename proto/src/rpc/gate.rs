//! Checks a remote caller's credential before any of its message is read or buffered. [`Guard`], the
//! middleware that checks each call, runs too late for that, because tonic reads the whole message into
//! memory before it calls a handler.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::Either;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use super::multiplex::{self, Dispatcher};
use super::tls::CertifiedRoles;
use super::{Guard, Peer};

/// The multiplexing method, which every service has and the gate handles itself
/// (`haystore/v1/multiplex.proto`).
const MULTIPLEX_PATH: &str = "/Carry";

/// Request extension that holds the authenticated caller.
#[derive(Debug, Clone, Copy)]
pub(super) struct Verified(pub(super) Peer);

/// Wraps a service so that only authenticated callers reach it, by plain or multiplexed calls.
#[derive(Clone)]
pub struct Gate<S> {
    service: S,
    guard: Arc<Guard>,
    dispatcher: Dispatcher,
}

impl<S> Gate<S> {
    /// Wraps `service`. `guard` verifies credentials, and `dispatcher` dispatches multiplexed calls.
    pub(super) fn new(service: S, guard: Arc<Guard>, dispatcher: Dispatcher) -> Self {
        Self { service, guard, dispatcher }
    }
}

impl<S> Service<Request<Body>> for Gate<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let certified = request.extensions().get::<Option<CertifiedRoles>>().copied().flatten();
        let response = match self.guard.verify(request.headers(), certified) {
            Ok((_, credential)) if request.uri().path().ends_with(MULTIPLEX_PATH) => {
                multiplex::serve(request.into_body(), credential, self.guard.clone(), self.dispatcher.clone())
            }
            Ok((peer, _)) => {
                request.extensions_mut().insert(Verified(peer));
                return Either::Left(self.service.call(request));
            }
            Err(status) => status.into_http(),
        };
        Either::Right(ready(Ok(response)))
    }
}

impl<S: NamedService> NamedService for Gate<S> {
    const NAME: &'static str = S::NAME;
}
