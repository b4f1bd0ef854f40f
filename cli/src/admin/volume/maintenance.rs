//! `hay volume verify` and `hay volume compact`: starts the background job on every replica and optionally
//! waits for the results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use hay_api as api;
use hay_api::MaintenanceState::{Done, Failed, Running, Unknown, Waiting};
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::units::{format_bytes, format_time, pluralize};
use hay_http_client::Maintenance;
use serde_json::json;

use super::compaction_moves::{self, Remaining};
use crate::support::display::{optional, text};
use crate::support::paging::select_volumes;

/// `hay volume verify` and `hay volume compact`.
#[derive(Debug, Clone, Args)]
pub struct MaintenanceArgs {
    /// Volume ids
    #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
    pub ids: Vec<u32>,
    /// Process all eligible volumes, up to 1,000 per call
    #[arg(long)]
    pub all: bool,
    /// With --all: start after this volume id
    #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
    pub after: u32,
    /// Wait for the result and show progress
    #[arg(long)]
    pub wait: bool,
}

/// Initial polling interval. It doubles after each poll.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Stop waiting for a server after this many consecutive failed polls.
const FAILED_POLLS_MAX: u32 = 60;

/// The job's name as used in messages.
fn job_name(job: Maintenance) -> &'static str {
    match job {
        Maintenance::Verify => "verification",
        Maintenance::Compact => "compaction",
    }
}

/// Whether `--all` includes this volume.
fn is_candidate(job: Maintenance, volume: &api::Volume) -> bool {
    volume.state != VolumeState::Creating && (job == Maintenance::Verify || volume.garbage_bytes > 0)
}

/// Why a volume that `--all` would not compact may have garbage nevertheless. The masters count only the garbage
/// of the replicas that are reported to them, and know no size if none is.
fn unknown_garbage(volume: &api::Volume) -> Option<String> {
    let cause = match volume.members.iter().find(|member| !member.alive) {
        _ if volume.state == VolumeState::Creating => return None,
        Some(member) => format!("volume server {} is down", text(&member.address)),
        None if volume.size_bytes == 0 => "no volume server has reported it".to_owned(),
        None => return None,
    };
    Some(format!(
        "volume {}: its garbage is unknown, because {cause}; run the command again when `hay cluster status` is \
         healthy",
        volume.id
    ))
}

/// Starts the job and, with `--wait`, reports its result.
pub async fn volume_maintenance(
    job: Maintenance,
    args: MaintenanceArgs,
    context: Context,
) -> Result<Exit, CommandError> {
    let unknown = RefCell::new(BTreeMap::new());
    let is_selected = |volume: &api::Volume| {
        if is_candidate(job, volume) {
            return true;
        }
        unknown_garbage(volume).map(|message| unknown.borrow_mut().insert(volume.id, message)).is_some()
    };
    let (ids, has_more) = match args.all {
        true => select_volumes(VolumeId(args.after), false, is_selected, &context).await?,
        false => (args.ids.iter().copied().map(VolumeId).collect(), false),
    };
    let (mut volumes, mut failed) = (Vec::new(), Vec::new());
    let mut unknown = unknown.into_inner();
    for id in &ids {
        if let Some(message) = unknown.remove(id) {
            context.out.note(format_args!("hay: {message}"));
            failed.push(json!({ "volume": id, "code": ErrorCode::Unavailable.as_str(), "message": message }));
            continue;
        }
        match context.client.start_maintenance(*id, job).await.map_err(CommandError::from) {
            Ok(started) => volumes.push(VolumeTracker::new(*id, started.servers)),
            // The volume held only garbage, and was removed since it was listed.
            Err(error) if args.all && error.code == ErrorCode::NotFound.as_str() => {}
            Err(error) if error.is_fatal() || ids.len() == 1 => return Err(error),
            Err(error) => {
                context.out.note(format_args!("hay: {}", error.message));
                failed.push(json!({ "volume": id, "code": error.code, "message": error.message }));
            }
        }
    }
    if args.wait {
        wait_for_all(job, &mut volumes, &context).await?;
    }
    if args.wait && job == Maintenance::Compact {
        let moved = volumes.iter().filter(|volume| volume.is_moved()).map(|volume| volume.id).collect();
        let selected = (!args.all).then_some(ids.as_slice());
        let mut remaining = compaction_moves::wait(moved, selected, &context).await?;
        if !remaining.in_replicas.is_empty() {
            compact_new_replicas(&mut remaining, &mut volumes, &context).await?;
        }
        for (id, cause) in remaining.failed {
            let message = format!("volume {id}: deleted contents remain: {cause}");
            context.out.note(format_args!("hay: {message}"));
            failed.push(json!({ "volume": id, "code": "move_failed", "message": message }));
            volumes.retain(|volume| volume.id != id || !volume.is_moved());
        }
    }
    if context.out.json() {
        let statuses: Vec<_> = volumes.iter().map(VolumeTracker::status).collect();
        context.out.value(&json!({ "volumes": statuses, "failed": failed, "more": has_more }))?;
    } else {
        for volume in &volumes {
            if volume.is_moved() {
                let outcome = match args.wait {
                    true => "finished: its old objects or shards were deleted",
                    false => "started as a move; see `hay job list`",
                };
                context.out.line(format_args!("volume {}: compaction {outcome}", volume.id))?;
            }
            volume.replicas.iter().try_for_each(|replica| context.out.line(replica.line(volume.id, job)))?;
        }
        if job == Maintenance::Compact && ids.is_empty() {
            context.out.note(
                "deleted files can be compacted once they are collected; `hay cluster status` says when",
            );
        }
        match ids.last() {
            None => context.out.line(format_args!("no volume needs {}", job_name(job)))?,
            Some(last) if has_more => {
                context.out.line(format_args!("more volumes remain; continue with --after {last}"))?
            }
            Some(_) => {}
        }
    }
    Ok(exit_code(&volumes, failed.len()))
}

