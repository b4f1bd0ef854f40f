//! `hay tier …`.

mod directories;

use std::time::Duration;

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_common::tiers::{ErasureStatus, JobList, Tier, TierStatus, TierUsage};
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;

use super::coding;
use crate::support::display::{comma_separated, print, print_unsorted, table, text};

/// `hay tier …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TierCommand {
    /// Show each tier's capacity, use and share of reads, the space saved, and any problems
    #[command(after_help = "\
Examples:
  hay tier status
  hay tier status --json | jq .tiers

Promoted copies are part of the hot tier's use, and their reads count as hot. Counters run from each
server's start. The savings compare with keeping all replicas in the hot tier.
Administrators only. See docs/operations/tiers.md for the settings.")]
    Status,
    /// Show the tiers that a read of a file or directory would touch now
    #[command(after_help = "\
Examples:
  hay tier show /photos/cat.jpg
  hay tier show /photos
  hay tier show /tenant:acme/backup.tar --json | jq -r .tier

The chunks of a large file can be in different tiers. A chunk with a promoted copy is hot, whichever tier
its volume is in. This command does not count as a read. Administrators only.")]
    Show {
        /// Path of a stored file or directory
        path: String,
    },
    /// Copy a directory's present contents into the hot tier's cache, and keep them there for a time
    #[command(after_help = "\
Examples:
  hay tier promote /reports/2025 --for 7d
  hay tier promote /tenant:acme/videos --for 12h --json

Every replica keeps a copy, also across restarts. Such copies take at most half of each cache. No volume
moves, and later files are not promoted. Repeat the command to continue it or to extend the time; it reads
only what has no copy. The exit code is 6 if some bytes did not fit or were unreadable. Administrators only.")]
    Promote {
        /// Path of a stored directory
        path: String,
        /// How long the copies stay at least, up to 31d; this cannot be shortened later
        #[arg(long = "for", value_name = "TIME", value_parser = directories::promotion_time)]
        duration: Duration,
    },
    /// List the volumes that would move now, and why
    #[command(after_help = "\
Examples:
  hay tier plan
  hay tier plan --json | jq '.jobs[].volume'
  hay tier plan --json | jq -r .erasure.blocker

This changes nothing. `hay job list` shows the moves that have already started.")]
    Plan,
}

const TIERING_OFF: &str = "Tiering is off: nothing moves between tiers automatically.\n\
                           To turn it on, configure storage.tiers; see docs/operations/tiers.md.";

/// The output of `hay tier plan`.
#[derive(serde::Serialize)]
struct Plan {
    #[serde(flatten)]
    moves: JobList,
    erasure: Option<ErasureStatus>,
}

/// Runs a `hay tier` command.
pub async fn run(command: TierCommand, context: Context) -> Result<Exit, CommandError> {
    let Context { client, out, .. } = context;
    match command {
        TierCommand::Status => print_unsorted(out, &client.tier_status().await?, status_text),
        TierCommand::Plan => {
            let plan =
                Plan { moves: client.tier_plan().await?, erasure: client.tier_status().await?.erasure };
            let blocker =
                plan.erasure.as_ref().and_then(coding::blocker_line).map(|line| format!("\n{line}"));
            print_unsorted(out, &plan, |plan| plan_text(&plan.moves) + &blocker.unwrap_or_default())
        }
        TierCommand::Show { path } => {
            let path = RemotePath::parse_argument(&path)?;
            match client.file_tier(&path).await {
                Ok(file) => print(out, &file, file_text),
                Err(error) if error.code() == Some(ErrorCode::IsDirectory) => {
                    directories::show(&path, &client, out).await
                }
                Err(error) => Err(CommandError::from(error).about(&path.display())),
            }
        }
        TierCommand::Promote { path, duration } => {
            directories::promote(&RemotePath::parse_argument(&path)?, duration, &client, out).await
        }
    }
}

fn status_text(status: &TierStatus) -> String {
    let mut rows = table(&["TIER", "SERVERS", "VOLUMES", "USED", "CAPACITY", "PROMOTED", "READS", "SHARE"]);
    rows.add_rows(status.tiers.iter().map(usage_row));
    let mut lines = vec![rows.trim_fmt(), String::new()];
    if !status.automatic {
        lines.push(TIERING_OFF.to_owned());
    }
    let [hot, disks] = [status.saved.hot_bytes, status.saved.disk_bytes].map(format_bytes);
    lines.push(format!("space saved        {hot} in the hot tier, {disks} on all disks"));
    lines.push(format!("moves in progress  {}", status.jobs));
    lines.push(format!("moved so far       {}", format_bytes(status.moved_bytes)));
    lines.push(format!("bucket requests    {}", status.bucket_requests));
    lines.extend(status.erasure.iter().flat_map(coding::status_lines));
    lines.extend(status.problems.iter().map(|problem| format!("problem: {}", escape_controls(problem))));
    lines.join("\n")
}

