//! `hay volume balance`.

use clap::Args;
use hay_command::{CommandError, Context, Exit};
use hay_common::maintenance::Balance;
use hay_common::tiers::{Job, JobState, MoveReason};
use hay_common::units::{format_bytes, pluralize};

use crate::admin::coding;
use crate::admin::follow::{Poll, Remaining, Work, follow};
use crate::support::display::{optional, print_unsorted, table_of, text};

/// `hay volume balance`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay volume balance --dry-run
  hay volume balance --wait
  hay volume balance --cancel

Moves replicas and shards from the fullest servers of each tier to the emptiest, and separates replicas that
share a zone, rack or host. No move makes a volume's placement worse. The masters also do this by themselves,
unless they run with --balance off. `hay job list` shows the moves in progress.")]
pub struct BalanceArgs {
    /// Wait until balancing has finished, and show progress
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    pub wait: bool,
    /// Stop balancing, and pause automatic balancing for an hour
    #[arg(long)]
    pub cancel: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

/// Starts or cancels balancing, and with `--wait` follows it to its end.
pub async fn balance(args: BalanceArgs, context: Context) -> Result<Exit, CommandError> {
    let balance = context.client.balance(args.cancel, args.dry_run).await?;
    if args.wait && balance.active {
        let ended = Balance { dry_run: false, ..wait(&balance, &context).await? };
        return print_unsorted(context.out, &ended, |ended| match (&ended.problem, ended.moves.is_empty()) {
            (None, true) => "balancing has finished".to_owned(),
            // It was cancelled, or the cluster has changed since it finished.
            (None, false) => format!("balancing has ended; running it again would make {}", moves(ended)),
            (Some(problem), _) => {
                format!("balancing has ended; running it again would wait: {}", text(problem))
            }
        });
    }
    print_unsorted(context.out, &balance, |balance| describe(balance, args.cancel))
}

fn describe(balance: &Balance, cancel: bool) -> String {
    let moves = moves(balance);
    match (cancel, &balance.problem) {
        (true, _) if balance.dry_run => format!("would stop balancing and cancel {moves}"),
        (true, _) => format!("balancing is stopped; cancelled {moves}"),
        (false, Some(problem)) if balance.dry_run => format!("balancing would wait: {}", text(problem)),
        (false, Some(problem)) => format!("balancing is waiting: {}", text(problem)),
        (false, None) if balance.moves.is_empty() && !balance.active => {
            "nothing to do: no move would improve the balance or the placement".to_owned()
        }
        (false, None) if balance.dry_run => {
            let row = |job: &Job| {
                let reason = optional(job.reason.map(MoveReason::name));
                let (server, size) = (optional(job.server.as_ref()), format_bytes(job.total_bytes));
                [job.volume.to_string(), coding::destination(job).to_owned(), server, size, reason]
            };
            let rows = table_of(["VOLUME", "TIER", "TO", "SIZE", "REASON"], &balance.moves, row);
            format!("{rows}\nwould make {moves}")
        }
        (false, None) => format!("balancing with {moves}; see `hay job list`"),
    }
}

fn remaining_bytes(balance: &Balance) -> u64 {
    balance
        .moves
        .iter()
        .map(|job| job.total_bytes.saturating_sub(job.done_bytes))
        .fold(0, u64::saturating_add)
}

/// For example, "3 moves (2.0 GiB)".
fn moves(balance: &Balance) -> String {
    let (over, count) = (if balance.more { "over " } else { "" }, balance.moves.len() as u64);
    format!("{over}{} ({})", pluralize(count, "move", "moves"), format_bytes(remaining_bytes(balance)))
}

async fn wait(started: &Balance, context: &Context) -> Result<Balance, CommandError> {
    let work = Work {
        label: "balancing",
        started: &describe(started, false),
        continues: "balancing continues; to stop it, run `hay volume balance --cancel`",
    };
    let poll = async || {
        let balance = context.client.balance(false, true).await?;
        if !balance.active {
            return Ok(Poll::Done(balance));
        }
        // Moves also wait for each other, which is no problem while one of them advances.
        let advances =
            balance.moves.iter().any(|job| job.state == JobState::Copying && job.problem.is_none());
        let blocked_move = |job: &Job| Some(format!("volume {}: {}", job.volume, job.problem.as_ref()?));
        Ok(Poll::Running(Remaining {
            summary: format!("{} left", moves(&balance)),
            bytes: remaining_bytes(&balance),
            problem: balance
                .problem
                .or_else(|| balance.moves.iter().find_map(blocked_move).filter(|_| !advances)),
        }))
    };
    follow(work, context, poll).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{sample_job, unpadded_lines};

    #[test]
    fn dry_run_lists_the_moves_or_the_obstacle() {
        let even = Balance { dry_run: true, ..Balance::default() };
        assert!(describe(&even, false).starts_with("nothing to do"));
        let blocked = Balance { problem: Some("a server is down".to_owned()), ..even.clone() };
        assert_eq!(describe(&blocked, false), "balancing would wait: a server is down");
        let job = Job { reason: Some(MoveReason::Balance), done_bytes: 0, ..sample_job(JobState::Planned) };
        assert_eq!(
            unpadded_lines(&describe(&Balance { moves: vec![job], ..even }, false)),
            ["VOLUME TIER TO SIZE REASON", "3 warm b:1 800 B balance", "would make 1 move (800 B)"]
        );
    }
}
