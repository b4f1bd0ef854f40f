//! Test fixture: a guarded service that can be called through any binding and as any caller.

use std::future::Future;
use std::sync::Arc;

use hay_common::clock::ManualClock;
use hay_common::ids::ClusterId;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::control::node;
use crate::credential::ClusterKey;
use crate::sign::CREDENTIAL_KEY;
use crate::{ClientLayer, Credentials, Guard, Layer, Payload, Peer, Role, Rpc, use_own_stream};

pub const NOW_MS: u64 = 1_800_000_000_000;

/// How calls reach the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Binding {
    /// In process.
    Direct,
    /// Over loopback TCP, with small calls multiplexed.
    Wire,
    /// Over loopback TCP with a stream for each call, as large calls have.
    OwnStreams,
}

pub const BINDINGS: [Binding; 3] = [Binding::Direct, Binding::Wire, Binding::OwnStreams];

/// The identity that a client presents.
#[derive(Clone)]
pub enum Caller {
    /// A cluster member with this role.
    Role(Role),
    /// No credential.
    Anonymous,
    /// These raw bytes as the credential.
    Token(Vec<u8>),
}

/// The key and clock shared by one service's checks.
pub struct Cluster {
    pub key: Arc<ClusterKey>,
    pub clock: Arc<ManualClock>,
}

impl Cluster {
    pub fn new() -> Self {
        let key = ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap();
        Self { key: Arc::new(key), clock: ManualClock::at(NOW_MS) }
    }

    pub fn guard(&self, calls_max: usize) -> Arc<Guard> {
        Arc::new(Guard::new(&self.key, self.clock.clone()).with_calls_max(calls_max))
    }

    pub fn peer(role: Role) -> Peer {
        Peer { role, node: node(role as u128 + 1) }
    }

    pub fn sign(&self, binding: Binding, role: Role) -> ClientLayer {
        let peer = Self::peer(role);
        match binding {
            Binding::Direct => ClientLayer::in_process(peer),
            Binding::Wire | Binding::OwnStreams => {
                ClientLayer::remote(Credentials::new(self.key.clone(), peer, self.clock.clone()))
            }
        }
    }
}

/// A client layer that sends arbitrary bytes as its credential.
pub struct WithToken(pub Vec<u8>);

impl Layer for WithToken {
    async fn around<Q, R, F, Fut>(
        &self,
        _: Rpc,
        mut request: Request<Q>,
        next: F,
    ) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        request.metadata_mut().insert_bin(CREDENTIAL_KEY, MetadataValue::from_bytes(&self.0));
        next(request).await
    }
}

/// A client layer that decides whether small calls share a stream.
pub struct Streams {
    pub is_multiplexed: bool,
}

impl Layer for Streams {
    async fn around<Q, R, F, Fut>(
        &self,
        _: Rpc,
        mut request: Request<Q>,
        next: F,
    ) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        if !self.is_multiplexed {
            use_own_stream(&mut request);
        }
        next(request).await
    }
}

/// A listener on a free port, and its address.
pub async fn listen() -> (TcpListenerStream, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (TcpListenerStream::new(listener), address)
}

/// Defines the test fixture of one service.
macro_rules! fixture {
    ($fixture:ident, $core:ty, $dyn:ty, $remote:ident, $serve:ident) => {
        pub struct $fixture {
            pub core: std::sync::Arc<$core>,
            pub cluster: $crate::conformance::fixture::Cluster,
            pub binding: $crate::conformance::fixture::Binding,
            base: $dyn,
            _server: Option<$crate::conformance::fixture::AbortOnDrop>,
        }

        impl $fixture {
            pub async fn new(binding: $crate::conformance::fixture::Binding, calls_max: usize) -> Self {
                use $crate::conformance::fixture::{Binding, Cluster, listen};
                let cluster = Cluster::new();
                let core = std::sync::Arc::new(<$core>::default());
                let guard = cluster.guard(calls_max);
                let (base, server): ($dyn, _) = match binding {
                    Binding::Direct => {
                        (std::sync::Arc::new($crate::Layered { inner: core.clone(), layer: guard }), None)
                    }
                    Binding::Wire | Binding::OwnStreams => {
                        let (incoming, address) = listen().await;
                        let service = $crate::$serve(core.clone(), guard);
                        let router = $crate::transport::server().add_service(service);
                        let task =
                            tokio::spawn(async move { router.serve_with_incoming(incoming).await.unwrap() });
                        let channels = $crate::transport::Channels::lazy(&address).unwrap();
                        let remote = $crate::$remote::new(channels.small, channels.bulk);
                        let layer = $crate::conformance::fixture::Streams {
                            is_multiplexed: binding == Binding::Wire,
                        };
                        (
                            std::sync::Arc::new($crate::Layered {
                                inner: std::sync::Arc::new(remote),
                                layer,
                            }),
                            Some($crate::conformance::fixture::AbortOnDrop(task)),
                        )
                    }
                };
                Self { core, cluster, binding, base, _server: server }
            }

            /// Returns a client that calls as `caller`.
            pub fn client(&self, caller: $crate::conformance::fixture::Caller) -> $dyn {
                use $crate::Layered;
                use $crate::conformance::fixture::{Caller, WithToken};
                let inner = self.base.clone();
                match caller {
                    Caller::Role(role) => {
                        std::sync::Arc::new(Layered { inner, layer: self.cluster.sign(self.binding, role) })
                    }
                    Caller::Anonymous => inner,
                    Caller::Token(token) => std::sync::Arc::new(Layered { inner, layer: WithToken(token) }),
                }
            }
        }
    };
}
pub(crate) use fixture;

/// Aborts a server's task when its fixture is dropped.
pub struct AbortOnDrop(pub tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
