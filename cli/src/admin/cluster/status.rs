//! `hay status` and `hay cluster status`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, format_duration, format_time, pluralize};
use hay_http_client::ApiError;

use super::health::{backup_line, maintenance_lines, offsite_line, outage_lines, state_lines, survival_line};
use super::members::lag;
use super::space::space_lines;
use crate::limits::{STATUS_OUTAGE_WAIT, STATUS_SAVINGS_WAIT};
use crate::support::display::{comma_separated, optional, optional_size, print, table_of, text};

/// Prints the cluster's status or, for a caller who may not see it, the gateway's readiness.
pub async fn status_or_readiness(context: Context) -> Result<Exit, CommandError> {
    let (client, out) = (context.client.clone(), context.out);
    // Asking for the caller's role first would delay the report of an outage.
    match cluster_status(context).await {
        Err(error) if error.code == ErrorCode::Forbidden.as_str() => {}
        result => return result,
    }
    client.ready().await?;
    let report = serde_json::json!({ "server": client.server(), "ready": true });
    print(out, &report, |_| format!("{} is ready", text(client.server())))?;
    out.note(format_args!(
        "only an administrator sees the cluster's health; `hay whoami` shows your access, and `hay usage` \
         your storage"
    ));
    Ok(Exit::Ok)
}

/// Prints an overview of the masters, volume servers and metadata. Fails if the cluster is critical.
pub async fn cluster_status(context: Context) -> Result<Exit, CommandError> {
    let status = tokio::select! {
        status = context.client.cluster_status() => match status {
            // An overloaded gateway says nothing about the filers.
            Err(error @ ApiError::Server { status: 503 | 504, .. }) if error.code() != Some(ErrorCode::Overloaded) => {
                let reason = context.client.ready().await.err().unwrap_or(error);
                return report_outage(&reason.to_string(), &context);
            }
            status => status?,
        },
        reason = lasting_outage(&context) => return report_outage(&reason, &context),
    };
    // The status must not wait long for the savings, or fail without them.
    let savings = match status.filer.is_some() && !context.out.json() {
        true => tokio::time::timeout(STATUS_SAVINGS_WAIT, context.client.savings())
            .await
            .ok()
            .and_then(Result::ok),
        false => None,
    };
    print(context.out, &status, |status| status_text(status, savings))?;
    Ok(if status.health == Some(api::Health::Critical) { Exit::Failed } else { Exit::Ok })
}

/// Resolves with the gateway's public readiness report if that still shows a problem after an election would
/// have ended. The status itself needs a filer to check the token.
async fn lasting_outage(context: &Context) -> String {
    loop {
        // The report takes up to half of the time if a role does not answer.
        let readiness = async {
            tokio::time::sleep(STATUS_OUTAGE_WAIT / 2).await;
            context.client.ready().await
        };
        let (readiness, ()) = tokio::join!(readiness, tokio::time::sleep(STATUS_OUTAGE_WAIT));
        if let Err(ApiError::Server { status: 503, message, .. }) = readiness {
            return message;
        }
    }
}

fn report_outage(reason: &str, context: &Context) -> Result<Exit, CommandError> {
    let (health, reasons) = (api::Health::Critical, [reason.to_owned()]);
    let message = format!("the full status is not available; {}", escape_controls(reason));
    let error = serde_json::json!({ "code": ErrorCode::Unavailable.as_str(), "message": message });
    let report =
        serde_json::json!({ "health": health, "health_reasons": reasons, "ready": false, "error": error });
    print(context.out, &report, |_| state_lines(health, &reasons).join("\n"))?;
    context.out.note(format_args!("hay: {message}"));
    Ok(Exit::Failed)
}

fn status_text(status: &api::ClusterStatus, savings: Option<api::Savings>) -> String {
    let servers = status.nodes.as_deref().unwrap_or_default();
    let mut server_lines = vec![server_table(status)];
    server_lines.extend(excluded_servers(servers));
    let mut sections = vec![
        summary(status).join("\n"),
        member_table("MASTER", status.masters.as_deref().unwrap_or_default()),
        member_table("FILER", status.filers.as_deref().unwrap_or_default()),
        server_lines.join("\n"),
    ];
    if let Some(filer) = &status.filer {
        sections.push(table_of(
            ["TENANT", "FILES", "DIRECTORIES", "LOGICAL SIZE"],
            &filer.tenants,
            |tenant| {
                let usage = &tenant.usage;
                [
                    text(&usage.name),
                    text(usage.files),
                    text(usage.directories),
                    format_bytes(usage.logical_bytes),
                ]
            },
        ));
        let parts = [metadata_lines, staging_lines, gc_lines, merger_lines, reconciler_lines];
        let lines = savings.map(savings_line).into_iter().chain(parts.iter().flat_map(|lines| lines(filer)));
        sections.push(lines.collect::<Vec<_>>().join("\n"));
    }
    sections.join("\n\n")
}

