//! Describes erasure coding in the output of the tier, volume and job commands.

use hay_common::tiers::{CODED_TARGET, ErasureStatus, Job, VolumeCoding};
use hay_common::units::{format_bytes, pluralize};

use crate::support::display::text;

/// Where a move starts, as `hay volume move --to` would name it.
pub fn source(job: &Job) -> &'static str {
    if job.from_coded { CODED_TARGET } else { job.from.name() }
}

/// Where a move ends, as `hay volume move --to` would name it.
pub fn destination(job: &Job) -> &'static str {
    if job.to_coded { CODED_TARGET } else { job.to.name() }
}

fn tolerance(failures: u32) -> String {
    match failures {
        0 => "no further failure tolerated".to_owned(),
        _ => format!("{} tolerated", pluralize(failures.into(), "failure", "failures")),
    }
}

/// For example, "coded 4+2, 5 of 6 shards intact, 1 failure tolerated".
pub fn volume_summary(coding: &VolumeCoding) -> String {
    let VolumeCoding { data_shards, parity_shards, shards, .. } = coding;
    let intact = shards.iter().filter(|shard| shard.problem.is_none()).count();
    let tolerance = coding.tolerated_failures.map_or_else(|| "unreadable".to_owned(), tolerance);
    format!("coded {data_shards}+{parity_shards}, {intact} of {} shards intact, {tolerance}", shards.len())
}

/// The lines of `hay volume show`.
pub fn volume_lines(coding: &VolumeCoding) -> Vec<String> {
    let mut lines = vec![
        format!("redundancy  {}", volume_summary(coding)),
        format!("stored as   {}", space(coding.stored_bytes, coding.saved_bytes)),
    ];
    for (number, shard) in (0..).zip(&coding.shards) {
        let kind = if number < coding.data_shards { "data" } else { "parity" };
        let mut line =
            format!("shard {number:<6}{}  host {}  {kind}", text(&shard.address), text(&shard.host));
        line.extend((shard.size_bytes > 0).then(|| format!(", {}", format_bytes(shard.size_bytes))));
        line.extend(shard.problem.iter().map(|problem| format!("; {}", text(problem))));
        line.extend(shard.rebuilding_on.iter().map(|server| format!("; rebuilding on {}", text(server))));
        lines.push(line);
    }
    lines
}

fn space(stored_bytes: u64, saved_bytes: u64) -> String {
    match saved_bytes {
        0 => format_bytes(stored_bytes),
        _ => format!("{}, {} less than as replicas", format_bytes(stored_bytes), format_bytes(saved_bytes)),
    }
}

/// The lines of `hay tier status`.
pub fn status_lines(status: &ErasureStatus) -> Vec<String> {
    let ErasureStatus { setting, volumes, volumes_degraded, shards, shards_lost, shards_rebuilding, .. } =
        status;
    let chosen = status.scheme.as_ref().filter(|scheme| *scheme != setting);
    let chosen = chosen.map(|scheme| format!(" ({})", text(scheme))).unwrap_or_default();
    let mut lines = vec![format!("erasure coding     {}{chosen}", text(setting))];
    if let Some(failures) = status.tolerated_failures {
        let worst = match status.volumes_unreadable {
            0 => tolerance(failures),
            count => format!("{count} unreadable"),
        };
        let space = space(status.stored_bytes, status.saved_bytes);
        lines.extend([
            format!("coded volumes      {volumes}; {volumes_degraded} degraded, {worst}"),
            format!(
                "shards             {shards}; {shards_lost} lost, {shards_rebuilding} being rebuilt or moved"
            ),
            format!("coded data         {} stored as {space}", format_bytes(status.data_bytes)),
        ]);
    }
    lines.extend(blocker_line(status));
    lines
}

pub fn blocker_line(status: &ErasureStatus) -> Option<String> {
    status.blocker.as_ref().map(|blocker| format!("volumes stay replicated: {}", text(blocker)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{parse, sample_coding, unpadded_lines};

    #[test]
    fn volume_names_its_lost_shard() {
        let coding = parse(sample_coding());
        let expected = [
            "redundancy coded 2+1, 2 of 3 shards intact, no further failure tolerated",
            "stored as 300 B, 100 B less than as replicas",
            "shard 0 a:1 host a data, 100 B",
            "shard 1 b:1 host b data; missing; rebuilding on d:1",
            "shard 2 c:1 host c parity, 100 B",
        ];
        assert_eq!(unpadded_lines(&volume_lines(&coding).join("\n")), expected);
        assert!(volume_summary(&VolumeCoding { tolerated_failures: None, ..coding }).ends_with("unreadable"));
    }
}
