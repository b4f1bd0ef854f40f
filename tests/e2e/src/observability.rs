//! Metric descriptions, the metrics behind the alerts, and the list of background jobs.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use hay_common::metric_catalog::help_texts;

use crate::harness::{
    Cluster, Metrics, RawConnection, START_TIMEOUT, Server, StartOptions, Topology, cluster_permit,
    eventually, free_address, hay, load_permit, shared_server,
};
use crate::rules::product_code;

#[test]
fn every_metric_has_a_help_text() {
    let code = product_code();
    let is_name = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let starts = code.match_indices("\"hay_").chain(code.match_indices("\"process_"));
    let literals = starts.filter_map(|(at, _)| code[at + 1..].split('"').next());
    let recorded: BTreeSet<&str> = literals.filter(is_name).filter(|name| !name.ends_with('_')).collect();
    let described = help_texts().map(|(name, _)| name).collect();
    let differences: Vec<_> = recorded.symmetric_difference(&described).collect();
    assert!(differences.is_empty(), "not both in the code and in metric_catalog.txt: {differences:?}");
}

#[test]
fn scraped_metrics_have_help_texts() {
    let server = shared_server();
    let text = server.raw("GET /metrics HTTP/1.1", b"").unwrap().text();
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()) {
        assert_eq!(text.matches(&format!("# HELP {name} ")).count(), 1, "{name}");
    }
    assert!(text.lines().any(|line| line.starts_with("hay_http_requests_in_flight")), "{text}");
}

/// Fetches the metrics of an operations port, without a token.
fn scrape(address: SocketAddr) -> String {
    RawConnection::exchange(address, b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap().text()
}

/// Waits until each of `samples` is a line in the metrics of one of the operations ports.
fn wait_for_samples(addresses: &[SocketAddr], samples: &[&str]) {
    eventually("the samples appear", START_TIMEOUT, || {
        let text: String = addresses.iter().copied().map(scrape).collect();
        let missing = samples.iter().find(|sample| !text.lines().any(|line| line == **sample));
        missing.map_or(Ok(()), |sample| Err(format!("{sample} is missing:\n{text}")))
    });
}

#[test]
fn single_server_reports_roles_leaders_and_backups_on_its_operations_port() {
    let address = free_address();
    let args = vec![format!("--operations={address}")];
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    wait_for_samples(
        &[address],
        &[
            r#"hay_role_info{role="volume-server"} 1"#,
            r#"hay_role_info{role="gateway"} 1"#,
            r#"hay_leader{role="master"} 1"#,
            r#"hay_leader{role="filer"} 1"#,
            r#"hay_jobs_failing{name="planner"} 0"#,
            "hay_filer_backup_timestamp_seconds 0",
            "hay_gateway_spills_total 0",
            "hay_rpc_auth_failures_total 0",
        ],
    );
    let credentials = server.credentials();
    let environment = [("HAY_CREDENTIALS", credentials.to_str().unwrap()), ("HAY_SERVER", &server.url())];
    hay(&["filer", "backup", "--into-volumes"], &environment).ok();
    eventually("the backup and the capacity are reported", START_TIMEOUT, || {
        let metrics = Metrics::parse(&scrape(address));
        let values =
            ["hay_filer_backup_timestamp_seconds", "hay_tier_capacity_bytes"].map(|name| metrics.sum(name));
        if values.iter().all(|value| *value > 0.0) { Ok(()) } else { Err(format!("{values:?}")) }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_show_a_dead_volume_server_and_a_lost_quorum() {
    let _permit = cluster_permit().await;
    let topology = Topology { masters: 3, filers: 1, gateways: 1, on_postgres: true, ..Topology::FILERS };
    let mut cluster = Cluster::start(topology).await;
    let (names, filer) = (cluster.names("master"), cluster.names("filer").remove(0));
    let masters: Vec<_> = names.iter().map(|name| cluster.process(name).operations_address).collect();
    let filer = cluster.process(&filer).operations_address;
    wait_for_samples(&[filer], &[r#"hay_role_info{role="filer"} 1"#, r#"hay_leader{role="filer"} 1"#]);
    assert!(!scrape(filer).contains("hay_raft_voters"), "filers on PostgreSQL need no quorum");

    cluster.process("volume-server-1").kill();
    wait_for_samples(
        &masters,
        &[r#"hay_leader{role="master"} 1"#, r#"hay_master_volume_servers{state="down"} 1"#],
    );

    // Keep only the leader: without a quorum, it must stop reporting that it leads.
    let leads = |address: &SocketAddr| Metrics::parse(&scrape(*address)).sum("hay_leader") > 0.0;
    let leader = eventually("a master leads", START_TIMEOUT, || {
        masters.iter().position(leads).ok_or_else(|| "no leader".to_owned())
    });
    for name in names.iter().filter(|name| **name != names[leader]) {
        cluster.process(name).kill();
    }
    wait_for_samples(
        &[masters[leader]],
        &[
            r#"hay_leader{role="master"} 0"#,
            r#"hay_raft_voters{group="master"} 3"#,
            r#"hay_raft_is_voter{group="master"} 1"#,
            r#"hay_master_volume_servers{state="down"} 0"#,
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_list_shows_every_role_and_names_an_unreachable_server() {
    let _permit = load_permit().await;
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
