//! `hay volume repair`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::units::pluralize;
use hay_http_client::RepairOptions;
use serde_json::json;

use super::list::problem_suffix;
use crate::admin::coding::volume_summary;
use crate::admin::follow::{Poll, Remaining, Work, follow};
use crate::support::display::{comma_separated, text};
use crate::support::paging::select_volumes;
use crate::support::prompt::confirm;

/// Error for `--lost-server` when confirmation is impossible.
const LOST_SERVER_NO_TERMINAL_ERROR: &str = "abandoning a server loses any data that only it holds, and there is no terminal to confirm on; \
                                       check with --dry-run, then add --yes";

/// Warning for a volume that has no replica known to be complete.
const ALL_INCOMPLETE_WARNING: &str = "No available replica is known to be complete. The replicas fetch missing needles from each other, \
                              one at a time, so run this command again when the current step ends. Needles that all of them \
                              lost cannot be detected, so they stay marked as incomplete. An offline server may still have \
                              those needles, so its replica is not replaced.";

/// `hay volume repair`.
#[derive(Debug, Clone, Default, Args)]
pub struct RepairArgs {
    /// Volume id
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    pub id: Option<u32>,
    /// Repair all volumes that are under-replicated or have divergent replicas
    #[arg(long)]
    pub all: bool,
    /// With --all: start after this volume id
    #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
    pub after: u32,
    /// Cancel the repair in progress. Existing replicas are kept; a partial new replica stays on disk,
    /// unused
    #[arg(long, conflicts_with = "all")]
    pub cancel: bool,
    /// Id or address of a permanently lost volume server; data that only it held is abandoned
    #[arg(long, value_name = "SERVER", conflicts_with = "cancel")]
    pub lost_server: Option<String>,
    /// Wait until the repairs have ended; fail if a volume still needs repair
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    pub wait: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// Repairs one volume, or all that need it.
pub async fn repair(args: &RepairArgs, context: Context) -> Result<Exit, CommandError> {
    match args.id {
        Some(id) => repair_one(VolumeId(id), args, context).await,
        None => repair_all(args, context).await,
    }
}

/// Starts or cancels the repair of a sealed volume.
async fn repair_one(id: VolumeId, args: &RepairArgs, context: Context) -> Result<Exit, CommandError> {
    let RepairArgs { dry_run, cancel, yes, .. } = *args;
    let lost_server = args.lost_server.as_deref();
    if let Some(server) = lost_server.filter(|_| !dry_run && !yes) {
        let preview = context
            .client
            .repair_volume(id, RepairOptions { dry_run: true, cancel: false, lost_server })
            .await?;
        preview.cancelled.iter().for_each(|step| context.out.note(cancelled_line(id, true, step)));
        let question = format!("Is volume server {server} permanently lost?");
        confirm(yes, &question, LOST_SERVER_NO_TERMINAL_ERROR, "no repair was started")?;
    }
    let plan = context.client.repair_volume(id, RepairOptions { dry_run, cancel, lost_server }).await?;
    if !context.out.json() {
        // The plan counts only the replicas of a coded volume's index.
        let is_idle = plan.steps.is_empty() && plan.cancelled.is_empty() && !plan.all_incomplete;
        let volume = if is_idle { context.client.volume(id).await.ok() } else { None };
        context.out.line(match volume.and_then(|volume| volume.coding) {
            Some(coding) => format!("volume {id} is {}; nothing to do", volume_summary(&coding)),
            None => plan_text(id, dry_run, &plan),
        })?;
    }
    if args.wait {
        wait(std::slice::from_ref(&plan), &context).await?;
    }
    if context.out.json() {
        context.out.value(&json!(plan))?;
    }
    Ok(if !cancel && is_stuck(&plan) { Exit::Failed } else { Exit::Ok })
}

/// Whether no replica is known to be complete, and the plan does nothing about it.
fn is_stuck(plan: &api::RepairPlan) -> bool {
    plan.all_incomplete && plan.steps.is_empty() && plan.cancelled.is_empty()
}

/// Repairs all under-replicated volumes, up to a limit: each server copies one volume at a time, so more
/// would only queue. One volume's failure does not stop the others.
async fn repair_all(args: &RepairArgs, context: Context) -> Result<Exit, CommandError> {
    let RepairArgs { after, dry_run, yes, .. } = *args;
    let lost_server = args.lost_server.as_deref();
    let (volumes, has_more) = select_volumes(VolumeId(after), true, |_| true, &context).await?;
    if !dry_run && !volumes.is_empty() {
        let count = pluralize(volumes.len() as u64, "under-replicated volume", "under-replicated volumes");
        let lost_clause =
            lost_server.map(|server| format!(", treating volume server {server} as permanently lost"));
        let more = if has_more { " More remain after these." } else { "" };
        let question = format!("Repair {count}{}?{more}", lost_clause.unwrap_or_default());
        let no_terminal = match lost_server {
            Some(_) => LOST_SERVER_NO_TERMINAL_ERROR,
            None => {
                "a repair copies entire volumes between servers, and there is no terminal to confirm on; add --yes"
            }
        };
        confirm(yes, &question, no_terminal, "no repair was started")?;
    }
    let options = RepairOptions { dry_run, cancel: false, lost_server };
    let (mut repairs, mut failed) = (Vec::new(), Vec::new());
    for &id in &volumes {
        match context.client.repair_volume_once(id, options).await.map_err(CommandError::from) {
            Ok(plan) => {
                if !context.out.json() {
                    context.out.line(plan_text(id, dry_run, &plan))?;
                }
                repairs.push(plan);
            }
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                context.out.note(format_args!("hay: {}", error.message));
                failed.push(json!({ "volume": id, "code": error.code, "message": error.message }));
            }
        }
    }
    if args.wait {
        wait(&repairs, &context).await?;
    }
    let exit = match (repairs.iter().all(is_stuck), failed.is_empty() && !repairs.iter().any(is_stuck)) {
        (_, true) => Exit::Ok,
        (true, false) => Exit::Failed,
        (false, false) => Exit::Partial,
    };
    if context.out.json() {
        context.out.value(&json!({ "repairs": repairs, "failed": failed, "more": has_more }))?;
    } else if volumes.is_empty() {
        context.out.line("no volume needs repair")?;
    } else if has_more {
        let last = volumes.last().copied().unwrap_or_default();
        context.out.line(format_args!("more volumes need repair; continue with --after {last}"))?;
    }
    Ok(exit)
}