fn summary(status: &api::ClusterStatus) -> Vec<String> {
    // The effects of an outage include its risks.
    let survival = status.survival.as_ref().filter(|_| status.outage.is_none());
    let servers = status.nodes.as_deref().unwrap_or_default();
    let counts = status.volumes.as_ref();
    let states = counts.map(|counts| {
        format!("{} writable, {} sealed, {} being created", counts.writable, counts.sealed, counts.creating)
    });
    let mut lines = state_lines(status.health.unwrap_or(api::Health::Critical), &status.health_reasons);
    lines.extend(status.outage.iter().flat_map(outage_lines));
    lines.extend(status.maintenance.iter().flat_map(|work| maintenance_lines(work, servers)));
    lines.extend([
        format!("cluster     {}", optional(status.cluster)),
        format!("durability  {}", optional(status.durability.as_ref())),
        format!("replicas    {}", optional(status.replicas)),
        format!("volumes     {}", optional(states)),
    ]);
    if let Some(api::VolumeCounts {
        under_replicated: Some(count @ 1..),
        under_replicated_sample: sample,
        ..
    }) = counts
    {
        let ellipsis = if *count as usize > sample.len() { ", …" } else { "" };
        let ids = comma_separated(sample);
        lines.push(format!("            {count} under-replicated: {ids}{ellipsis}"));
    }
    lines.extend(survival.map(survival_line));
    let gc = status.filer.as_ref().map(|filer| &filer.garbage);
    lines.extend(status.space.iter().flat_map(|space| space_lines(space, gc)));
    // The off-site copy includes the metadata, so it makes backups optional.
    let offsite = status.offsite.as_ref().and_then(offsite_line);
    let backups = status
        .backups
        .iter()
        .filter(|backups| offsite.is_none() || **backups != api::BackupStatus::default());
    lines.extend(backups.map(backup_line));
    lines.extend(offsite);
    lines.extend(
        status.warnings.iter().flatten().map(|warning| format!("warning     {}", escape_controls(warning))),
    );
    for (group, members) in [("masters", &status.masters), ("filers", &status.filers)] {
        let members = members.iter().flatten().filter(|member| !status.is_in_outage(&member.address));
        lines.extend(members.filter_map(|member| {
            let problem = escape_controls(member.problem.as_deref()?);
            Some(format!("warning     {group}: {} is not responding: {problem}", text(&member.address)))
        }));
    }
    lines
}

fn member_table(kind: &str, members: &[api::RaftMember]) -> String {
    table_of([kind, "ADDRESS", "LEADER", "VOTER", "LAG"], members, |member| {
        [
            text(&member.id),
            text(&member.address),
            yes_or_no(member.leader),
            yes_or_no(member.voter),
            lag(member),
        ]
    })
}

fn server_table(status: &api::ClusterStatus) -> String {
    table_of(
        [
            "VOLUME SERVER",
            "ADDRESS",
            "ALIVE",
            "TIER",
            "VOLUMES",
            "USED",
            "CAPACITY",
            "FREE FOR VOLUMES",
            "SHARDS",
            "HOST",
        ],
        status.nodes.as_deref().unwrap_or_default(),
        |server| {
            let usage = status.server_usage.get(&server.node.to_string());
            // A silent server has no usage, but its last report has the size of its disk.
            let capacity_bytes = usage.map_or(server.total_bytes, |usage| usage.capacity_bytes);
            let is_bucket = usage.is_some() && capacity_bytes.is_none() && server.tier == "cold";
            [
                text(server.node),
                text(&server.address),
                optional(server.alive.map(yes_or_no)),
                text(&server.tier),
                optional(server.volumes),
                optional_size(usage.map(|usage| usage.used_bytes)),
                if is_bucket { text("unlimited") } else { optional_size(capacity_bytes) },
                optional_size(capacity_bytes.and(server.free_bytes)),
                optional(server.shards),
                text(&server.host),
            ]
        },
    )
}

