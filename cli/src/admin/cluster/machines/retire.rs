//! `hay cluster replace-machine` and `hay cluster remove-machine`, which both retire a machine's members and volume
//! servers.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use clap::Args;
use hay_api::{ClusterStatus, VolumeServer};
use hay_cluster_client::machine_address::{MachineAddress, PortOffset};
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::{ApiError, RepairOptions};
use serde_json::json;

use super::plan::{Action, Change, Group, Obstacle, groups, servers_on};
use super::steps::{self, Progress};
use crate::admin::follow::Remaining;
use crate::support::display::{print, text};
use crate::support::prompt::{Confirmation, confirm};

/// `hay cluster replace-machine`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster replace-machine 10.0.0.3 10.0.0.4 --dry-run
  hay cluster replace-machine 10.0.0.3 10.0.0.4
  hay cluster replace-machine 10.0.0.3

First start the new machine with an empty directory, and with its own address in place of the old one in
--peers. The old machine may be running or lost. The command is safe to interrupt and to repeat.")]
pub struct ReplaceMachineArgs {
    /// The machine to replace, as in --peers
    #[arg(value_name = "OLD")]
    pub old: MachineAddress,
    /// Its successor [default: the same address, for a machine that has lost its directory]
    #[arg(value_name = "NEW")]
    pub new: Option<MachineAddress>,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// `hay cluster remove-machine`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster remove-machine 10.0.0.4 --dry-run
  hay cluster remove-machine 10.0.0.4

A running machine is emptied without lowering redundancy, so keep it running until the command ends. The
replicas of a lost one are recreated from the others. The command is safe to interrupt and to repeat.")]
pub struct RemoveMachineArgs {
    /// The machine's address: its entry in --peers, or its --advertise
    #[arg(value_name = "MACHINE")]
    pub machine: MachineAddress,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub async fn replace(args: ReplaceMachineArgs, context: Context) -> Result<Exit, CommandError> {
    let new = args.new.unwrap_or_else(|| args.old.clone());
    Retirement { old: args.old, new: Some(new), context }.run(args.confirmation).await
}

pub async fn remove(args: RemoveMachineArgs, context: Context) -> Result<Exit, CommandError> {
    Retirement { old: args.machine, new: None, context }.run(args.confirmation).await
}

struct Retirement {
    old: MachineAddress,
    new: Option<MachineAddress>,
    context: Context,
}

/// What a retirement would do.
struct Plan {
    changes: Vec<Change>,
    servers: Vec<VolumeServer>,
    /// The voters of the smaller group afterwards.
    voters: usize,
}

impl Retirement {
    async fn run(self, Confirmation { dry_run, yes }: Confirmation) -> Result<Exit, CommandError> {
        let (old, context) = (&self.old, &self.context);
        let mut plan =
            steps::run("joining", "checking the machines", context, async || self.plan().await).await?;
        let mut running = Vec::new();
        if !dry_run {
            if yes {
                context.out.note(self.describe(&plan, "will"));
            }
            let question = format!("{}\nContinue?", self.describe(&plan, "will"));
            confirm(
                yes,
                &question,
                "this change is permanent, and there is no terminal; add --yes",
                "nothing was changed",
            )?;
            plan.changes = steps::change_members(context, |group| self.changes(group)).await?;
            let mut volumes = 0;
            let started = format!("moving the data of {old} to the other machines");
            running = steps::run("moving", &started, context, async || {
                self.empty_servers(&plan.servers, &mut volumes).await
            })
            .await?;
        }
        let document = json!({
            "dry_run": dry_run,
            "machine": old.to_string(),
            "members": plan.changes.iter().map(Change::json).collect::<Vec<_>>(),
            "volume_servers": plan.servers.iter().map(|server| &server.address).collect::<Vec<_>>(),
            "voters": plan.voters,
            "still_running": running,
        });
        print(context.out, &document, |_| match dry_run {
            true => self.describe(&plan, "would"),
            false => self.conclusion(&plan, &running),
        })
    }

    /// `running` has the machine's volume servers that still run.
    fn conclusion(&self, plan: &Plan, running: &[String]) -> String {
        let old = &self.old;
        if self.is_in_place() {
            return format!("machine {old} is a full member again");
        }
        let mut lines =
            vec![format!("machine {old} is removed; start it again only with an empty directory")];
        if !running.is_empty() {
            lines.push(format!(
                "Stop it now. `hay cluster remove-machine {old}` then unregisters its empty volume servers."
            ));
        }
        if !plan.changes.is_empty() {
            lines.push(match &self.new {
                Some(new) => format!("Put {new} in its place in the other machines' --peers."),
                None => "Drop it from the other machines' --peers.".to_owned(),
            });
        }
        lines.join("\n")
    }

