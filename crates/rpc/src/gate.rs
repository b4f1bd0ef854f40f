//! Checks a remote caller's credential before any of its message is read or buffered. [`Guard`], the
//! middleware that checks each call, runs too late for that, because tonic reads the whole message into
//! memory before it calls a handler.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use super::multiplex::{self, Dispatcher};
use super::tls::CertifiedRoles;
use super::{DynVolume, Guard, Peer, appends, reads};

/// The multiplexing method, which every service has and the gate handles itself
/// (`haystore/v1/multiplex.proto`).
const MULTIPLEX_PATH: &str = "/Carry";

/// Request extension that holds the authenticated caller.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Verified(pub(super) Peer);

/// Wraps a service so that only authenticated callers reach it, by plain or multiplexed calls.
#[derive(Clone)]
pub struct Gate<S> {
    service: S,
    guard: Arc<Guard>,
    dispatcher: Dispatcher,
    /// The service itself, if it is a volume server. Its streams of data bypass tonic.
    volume: Option<DynVolume>,
}

impl<S> Gate<S> {
    /// Wraps `service`. `guard` verifies credentials, and `dispatcher` dispatches multiplexed calls.
    pub(crate) fn new(
        service: S,
        guard: Arc<Guard>,
        dispatcher: Dispatcher,
        volume: Option<DynVolume>,
    ) -> Self {
        Self { service, guard, dispatcher, volume }
    }
}

impl<S> Service<Request<Body>> for Gate<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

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
                return match (&self.volume, request.uri().path()) {
                    (Some(volume), reads::READ_PATH) => {
                        Either::Right(reads::serve(volume.clone(), request).map(Ok).boxed())
                    }
                    (Some(volume), appends::APPEND_PATH | appends::REPLICATE_PATH) => {
                        Either::Right(appends::serve(volume.clone(), request).map(Ok).boxed())
                    }
                    _ => Either::Left(self.service.call(request)),
                };
            }
            Err(status) => status.into_http(),
        };
        Either::Right(ready(Ok(response)).boxed())
    }
}

impl<S: NamedService> NamedService for Gate<S> {
    const NAME: &'static str = S::NAME;
}