/// Explains why each live volume server that gets no new volumes is excluded.
fn excluded_servers(servers: &[api::VolumeServer]) -> Vec<String> {
    let line = |server: &api::VolumeServer| {
        Some(format!(
            "{} gets no new volumes: {}",
            text(&server.address),
            escape_controls(server.no_new_volumes.as_deref()?)
        ))
    };
    servers.iter().filter(|server| server.alive == Some(true)).filter_map(line).collect()
}

fn yes_or_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Returns `line`, followed by an indented line for the problem if there is one.
fn with_problem(line: String, label: &str, problem: Option<&str>) -> Vec<String> {
    let problem = problem.map(|problem| format!("            {label}: {}", escape_controls(problem)));
    [line].into_iter().chain(problem).collect()
}

fn savings_line(savings: api::Savings) -> String {
    format!(
        "savings     {} stored as {}; deduplication saves {}, compression {}{}",
        format_bytes(savings.logical_bytes),
        format_bytes(savings.stored_bytes),
        format_bytes(savings.deduplication_saved_bytes),
        format_bytes(savings.compression_saved_bytes),
        if savings.estimated { " (estimated)" } else { "" }
    )
}

fn metadata_lines(filer: &api::FilerStatus) -> Vec<String> {
    vec![format!(
        "metadata    {} contents, {} references, {} copies ({}), {} awaiting garbage collection; {} index",
        filer.contents_owned,
        filer.references,
        filer.copies,
        format_bytes(filer.copy_bytes),
        filer.delete_queue,
        text(&filer.path_index_mode)
    )]
}

/// Status lines for staging, which holds small contents in the metadata until they are moved to volumes.
fn staging_lines(filer: &api::FilerStatus) -> Vec<String> {
    let staging = &filer.staging;
    let policy = match staging.bytes_max {
        0 => "staging is disabled".to_owned(),
        max => format!("contents up to {} are staged", format_bytes(max.into())),
    };
    let (contents, bytes) = (staging.contents, format_bytes(staging.bytes));
    let line =
        format!("staged      {contents} contents ({bytes}) waiting to be packed into volumes; {policy}");
    with_problem(line, "packing is blocked", staging.problem.as_deref())
}

/// Status lines for garbage collection.
fn gc_lines(filer: &api::FilerStatus) -> Vec<String> {
    let gc = &filer.garbage;
    let Some(grace_ms) = gc.grace_ms else {
        return vec!["garbage     collection is not running on this filer".to_owned()];
    };
    let oldest = gc.oldest_ms.map(|ms| format!(" (oldest {})", format_duration(ms))).unwrap_or_default();
    let line = format!(
        "garbage     {} in the grace period of {}{oldest}; {} ({}) being deleted, {} ({}) deleted",
        pluralize(filer.delete_queue, "content", "contents"),
        format_duration(grace_ms),
        gc.marked,
        format_bytes(gc.marked_bytes),
        gc.deleted,
        format_bytes(gc.deleted_bytes),
    );
    with_problem(
        line,
        &format!("{} blocked", pluralize(gc.blocked, "deletion", "deletions")),
        gc.problem.as_deref(),
    )
}

/// Status lines for the job that merges duplicate copies across tenants.
fn merger_lines(filer: &api::FilerStatus) -> Vec<String> {
    let merger = &filer.merger;
    let pass = match merger.ended_ms {
        _ if merger.running => format!("examined {} queued copies", merger.scanned),
        Some(ended_ms) => format!("last pass finished at {}", format_time(ended_ms)),
        None => "no pass has finished since this filer started".to_owned(),
    };
    let line = format!(
        "merger      {pass}; {} duplicate copies ({}) merged",
        merger.merged,
        format_bytes(merger.merged_bytes)
    );
    with_problem(line, "the last pass failed", merger.problem.as_deref())
}