/// Polls the volumes in turn until none of their steps is running. Fails if any still needs repair.
async fn wait(started: &[api::RepairPlan], context: &Context) -> Result<(), CommandError> {
    let mut pending: Vec<_> =
        started.iter().filter(|plan| !plan.steps.is_empty()).map(|plan| plan.volume).collect();
    if pending.is_empty() {
        return Ok(());
    }
    let mut unfinished = Vec::new();
    let poll = async || {
        while let Some(&id) = pending.last() {
            let options = RepairOptions { dry_run: true, cancel: false, lost_server: None };
            let steps = match context.client.repair_volume_once(id, options).await {
                // The volume held only garbage, and was removed.
                Err(error) if error.code() == Some(ErrorCode::NotFound) => Vec::new(),
                plan => plan?.steps,
            };
            if let Some(step) = steps.iter().find(|step| step.running) {
                let summary = format!("{} left", pluralize(pending.len() as u64, "volume", "volumes"));
                let problem = (!step.problem.is_empty()).then(|| format!("volume {id}: {}", step.problem));
                return Ok(Poll::Running(Remaining { summary, bytes: 0, problem }));
            }
            unfinished.extend(pending.pop().filter(|_| !steps.is_empty()));
        }
        Ok(Poll::Done(()))
    };
    let continues = "repairs in progress continue; see `hay cluster maintenance`";
    follow(Work { label: "repairing", started: "waiting for the repair to end", continues }, context, poll)
        .await?;
    if unfinished.is_empty() {
        return Ok(());
    }
    let ids = comma_separated(unfinished);
    let message =
        format!("volume {ids}: the repair was cancelled or needs another step; run the command again");
    Err(CommandError { exit: Exit::Failed, code: "repair_incomplete".into(), message })
}

fn plan_text(id: VolumeId, dry_run: bool, plan: &api::RepairPlan) -> String {
    let mut lines: Vec<String> =
        plan.cancelled.iter().map(|step| cancelled_line(id, dry_run, step)).collect();
    lines.extend(plan.steps.iter().map(|step| step_line(id, dry_run, step)));
    if lines.is_empty() {
        let conclusion = if plan.all_incomplete { "no repair is possible" } else { "nothing to do" };
        let (intact, target) = (plan.intact_replicas, plan.target_replicas);
        lines.push(format!("volume {id} has {intact} of {target} intact replicas; {conclusion}"));
    }
    if plan.all_incomplete {
        lines.push(ALL_INCOMPLETE_WARNING.to_owned());
    }
    lines.join("\n")
}

fn cancelled_line(id: VolumeId, dry_run: bool, step: &api::CancelledRepairStep) -> String {
    let server = format!("server {} at {}", step.target, text(&step.address));
    let action = match (step.keeps_replica, dry_run) {
        (true, true) => format!("would cancel the repair on {server}, which keeps its replica"),
        (true, false) => format!("cancelled the repair on {server}, which keeps its replica"),
        (false, true) => format!("would abandon the replica on {server}"),
        (false, false) => format!("abandoned the replica on {server}"),
    };
    format!("volume {id}: {action}: {}", text(&step.reason))
}

