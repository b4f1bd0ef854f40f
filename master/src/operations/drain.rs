//! Starts, cancels and describes the drain of a volume server.

use hay_common::ids::NodeId;
use hay_common::maintenance::Drain;
use hay_common::tiers::Tier;

use crate::core::MasterCore;
use crate::operations::maintenance::{MaintenanceError, check_reported, volume_count};
use crate::plan::{View, check_drain, drain_problem, holdings};
use crate::state::Command;

/// The server with the id or address `name`, and all servers that the name stands for. An address stands for
/// every server that is registered with it, and usually for all directories of its process.
fn resolve(view: &View<'_>, name: &str) -> Result<(NodeId, Vec<NodeId>), MaintenanceError> {
    let servers = &view.state.nodes;
    if let Some(node) = servers.keys().find(|node| node.to_string() == name) {
        return Ok((*node, vec![*node]));
    }
    let at_address = servers.iter().filter(|(_, info)| info.address == name).map(|(node, _)| *node);
    let Some(named) = at_address.max_by_key(|node| view.live.is_reporting(*node, view.now)) else {
        return Err(MaintenanceError::UnknownServer(name.chars().take(80).collect()));
    };
    let is_process = names_process(view, named, name);
    let all = servers
        .iter()
        .filter(|(node, info)| info.address == name || is_process && view.live.share_process(named, **node));
    Ok((named, all.map(|(node, _)| *node).collect()))
}

/// Whether an address stands for the whole process of the server `named`. It does not in `hay server`, which has no
/// other process, or if it belongs to a read-only disk and is not the process's main address.
fn names_process(view: &View<'_>, named: NodeId, address: &str) -> bool {
    let servers = view.state.nodes.iter().filter(|(node, _)| view.live.is_reporting(**node, view.now));
    let port = |address: &str| address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let own = servers.filter(|(node, _)| view.live.share_process(named, **node));
    let main = own.min_by_key(|(_, info)| (info.tier.tier() != Some(Tier::Hot), port(&info.address)));
    let is_extra_disk = main.is_some_and(|(_, info)| info.address != address);
    !(view.policy.is_standalone || is_extra_disk && view.live.is_read_only(named))
}

/// Describes what `nodes` still hold, under the name of the server `named`.
pub(crate) fn describe_drain(view: &View<'_>, named: NodeId, nodes: &[NodeId]) -> Drain {
    let is_draining = |node: &NodeId| view.state.maintenance.draining.contains(node);
    let held: Vec<(usize, u64)> = nodes.iter().map(|node| holdings(view, *node)).collect();
    Drain {
        dry_run: false,
        node: named,
        address: view.state.peer(named).address,
        draining: nodes.iter().all(is_draining),
        volumes: volume_count(held.iter().map(|(volumes, _)| volumes).sum()),
        bytes: held.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add),
        problem: nodes.iter().filter(|node| is_draining(node)).find_map(|node| drain_problem(view, *node)),
    }
}

/// The servers whose flag the request changes.
fn plan_request(view: &View<'_>, name: &str, cancel: bool) -> Result<Vec<NodeId>, MaintenanceError> {
    let (named, mut nodes) = resolve(view, name)?;
    nodes.retain(|node| view.state.maintenance.draining.contains(node) == cancel);
    // Only reports show which directories belong to a process.
    if !nodes.is_empty() || view.tiering().is_some() || !view.live.is_reporting(named, view.now) {
        check_reported(view)?;
    }
    if !cancel && !nodes.is_empty() {
        let is_dead = |node: &NodeId| view.state.holds_data(*node) && !view.live.alive(*node, view.now);
        let refusal = |shortfall| match nodes.iter().any(is_dead) {
            true => MaintenanceError::CannotDrainDead(view.state.peer(named).address, shortfall),
            false => MaintenanceError::CannotDrain(view.state.peer(named).address, shortfall),
        };
        check_drain(view, &nodes).map_err(refusal)?;
    }
    Ok(nodes)
}

impl MasterCore {
    /// Starts or cancels the drain of the server with this id or address, and returns its state. With
    /// `dry_run`, only checks the request.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn drain(&self, server: &str, cancel: bool, dry_run: bool) -> Result<Drain, MaintenanceError> {
        let nodes = self.with_view(|view| plan_request(view, server, cancel))??;
        for node in nodes.into_iter().filter(|_| !dry_run) {
            self.change_maintenance(&Command::SetDraining { node, draining: !cancel }).await?;
            match cancel {
                false => tracing::info!(%node, server, "drain started"),
                true => tracing::info!(%node, server, "drain cancelled"),
            }
        }
        self.with_view(|view| {
            let (named, nodes) = resolve(view, server)?;
            Ok(Drain { dry_run, ..describe_drain(view, named, &nodes) })
        })?
    }
}
