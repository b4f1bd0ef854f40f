//! `hay cluster grow`.

use std::collections::BTreeSet;

use clap::Args;
use hay_api::ClusterStatus;
use hay_command::{CommandError, Context, Exit};
use hay_common::limits::REPLICAS_MAX;
use hay_common::maintenance::ReplicaChange;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::ApiError;
use hay_server::CLUSTER_REPLICAS;
use hay_server::flags::replica_count;
use serde_json::json;

use super::plan::{Change, Obstacle, groups};
use super::steps::{self, Progress};
use crate::admin::follow::Remaining;
use crate::support::display::{print, text};

/// `hay cluster grow`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster grow --dry-run
  hay cluster grow

To turn a single server into three machines, first copy its DIR/cluster.key and DIR/credentials.toml to the
other two. Start those with --peers, and restart the first with the same --peers.

The command ends when no volume depends on one machine. It is safe to interrupt and to repeat.")]
pub struct GrowArgs {
    /// Replica count of all volumes [default: 2, or the present count if that is higher]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = replica_count().range(i64::from(CLUSTER_REPLICAS)..=REPLICAS_MAX as i64))]
    pub replicas: Option<u8>,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

/// Promotes the members that have joined, and spreads every volume over machines.
pub async fn grow(args: GrowArgs, context: Context) -> Result<Exit, CommandError> {
    let check = async || plan(args.replicas, &context).await;
    let (mut changes, copies) = steps::run("joining", "checking the machines", &context, check).await?;
    let replicas = copies.replicas;
    let mut risks = Vec::new();
    if !args.dry_run {
        changes = steps::change_members(&context, |group| group.grow()).await?;
        let raise = async || Ok(Progress::Done(context.client.set_replicas(None, replicas, false).await?));
        steps::run("copying", &format!("setting {replicas} replicas for all volumes"), &context, raise)
            .await?;
        let started = format!("spreading all volumes over machines; {}", left(&copies));
        risks = steps::run("copying", &started, &context, async || spread(replicas, &context).await).await?;
    }
    let voters = context.client.cluster_status().await?.masters.map_or(0, |masters| masters.len());
    let document = json!({
        "dry_run": args.dry_run,
        "members": changes.iter().map(Change::json).collect::<Vec<_>>(),
        "voters": voters,
        "replicas": replicas,
        "volumes": copies.volumes,
        "copy_bytes": copies.copy_bytes,
        "risks": risks,
    });
    print(context.out, &document, |_| {
        if args.dry_run {
            let lines = changes.iter().map(|change| format!("would {}\n", change.describe()));
            return format!(
                "{}would set {replicas} replicas; {}",
                lines.collect::<Vec<_>>().concat(),
                left(&copies)
            );
        }
        match risks.as_slice() {
            [] => format!(
                "the store has {voters} voters and {replicas} replicas, and survives the failure of any one machine"
            ),
            risks => format!("all volumes are spread over machines, but {}", text(risks.join("; "))),
        }
    })
}

/// For example, "3 volumes (2.0 GiB) to copy".
fn left(copies: &ReplicaChange) -> String {
    format!(
        "{} ({}) to copy",
        pluralize(copies.volumes.into(), "volume", "volumes"),
        format_bytes(copies.copy_bytes)
    )
}

/// Waits until all steps seem possible, and changes nothing.
async fn plan(
    replicas: Option<u8>,
    context: &Context,
) -> Result<Progress<(Vec<Change>, ReplicaChange)>, ApiError> {
    let status = context.client.cluster_status().await?;
    let present = status.replicas.and_then(|count| u8::try_from(count).ok()).unwrap_or_default();
    let replicas = replicas.unwrap_or(present.max(CLUSTER_REPLICAS));
    let changes =
        match check_machines(&status).and_then(|()| steps::plan_members(&status, &|group| group.grow())) {
            Ok(changes) => changes,
            Err(obstacle) => return Ok(Progress::Blocked(obstacle)),
        };
    let copies = context.client.set_replicas(None, replicas, true).await?;
    // A move leaves a surplus replica for a while, which cannot be told from one that a higher count keeps.
    if copies.freed_bytes > 0 && status.maintenance.is_some_and(|maintenance| maintenance.surplus_volumes > 0)
    {
        let summary = "the masters are deleting surplus replicas".to_owned();
        return Ok(Progress::Advancing(Remaining { summary, ..Remaining::default() }));
    }
    if replicas < present || copies.freed_bytes > 0 {
        return Ok(Progress::Blocked(Obstacle::Permanent(format!(
            "some volumes have more than {replicas} replicas, and this command deletes none; raise --replicas, or first run \
             `hay volume set-replicas {replicas} --all --wait`"
        ))));
    }
    Ok(Progress::Done((changes, copies)))
}

fn check_machines(status: &ClusterStatus) -> Result<(), Obstacle> {
    if let [masters, filers] = groups(status)?.as_slice()
        && masters.members.len() != filers.members.len()
    {
        return Err(Obstacle::Temporary(format!(
            "{} masters have joined, but {} filers; check the new machines' logs",
            masters.members.len(),
            filers.members.len()
        )));
    }
    let running = status.nodes.iter().flatten().filter(|server| server.alive == Some(true));
    if running.map(|server| &server.host).collect::<BTreeSet<_>>().len() > 1 {
        return Ok(());
    }
    let text = "all running volume servers are on one host; start the other machines, each with its own address or --host";
    Err(Obstacle::Temporary(text.to_owned()))
}

/// Follows the copying, and moves the replicas and shards that share a machine. Returns the risks that remain.
async fn spread(replicas: u8, context: &Context) -> Result<Progress<Vec<String>>, ApiError> {
    let client = &context.client;
    let pending = client.set_replicas(None, replicas, true).await?;
    let status = client.cluster_status().await?;
    // An unreadable volume does not count as exposed.
    if status.degraded {
        let text = "some data is unreadable; bring back the machines that `hay cluster status` names";
        return Ok(Progress::Blocked(Obstacle::Temporary(text.to_owned())));
    }
    let repair = status.maintenance.unwrap_or_default().repair;
    if pending.volumes > 0 {
        return Ok(match repair.problem {
            Some(problem) if repair.running == 0 => Progress::Blocked(Obstacle::Temporary(text(problem))),
            problem => {
                Progress::Advancing(Remaining { summary: left(&pending), bytes: pending.copy_bytes, problem })
            }
        });
    }
    let Some(survival) = status.survival else {
        let summary = "the masters are checking all volumes".to_owned();
        return Ok(Progress::Advancing(Remaining { summary, ..Remaining::default() }));
    };
    if survival.exposed_volumes == 0 {
        return Ok(Progress::Done(survival.risks));
    }
    let balance = client.balance(false, true).await?;
    if balance.moves.is_empty() && repair.running == 0 {
        let causes: Vec<_> = survival.risks.into_iter().chain(balance.problem).collect();
        return Ok(Progress::Blocked(Obstacle::Temporary(text(causes.join("; ")))));
    }
    if !balance.active {
        client.balance(false, false).await?;
    }
    Ok(Progress::Advancing(Remaining {
        summary: format!(
            "{} on one machine",
            pluralize(survival.exposed_volumes.into(), "volume depends", "volumes depend")
        ),
        bytes: balance.moves.iter().map(|job| job.total_bytes.saturating_sub(job.done_bytes)).sum(),
        problem: balance.problem,
    }))
}
