//! Removes permanently lost volume servers from the registry, once they are members of no volume.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::NodeId;
use hay_common::limits::HEARTBEAT_TIMEOUT;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::plan::View;
use crate::state::{Command, Peer, Refusal};

/// Why a volume server was not removed.
#[derive(Debug, thiserror::Error)]
pub enum ForgetError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader keeps the registry of volume servers")]
    NotLeader,
    /// No server has this id or address.
    #[error("no volume server is {0:?}, by its id or its address: see `hay cluster status`")]
    Unknown(String),
    /// Several servers have this address.
    #[error("{} volume servers are at {address}: {}. Name one by its id", ids.len(), list(ids))]
    Several {
        /// The ambiguous address.
        address: String,
        /// The servers at that address.
        ids: Vec<NodeId>,
    },
    /// The server may be alive, and its next report would register it again.
    #[error(
        "volume server {0} was heard of in the last {wait} s, or may have been: stop it first, and wait as long",
        wait = HEARTBEAT_TIMEOUT.as_secs()
    )]
    Alive(NodeId),
    /// The server is still a member of some volumes, so its data may be needed.
    #[error(
        "volume server {node} has a part of {volumes} volumes: bring it back, or repair them first (`hay volume repair --all`)"
    )]
    Holds {
        node: NodeId,
        /// Number of those volumes.
        volumes: usize,
    },
    /// The change could not be committed.
    #[error("the volume server could not be taken out of the registry")]
    Change(#[from] ChangeError),
}

fn list(ids: &[NodeId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl From<ForgetError> for Failure {
    fn from(error: ForgetError) -> Self {
        let code = match &error {
            ForgetError::NotLeader => ErrorCode::NotLeader,
            ForgetError::Unknown(_) => ErrorCode::NotFound,
            ForgetError::Several { .. } => ErrorCode::InvalidArgument,
            ForgetError::Alive(_)
            | ForgetError::Holds { .. }
            | ForgetError::Change(ChangeError::Refused(Refusal::InUse)) => ErrorCode::PreconditionFailed,
            ForgetError::Change(_) => ErrorCode::Unavailable,
        };
        let why = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Self::new(code, format!("{error}{why}"))
    }
}

/// Finds the server whose id or address is `name`, and checks that it may be removed.
fn forgettable(view: &View<'_>, name: &str) -> Result<Peer, ForgetError> {
    let is_called = |node: &NodeId, address: &str| node.to_string() == name || address == name;
    let there = view.state.nodes.iter().filter(|(node, info)| is_called(node, &info.address));
    let there: Vec<NodeId> = there.map(|(node, _)| *node).collect();
    let node = match there.as_slice() {
        [] => return Err(ForgetError::Unknown(name.to_owned())),
        [only] => *only,
        _ => return Err(ForgetError::Several { address: name.to_owned(), ids: there }),
    };
    if view.live.alive(node, view.now) {
        return Err(ForgetError::Alive(node));
    }
    match view.state.held(node).count() {
        0 => Ok(view.state.peer(node)),
        volumes => Err(ForgetError::Holds { node, volumes }),
    }
}

impl MasterCore {
    /// Removes a volume server from the registry, or with `dry_run` only identifies it. A server that returns
    /// later is registered again.
    ///
    /// # Errors
    /// See [`ForgetError`].
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<Peer, ForgetError> {
        if !self.leads() {
            return Err(ForgetError::NotLeader);
        }
        let server = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            forgettable(&self.view(&state, &live), name)?
        };
        if !dry_run {
            self.change(&Command::Forget { node: server.node }).await?;
            tracing::info!(node = %server.node, address = server.address, "a volume server is forgotten");
        }
        Ok(server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::Live;
    use crate::plan::Policy;
    use crate::state::{Class, NewVolume, Node, State};
    use hay_common::model::SizeClass;

    #[test]
    fn only_a_server_that_is_away_and_has_no_volume_is_forgotten() {
        let (mut state, live, policy) = (State::default(), Live::default(), Policy::default());
        let node = |n: u128| NodeId::from_random(n);
        for (n, address) in [(1, "a:1"), (2, "b:1"), (3, "b:1")] {
            let info = Node { address: address.to_owned(), ..Node::default() };
            state.apply(Command::Register { node: node(n), info });
        }
        let class =
            Class { size: SizeClass::Small, replicas: 1, tier: String::new(), collection: String::new() };
        state.apply(Command::Create(vec![NewVolume { class, nodes: vec![node(1)] }]));
        let ask = |state: &State, name: &str, now| {
            forgettable(&View { state, live: &live, now, policy: &policy }, name)
        };
        let late = HEARTBEAT_TIMEOUT;
        assert!(matches!(ask(&state, "c:1", late), Err(ForgetError::Unknown(_))));
        assert!(matches!(ask(&state, "b:1", late), Err(ForgetError::Several { ids, .. }) if ids.len() == 2));
        let id = node(2).to_string();
        assert!(
            matches!(ask(&state, &id, late / 2), Err(ForgetError::Alive(_))),
            "nobody was waited for yet"
        );
        assert_eq!(ask(&state, &id, late).unwrap().node, node(2));
        assert!(matches!(ask(&state, "a:1", late), Err(ForgetError::Holds { volumes: 1, .. })));
        // The state machine enforces this too, regardless of the planner.
        let in_use = crate::state::Outcome::Refused(Refusal::InUse);
        assert_eq!(state.apply(Command::Forget { node: node(1) }), in_use);
        assert_eq!(state.apply(Command::Forget { node: node(2) }), crate::state::Outcome::Done);
        assert_eq!(ask(&state, "b:1", late).unwrap().node, node(3));
    }
}