/// Compacts the garbage that moves have copied to new replicas, and waits for that.
async fn compact_new_replicas(
    remaining: &mut Remaining,
    volumes: &mut [VolumeTracker],
    context: &Context,
) -> Result<(), CommandError> {
    for volume in volumes.iter_mut().filter(|volume| remaining.in_replicas.contains(&volume.id)) {
        let id = volume.id;
        match context.client.start_maintenance(id, Maintenance::Compact).await.map_err(CommandError::from) {
            Ok(started) if started.servers.is_empty() => {
                remaining.failed.insert(id, "it has moved again; run the command again".to_owned());
            }
            Ok(started) => *volume = VolumeTracker::new(id, started.servers),
            Err(error) if error.code == ErrorCode::NotFound.as_str() => {}
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                remaining.failed.insert(id, error.message);
            }
        }
    }
    wait_for_all(Maintenance::Compact, volumes, context).await
}

/// Waits for the volumes in request order, which is the order in which each server processes them.
async fn wait_for_all(
    job: Maintenance,
    volumes: &mut [VolumeTracker],
    context: &Context,
) -> Result<(), CommandError> {
    let progress = match (context.out.json(), job) {
        (true, _) => Progress::hidden(),
        (false, Maintenance::Verify) => Progress::new("verifying"),
        (false, Maintenance::Compact) => Progress::new("compacting"),
    };
    let mut result = Ok(());
    for volume in volumes {
        result = volume.wait(job, &progress, context).await;
        if result.is_err() {
            break;
        }
    }
    progress.finish();
    result.map_err(|error| {
        error.about(&format!("the {} continues, but its status is unavailable", job_name(job)))
    })
}

/// Corruption always means failure. Otherwise the exit code reflects whether all, some or no servers
/// succeeded.
fn exit_code(volumes: &[VolumeTracker], not_started: usize) -> Exit {
    let replicas = || volumes.iter().flat_map(|volume| &volume.replicas);
    let succeeded = replicas().filter(|replica| replica.is_ok()).count();
    let failed = replicas().count() - succeeded + not_started;
    let succeeded = succeeded + volumes.iter().filter(|volume| volume.is_moved()).count();
    match (replicas().any(|replica| replica.corrupt_records() > 0), succeeded, failed) {
        (true, _, _) => Exit::Failed,
        (false, _, 0) => Exit::Ok,
        (false, 0, _) => Exit::Failed,
        (false, _, _) => Exit::Partial,
    }
}

/// Tracks the job on all replicas of one volume.
struct VolumeTracker {
    id: VolumeId,
    replicas: Vec<ReplicaTracker>,
}

