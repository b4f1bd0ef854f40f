//! A graceful rolling restart while clients write and read.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::harness::{Cluster, Topology, cluster_permit, seed, test_size};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_rolling_restart_fails_no_request() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let mut history = History::new(seed);
    for round in 0..test_size("HAY_ROUNDS", 1, 5) {
        // Gateways are not restarted. Failing over between gateways is the client's job, and is tested with
        // `hay`, which accepts several.
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
        for role in ["master", "volume-server", "filer"] {
            for name in cluster.names(role) {
                let status = cluster.process(&name).stop();
                assert!(status.success(), "{name} exited with {status}");
                cluster.start_one(&name);
                cluster.wait_process_ready(&name).await;
                cluster.wait_ready().await;
            }
        }
        history = load.stop().await;
        println!(
            "round {round}: {}",
            history.verify(&cluster.api(0), &format!("round {round}, seed {seed}")).await
        );
    }
}
