//! `hay volume move`: starts a move and optionally follows it to its end.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::text::escape_controls;
use hay_common::tiers::{CODED_TARGET, Job, JobState, Tier};
use hay_common::units::format_bytes;

use crate::admin::coding;
use crate::limits::MOVE_POLL_INTERVAL;
use crate::support::display::print_unsorted;

/// `hay volume move`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay volume move 3 --to cold --dry-run
  hay volume move 3 --to warm --wait
  hay volume move 3 --to coded --wait
  hay volume move 3 --to 10.0.0.12:7002

The move seals the volume and runs in the background; see `hay job list`. The volume stays readable, and an
old replica is deleted only after its copy has been verified. Afterwards the usual tiering rules apply to
the volume again. `coded` replaces the replicas with erasure-coded shards, and needs tiering.erasure; a move
to hot, warm or cold reverses that.

With --wait, the exit code is 1 if the move ends without the volume arriving, for example because it was
cancelled. Interrupting the command does not stop the move. --json prints the job as it was started.")]
pub struct MoveArgs {
    /// Volume id
    pub id: u32,
    /// hot, warm, coded or cold; or the id or address of the volume server that receives one replica
    #[arg(long, value_name = "TIER|SERVER")]
    pub to: String,
    /// Wait for the result and show progress
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Only check whether the volume can be moved
    #[arg(long)]
    pub dry_run: bool,
}

/// Starts the move and, with `--wait`, reports whether the volume arrived.
pub async fn volume_move(args: MoveArgs, context: Context) -> Result<Exit, CommandError> {
    let job = context.client.move_volume(args.id, &args.to, args.dry_run).await?;
    let volume_label = format!("volume {} ({})", job.volume, format_bytes(job.total_bytes));
    let route = format!("from {} to {}", coding::source(&job), escape_controls(&args.to));
    let line = match job.id.filter(|_| !args.dry_run) {
        None => format!("{volume_label} would move {route}"),
        Some(id) if args.wait => {
            wait(id, &args, &context).await?;
            format!("{volume_label} has moved {route}")
        }
        Some(id) => format!("{volume_label} is moving {route} as job {id}; see `hay job list`"),
    };
    print_unsorted(context.out, &job, |_| line)
}

async fn wait(id: u64, args: &MoveArgs, context: &Context) -> Result<(), CommandError> {
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("moving") };
    let mut tracker = MoveTracker { progress, done_bytes: 0, total_bytes: 0, problem: None };
    let followed = tracker.follow(id, args, context).await;
    tracker.progress.finish();
    let cause = match followed.map_err(|failure| failure.about(&format!("job {id} may still be running")))? {
        Outcome::Arrived => return Ok(()),
        Outcome::Removed => "the volume was removed, as happens when it is sealed and empty".to_owned(),
        Outcome::Elsewhere => {
            let problem =
                tracker.problem.map(|problem| format!(" (last problem: {problem})")).unwrap_or_default();
            format!("job {id} was cancelled or failed{problem}; see `hay volume show {}`", args.id)
        }
    };
    let message = format!("volume {} did not arrive at {}: {cause}", args.id, escape_controls(&args.to));
    Err(CommandError { exit: Exit::Failed, code: "move_failed".into(), message })
}

/// Where a volume is, compared with the destination of its move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Arrived,
    Elsewhere,
    Removed,
}

/// The progress and the last problem that were displayed for a move.
struct MoveTracker {
    progress: Progress,
    done_bytes: u64,
    total_bytes: u64,
    problem: Option<String>,
}

impl MoveTracker {
    /// Polls until job `id` is no longer listed.
    async fn follow(&mut self, id: u64, args: &MoveArgs, context: &Context) -> Result<Outcome, CommandError> {
        let mut outcome = Outcome::Elsewhere;
        loop {
            let job_list = context.client.jobs().await?;
            let entries = || job_list.jobs.iter().filter(|job| job.id == Some(id));
            let copy_job = entries().find(|job| job.state != JobState::Releasing);
            self.show_problem(entries().find_map(problem_of), context);
            match copy_job {
                Some(job) => self.show_progress(job),
                // Locate the volume while its old replicas are still being deleted. Once the job has ended,
                // the masters may move the volume again.
                None if outcome != Outcome::Arrived => outcome = locate(args, context).await?,
                None => {}
            }
            // A truncated list may omit a job that is still running.
            if entries().next().is_none() && (!job_list.more || outcome != Outcome::Elsewhere) {
                return Ok(outcome);
            }
            tokio::time::sleep(MOVE_POLL_INTERVAL).await;
        }
    }

    fn show_progress(&mut self, job: &Job) {
        self.progress.expect(job.total_bytes.saturating_sub(self.total_bytes));
        self.total_bytes = self.total_bytes.max(job.total_bytes);
        // The count restarts with each replica, and after a pause or a failure.
        if job.done_bytes < self.done_bytes {
            self.progress.rewind();
            self.done_bytes = 0;
        }
        self.progress.advance(job.done_bytes - self.done_bytes);
        self.done_bytes = job.done_bytes;
    }