    fn is_in_place(&self) -> bool {
        self.new.as_ref() == Some(&self.old)
    }

    fn changes(&self, group: &Group<'_>) -> Result<Vec<Change>, Obstacle> {
        match &self.new {
            Some(new) => group.replace(&self.old, new),
            None => Ok(group.remove(&self.old)),
        }
    }

    /// The volume servers to empty. Those of a machine that keeps its address are the ones that have a successor.
    fn servers<'a>(&self, status: &'a ClusterStatus) -> Vec<&'a VolumeServer> {
        let all = servers_on(status, &self.old);
        let is_superseded = |server: &VolumeServer| {
            let silence = |server: &VolumeServer| server.last_heard_ms_ago.unwrap_or(u64::MAX);
            all.iter().any(|other| other.address == server.address && silence(other) < silence(server))
        };
        all.iter().copied().filter(|server| !self.is_in_place() || is_superseded(server)).collect()
    }

    /// Waits until all steps seem possible, and changes nothing.
    async fn plan(&self) -> Result<Progress<Plan>, ApiError> {
        let status = self.context.client.cluster_status().await?;
        let plan = match self.plan_from(&status) {
            Ok(plan) => plan,
            Err(obstacle) => return Ok(Progress::Blocked(obstacle)),
        };
        let client = &self.context.client;
        let check = async {
            // A replacement's voters are removed only after the promotion, so they cannot be checked now.
            for change in plan.changes.iter().filter(|_| self.new.is_none()) {
                client.remove_raft_member(change.kind, &change.member.id, true).await?;
            }
            // An address stands for all directories of its process.
            let first = self.old.of(PortOffset::Hot);
            let is_running = |server: &VolumeServer| server.address == first && server.alive == Some(true);
            // The first drain needs an answer from every master, so it may become possible only after the removals.
            let all_answer = status.masters.iter().flatten().all(|master| master.problem.is_none());
            if !self.is_in_place() && all_answer && plan.servers.iter().any(is_running) {
                client.drain(&first, false, true).await?;
            }
            Ok::<_, ApiError>(())
        };
        match check.await {
            Err(error) if error.code() == Some(ErrorCode::PreconditionFailed) && self.new.is_none() => {
                Ok(Progress::Blocked(Obstacle::Permanent(error.to_string())))
            }
            checked => checked.map(|()| Progress::Done(plan)),
        }
    }

    fn plan_from(&self, status: &ClusterStatus) -> Result<Plan, Obstacle> {
        let groups = groups(status)?;
        let members = |machine| groups.iter().flat_map(move |group| group.remove(machine));
        let is_known = members(&self.old).next().is_some() || !servers_on(status, &self.old).is_empty();
        // A finished replacement can be repeated. After a mistyped address, the successor would not vote.
        let is_replaced = self.new.as_ref().is_some_and(|new| members(new).any(|change| change.member.voter));
        if !is_known && !is_replaced {
            let text = format!(
                "the cluster has no machine {}, or has already removed it; see `hay cluster status`",
                self.old
            );
            return Err(Obstacle::Permanent(text));
        }
        let mut plan = Plan {
            changes: Vec::new(),
            servers: self.servers(status).into_iter().cloned().collect(),
            voters: usize::MAX,
        };
        for group in &groups {
            let changes = self.changes(group)?;
            let promoted = changes.iter().filter(|change| change.action == Action::Promote).count();
            let removed = changes.iter().filter(|change| change.member.voter).count();
            plan.voters = plan.voters.min(group.voters() + promoted - removed);
            plan.changes.extend(changes);
        }
        let is_staying =
            |server: &&VolumeServer| plan.servers.iter().all(|leaving| leaving.node != server.node);
        let hosts: BTreeSet<_> =
            status.nodes.iter().flatten().filter(is_staying).map(|server| &server.host).collect();
        if let Some(replicas) =
            status.replicas.filter(|count| self.new.is_none() && hosts.len() < *count as usize)
        {
            return Err(Obstacle::Permanent(format!(
                "volumes have {replicas} replicas, but only {} would remain; add a machine, or first lower the count with \
                 `hay volume set-replicas`",
                pluralize(hosts.len() as u64, "host", "hosts")
            )));
        }
        let is_running = |new| servers_on(status, new).iter().any(|server| server.alive == Some(true));
        match self.new.as_ref().filter(|new| !is_running(new)) {
            Some(new) => Err(Obstacle::Temporary(format!(
                "no volume server runs on {new}; start that machine, and check its log"
            ))),
            None => Ok(plan),
        }
    }

