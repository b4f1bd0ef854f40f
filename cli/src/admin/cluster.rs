//! `hay cluster status`.

use hay_command::{Context, Exit, Output, Stop};
use hay_common::text::shown;
use hay_common::units::{show_span, show_time};
use hay_http_client::ApiError;
use serde_json::Value;

use super::fields::{at, list, size, table, text};
use super::members::lacks;

/// The state of a cluster that accepts requests and can read all of its data.
const READY: &str = "ready";

/// Prints an overview of the masters, volume servers and metadata. Fails if the cluster is not ready or some
/// data is unreadable.
pub async fn cluster_status(context: Context) -> Result<Exit, Stop> {
    let status = match context.client.cluster().await {
        Ok(status) => status,
        Err(error @ ApiError::Refused { status: 503 | 504, .. }) => {
            return Err(unknown(error, &context).await);
        }
        Err(error) => return Err(error.into()),
    };
    if context.out.json() {
        context.out.value(&status)?;
    } else {
        print(context.out, &status)?;
    }
    Ok(if readiness(&status) == READY { Exit::Ok } else { Exit::Failed })
}

/// Adds the gateway's public readiness report to `error`. The status needs a filer for authentication, so it
/// is unavailable when the filers are down.
async fn unknown(error: ApiError, context: &Context) -> Stop {
    let readiness = context.client.ready().await.err();
    let told = readiness.map(|readiness| format!("{error}; {readiness}"));
    let stop = Stop::from(error);
    Stop { message: told.unwrap_or(stop.message), ..stop }
}

fn print(out: Output, status: &Value) -> std::io::Result<()> {
    for line in summary(status) {
        out.line(format_args!("{line}"))?;
    }
    let mut nodes = table(&["VOLUME SERVER", "ADDRESS", "ALIVE", "TIER", "VOLUMES", "FREE", "OF"]);
    for node in list(status, &["nodes"]) {
        nodes.add_row([
            text(node, "node"),
            text(node, "address"),
            yes(node, "alive"),
            text(node, "tier"),
            text(node, "volumes"),
            size(node, "free_bytes"),
            size(node, "total_bytes"),
        ]);
    }
    let mut tenants = table(&["TENANT", "FILES", "DIRECTORIES", "LOGICAL SIZE"]);
    for tenant in list(status, &["filer", "tenants"]) {
        tenants.add_row([
            text(tenant, "name"),
            text(tenant, "files"),
            text(tenant, "directories"),
            size(tenant, "logical_bytes"),
        ]);
    }
    out.line(format_args!("\n{}", members("MASTER", list(status, &["masters"])).trim_fmt()))?;
    out.line(format_args!("\n{}", members("FILER", list(status, &["filers"])).trim_fmt()))?;
    out.line(format_args!("\n{}", nodes.trim_fmt()))?;
    for line in without_new_volumes(status) {
        out.line(format_args!("{line}"))?;
    }
    let Some(filer) = at(status, &["filer"]).filter(|filer| filer.is_object()) else { return Ok(()) };
    out.line(format_args!("\n{}", tenants.trim_fmt()))?;
    out.line(format_args!(
        "\nmetadata    {} contents owned, {} references, {} copies ({}), {} to be collected; {} index",
        text(filer, "contents_owned"),
        text(filer, "references"),
        text(filer, "copies"),
        size(filer, "copy_bytes"),
        text(filer, "delete_queue"),
        text(filer, "path_index_mode")
    ))?;
    let mut lines = [staging, garbage, merger, reconciler].into_iter().flat_map(|part| part(filer));
    lines.try_for_each(|line| out.line(format_args!("{line}")))
}

/// Status lines for small contents staged in the metadata.
fn staging(filer: &Value) -> Vec<String> {
    let Some(staging) = filer.get("staging").filter(|staging| staging.is_object()) else { return Vec::new() };
    let takes = match staging.get("bytes_max").and_then(Value::as_u64) {
        None | Some(0) => "new ones go to volumes at once".to_owned(),
        Some(_) => format!("new ones up to {} come here first", size(staging, "bytes_max")),
    };
    let (contents, bytes) = (text(staging, "contents"), size(staging, "bytes"));
    let mut lines =
        vec![format!("staged      {contents} contents ({bytes}) wait to be packed into volumes; {takes}")];
    if let Some(problem) = staging.get("problem").and_then(Value::as_str) {
        lines.push(format!("            they can't be packed yet: {}", shown(problem)));
    }
    lines
}

