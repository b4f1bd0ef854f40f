//! Removes permanently lost volume servers from the registry, once they are members of no volume.
//!
//! To *forget* a server is to remove it from the registry.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::NodeId;
use hay_common::limits::HEARTBEAT_TIMEOUT;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::format::comma_list;
use crate::plan::View;
use crate::state::{Command, Peer, Rejection};

/// Why a volume server was not removed.
#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader removes volume servers")]
    NotLeader,
    /// No server has this id or address.
    #[error("no volume server has the id or address {0:?}; see `hay cluster status`")]
    Unknown(String),
    /// Several servers have this address.
    #[error("{} volume servers have the address {address}: {}; specify one by its id", ids.len(), comma_list(ids))]
    Ambiguous {
        /// The ambiguous address.
        address: String,
        /// The servers at that address.
        ids: Vec<NodeId>,
    },
    /// The server may be alive, and its next report would register it again.
    #[error(
        "volume server {0} may have sent a heartbeat in the last {wait} s; stop it and wait that long",
        wait = HEARTBEAT_TIMEOUT.as_secs()
    )]
    Alive(NodeId),
    /// The server is still a member of some volumes, so its data may be needed.
    #[error(
        "volume server {node} still holds replicas of {volumes} volumes; restart it and run `hay cluster \
         drain`, or wait for repair (see `hay cluster status`). If a volume has no other replica and the disk is \
         lost, run `hay volume abandon ID`"
    )]
    HasReplicas {
        node: NodeId,
        /// Number of those volumes.
        volumes: usize,
    },
    /// The change could not be committed.
    #[error("cannot remove the volume server from the registry")]
    Change(#[from] ChangeError),
}

impl From<ForgetError> for Failure {
    fn from(error: ForgetError) -> Self {
        let code = match &error {
            ForgetError::NotLeader => ErrorCode::NotLeader,
            ForgetError::Unknown(_) => ErrorCode::NotFound,
            ForgetError::Ambiguous { .. } => ErrorCode::InvalidArgument,
            ForgetError::Alive(_)
            | ForgetError::HasReplicas { .. }
            | ForgetError::Change(ChangeError::Refused(Rejection::InUse)) => ErrorCode::PreconditionFailed,
            ForgetError::Change(_) => ErrorCode::Unavailable,
        };
        let reason =
            std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Self::new(code, format!("{error}{reason}"))
    }
}

/// Finds the server whose id or address is `name`, and checks that it may be removed.
fn find_removable(view: &View<'_>, name: &str) -> Result<Peer, ForgetError> {
    let is_named = |node: &NodeId, address: &str| node.to_string() == name || address == name;
    let matching = view.state.nodes.iter().filter(|(node, info)| is_named(node, &info.address));
    let matching: Vec<NodeId> = matching.map(|(node, _)| *node).collect();
    let node = match matching.as_slice() {
        [] => return Err(ForgetError::Unknown(name.to_owned())),
        [only] => *only,
        _ => return Err(ForgetError::Ambiguous { address: name.to_owned(), ids: matching }),
    };
    if view.live.alive(node, view.now) {
        return Err(ForgetError::Alive(node));
    }
    match view.state.volume_count_on(node) + view.state.coding.volumes_on(node).len() {
        0 => Ok(view.state.peer(node)),
        volumes => Err(ForgetError::HasReplicas { node, volumes }),
    }
}

impl MasterCore {
    /// Removes a volume server from the registry, or with `dry_run` only identifies it. A server that returns
    /// later is registered again.
    ///
    /// # Errors
    /// See [`ForgetError`].
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<Peer, ForgetError> {
        if !self.is_leader() {
            return Err(ForgetError::NotLeader);
        }
        let server = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            find_removable(&self.view(&state, &live), name)?
        };
        if !dry_run {
            self.change(&Command::Forget { node: server.node }).await?;
            tracing::info!(node = %server.node, address = server.address, "volume server removed");
        }
        Ok(server)
    }

    pub(crate) fn publish_dead_servers(&self) {
        let dead = self.with_view(|view| {
            view.state.nodes.keys().copied().filter(|node| !view.live.alive(*node, view.now)).collect()
        });
        let dead = dead.unwrap_or_default();
        self.dead_servers.send_if_modified(|known| std::mem::replace(known, dead) != *known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::LiveState;
    use crate::plan::Policy;
    use crate::state::TierLabel;
    use crate::state::{Class, NewVolume, Node, State};
    use hay_common::model::SizeClass;

    #[test]
    fn only_dead_server_without_volumes_is_removed() {
        let (mut state, live, policy) = (State::default(), LiveState::default(), Policy::default());
        let node = |n: u128| NodeId::from_random(n);
        for (n, address) in [(1, "a:1"), (2, "b:1"), (3, "b:1")] {
            let info = Node { address: address.to_owned(), ..Node::default() };
            state.apply(Command::Register { node: node(n), info });
        }
        let class = Class {
            size: SizeClass::Small,
            replicas: 1,
            tier: TierLabel::default(),
            collection: String::new(),
        };
        state.apply(Command::Create(vec![NewVolume { class, nodes: vec![node(1)] }]));
        let request = |state: &State, name: &str, now| {
            find_removable(&View { state, live: &live, now, wall_ms: 0, policy: &policy }, name)
        };
        let after_timeout = HEARTBEAT_TIMEOUT;
        assert!(matches!(request(&state, "c:1", after_timeout), Err(ForgetError::Unknown(_))));
        assert!(
            matches!(request(&state, "b:1", after_timeout), Err(ForgetError::Ambiguous { ids, .. }) if ids.len() == 2)
        );
        let id = node(2).to_string();
        assert!(
            matches!(request(&state, &id, after_timeout / 2), Err(ForgetError::Alive(_))),
            "the timeout has not passed yet"
        );
        assert_eq!(request(&state, &id, after_timeout).unwrap().node, node(2));
        assert!(matches!(
            request(&state, "a:1", after_timeout),
            Err(ForgetError::HasReplicas { volumes: 1, .. })
        ));
        // The state machine enforces this too, regardless of the planner.
        let in_use = crate::state::Outcome::Refused(Rejection::InUse);
        assert_eq!(state.apply(Command::Forget { node: node(1) }), in_use);
        assert_eq!(state.apply(Command::Forget { node: node(2) }), crate::state::Outcome::Done);
        assert_eq!(request(&state, "b:1", after_timeout).unwrap().node, node(3));
    }
}
