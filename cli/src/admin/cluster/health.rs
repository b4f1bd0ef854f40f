//! The lines that `hay cluster status` leads with: the overall state, its reasons and the work in progress.

use hay_api as api;
use hay_common::maintenance::{Drain, MaintenanceStatus, RepairProgress};
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, format_duration, pluralize};

/// Starts a line that continues the previous one.
const INDENT: &str = "            ";

pub(super) fn state_lines(health: api::Health, reasons: &[String]) -> Vec<String> {
    let mut reasons = reasons.iter().map(|reason| escape_controls(reason));
    let first = reasons.next().map(|reason| format!(": {reason}")).unwrap_or_default();
    let first = format!("state       {}{first}", health.name());
    [first].into_iter().chain(reasons.map(|reason| format!("{INDENT}{reason}"))).collect()
}

pub(super) fn outage_lines(outage: &api::Outage) -> [String; 2] {
    let effects: Vec<_> = outage.effects.iter().map(|effect| escape_controls(effect)).collect();
    [
        format!("effects     {}", effects.join(&format!("\n{INDENT}"))),
        format!("next step   {}", escape_controls(&outage.next_step)),
    ]
}

pub(super) fn survival_line(survival: &api::Survival) -> String {
    let text = match (survival.any_one_machine, survival.single_machine) {
        (true, _) => "the failure of any one machine",
        (false, true) => "no failure of a machine, because the whole store runs on one",
        (false, false) => "not every failure of one machine; see the warnings",
    };
    format!("survives    {text}")
}

pub(super) fn maintenance_lines(status: &MaintenanceStatus, servers: &[api::VolumeServer]) -> Vec<String> {
    let window = status.window.remaining_ms.map(|remaining_ms| {
        format!("maintenance absent servers are not replaced for another {}", format_duration(remaining_ms))
    });
    let balance = status.balancing.then(|| "balance     in progress; see `hay job list`".to_owned());
    let surplus = (status.surplus_volumes > 0).then(|| {
        let volumes = pluralize(status.surplus_volumes.into(), "volume has", "volumes have");
        format!("surplus     {volumes} replicas that are yet to be removed")
    });
    let drains = status.drains.iter().map(|drain| drain_line(drain, servers));
    repair_line(&status.repair)
        .into_iter()
        .chain(window)
        .chain(drains)
        .chain(balance)
        .chain(surplus)
        .collect()
}

fn repair_line(repair: &RepairProgress) -> Option<String> {
    if repair.running == 0 && repair.waiting == 0 && repair.problem.is_none() {
        return None;
    }
    let mut line = format!(
        "repair      {} running, {} waiting; {} copied, {} to go",
        repair.running,
        repair.waiting,
        format_bytes(repair.done_bytes),
        format_bytes(repair.remaining_bytes)
    );
    if let Some(starts_in_ms) = repair.starts_in_ms {
        line += &format!("; the next starts in {}", format_duration(starts_in_ms));
    }
    let manual = (!repair.automatic).then_some("automatic repair is off; run `hay volume repair --all`");
    Some(with_problem(line, repair.problem.as_deref().or(manual)))
}

/// Warns that the drained server's machine cannot simply be stopped, if it is a voter.
pub(super) fn voter_notice(drain: &Drain, servers: &[api::VolumeServer]) -> Option<String> {
    let machine = servers.iter().find(|server| server.node == drain.node)?.voting_machine.as_ref()?;
    Some(format!(
        "its machine is also a voter; before you stop it for good, run `hay cluster remove-machine {}`",
        escape_controls(machine)
    ))
}

fn drain_line(drain: &Drain, servers: &[api::VolumeServer]) -> String {
    let progress = match (drain.volumes, voter_notice(drain, servers)) {
        (0, Some(notice)) => format!("is empty, but {notice}"),
        (0, None) => "is empty and can be stopped".to_owned(),
        (volumes, _) => {
            let volumes = pluralize(volumes.into(), "volume", "volumes");
            format!("still holds {volumes} ({})", format_bytes(drain.bytes))
        }
    };
    with_problem(
        format!("drain       {} {progress}", escape_controls(&drain.address)),
        drain.problem.as_deref(),
    )
}

pub(super) fn backup_line(backups: &api::BackupStatus) -> String {
    let seconds = |seconds: u64| format_duration(seconds.saturating_mul(1_000));
    let retained = match backups.newest_age_s {
        Some(age_s) => format!("{} retained, the newest taken {} ago", backups.retained, seconds(age_s)),
        None => "none".to_owned(),
    };
    let schedule = match backups.every_s {
        Some(every_s) => format!("; scheduled every {}", seconds(every_s)),
        None if backups.newest_age_s.is_none() => " (schedule them with --backup-every)".to_owned(),
        None => String::new(),
    };
    with_problem(format!("backups     {retained}{schedule}"), backups.problem.as_deref())
}

/// Its problems are among the state's reasons and the warnings.
pub(super) fn offsite_line(offsite: &api::OffsiteStatus) -> Option<String> {
    let point = match offsite.point_age_ms {
        Some(age_ms) => format!("the newest recovery point is {} old", format_duration(age_ms)),
        None => "no recovery point yet".to_owned(),
    };
    Some(format!("off-site    {}; {point}", escape_controls(offsite.url.as_deref()?)))
}

fn with_problem(line: String, problem: Option<&str>) -> String {
    match problem {
        Some(problem) => format!("{line}\n{INDENT}{}", escape_controls(problem)),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::testing::{parse, uuid};

    #[test]
    fn state_leads_with_the_first_reason() {
        assert_eq!(state_lines(api::Health::Healthy, &[]), ["state       healthy"]);
        let lines = state_lines(api::Health::Critical, &["one".to_owned(), "two".to_owned()]);
        assert_eq!(lines, ["state       critical: one", "            two"]);
    }

    #[test]
    fn work_in_progress_is_shown_with_its_problem() {
        let mut status: MaintenanceStatus = parse(json!({
            "repair": { "automatic": true, "running": 1, "waiting": 4, "done_bytes": 1024, "remaining_bytes": 2048 },
            "window": {},
            "drains": [{
                "dry_run": false, "node": uuid(1), "address": "a:1", "draining": true, "volumes": 2, "bytes": 0,
                "problem": "no space",
            }],
            "balancing": false,
            "surplus_volumes": 0,
        }));
        let repair = "repair      1 running, 4 waiting; 1.0 KiB copied, 2.0 KiB to go";
        let drain = "drain       a:1 still holds 2 volumes (0 B)\n            no space";
        assert_eq!(maintenance_lines(&status, &[]), [repair, drain]);
        status.repair.automatic = false;
        assert!(maintenance_lines(&status, &[])[0].ends_with("run `hay volume repair --all`"));
        (status.repair.running, status.repair.waiting) = (0, 0);
        assert_eq!(maintenance_lines(&status, &[]), [drain]);
    }

    #[test]
    fn backup_line_shows_age_and_schedule() {
        let backups = api::BackupStatus {
            retained: 2,
            newest_age_s: Some(60),
            every_s: Some(3600),
            ..Default::default()
        };
        assert_eq!(
            backup_line(&backups),
            "backups     2 retained, the newest taken 1 min ago; scheduled every 1 h"
        );
        assert!(backup_line(&api::BackupStatus::default()).contains("--backup-every"));
    }
}