    fn show_problem(&mut self, problem: Option<String>, context: &Context) {
        if let Some(problem) = problem.filter(|problem| self.problem.as_ref() != Some(problem)) {
            self.progress.suspend(|| context.out.note(format_args!("hay: {problem}")));
            self.problem = Some(problem);
        }
    }
}

pub(super) fn problem_of(job: &Job) -> Option<String> {
    let paused = || (job.state == JobState::Paused).then(|| "the move is paused".to_owned());
    job.problem.as_deref().map(escape_controls).or_else(paused)
}

async fn locate(args: &MoveArgs, context: &Context) -> Result<Outcome, CommandError> {
    match context.client.volume(VolumeId(args.id)).await {
        Ok(volume) if has_arrived(&volume, &args.to) => Ok(Outcome::Arrived),
        Ok(_) => Ok(Outcome::Elsewhere),
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(Outcome::Removed),
        Err(error) => Err(error.into()),
    }
}

/// Whether the volume is in the tier `to`, or has a complete replica on the server `to`.
fn has_arrived(volume: &api::Volume, to: &str) -> bool {
    if to.eq_ignore_ascii_case(CODED_TARGET) {
        return volume.coding.is_some();
    }
    if let Some(tier) = Tier::from_label(&to.to_ascii_lowercase()) {
        return Tier::from_label(&volume.tier) == Some(tier) && volume.coding.is_none();
    }
    volume.members.iter().any(|replica| {
        let is_destination = replica.address == to || replica.node.to_string().eq_ignore_ascii_case(to);
        is_destination && !replica.copying
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::testing::{
        MockGateway, parse, sample_coding, sample_job, sample_replica, sample_volume, uuid,
    };

    fn job_list(jobs: &[Job]) -> Value {
        json!({ "jobs": jobs, "more": false })
    }

    /// Runs `hay volume move 3 --to warm --wait`, and checks that it consumes all of `polls`.
    async fn move_and_wait(polls: &[Value]) -> Result<Exit, CommandError> {
        let gateway = MockGateway::start([&[json!(sample_job(JobState::Sealing))], polls].concat()).await;
        let args = MoveArgs { id: 3, to: "warm".to_owned(), wait: true, dry_run: false };
        let result = volume_move(args, gateway.context()).await;
        assert_eq!(gateway.requests()[0], "POST /api/nfs/volumes/3/move?to=warm&dry_run=false");
        assert_eq!(gateway.requests().len(), 1 + polls.len());
        result
    }

    #[tokio::test]
    async fn waiting_ends_when_the_job_is_no_longer_listed() {
        let next_move = Job { id: Some(13), ..sample_job(JobState::Copying) };
        let polls = [
            job_list(&[sample_job(JobState::Copying)]),
            job_list(&[sample_job(JobState::Releasing)]),
            sample_volume(json!({ "tier": "warm" })),
            job_list(&[next_move]),
        ];
        assert_eq!(move_and_wait(&polls).await, Ok(Exit::Ok));
    }

    #[tokio::test]
    async fn move_that_ends_elsewhere_fails_with_its_last_problem() {
        let blocked = Job { problem: Some("the target is full".to_owned()), ..sample_job(JobState::Waiting) };
        let failure =
            move_and_wait(&[job_list(&[blocked]), job_list(&[]), sample_volume(json!({ "tier": "hot" }))])
                .await
                .unwrap_err();
        assert_eq!((failure.exit, failure.code.as_str()), (Exit::Failed, "move_failed"));
        assert!(failure.message.contains("the target is full"), "{}", failure.message);
    }

    #[tokio::test]
    async fn truncated_list_does_not_end_the_wait() {
        let truncated = json!({ "jobs": [], "more": true });
        let polls = [
            truncated,
            sample_volume(json!({ "tier": "hot" })),
            job_list(&[]),
            sample_volume(json!({ "tier": "warm" })),
        ];
        assert_eq!(move_and_wait(&polls).await, Ok(Exit::Ok));
    }

    #[test]
    fn coded_and_warm_are_different_destinations() {
        let arrivals = |coding: Value| {
            let volume = parse(sample_volume(json!({ "tier": "warm", "coding": coding })));
            ["Coded", "warm"].map(|to| has_arrived(&volume, to))
        };
        assert_eq!((arrivals(sample_coding()), arrivals(Value::Null)), ([true, false], [false, true]));
    }

    #[test]
    fn replica_has_arrived_once_it_is_complete() {
        let volume = |is_copying: bool| {
            parse(sample_volume(
                json!({ "members": [sample_replica(json!({ "address": "b:1", "filling": is_copying }))] }),
            ))
        };
        assert!(has_arrived(&volume(false), "b:1") && has_arrived(&volume(false), &uuid(1)));
        assert!(!has_arrived(&volume(true), "b:1") && !has_arrived(&volume(false), "c:1"));
    }
}
