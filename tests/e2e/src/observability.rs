//! Metric descriptions and the list of background jobs.

use std::collections::BTreeSet;

use hay_common::metric_catalog::{DEPRECATED_NAMES, help_texts};

use crate::harness::{Cluster, START_TIMEOUT, Topology, eventually, exclusive_permit, hay, shared_server};
use crate::rules::product_code;

#[test]
fn every_metric_has_a_help_text() {
    let code = product_code();
    let is_name = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let starts = code.match_indices("\"hay_").chain(code.match_indices("\"process_"));
    let literals = starts.filter_map(|(at, _)| code[at + 1..].split('"').next());
    let mut recorded: Vec<&str> = literals.filter(is_name).filter(|name| !name.ends_with('_')).collect();
    // The table of deprecated names mentions each name once, which does not count as recording it.
    for name in DEPRECATED_NAMES.iter().flat_map(|(current, old)| [current, old]) {
        recorded.remove(recorded.iter().position(|found| found == name).unwrap());
    }
    let (recorded, described) = (BTreeSet::from_iter(recorded), help_texts().map(|(name, _)| name).collect());
    let differences: Vec<_> = recorded.symmetric_difference(&described).collect();
    assert!(differences.is_empty(), "not both in the code and in metric_catalog.txt: {differences:?}");
}

#[test]
fn scraped_metrics_have_help_texts_and_deprecated_names() {
    let server = shared_server();
    let text = server.raw("GET /metrics HTTP/1.1", b"").unwrap().text();
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert_eq!(text.matches(&format!("# HELP {name} ")).count(), 1, "{name}");
    }
    for name in ["hay_http_requests_in_flight", "hay_http_requests_in_work"] {
        assert!(text.lines().any(|line| line.starts_with(name)), "{name} is missing:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_list_shows_every_role_and_names_an_unreachable_server() {
    let _permit = exclusive_permit().await;
    let mut cluster =
        Cluster::start(Topology { filers: 1, gateways: 1, volume_servers: 2, ..Topology::FILERS }).await;
    let environment = cluster.environment();
    let environment: Vec<_> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let servers = || hay(&["job", "list", "--json"], &environment).ok().json()["background"].clone();
    for (at, role, name) in [(0, "master", "planner"), (1, "filer", "log-time"), (3, "volume", "free-space")]
    {
        eventually(&format!("{name} has run on the {role}"), START_TIMEOUT, || {
            let server = servers()[at].clone();
            let mut jobs = server["jobs"].as_array().into_iter().flatten();
            let has_run = jobs.any(|job| job["name"] == name && job["last_success_ms"].is_u64());
            if server["role"] == role && has_run { Ok(()) } else { Err(server.to_string()) }
        });
    }

    cluster.process("volume-server-2").kill();
    let servers = servers();
    let failed: Vec<_> =
        servers.as_array().unwrap().iter().filter(|server| server["error"].is_string()).collect();
    assert!(failed.len() == 1 && failed[0]["role"] == "volume", "{servers}");
    let text = hay(&["job", "list"], &environment).ok().text();
    let unreachable = format!("volume {}: ", failed[0]["address"].as_str().unwrap());
    assert!(text.contains("garbage-collection") && text.contains(&unreachable), "{text}");
}