/// Tracks the job on one replica.
struct ReplicaTracker {
    /// The last reported status.
    status: api::ReplicaMaintenance,
    /// Number of consecutive failed polls.
    failed_polls: u32,
    /// Total and completed bytes already added to the progress bar.
    total_bytes: u64,
    done_bytes: u64,
}

impl VolumeTracker {
    fn new(id: VolumeId, statuses: Vec<api::ReplicaMaintenance>) -> Self {
        let tracker = |status: api::ReplicaMaintenance| {
            // A server that rejects the job is not polled.
            let failed_polls = if status.problem.is_some() { FAILED_POLLS_MAX } else { 0 };
            ReplicaTracker { status, failed_polls, total_bytes: 0, done_bytes: 0 }
        };
        Self { id, replicas: statuses.into_iter().map(tracker).collect() }
    }

    /// Whether the masters compact the volume by moving it, so that no server has a job.
    fn is_moved(&self) -> bool {
        self.replicas.is_empty()
    }

    async fn wait(
        &mut self,
        job: Maintenance,
        progress: &Progress,
        context: &Context,
    ) -> Result<(), CommandError> {
        let mut interval = POLL_INTERVAL_MIN;
        while self.replicas.iter().any(|replica| !replica.is_finished()) {
            tokio::time::sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
            match context.client.maintenance_status(self.id, job).await {
                // The masters remove a volume that compaction has emptied.
                Err(error) if job == Maintenance::Compact && error.code() == Some(ErrorCode::NotFound) => {
                    self.replicas.iter_mut().for_each(ReplicaTracker::mark_removed);
                }
                polled => self.update(&polled?.servers, progress),
            }
        }
        Ok(())
    }

    fn update(&mut self, statuses: &[api::ReplicaMaintenance], progress: &Progress) {
        for replica in self.replicas.iter_mut().filter(|replica| !replica.is_finished()) {
            let status = statuses.iter().find(|status| status.node == replica.status.node);
            replica.update(status, progress);
        }
    }

    fn status(&self) -> api::VolumeMaintenance {
        let servers = self.replicas.iter().map(|replica| replica.status.clone()).collect();
        api::VolumeMaintenance { volume: self.id, servers }
    }
}

impl ReplicaTracker {
    fn is_finished(&self) -> bool {
        matches!(self.status.state, Some(Done | Failed)) || self.failed_polls >= FAILED_POLLS_MAX
    }

    /// Whether the job has succeeded, or is queued or running on a server that responds.
    fn is_ok(&self) -> bool {
        matches!(self.status.state, Some(Waiting | Running | Done)) && self.failed_polls < FAILED_POLLS_MAX
    }

    /// Number of corrupt needles and other records found. Until the job ends, the reported count is from the
    /// previous run and is ignored.
    fn corrupt_records(&self) -> u64 {
        match (self.status.state, &self.status.progress) {
            (Some(Done | Failed), Some(progress)) => progress.damaged,
            _ => 0,
        }
    }

    fn update(&mut self, status: Option<&api::ReplicaMaintenance>, progress: &Progress) {
        match status {
            None => self.abandon("the server no longer has a replica of the volume"),
            Some(status) if status.problem.is_some() => {
                self.failed_polls += 1;
                if self.failed_polls >= FAILED_POLLS_MAX {
                    self.status = status.clone();
                }
            }
            Some(status) if status.state == Some(Unknown) => {
                self.abandon("the server restarted and lost the job; run the command again");
            }
            Some(status) => {
                (self.status, self.failed_polls) = (status.clone(), 0);
                self.advance(progress);
            }
        }
    }

    fn mark_removed(&mut self) {
        (self.failed_polls, self.status.state, self.status.problem) = (0, Some(Done), None);
        self.status.progress.get_or_insert_default().result =
            "it held only garbage and was removed".to_owned();
    }

    fn abandon(&mut self, problem: &str) {
        self.failed_polls = FAILED_POLLS_MAX;
        (self.status.state, self.status.problem) = (None, Some(problem.to_owned()));
    }