fn usage_row(usage: &TierUsage) -> Vec<String> {
    let fullness =
        usage.capacity_bytes.and_then(|capacity| usage.used_bytes.saturating_mul(100).checked_div(capacity));
    let fullness = fullness.map(|percent| format!(" ({percent} %)")).unwrap_or_default();
    vec![
        usage.tier.to_string(),
        usage.servers.to_string(),
        usage.volumes.to_string(),
        format!("{}{fullness}", format_bytes(usage.used_bytes)),
        usage.capacity_bytes.map_or_else(|| "unlimited".to_owned(), format_bytes),
        if usage.tier == Tier::Hot { format_bytes(usage.promoted_bytes) } else { "-".to_owned() },
        usage.reads.to_string(),
        format!("{:.1} %", usage.read_share * 100.0),
    ]
}

fn plan_text(plan: &JobList) -> String {
    if plan.jobs.is_empty() {
        return "no volume would move now".to_owned();
    }
    let mut rows = table(&["VOLUME", "FROM", "TO", "SIZE", "REASON"]);
    for job in &plan.jobs {
        let reason = job.reason.map_or("-", |reason| reason.describe());
        let problem = job.problem.as_deref().map(|problem| format!("; {}", escape_controls(problem)));
        rows.add_row([
            job.volume.to_string(),
            coding::source(job).to_owned(),
            coding::destination(job).to_owned(),
            format_bytes(job.total_bytes),
            format!("{reason}{}", problem.unwrap_or_default()),
        ]);
    }
    let more = if plan.more { "\nmore moves are planned than are listed" } else { "" };
    format!("{}{more}", rows.trim_fmt())
}

fn file_text(file: &api::FileTier) -> String {
    let api::TierBytes { hot, warm, cold } = file.bytes;
    let tiers = [(hot, Tier::Hot), (warm, Tier::Warm), (cold, Tier::Cold)]
        .into_iter()
        .filter(|(bytes, _)| *bytes > 0);
    let bytes = text(comma_separated(tiers.map(|(bytes, tier)| format!("{} {tier}", format_bytes(bytes)))));
    let volumes = text(comma_separated(&file.volumes));
    format!("path     {}\ntier     {}\nbytes    {bytes}\nvolumes  {volumes}", text(&file.path), file.tier)
}

#[cfg(test)]
mod tests {
    use hay_common::tiers::{Job, JobState, MoveReason, TierSavings};
    use serde_json::json;

    use super::*;
    use crate::admin::testing::{parse, sample_job, unpadded_lines};

    #[test]
    fn json_has_both_the_reason_and_the_exact_reason() {
        let job = Job { reason: Some(MoveReason::Drain), ..sample_job(JobState::Copying) };
        let sent = json!(job);
        assert_eq!((&sent["reason"], &sent["exact_reason"]), (&json!("misplaced"), &json!("drain")));
        assert_eq!(parse::<Job>(sent), job);
    }

    fn status(automatic: bool) -> TierStatus {
        let hot = TierUsage {
            tier: Tier::Hot,
            servers: 1,
            volumes: 4,
            capacity_bytes: Some(800),
            used_bytes: 600,
            promoted_bytes: 100,
            reads: 7,
            read_share: 0.875,
        };
        let cold = TierUsage { tier: Tier::Cold, capacity_bytes: None, reads: 1, read_share: 0.125, ..hot };
        let problems = vec!["the bucket is unreachable".to_owned()];
        TierStatus {
            automatic,
            tiers: vec![hot, cold],
            saved: TierSavings { hot_bytes: 700, disk_bytes: 500 },
            jobs: 2,
            moved_bytes: 900,
            bucket_requests: 5,
            problems,
            erasure: None,
        }
    }

    #[test]
    fn status_has_a_row_for_each_tier_and_names_problems() {
        let expected = [
            "TIER SERVERS VOLUMES USED CAPACITY PROMOTED READS SHARE",
            "hot 1 4 600 B (75 %) 800 B 100 B 7 87.5 %",
            "cold 1 4 600 B unlimited - 1 12.5 %",
            "",
            "space saved 700 B in the hot tier, 500 B on all disks",
            "moves in progress 2",
            "moved so far 900 B",
            "bucket requests 5",
            "problem: the bucket is unreachable",
        ];
        assert_eq!(unpadded_lines(&status_text(&status(true))), expected);
        assert!(status_text(&status(false)).contains("Tiering is off"));
    }

    #[test]
    fn plan_gives_a_reason_for_each_move() {
        assert_eq!(plan_text(&JobList { jobs: Vec::new(), more: false }), "no volume would move now");
        let jobs = vec![Job { id: None, ..sample_job(JobState::Planned) }];
        let lines = unpadded_lines(&plan_text(&JobList { jobs, more: true }));
        assert_eq!(lines[1], format!("3 hot warm 800 B {}", MoveReason::Idle.describe()));
        assert_eq!(lines[2], "more moves are planned than are listed");
    }

    #[test]
    fn file_shows_only_the_tiers_that_hold_its_bytes() {
        let bytes = json!({ "hot": 10, "warm": 0, "cold": 20 });
        let file = json!({ "path": "/a", "tier": "cold", "bytes": bytes, "volumes": [3, 5] });
        assert_eq!(
            file_text(&parse(file)),
            "path     /a\ntier     cold\nbytes    10 B hot, 20 B cold\nvolumes  3, 5"
        );
    }
}