/// Status line for the consistency check between volumes and metadata.
fn reconciler_lines(filer: &api::FilerStatus) -> Vec<String> {
    let api::ReconcilerStatus { needles, orphans, removed, copies, lost, last_ms } = filer.reconciler;
    vec![match last_ms {
        None => "reconciler  has not run since this filer started (run `hay fsck --cluster`)".to_owned(),
        Some(last_ms) => format!(
            "reconciler  last ran at {}: {needles} needles checked, {orphans} orphans, {removed} deleted; \
             {copies} copies checked, {lost} lost",
            format_time(last_ms)
        ),
    }]
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::admin::testing::{merged, parse, uuid};

    fn filer(overrides: Value) -> api::FilerStatus {
        parse(merged(json!(api::FilerStatus::default()), overrides))
    }

    #[test]
    fn summary_reports_what_needs_attention() {
        // `lacking_copies` is the released JSON name of the number of under-replicated volumes.
        let member = |address: &str, problem: Option<&str>| json!({ "id": "1", "address": address, "leader": false, "voter": true, "problem": problem });
        let server = |address: &str, alive: bool, reason: Option<&str>| {
            json!({
                "node": uuid(1), "address": address, "rack": "", "zone": "", "tier": "hot", "alive": alive,
                "no_new_volumes": reason,
            })
        };
        let mut status: api::ClusterStatus = parse(json!({
            "cluster": uuid(9), "ready": true, "not_ready": [], "durability": "sync", "replicas": 2,
            "volumes": { "writable": 4, "sealed": 9, "creating": 0, "lacking_copies": 3, "lacking_copies_first": [4, 9] },
            "warnings": ["--replicas differs"],
            "filers": [member("f:1", None), member("f:2", Some("connection refused"))],
            "nodes": [
                server("a:1", true, Some("its disk is full")),
                server("b:1", true, None),
                server("c:1", false, Some("not responding")),
            ],
            "gateway": { "version": "0.1.0", "buffer_bytes": 0, "buffer_peak_bytes": 0 },
        }));
        status.assess();
        let lines = summary(&status);
        assert_eq!(lines[0], "state       degraded: 3 volumes are under-replicated");
        assert_eq!(lines[4], "replicas    2");
        assert_eq!(lines[6], "            3 under-replicated: 4, 9, …");
        assert_eq!(lines[7], "warning     --replicas differs");
        assert_eq!(lines[8], "warning     filers: f:2 is not responding: connection refused");
        assert_eq!(excluded_servers(&status.nodes.unwrap()), ["a:1 gets no new volumes: its disk is full"]);
    }

    #[test]
    fn gc_lines_show_progress_and_blocked_deletions() {
        // Released JSON names: `condemned` means marked for deletion, `gone` deleted, and `hindered` blocked.
        let mut filer = filer(json!({ "delete_queue": 3, "garbage": {
            "grace_ms": 3_600_000, "oldest_ms": 60_000, "condemned": 2, "condemned_bytes": 2048, "gone": 7,
            "gone_bytes": 0, "hindered": 2, "problem": "b:1 is not responding",
        }}));
        let expected = "garbage     3 contents in the grace period of 1 h (oldest 1 min); 2 (2.0 KiB) being deleted, 7 (0 B) deleted";
        assert_eq!(gc_lines(&filer), [expected, "            2 deletions blocked: b:1 is not responding"]);
        filer.garbage.problem = None;
        assert_eq!(gc_lines(&filer).len(), 1);
    }

    #[test]
    fn merger_and_reconciler_lines_show_progress() {
        // Released JSON names: `looked` means scanned, and `joined` merged.
        let mut filer = filer(json!({
            "copies": 90,
            "merger": { "running": true, "looked": 40, "joined": 2, "joined_bytes": 2048, "problem": "no masters" },
            "reconciler": { "needles": 9, "orphans": 3, "removed": 2, "copies": 6, "lost": 1, "last_ms": null },
        }));
        let running = "merger      examined 40 queued copies; 2 duplicate copies (2.0 KiB) merged";
        assert_eq!(merger_lines(&filer), [running, "            the last pass failed: no masters"]);
        assert!(reconciler_lines(&filer)[0].contains("has not run"));
        filer.reconciler.last_ms = Some(0);
        assert!(
            reconciler_lines(&filer)[0]
                .ends_with("9 needles checked, 3 orphans, 2 deleted; 6 copies checked, 1 lost")
        );
    }

    #[test]
    fn staging_lines_show_backlog_and_policy() {
        let mut filer = filer(json!({ "staging": { "bytes_max": 8192, "contents": 3, "bytes": 2048 } }));
        let expected = "staged      3 contents (2.0 KiB) waiting to be packed into volumes; contents up to 8.0 KiB are staged";
        assert_eq!(staging_lines(&filer), [expected]);
        filer.staging.bytes_max = 0;
        filer.staging.problem = Some("all disks are full".to_owned());
        let lines = staging_lines(&filer);
        assert!(lines[0].ends_with("staging is disabled"), "{lines:?}");
        assert_eq!(lines[1], "            packing is blocked: all disks are full");
    }
}