/// Status lines for garbage collection.
fn garbage(filer: &Value) -> Vec<String> {
    let Some(garbage) = filer.get("garbage").filter(|garbage| garbage.is_object()) else { return Vec::new() };
    let number = |of: &Value, name: &str| of.get(name).and_then(Value::as_u64);
    let count = |of: &Value, name: &str| number(of, name).unwrap_or(0);
    let Some(grace_ms) = number(garbage, "grace_ms") else {
        return vec!["garbage     is not collected by this filer".to_owned()];
    };
    let oldest = number(garbage, "oldest_ms").map(|ms| format!(", the oldest for {}", show_span(ms)));
    let mut lines = vec![format!(
        "garbage     {} contents wait for {}{}; {} ({}) are being deleted, {} ({}) are gone",
        count(filer, "delete_queue"),
        show_span(grace_ms),
        oldest.unwrap_or_default(),
        count(garbage, "condemned"),
        size(garbage, "condemned_bytes"),
        count(garbage, "gone"),
        size(garbage, "gone_bytes"),
    )];
    if let Some(problem) = garbage.get("problem").and_then(Value::as_str) {
        lines.push(format!(
            "            {} can't be deleted yet: {}",
            count(garbage, "hindered"),
            shown(problem)
        ));
    }
    lines
}

/// Status lines for the job that merges duplicate copies across tenants.
fn merger(filer: &Value) -> Vec<String> {
    let Some(merger) = filer.get("merger").filter(|merger| merger.is_object()) else { return Vec::new() };
    let pass = match merger.get("ended_ms").and_then(Value::as_u64) {
        _ if merger.get("running") == Some(&Value::Bool(true)) => {
            format!("has looked at {} of {} copies", text(merger, "looked"), text(filer, "copies"))
        }
        Some(ended_ms) => format!("last came to its end at {}", show_time(ended_ms)),
        None => "has not gone through the copies since this filer's start".to_owned(),
    };
    let (joined, bytes) = (text(merger, "joined"), size(merger, "joined_bytes"));
    let mut lines = vec![format!("merger      {pass}; {joined} equal copies ({bytes}) gave way to others")];
    if let Some(problem) = merger.get("problem").and_then(Value::as_str) {
        lines.push(format!("            its last pass broke off: {}", shown(problem)));
    }
    lines
}

/// Status line for the consistency check between volumes and metadata.
fn reconciler(filer: &Value) -> Vec<String> {
    let Some(told) = filer.get("reconciler").filter(|told| told.is_object()) else { return Vec::new() };
    let Some(last_ms) = told.get("last_ms").and_then(Value::as_u64) else {
        return vec!["reconciler  was not asked since this filer's start (`hay fsck --cluster`)".to_owned()];
    };
    let [needles, strays, removed, copies, lost] =
        ["needles", "strays", "removed", "copies", "lost"].map(|name| text(told, name));
    vec![format!(
        "reconciler  until {}: of {needles} needles {strays} were nobody's and {removed} deleted; of {copies} copies {lost} were lost",
        show_time(last_ms)
    )]
}

fn members(kind: &str, members: &[Value]) -> comfy_table::Table {
    let mut rows = table(&[kind, "ADDRESS", "LEADER", "VOTER", "LACKS"]);
    for member in members {
        rows.add_row([
            text(member, "id"),
            text(member, "address"),
            yes(member, "leader"),
            yes(member, "voter"),
            lacks(member),
        ]);
    }
    rows
}

fn summary(status: &Value) -> Vec<String> {
    let volumes = at(status, &["volumes"]).unwrap_or(&Value::Null);
    let mut lines = vec![
        format!("cluster     {}", text(status, "cluster")),
        format!("state       {}", readiness(status)),
        format!("durability  {}", text(status, "durability")),
        format!("replicas    {}", text(status, "replicas")),
        format!(
            "volumes     {} writable, {} sealed, {} being created",
            text(volumes, "writable"),
            text(volumes, "sealed"),
            text(volumes, "creating")
        ),
    ];
    if let Some(lacking) =
        volumes.get("lacking_copies").and_then(Value::as_u64).filter(|lacking| *lacking > 0)
    {
        let first: Vec<String> =
            list(volumes, &["lacking_copies_first"]).iter().map(ToString::to_string).collect();
        let more = if lacking > first.len() as u64 { ", …" } else { "" };
        lines.push(format!(
            "            {lacking} lack copies: {}{more} (`hay volume repair --all`)",
            first.join(", ")
        ));
    }
    let warnings = list(status, &["warnings"]).iter().filter_map(Value::as_str);
    lines.extend(warnings.map(|warning| format!("warning     {}", shown(warning))));
    lines.extend(["masters", "filers"].into_iter().flat_map(|group| unheard(status, group)));
    lines
}

/// Warnings for the members that their leader cannot reach.
fn unheard(status: &Value, group: &str) -> Vec<String> {
    let line = |member: &Value| {
        let problem = member.get("problem").and_then(Value::as_str)?;
        Some(format!("warning     {group}: {} does not answer: {}", text(member, "address"), shown(problem)))
    };
    list(status, &[group]).iter().filter_map(line).collect()
}

/// Explains why each live volume server that gets no new volumes is excluded.
fn without_new_volumes(status: &Value) -> Vec<String> {
    let lives = |node: &&Value| node.get("alive").and_then(Value::as_bool) == Some(true);
    let nodes = list(status, &["nodes"]).iter().filter(lives);
    let line = |node: &Value| {
        let reason = node.get("no_new_volumes").and_then(Value::as_str)?;
        Some(format!("{} gets no new volumes: {}", text(node, "address"), shown(reason)))
    };
    nodes.filter_map(line).collect()
}