fn step_line(id: VolumeId, dry_run: bool, step: &api::RepairStep) -> String {
    let action = match (step.running, dry_run, step.in_place) {
        (true, _, false) => "already copying to",
        (true, _, true) => "already repairing the replica on",
        (false, true, false) => "would copy to",
        (false, true, true) => "would repair the replica on",
        (false, false, false) => "started copying to",
        (false, false, true) => "started repairing the replica on",
    };
    let replacing = step.replaces.map(|node| format!(", replacing server {node}")).unwrap_or_default();
    let (server, address) = (step.target, text(&step.address));
    format!("volume {id}: {action} server {server} at {address}{replacing}{}", problem_suffix(&step.problem))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::{MockGateway, error_body, merged, parse, sample_volume, uuid};

    fn page(ids: &[u32], next: Option<u32>) -> Value {
        let volumes: Vec<Value> = ids.iter().map(|id| sample_volume(json!({ "id": id }))).collect();
        json!({ "volumes": volumes, "next": next, "version": 1 })
    }

    /// Released JSON names: `whole` and `wanted` are the intact and the target replica counts, and `unsure`
    /// means that every replica may be incomplete.
    fn empty_plan(all_incomplete: bool) -> Value {
        json!({ "volume": 5, "dry_run": false, "whole": 1, "wanted": 2, "steps": [], "cancelled": [], "unsure": all_incomplete })
    }

    #[test]
    fn lines_describe_running_planned_and_cancelled_steps() {
        let (id, a, b) = (VolumeId(3), uuid(1), uuid(2));
        let step = |fields| {
            let step =
                json!({ "target": b, "address": "b:1", "in_place": false, "running": false, "problem": "" });
            parse(merged(step, fields))
        };
        let running = step(json!({ "replaces": a, "running": true, "problem": "disk full" }));
        let expected =
            format!("volume 3: already copying to server {b} at b:1, replacing server {a}; disk full");
        assert_eq!(step_line(id, false, &running), expected);
        let expected = format!("volume 3: would repair the replica on server {b} at b:1");
        assert_eq!(step_line(id, true, &step(json!({ "in_place": true }))), expected);
        let cancelled = |keeps_replica: bool| {
            parse(json!({ "target": b, "address": "b:1", "reason": "offline", "stays": keeps_replica }))
        };
        let expected = format!("volume 3: abandoned the replica on server {b} at b:1: offline");
        assert_eq!(cancelled_line(id, false, &cancelled(false)), expected);
        let expected = format!(
            "volume 3: would cancel the repair on server {b} at b:1, which keeps its replica: offline"
        );
        assert_eq!(cancelled_line(id, true, &cancelled(true)), expected);
    }

    #[tokio::test]
    async fn waiting_fails_if_a_step_remains_that_is_not_running() {
        let plan = |running: bool| {
            let step = json!({ "target": uuid(2), "address": "b:1", "in_place": false, "running": running, "problem": "" });
            merged(empty_plan(false), json!({ "steps": [step] }))
        };
        let args = RepairArgs { id: Some(5), wait: true, ..RepairArgs::default() };
        for (last, succeeds) in [(empty_plan(false), true), (plan(false), false)] {
            let gateway = MockGateway::start([plan(false), plan(true), last]).await;
            assert_eq!(repair(&args, gateway.context()).await.is_ok(), succeeds);
            assert_eq!(gateway.requests().len(), 3);
        }
    }

    #[tokio::test]
    async fn impossible_repair_fails() {
        let gateway = MockGateway::start([empty_plan(true), page(&[5], None), empty_plan(true)]).await;
        let all = RepairArgs { yes: true, ..RepairArgs::default() };
        let one = RepairArgs { id: Some(5), ..all.clone() };
        assert_eq!(repair(&one, gateway.context()).await, Ok(Exit::Failed));
        assert_eq!(repair(&all, gateway.context()).await, Ok(Exit::Failed));
    }

    #[tokio::test]
    async fn failed_repair_does_not_stop_the_others() {
        let rejected = error_body(ErrorCode::Unavailable, "no other volume server has free space");
        let responses =
            [page(&[3, 5], Some(5)), page(&[9], None), rejected, empty_plan(false), empty_plan(false)];
        let gateway = MockGateway::start(responses).await;
        let all = RepairArgs { yes: true, lost_server: Some("a:1".into()), ..RepairArgs::default() };
        assert_eq!(repair(&all, gateway.context()).await, Ok(Exit::Partial));
        // Released parameter names: `lacking` selects volumes that need repair, `give_up` cancels, and
        // `without` names a lost server.
        let list = |after| format!("GET /api/nfs/volumes?after={after}&limit=1000&lacking=true");
        let repair =
            |id| format!("POST /api/nfs/volumes/{id}/repair?dry_run=false&give_up=false&without=a%3A1");
        assert_eq!(gateway.requests(), [list(0), list(5), repair(3), repair(5), repair(9)]);
    }
}
