//! Rolling restarts from plaintext to TLS, and from the derived CA to an operator's.

use std::path::Path;

use hay_common::error::ErrorCode;
use hay_rpc::Role;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::{SMALLEST, call_master, certified_as, metrics, plaintext, set};
use crate::harness::{
    Cluster, Pattern, Process, START_TIMEOUT, cluster_permit, eventually, hay, hay_with_timeout, seed,
};

/// Restarts each process with changed settings. After each restart, stores one more file and reads all.
async fn roll(cluster: &mut Cluster, files: &mut Vec<Pattern>, change: impl Fn(&mut Process)) {
    for name in cluster.names("") {
        cluster.process(&name).kill();
        change(cluster.process(&name));
        cluster.start_one(&name);
        cluster.wait_process_ready(&name).await;
        cluster.wait_healthy().await;
        store_and_verify(cluster, files).await;
    }
}

async fn store_and_verify(cluster: &Cluster, files: &mut Vec<Pattern>) {
    let (api, file) = (cluster.api(0), Pattern::new(seed(), 100_000 + files.len() as u64));
    api.put(&files.len().to_string(), file.bytes()).await.ok();
    files.push(file);
    for (n, file) in files.iter().enumerate() {
        assert!(file.matches(&api.get(&n.to_string()).await.ok().body), "file {n} has wrong contents");
    }
}

async fn plaintext_connections(cluster: &mut Cluster) -> [f64; 3] {
    let mut counts = [0.0; 3];
    for (count, name) in counts.iter_mut().zip(["master-1", "volume-server-1", "filer-1"]) {
        let metrics = metrics(cluster, name).await;
        assert!(metrics.has("hay_rpc_plaintext_connections"), "{name}");
        *count = metrics.sum("hay_rpc_plaintext_connections");
    }
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tls_replaces_plaintext_by_rolling_restarts() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start_with(SMALLEST, |process| set(process, "HAY_INTERNAL_TLS", "off")).await;
    let (master, key, mut files) = (cluster.masters()[0].clone(), cluster.key(), Vec::new());
    store_and_verify(&cluster, &mut files).await;
    assert!(plaintext_connections(&mut cluster).await.iter().all(|count| *count > 0.0));

    roll(&mut cluster, &mut files, |process| set(process, "HAY_INTERNAL_TLS", "auto")).await;
    assert_eq!(plaintext_connections(&mut cluster).await, [0.0; 3]);
    call_master(&master, plaintext(&key, Role::Gateway)).await.unwrap();

    roll(&mut cluster, &mut files, |process| set(process, "HAY_INTERNAL_TLS", "required")).await;
    call_master(&master, plaintext(&key, Role::Gateway)).await.unwrap_err();
}

/// Writes `ca.crt`, and for each role `ROLE.pem` with its certificate and key.
fn write_certificates(dir: &Path) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    std::fs::write(dir.join("ca.crt"), ca.pem()).unwrap();
    for role in ["master", "volume-server", "filer", "gateway"] {
        let pair = KeyPair::generate().unwrap();
        let params = CertificateParams::new([format!("{role}.haystore.internal")]).unwrap();
        let pem = params.signed_by(&pair, &ca).unwrap().pem() + &pair.serialize_pem();
        std::fs::write(dir.join(format!("{role}.pem")), pem).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tls_moves_to_an_operators_ca() {
    let _permit = cluster_permit().await;
    let dir = tempfile::tempdir().unwrap();
    write_certificates(dir.path());
    let path = |name: &str| dir.path().join(name).display().to_string();
    let mut cluster = Cluster::start_with(SMALLEST, |process| {
        set(process, "HAY_INTERNAL_TLS", "required");
        set(process, "HAY_INTERNAL_TLS_CA", &path("ca.crt"));
        set(process, "HAY_INTERNAL_TLS_TRUST_BOTH", "true");
    })
    .await;
    let (master, key, mut files) = (cluster.masters()[0].clone(), cluster.key(), Vec::new());
    let derived = || certified_as(&key, Role::Gateway, Role::Gateway);
    call_master(&master, derived()).await.unwrap();

    roll(&mut cluster, &mut files, |process| {
        let pem = path(&process.name.replace("-1", ".pem"));
        process.add_args(&["--internal-tls-cert", &pem, "--internal-tls-key", &pem]);
    })
    .await;
    roll(&mut cluster, &mut files, |process| set(process, "HAY_INTERNAL_TLS_TRUST_BOTH", "false")).await;
    assert_eq!(call_master(&master, derived()).await.unwrap_err().code, ErrorCode::CredentialRefused);

    let key_file = cluster.directory("cluster.key").display().to_string();
    let (ca, pem) = (path("ca.crt"), path("filer.pem"));
    let mut as_filer = vec!["--cluster-key", &key_file, "--internal-tls-ca", &ca];
    as_filer.extend(["--internal-tls-cert", &pem, "--internal-tls-key", &pem]);
    hay(&[&["filer", "find-backup", "--list", "--masters", &master], &as_filer[..]].concat(), &[]).ok();
    let data = path("data");
    let wrong_role = [&["master", "--dir", &data, "--listen", "127.0.0.1:0"], &as_filer[..]].concat();
    hay_with_timeout(START_TIMEOUT, &wrong_role).assert_fails_with(&[&pem, "master.haystore.internal"]);

    std::fs::copy(&pem, path("master.pem")).unwrap();
    let log = cluster.process("master-1").log_file().to_owned();
    eventually("the master reports the unusable file", START_TIMEOUT, || {
        let log = std::fs::read_to_string(&log).unwrap();
        if log.contains("master.pem is not for the master role") { Ok(()) } else { Err(log) }
    });
    assert!(metrics(&mut cluster, "master-1").await.sum("hay_tls_reload_failures_total") > 0.0);
    hay(&[&["filer", "find-backup", "--list", "--masters", &master], &as_filer[..]].concat(), &[]).ok();
}
