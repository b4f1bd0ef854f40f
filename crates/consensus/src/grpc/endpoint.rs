//! The gRPC server side: one service for all groups in a process.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::v1;
use hay_rpc::v1::raft_server::Raft;
use hay_rpc::{BoxStream, Peer, Role, to_status};
use parking_lot::RwLock;
use tonic::{Request, Response, Status, Streaming};

use super::convert::{decode_envelope, decode_error, decode_part, encode_ack, encode_error};
use crate::group::Group;
use crate::group::newcomer::{NEWCOMERS, Newcomer};
use crate::network::wire::{self, LINEAGE_PREFIX};
use crate::transport::CallKind;

/// Routes incoming Raft calls to the groups of this process. Serve it with `hay_rpc::serve_raft`,
/// which authenticates the callers.
#[derive(Default)]
pub struct RaftEndpoint {
    groups: RwLock<HashMap<String, (Role, Group)>>,
    /// The role that may ask a [`Newcomer`] for its description, and the reply.
    newcomer: Option<(Role, Bytes)>,
}

impl RaftEndpoint {
    /// Creates an endpoint with no groups.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Creates an endpoint that only describes `newcomer` to peers with `role`.
    pub fn of_newcomer(role: Role, newcomer: &Newcomer) -> Arc<Self> {
        Arc::new(Self { groups: RwLock::default(), newcomer: Some((role, newcomer.describe())) })
    }

    /// Registers `group` under its name. Only peers with `role` may send it messages.
    pub fn add(&self, role: Role, group: Group) {
        self.groups.write().insert(group.name().to_owned(), (role, group));
    }

    /// Unregisters the group with this name.
    pub fn remove(&self, name: &str) {
        self.groups.write().remove(name);
    }

    fn group(&self, name: &str, peer: Option<&Peer>) -> Result<Group, Status> {
        let (role, group) = self.groups.read().get(name).cloned().ok_or_else(|| {
            // The server may still be starting, so return a retryable error.
            to_status(Failure::new(
                ErrorCode::Unavailable,
                format!("group {name} has not started on this server yet"),
            ))
        })?;
        match peer {
            Some(peer) if peer.role == role => Ok(group),
            Some(peer) => Err(forbidden(format!(
                "{:?} {} is not allowed to send messages to group {name}",
                peer.role, peer.node
            ))),
            None => Err(forbidden("the caller is not authenticated".to_owned())),
        }
    }

    /// Answers a client of any role. A filer on PostgreSQL has no group.
    fn lineage(&self, name: &str) -> Result<Response<v1::RaftReply>, Status> {
        let lineage =
            self.groups.read().get(name).and_then(|(_, group)| group.inner.receiver.discoveries.lineage());
        let body = wire::encode(&lineage).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(v1::RaftReply { body }))
    }

    async fn call(
        &self,
        kind: CallKind,
        request: Request<v1::RaftEnvelope>,
    ) -> Result<Response<v1::RaftReply>, Status> {
        let peer = request.extensions().get::<Peer>().copied();
        let envelope = decode_envelope(request.into_inner())?;
        if let Some((role, description)) = &self.newcomer
            && kind == CallKind::Describe
            && envelope.group == NEWCOMERS
            && peer.is_some_and(|peer| peer.role == *role)
        {
            return Ok(Response::new(v1::RaftReply { body: description.clone() }));
        }
        if let Some(name) = envelope.group.strip_prefix(LINEAGE_PREFIX)
            && kind == CallKind::Describe
        {
            return self.lineage(name);
        }
        let group = self.group(&envelope.group, peer.as_ref())?;
        let response = group.receive(kind, envelope).await;
        let body = response.map_err(|rejection| to_status(rejection.into()))?;
        Ok(Response::new(v1::RaftReply { body }))
    }
}

#[tonic::async_trait]
impl Raft for RaftEndpoint {
    type InstallSnapshotStream = BoxStream<v1::RaftSnapshotAck>;

    async fn append_entries(
        &self,
        request: Request<v1::RaftEnvelope>,
    ) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Append, request).await
    }

    async fn request_vote(
        &self,
        request: Request<v1::RaftEnvelope>,
    ) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::PreVote, request).await
    }

    async fn take_over(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::TakeOver, request).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::RaftSnapshotPart>>,
    ) -> Result<Response<Self::InstallSnapshotStream>, Status> {
        let peer = request.extensions().get::<Peer>().copied();
        let mut parts = request.into_inner();
        // The first part names the group. It is then passed on with the other parts.
        let first = match parts.message().await? {
            Some(first) => decode_part(first)?,
            None => return Err(to_status(crate::error::Rejection::Malformed.into())),
        };
        let crate::transport::SnapshotPart::Begin(envelope) = &first else {
            return Err(to_status(crate::error::Rejection::Malformed.into()));
        };
        let group = self.group(&envelope.group, peer.as_ref())?;
        let rest = parts.map(|part| part.and_then(decode_part).map_err(|status| decode_error(&status)));
        let parts = futures::stream::iter([Ok(first)]).chain(rest).boxed();
        let acks = group.receive_snapshot(parts).await.map_err(|rejection| to_status(rejection.into()))?;
        Ok(Response::new(Box::pin(acks.map(|ack| ack.map(encode_ack).map_err(encode_error)))))
    }

    async fn describe(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Describe, request).await
    }

    async fn promise(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Promise, request).await
    }

    async fn join(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Join, request).await
    }

    async fn rejoin(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Rejoin, request).await
    }

    async fn scrub(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Scrub, request).await
    }

    async fn probe(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Probe, request).await
    }

    async fn read_index(
        &self,
        request: Request<v1::RaftEnvelope>,
    ) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::ReadIndex, request).await
    }

    async fn note(&self, request: Request<v1::RaftEnvelope>) -> Result<Response<v1::RaftReply>, Status> {
        self.call(CallKind::Note, request).await
    }
}

fn forbidden(text: String) -> Status {
    to_status(Failure::new(ErrorCode::Forbidden, text))
}
