//! `hay cluster status` leads with the overall state, and answers without a quorum.

use hay_common::clock::SystemClock;

use super::members::admin;
use crate::harness::{Cluster, START_TIMEOUT, Topology, cluster_permit, eventually};

fn wait_for_state(cluster: &Cluster, words: &str, exit_code: i32) {
    eventually(words, START_TIMEOUT, || {
        let clock = SystemClock::shared();
        let started = clock.monotonic();
        let status = admin(cluster, &["cluster", "status"]);
        if !status.text().starts_with(&format!("state       {words}")) {
            return Err(format!("{}{}", status.text(), status.stderr));
        }
        println!("{words}: answered in {:.1?}", clock.monotonic() - started);
        assert_eq!(status.code, Some(exit_code), "{}", status.text());
        Ok(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_status_follows_lost_members_and_quorums() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { masters: 3, gateways: 1, ..Topology::FILERS }).await;
    admin(&cluster, &["wait", "--healthy"]).ok();
    wait_for_state(&cluster, "healthy", 0);

    cluster.process("filer-1").kill();
    wait_for_state(&cluster, "degraded: filer", 0);
    admin(&cluster, &["wait", "--healthy", "--timeout", "1s"]).assert_fails_with(&["not healthy"]);

    // Paused processes accept connections but never answer, which is slowest to detect.
    cluster.process("filer-2").pause();
    wait_for_state(&cluster, "critical", 1);
    cluster.process("filer-2").resume();
    cluster.start_all();
    wait_for_state(&cluster, "healthy", 0);

    ["master-1", "master-2"].iter().for_each(|name| cluster.process(name).pause());
    wait_for_state(&cluster, "critical: master", 1);
    ["master-1", "master-2"].iter().for_each(|name| cluster.process(name).resume());
    wait_for_state(&cluster, "healthy", 0);
}
