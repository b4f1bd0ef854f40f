//! Measures how much moves slow down reads of hot files.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_bench::load::{LoadLimits, Measurement};
use hay_bench::stats::{Tail, divide};
use hay_command::CommandError;
use hay_common::tiers::{JobState, Tier, TierStatus};

use super::admin::Volume;
use super::driver::{Driver, reads_between, stalled_move_error};
use super::report::{HotReads, Migration, p99_us};
use crate::limits::MOVE_STALL_TIMEOUT;

/// Reads `hot_files` at rest, and then while one volume after another moves to a colder tier. A single small
/// volume moves too quickly to measure.
pub fn measure(driver: &Driver<'_>, hot_files: &[u32]) -> Result<Migration, CommandError> {
    let before = driver.wait_for_moves()?;
    let (to, volumes) = choose_moves(driver.admin.volumes()?);

    driver.out.note(format_args!("reading {} hot files at rest", hot_files.len()));
    let limits = LoadLimits { time_max: driver.args.migration_time, ..driver.unlimited() };
    let reads_at_rest = driver.read(hot_files, limits, driver.interrupt.flag())?;
    let status_before_moves = driver.wait_for_reads(&before, reads_at_rest.ops)?;

    driver.out.note(format_args!("reading them while volumes move to the {to} tier"));
    let stop = AtomicBool::new(false);
    let (moved, reads_during_moves) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| driver.read(hot_files, driver.unlimited(), &stop));
        let moved = move_volumes(driver, &volumes, to);
        stop.store(true, Ordering::Relaxed);
        (
            moved,
            reader.join().unwrap_or_else(|_| Err(CommandError::local("the load client's thread panicked"))),
        )
    });
    let (reads_during_moves, volumes) = (reads_during_moves?, moved?);
    let after = driver.wait_for_moves()?;

    let (at_rest, while_moving) = (
        summary(&reads_at_rest, &before, &status_before_moves),
        summary(&reads_during_moves, &status_before_moves, &after),
    );
    Ok(Migration {
        files: hot_files.len(),
        volumes,
        to,
        moved_bytes: after.moved_bytes.saturating_sub(status_before_moves.moved_bytes),
        p99_ratio: divide(while_moving.p99_us, at_rest.p99_us),
        at_rest,
        while_moving,
    })
}

/// Returns the destination and the volumes to move, fullest first. Moving warm volumes leaves the hot files
/// hot, so hot volumes move only in a run that is too small to use the warm tier.
fn choose_moves(mut volumes: Vec<Volume>) -> (Tier, Vec<u64>) {
    volumes.retain(|volume| volume.needles > 0);
    volumes.sort_by_key(|volume| Reverse(volume.needles));
    let ids_in = |tier: Tier| -> Vec<u64> {
        volumes.iter().filter(|volume| volume.tier == tier.name()).map(|volume| volume.id).collect()
    };
    let warm = ids_in(Tier::Warm);
    if warm.is_empty() { (Tier::Warm, ids_in(Tier::Hot)) } else { (Tier::Cold, warm) }
}

/// Moves volumes one at a time until `--migration-time` has passed, and returns their number.
fn move_volumes(driver: &Driver<'_>, volumes: &[u64], to: Tier) -> Result<u32, CommandError> {
    let started = driver.clock.monotonic();
    let mut moved = 0;
    for volume in volumes {
        let id = driver.admin.start_move(*volume, to.name())?.id;
        let deadline = driver.clock.monotonic() + MOVE_STALL_TIMEOUT;
        // Do not wait for the old replica to be released. That idle time would make the p99 look better.
        while let Some(job) =
            driver.admin.jobs()?.iter().find(|job| job.id == id && job.state != JobState::Releasing)
        {
            if driver.clock.monotonic() >= deadline {
                return Err(stalled_move_error(job));
            }
            driver.pause()?;
        }
        moved += 1;
        if driver.clock.monotonic() - started >= driver.args.migration_time {
            break;
        }
    }
    Ok(moved)
}

fn summary(measurement: &Measurement, before: &TierStatus, after: &TierStatus) -> HotReads {
    HotReads {
        reads: measurement.ops,
        seconds: measurement.elapsed.as_secs_f64(),
        hot_share: reads_between(before, after).hot_share(measurement.ops),
        p99_us: p99_us(measurement),
        tail: Tail::of(&measurement.latency),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(id: u64, tier: &str, needles: u64) -> Volume {
        Volume { id, tier: tier.to_owned(), needles, size_bytes: 0, coding: None }
    }

    #[test]
    fn hot_volumes_move_only_if_no_warm_one_has_data() {
        let small =
            || vec![volume(1, "hot", 5), volume(2, "hot", 0), volume(3, "warm", 0), volume(4, "cold", 9)];
        assert_eq!(choose_moves(small()), (Tier::Warm, vec![1]));
        let mut large = small();
        large.extend([volume(5, "warm", 2), volume(6, "warm", 7)]);
        assert_eq!(choose_moves(large), (Tier::Cold, vec![6, 5]));
    }
}