fn readiness(status: &Value) -> String {
    if status.get("ready").and_then(Value::as_bool) == Some(true) {
        let is_degraded = status.get("degraded").and_then(Value::as_bool) == Some(true);
        return if is_degraded { "degraded (some data is unreadable; see the warnings)" } else { READY }
            .to_owned();
    }
    let reasons: Vec<String> = list(status, &["not_ready"])
        .iter()
        .map(|part| format!("{}: {}", text(part, "role"), text(part, "reason")))
        .collect();
    format!("not ready ({})", reasons.join("; "))
}

fn yes(value: &Value, name: &str) -> String {
    value.get(name).and_then(Value::as_bool).map_or("-", |yes| if yes { "yes" } else { "no" }).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};
    use serde_json::json;

    #[test]
    fn what_an_operator_should_look_at_is_said() {
        let status = json!({
            "cluster": "c", "ready": true, "durability": "sync", "replicas": 2,
            "volumes": { "writable": 4, "sealed": 9, "creating": 0, "lacking_copies": 3, "lacking_copies_first": [4, 9] },
            "warnings": ["--replicas is not the same"],
            "filers": [{ "address": "f:1", "problem": null }, { "address": "f:2", "problem": "connection refused" }],
            "nodes": [
                { "address": "a:1", "alive": true, "no_new_volumes": "its disk is full" },
                { "address": "b:1", "alive": true, "no_new_volumes": null },
                { "address": "c:1", "alive": false, "no_new_volumes": "it is not heard" },
            ],
        });
        let lines = summary(&status);
        assert_eq!(lines[3], "replicas    2");
        assert_eq!(lines[5], "            3 lack copies: 4, 9, … (`hay volume repair --all`)");
        assert_eq!(lines[6], "warning     --replicas is not the same");
        assert_eq!(lines[7], "warning     filers: f:2 does not answer: connection refused");
        assert_eq!(without_new_volumes(&status), ["a:1 gets no new volumes: its disk is full"]);
    }

    #[test]
    fn how_room_comes_back_is_said() {
        let mut filer = json!({ "delete_queue": 3, "garbage": {
            "grace_ms": 3_600_000, "oldest_ms": 60_000, "condemned": 2, "condemned_bytes": 2048, "gone": 7, "gone_bytes": 0,
            "hindered": 2, "problem": "b:1 does not answer",
        }});
        let lines = garbage(&filer);
        let expected = "garbage     3 contents wait for 1 h, the oldest for 1 min; 2 (2.0 KiB) are being deleted, 7 (0 B) are gone";
        assert_eq!(lines[0], expected);
        assert_eq!(lines[1], "            2 can't be deleted yet: b:1 does not answer");
        filer["garbage"]["problem"] = Value::Null;
        assert_eq!(garbage(&filer).len(), 1);
    }

    #[test]
    fn how_far_merger_and_reconciler_are_is_said() {
        let mut filer = json!({
            "copies": 90,
            "merger": { "running": true, "looked": 40, "joined": 2, "joined_bytes": 2048, "problem": "no masters" },
            "reconciler": { "needles": 9, "strays": 3, "removed": 2, "copies": 6, "lost": 1, "last_ms": null },
        });
        let running =
            "merger      has looked at 40 of 90 copies; 2 equal copies (2.0 KiB) gave way to others";
        assert_eq!(merger(&filer), [running, "            its last pass broke off: no masters"]);
        assert!(reconciler(&filer)[0].contains("was not asked"));
        filer["reconciler"]["last_ms"] = json!(0);
        let told = "of 9 needles 3 were nobody's and 2 deleted; of 6 copies 1 were lost";
        assert!(reconciler(&filer)[0].ends_with(told));
    }

    #[test]
    fn what_is_in_no_volume_yet_is_said() {
        let mut filer =
            json!({ "staging": { "bytes_max": 8192, "contents": 3, "bytes": 2048, "problem": null } });
        let expected = "staged      3 contents (2.0 KiB) wait to be packed into volumes; new ones up to 8.0 KiB come here first";
        assert_eq!(staging(&filer), [expected]);
        filer["staging"]["bytes_max"] = json!(0);
        filer["staging"]["problem"] = json!("all disks are full");
        let lines = staging(&filer);
        assert!(lines[0].ends_with("new ones go to volumes at once"), "{lines:?}");
        assert_eq!(lines[1], "            they can't be packed yet: all disks are full");
    }

    #[tokio::test]
    async fn without_the_filer_it_is_said_who_does_not_answer() {
        let ready = br#"{"ready":false,"not_ready":[["filer","it does not answer"]]}"#;
        let (client, _) = play(vec![Act::Answer(answer("503 Service Unavailable", "", ready))]).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let refused = br#"{"error":{"code":"unavailable","message":"the filer does not answer"}}"#;
        let stop = unknown(ApiError::from_body(503, refused), &context).await;
        let message = stop.message;
        assert!(message.contains("the filer does not answer") && message.contains("not ready"), "{message}");
    }
}
