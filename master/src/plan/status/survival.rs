//! Describes what the failure of one machine would do to the volumes, as they are placed now.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::cluster::VolumeSurvival;
use hay_common::ids::NodeId;
use hay_common::units::pluralize;

use crate::format::comma_list;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::plan::facts::exposure::{Exposure, Machine};
use crate::plan::survey::HealthTracker;
use crate::plan::view::View;
use crate::plan::writes::growth::candidates_by_tier;

pub fn survival(view: &View<'_>, health: &HealthTracker) -> VolumeSurvival {
    let machines: BTreeSet<Machine<'_>> =
        view.live.nodes().map(|(node, _)| Machine::of(view, node)).collect();
    let unreadable = health.exposed().map(|(exposure, volumes)| {
        let more = if volumes.len() > STATUS_VOLUMES_MAX { ", …" } else { "" };
        format!(
            "the failure of one machine would make data unreadable, because {} {}: {}{more}; {}",
            pluralize(volumes.len() as u64, "volume has", "volumes have"),
            cause(exposure),
            comma_list(volumes.iter().take(STATUS_VOLUMES_MAX)),
            remedy(view, exposure)
        )
    });
    VolumeSurvival {
        machines: machines.len() as u32,
        exposed_volumes: health.exposed().map(|(_, volumes)| volumes.len() as u32).sum(),
        risks: unreadable.chain(write_risk(view)).collect(),
    }
}

fn cause(exposure: Exposure) -> &'static str {
    match exposure {
        Exposure::OneReplica => "only one replica",
        Exposure::OneMachine => "all replicas, or too many shards, on one machine",
        Exposure::Degraded => "too few working replicas or shards",
    }
}

fn remedy(view: &View<'_>, exposure: Exposure) -> String {
    match exposure {
        // The command changes every volume, so it must not name fewer replicas than the others have.
        Exposure::OneReplica => {
            format!("run `hay volume set-replicas {} --all`", view.state.configuration.replicas.max(2))
        }
        Exposure::OneMachine => "run volume servers on more machines, each with its own --host and with \
                                 --failure-domain host, and then `hay volume balance`"
            .to_owned(),
        Exposure::Degraded => {
            "wait for running repairs, bring back missing servers, or run `hay volume repair --all`"
                .to_owned()
        }
    }
}

/// Describes the machines without which no tier has enough servers for a new volume.
fn write_risk(view: &View<'_>) -> Option<String> {
    let replicas = usize::from(view.state.configuration.replicas);
    let required = usize::from(view.replicas_min());
    let tiers: Vec<_> =
        candidates_by_tier(view).values().map(|servers| replicas_by_machine(view, servers)).collect();
    let totals: Vec<usize> = tiers.iter().map(|tier| tier.values().sum()).collect();
    let left_without = |machine: &Machine<'_>| {
        let left =
            tiers.iter().zip(&totals).map(|(tier, total)| match total - tier.get(machine).unwrap_or(&0) {
                left if left >= replicas => left,
                // A reduced volume has one member on each machine.
                _ => tier.len() - usize::from(tier.contains_key(machine)),
            });
        left.max().unwrap_or(0)
    };
    let machines: BTreeSet<&Machine<'_>> = tiers.iter().flat_map(BTreeMap::keys).collect();
    if machines.is_empty() {
        return Some("no volume server can take a new volume, even without a failure".to_owned());
    }
    let left_min =
        machines.iter().map(|machine| left_without(machine)).min().filter(|left| *left < required)?;
    let needed = machines.into_iter().filter(|machine| left_without(machine) < required);
    let names = needed.take(STATUS_VOLUMES_MAX).map(|machine| match machine {
        Machine::Own => "this one".to_owned(),
        Machine::Named(name) => (*name).to_owned(),
        Machine::Unknown(node) => view.state.peer(*node).address,
    });
    let alternative = match left_min {
        0 | 1 => String::new(),
        left => format!(", or start the masters with --replicas-min {left}"),
    };
    Some(format!(
        "the failure of one machine ({}) would stop writes, because a new volume needs {} and only {left_min} could \
         be placed; bring back or add a volume server on another machine{alternative}",
        names.collect::<Vec<_>>().join(" or "),
        pluralize(required as u64, "replica", "replicas")
    ))
}

/// The most replicas of one volume that each machine's servers can hold.
fn replicas_by_machine<'a>(view: &View<'a>, servers: &[NodeId]) -> BTreeMap<Machine<'a>, usize> {
    let mut by_machine: BTreeMap<Machine<'a>, Vec<NodeId>> = BTreeMap::new();
    for node in servers.iter().filter(|node| !view.live.is_disk_hung(**node)) {
        by_machine.entry(Machine::of(view, *node)).or_default().push(*node);
    }
    by_machine.into_iter().map(|(machine, nodes)| (machine, view.live.count_independent(nodes))).collect()
}