    fn advance(&mut self, bar: &Progress) {
        let Some(reported) = &self.status.progress else { return };
        let total = reported.total_bytes.max(self.total_bytes);
        let done = if self.is_finished() {
            total
        } else {
            reported.done_bytes.clamp(self.done_bytes.min(total), total)
        };
        bar.expect(total - self.total_bytes);
        bar.advance(done.saturating_sub(self.done_bytes));
        (self.total_bytes, self.done_bytes) = (total, done.max(self.done_bytes));
    }

    fn line(&self, volume: VolumeId, job: Maintenance) -> String {
        let result = optional(self.status.progress.as_ref().map(|progress| &progress.result));
        let corruption = match self.corrupt_records() {
            0 => String::new(),
            count => format!("; {} found", pluralize(count, "corrupt record", "corrupt records")),
        };
        let outcome = match self.status.state {
            Some(Done) => format!("finished: {result}{corruption}"),
            Some(Failed) => format!("failed: {result}{corruption}"),
            Some(_) if self.is_ok() => "started in the background".to_owned(),
            _ => format!("did not complete: {}", optional(self.status.problem.as_ref())),
        };
        format!("volume {volume} at {}: {} {outcome}", text(&self.status.address), job_name(job))
    }
}

/// Fetches the current or last background jobs of a volume's replicas. Failed requests are skipped, because
/// the rest of the output is still useful.
pub(super) async fn recent_jobs(
    volume: VolumeId,
    context: &Context,
) -> Vec<(Maintenance, Vec<api::ReplicaMaintenance>)> {
    let mut jobs = Vec::new();
    for job in [Maintenance::Verify, Maintenance::Compact] {
        if let Ok(status) = context.client.maintenance_status(volume, job).await {
            jobs.push((job, status.servers));
        }
    }
    jobs
}

