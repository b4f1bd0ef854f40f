//! The gRPC client side: connections to the other members, authenticated with this process's role.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hay_rpc::transport::{AddressError, Channels};
use hay_rpc::{Credentials, DynRaft, Role, in_process, remote_raft, set_timeout};
use parking_lot::Mutex;
use tonic::{Request, Status};

use super::convert::{decode_ack, decode_error, encode_envelope, encode_part};
use crate::limits::{RAFT_MEMBERS_MAX, RAFT_REDIAL_AFTER};
use crate::transport::{Acks, CallKind, Envelope, Parts, Transport, TransportError};

/// Sends a group's messages over gRPC. Connections are opened on first use and reused. A connection on which
/// calls keep failing is replaced: TCP can take minutes to notice that the peer is back, and a stale DNS record
/// can have led to another process.
pub struct GrpcTransport {
    credentials: Credentials,
    /// The role of the members.
    role: Role,
    /// Replaces the connections that `credentials` would open.
    dial: Option<Dial>,
    peers: Arc<Peers>,
}

/// Creates channels to an address. They connect on first use.
pub type Dial = fn(&str) -> Result<Channels, AddressError>;

#[derive(Default)]
struct Peers(Mutex<HashMap<Target, Connection>>);

/// A member's address, and which of the connections to it.
type Target = (String, Lane);

/// A lost segment blocks everything behind it, so each kind of probe has a connection of its own.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Lane {
    Raft,
    Probes,
    LargeProbes,
}

impl Lane {
    const COUNT: usize = 3;

    fn of(kind: CallKind) -> Self {
        match kind {
            CallKind::Probe => Self::Probes,
            CallKind::LargeProbe => Self::LargeProbes,
            _ => Self::Raft,
        }
    }
}

struct Connection {
    service: DynRaft,
    /// Number of consecutive calls that failed.
    failures: u32,
}

impl GrpcTransport {
    /// Creates a transport that signs its calls with `credentials`, which must be those of the groups' role.
    pub fn shared(credentials: Credentials) -> Arc<dyn Transport> {
        let role = credentials.role();
        Self::to_role(credentials, role)
    }

    /// Creates a transport for a client of the members with `role`.
    pub fn to_role(credentials: Credentials, role: Role) -> Arc<dyn Transport> {
        Arc::new(Self { credentials, role, dial: None, peers: Arc::default() })
    }

    /// Like `shared`, but creates its connections with `dial`.
    pub fn with_dialer(credentials: Credentials, dial: Dial) -> Arc<dyn Transport> {
        Arc::new(Self { role: credentials.role(), credentials, dial: Some(dial), peers: Arc::default() })
    }

    fn service(&self, target: &Target) -> Result<DynRaft, TransportError> {
        let mut peers = self.peers.0.lock();
        if let Some(known) = peers.get(target) {
            return Ok(known.service.clone());
        }
        let (address, _) = target;
        let channels = match self.dial {
            Some(dial) => dial(address),
            None => self.credentials.channels(address, self.role),
        };
        let channels = channels.map_err(|e| TransportError::Unreachable(e.to_string()))?;
        // Bound the map, so that connections to former members do not accumulate.
        if peers.len() >= 4 * Lane::COUNT * RAFT_MEMBERS_MAX {
            peers.clear();
        }
        let service = remote_raft(channels, self.credentials.clone());
        peers.insert(target.clone(), Connection { service: service.clone(), failures: 0 });
        Ok(service)
    }
}

/// Drop guard that counts a call as failed unless `succeeded` is set. It is needed because openraft drops
/// calls that take too long.
struct CallGuard {
    peers: Arc<Peers>,
    target: Target,
    succeeded: bool,
}

impl CallGuard {
    fn record(&mut self, response: &Result<Bytes, TransportError>) {
        self.succeeded = response.is_ok();
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let mut peers = self.peers.0.lock();
        let Some(connection) = peers.get_mut(&self.target) else { return };
        connection.failures = if self.succeeded { 0 } else { connection.failures + 1 };
        if connection.failures >= RAFT_REDIAL_AFTER {
            peers.remove(&self.target);
        }
    }
}

impl Transport for GrpcTransport {
    fn call(
        &self,
        address: &str,
        kind: CallKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let target = (address.to_owned(), Lane::of(kind));
        let service = match self.service(&target) {
            Ok(service) => service,
            Err(error) => return std::future::ready(Err(error)).boxed(),
        };
        let mut guard = CallGuard { peers: self.peers.clone(), target, succeeded: false };
        async move {
            let mut request = Request::new(encode_envelope(envelope));
            set_timeout(&mut request, timeout);
            let response = match kind {
                CallKind::Append => service.append_entries(request).await,
                CallKind::Vote => service.request_vote(request).await,
                CallKind::PreVote => service.pre_vote(request).await,
                CallKind::TakeOver => service.take_over(request).await,
                CallKind::Describe => service.describe(request).await,
                CallKind::Promise => service.promise(request).await,
                CallKind::Join => service.join(request).await,
                CallKind::Rejoin => service.rejoin(request).await,
                CallKind::Scrub => service.scrub(request).await,
                CallKind::Probe | CallKind::LargeProbe => service.probe(request).await,
                CallKind::ReadIndex => service.read_index(request).await,
                CallKind::Note => service.note(request).await,
            };
            let response =
                response.map(|response| response.into_inner().body).map_err(|status| decode_error(&status));
            guard.record(&response);
            response
        }
        .boxed()
    }

    fn snapshot(&self, address: &str, parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        let service = match self.service(&(address.to_owned(), Lane::Raft)) {
            Ok(service) => service,
            Err(error) => return std::future::ready(Err(error)).boxed(),
        };
        async move {
            let parts =
                parts.map(|part| part.map(encode_part).map_err(|e| Status::unavailable(e.to_string())));
            let acks = service.install_snapshot(Request::new(in_process(parts))).await;
            let acks = acks.map_err(|status| decode_error(&status))?.into_inner();
            Ok(acks.map(|ack| ack.map(decode_ack).map_err(|status| decode_error(&status))).boxed())
        }
        .boxed()
    }
}
