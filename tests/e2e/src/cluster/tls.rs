//! Mutual TLS on the gRPC ports.

mod capture;
mod migration;
mod refusals;

use std::sync::Arc;

use hay_common::clock::SystemClock;
use hay_common::error::Failure;
use hay_common::ids::NodeId;
use hay_rpc::credential::ClusterKey;
use hay_rpc::tls::{InternalTls, TlsSettings};
use hay_rpc::v1::ClusterStatusRequest;
use hay_rpc::{Credentials, Peer, Role, remote_master, to_failure};
use tonic::Request;

use crate::harness::{Api, Cluster, Metrics, Process, Topology};

/// One process of each role.
const SMALLEST: Topology =
    Topology { masters: 1, volume_servers: 1, filers: 1, gateways: 1, replicas: 1, on_postgres: false };

/// Sets an environment variable for the process's next start.
fn set(process: &mut Process, name: &str, value: &str) {
    process.variables.retain(|(known, _)| known != name);
    process.variables.push((name.to_owned(), value.to_owned()));
}

async fn metrics(cluster: &mut Cluster, name: &str) -> Metrics {
    let api = Api::new(&format!("http://{}", cluster.process(name).operations_address), None);
    Metrics::parse(&api.send(reqwest::Method::GET, "/metrics", &[], "").await.ok().text())
}

/// Credentials that connect without TLS.
fn plaintext(key: &Arc<ClusterKey>, role: Role) -> Credentials {
    Credentials::new(key.clone(), Peer { role, node: NodeId::from_random(1) }, SystemClock::shared())
}

/// Credentials for `role`, with a certificate for `certified` from the derived CA.
fn certified_as(key: &Arc<ClusterKey>, role: Role, certified: Role) -> Credentials {
    let tls = InternalTls::new(TlsSettings::default(), key, certified, SystemClock::shared()).unwrap();
    plaintext(key, role).with_tls(tls)
}

/// Makes a small call to the master at `address`.
async fn call_master(address: &str, credentials: Credentials) -> Result<(), Failure> {
    let master = remote_master(credentials.channels(address, Role::Master).unwrap(), credentials);
    let reply = master.cluster_status(Request::new(ClusterStatusRequest {})).await;
    reply.map(drop).map_err(|status| to_failure(&status))
}