    fn describe(&self, plan: &Plan, verb: &str) -> String {
        let members = plan.changes.iter().map(|change| format!("{verb} {}", change.describe()));
        let servers = plan.servers.iter().map(|server| {
            let volumes = pluralize(server.volumes.unwrap_or_default().into(), "volume", "volumes");
            format!("{verb} retire volume server {}, which holds {volumes}", text(&server.address))
        });
        let mut lines: Vec<String> = members.chain(servers).collect();
        if lines.is_empty() {
            lines.push(format!("machine {} has nothing to replace", self.old));
        } else if plan.voters < 3 {
            let voters = pluralize(plan.voters as u64, "voter", "voters");
            lines.push(format!("warning: with {voters}, the failure of any of them stops the store"));
        }
        lines.join("\n")
    }

    /// Drains the running servers, and repairs the volumes of the others and then unregisters them. Returns the
    /// addresses of the empty servers that still run.
    async fn empty_servers(
        &self,
        servers: &[VolumeServer],
        previous_volumes: &mut u64,
    ) -> Result<Progress<Vec<String>>, ApiError> {
        let client = &self.context.client;
        let status = client.cluster_status().await?;
        if let Err(obstacle) = groups(&status) {
            return Ok(Progress::Blocked(obstacle));
        }
        let (mut remaining, mut volumes, mut running) = (Remaining::default(), 0, Vec::new());
        let (mut has_lost_replicas, mut is_moving) = (false, false);
        let is_planned = |server: &&VolumeServer| servers.iter().any(|planned| planned.node == server.node);
        // The first directory is unregistered last, because a repeated command finds the others through it.
        let mut registered: Vec<_> = status.nodes.iter().flatten().filter(is_planned).collect();
        registered.sort_by_key(|server| Reverse(self.old.directory_position(&server.address)));
        for server in registered {
            let id = server.node.to_string();
            let held = server.volumes.unwrap_or_default() + server.shards.unwrap_or_default();
            if server.alive != Some(false) {
                let drain = client.drain(&id, false, false).await?;
                volumes += u64::from(drain.volumes);
                remaining.bytes += drain.bytes;
                is_moving |= drain.volumes > 0 && drain.problem.is_none();
                remaining.problem = remaining.problem.or(drain.problem);
                running.push(server.address.clone());
            } else if held > 0 {
                volumes += u64::from(held);
                has_lost_replicas = true;
            } else if !has_lost_replicas {
                client.forget_server(&id, false).await?;
            }
        }
        if volumes == 0 {
            return Ok(Progress::Done(running));
        }
        let repair = status.maintenance.unwrap_or_default().repair;
        if has_lost_replicas {
            self.start_repairs().await?;
            remaining.bytes += repair.remaining_bytes;
            let unknown = || "the lost replicas are not being repaired; see `hay cluster status`".to_owned();
            remaining.problem = remaining.problem.or(repair.problem).or_else(|| Some(unknown()));
        }
        remaining.summary =
            format!("{} ({}) left", pluralize(volumes, "volume", "volumes"), format_bytes(remaining.bytes));
        // Small repairs can begin and end between two polls.
        let has_advanced = std::mem::replace(previous_volumes, volumes) != volumes;
        Ok(match remaining.problem.take().filter(|_| !is_moving && !has_advanced && repair.running == 0) {
            Some(problem) => {
                Progress::Blocked(Obstacle::Temporary(text(format!("{}: {problem}", remaining.summary))))
            }
            None => Progress::Advancing(remaining),
        })
    }

    /// Automatic repair would first wait for the server's return.
    async fn start_repairs(&self) -> Result<(), ApiError> {
        let client = &self.context.client;
        for volume in client.volumes(VolumeId(0), true).await?.volumes {
            match client.repair_volume_once(volume.id, RepairOptions::default()).await {
                // The others can still be repaired, and the next poll tries this one again.
                Ok(_) | Err(ApiError::Server { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