/// Formats the state of a job on each server for display.
pub(super) fn status_lines(job: Maintenance, statuses: &[api::ReplicaMaintenance]) -> Vec<String> {
    let line = |status: &api::ReplicaMaintenance| {
        let progress = status.progress.as_ref()?;
        let (ended, result) = (optional(progress.ended_ms.map(format_time)), text(&progress.result));
        let state = match status.state? {
            Waiting => "queued".to_owned(),
            Running => format!(
                "running, {} of {}",
                format_bytes(progress.done_bytes),
                format_bytes(progress.total_bytes)
            ),
            Done => format!("finished {ended}: {result}"),
            Failed => format!("failed {ended}: {result}"),
            Unknown => return None,
        };
        Some(format!("{}: {} {state}", text(&status.address), job_name(job)))
    };
    statuses.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::{MockGateway, parse, sample_replica, sample_volume, uuid};

    /// `of_bytes` is the released JSON name of the total number of bytes.
    fn replica(server: u8, state: &str, damaged: u64) -> Value {
        json!({
            "node": uuid(server), "address": format!("s{server}:1"), "state": state, "result": "no errors",
            "done_bytes": if state == "done" { 9 } else { 4 }, "of_bytes": 9, "damaged": damaged,
        })
    }

    fn unresponsive(server: u8) -> Value {
        json!({ "node": uuid(server), "address": format!("s{server}:1"), "problem": "not responding" })
    }

    /// Runs `hay volume verify 3` against a gateway that reports each list of replicas in turn.
    async fn verify(polls: &[&[Value]], wait: bool) -> (Result<Exit, CommandError>, Vec<String>) {
        let gateway =
            MockGateway::start(polls.iter().map(|servers| json!({ "volume": 3, "servers": servers }))).await;
        let args = MaintenanceArgs { ids: vec![3], all: false, after: 0, wait };
        (volume_maintenance(Maintenance::Verify, args, gateway.context()).await, gateway.requests())
    }

    #[tokio::test]
    async fn wait_polls_until_every_server_finishes() {
        let polls: [&[Value]; 3] = [
            &[replica(1, "waiting", 0), replica(2, "waiting", 0)],
            &[replica(1, "done", 0), replica(2, "running", 0)],
            // Server 1 has started another run, which must be ignored.
            &[replica(1, "running", 5), replica(2, "done", 0)],
        ];
        let (result, requests) = verify(&polls, true).await;
        assert_eq!(result, Ok(Exit::Ok));
        assert_eq!(
            requests,
            ["POST", "GET", "GET"].map(|method| format!("{method} /api/nfs/volumes/3/verify"))
        );
    }

    #[tokio::test]
    async fn exit_code_reflects_corruption_and_failed_servers() {
        for (finished, exit) in [
            (vec![replica(1, "done", 0)], Exit::Ok),
            (vec![replica(1, "done", 0), replica(2, "done", 2)], Exit::Failed),
            (vec![replica(1, "done", 0), replica(2, "failed", 0)], Exit::Partial),
            (vec![replica(1, "failed", 0)], Exit::Failed),
            (vec![replica(1, "done", 0), replica(2, "unknown", 0)], Exit::Partial),
        ] {
            let started: Vec<Value> =
                (1..=finished.len() as u8).map(|server| replica(server, "waiting", 0)).collect();
            assert_eq!(verify(&[&started, &finished], true).await.0, Ok(exit), "{finished:?}");
        }
        let stale_damage_count = [replica(1, "waiting", 3)];
        assert_eq!(
            verify(&[&stale_damage_count], false).await.0,
            Ok(Exit::Ok),
            "the count is from the previous run"
        );
        let rejected = [replica(1, "waiting", 0), unresponsive(2)];
        assert_eq!(verify(&[&rejected], false).await.0, Ok(Exit::Partial));
        assert_eq!(verify(&[&[unresponsive(2)]], true).await.0, Ok(Exit::Failed), "no server is polled");
    }

    #[test]
    fn status_lines_show_running_and_finished_jobs() {
        let statuses =
            [replica(1, "running", 0), replica(2, "unknown", 0), unresponsive(3), replica(4, "done", 0)];
        let lines = status_lines(Maintenance::Compact, &statuses.map(parse));
        assert_eq!(lines, ["s1:1: compaction running, 4 B of 9 B", "s4:1: compaction finished -: no errors"]);
    }

    #[tokio::test]
    async fn compacting_all_fails_while_the_garbage_of_a_volume_is_unknown() {
        for (alive, size_bytes, exit) in
            [(true, 9, Exit::Ok), (false, 9, Exit::Failed), (true, 0, Exit::Failed)]
        {
            let members = [sample_replica(json!({})), sample_replica(json!({ "alive": alive }))];
            let volume = sample_volume(json!({ "members": members, "size_bytes": size_bytes }));
            let page = json!({ "volumes": [volume], "next": null, "version": 1 });
            let gateway = MockGateway::start([page, json!({ "jobs": [], "more": false })]).await;
            let args = MaintenanceArgs { ids: Vec::new(), all: true, after: 0, wait: true };
            assert_eq!(volume_maintenance(Maintenance::Compact, args, gateway.context()).await, Ok(exit));
        }
    }

    #[tokio::test]
    async fn garbage_that_a_move_has_copied_is_compacted_too() {
        let servers = |servers: &[Value]| json!({ "volume": 3, "servers": servers });
        for (state, exit) in [("done", Exit::Ok), ("failed", Exit::Failed)] {
            let no_jobs = json!({ "jobs": [], "more": false });
            let moved = sample_volume(json!({ "tier": "warm", "garbage_bytes": 9 }));
            let (started, ended) = (servers(&[replica(1, "waiting", 0)]), servers(&[replica(1, state, 0)]));
            let gateway =
                MockGateway::start([servers(&[]), no_jobs.clone(), moved, no_jobs, started, ended]).await;
            let args = MaintenanceArgs { ids: vec![3], all: false, after: 0, wait: true };
            assert_eq!(volume_maintenance(Maintenance::Compact, args, gateway.context()).await, Ok(exit));
            assert_eq!(
                gateway.requests()[4..],
                ["POST", "GET"].map(|method| format!("{method} /api/nfs/volumes/3/compact"))
            );
        }
    }

    #[test]
    fn all_selects_only_volumes_with_work() {
        let selects = |job, state: &str, garbage: u64| {
            is_candidate(job, &parse(sample_volume(json!({ "state": state, "garbage_bytes": garbage }))))
        };
        assert!(selects(Maintenance::Verify, "writable", 0) && !selects(Maintenance::Verify, "creating", 0));
        assert!(selects(Maintenance::Compact, "sealed", 1) && !selects(Maintenance::Compact, "sealed", 0));
        assert!(selects(Maintenance::Compact, "writable", 1));
    }
}
