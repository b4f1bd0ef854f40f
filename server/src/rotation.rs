//! Keeps the directory of a filer or of `hay server` in step with rotations of the cluster key.

use std::path::Path;

use anyhow::{Context, ensure};
use hay_common::disk::{Disk, atomic_publish, is_full};
use hay_rpc::credential::ClusterKey;
use hay_rpc::rotation::Step;

use crate::directory::{Credentials, DataDirectory, DirectoryError, read_small_file};

/// Lets the operator see which step of a rotation this process has reached. Needs the metrics recorder.
pub(crate) fn report_step(key: &ClusterKey) {
    let seeds = key.seeds();
    metrics::gauge!("hay_cluster_key_steps").set(seeds.step_count() as f64);
    if let Some(step) = seeds.last_step() {
        let fingerprint = seeds.current().fingerprint();
        tracing::info!(step = step.name(), %fingerprint, "cluster key loaded");
    }
}

/// Refuses a key file that lacks a seed under which this directory's store has encrypted data. The operator
/// then notices while a complete file still exists. Also refuses a file that accepts a retired seed again.
pub(crate) fn check_key(disk: &dyn Disk, directory: &DataDirectory, key: &ClusterKey) -> anyhow::Result<()> {
    let (path, seeds) = (directory.join("key-fingerprint"), key.seeds());
    let recorded = read_small_file(disk, &path)?.unwrap_or_else(|| seeds.original().fingerprint());
    let (fingerprint, count) = recorded.trim().split_once(' ').unwrap_or((recorded.trim(), "0"));
    let was_retired: usize =
        count.parse().with_context(|| format!("{} is corrupt; delete it", path.display()))?;
    let retired = seeds.all().count() - seeds.accepted().count();
    let used = seeds.all().find(|seed| seed.fingerprint() == fingerprint);
    ensure!(
        used.is_some(),
        "the cluster key file lacks a key that this store has used; install the file of the latest rotation. If \
         that is lost, delete {}, replace all S3 keys and webhook secrets, and start a new off-site copy",
        path.display()
    );
    ensure!(
        retired >= was_retired,
        "the cluster key file accepts a key that this store has retired; install the latest file, or repeat the \
         remaining steps of `hay cluster rotate-key` on this one"
    );
    let has_stepped_back = seeds.last_step() == Some(Step::Add) && used == seeds.alternate();
    if (used == Some(seeds.current()) && retired == was_retired) || has_stepped_back {
        return Ok(());
    }
    match atomic_publish(disk, &path, format!("{} {retired}\n", seeds.current().fingerprint()).as_bytes()) {
        // A server must start on a full disk. The next start writes the file.
        Err(error) if is_full(&error) => Ok(()),
        written => written.with_context(|| format!("cannot write {}", path.display())),
    }
}

impl Credentials {
    /// Replaces the first administrator's token of another seed with the current one, here and at `path`.
    pub(crate) fn follow_key(
        mut self,
        disk: &dyn Disk,
        path: &Path,
        key: &ClusterKey,
    ) -> Result<Self, DirectoryError> {
        if key.seeds().all().skip(1).any(|seed| seed.first_token() == self.token) {
            self.token = key.seeds().current().first_token();
            match self.store(disk, path) {
                Err(DirectoryError::Io { source, .. }) if is_full(&source) => {
                    tracing::warn!(path = %path.display(), "disk is full; the file keeps the old token");
                }
                stored => stored?,
            }
        }
        Ok(self)
    }

    /// The hash under which the filers store this token.
    pub(crate) fn stored_hash(&self, key: &ClusterKey) -> [u8; 32] {
        let first_tokens = key.seeds().first_tokens();
        first_tokens.resolve(self.token_hash()).unwrap_or(first_tokens.stored)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use hay_common::disk::RealDisk;

    use super::*;

    #[test]
    fn fingerprint_fixtures_accept_only_their_key() {
        let (disk, dir) = (RealDisk::shared(), tempfile::tempdir().unwrap());
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
        let key = ClusterKey::load(disk.as_ref(), &fixtures.join("cluster-key-2")).unwrap().unwrap();
        let other = ClusterKey::from_seed(key.cluster(), &[1; 32]).unwrap();
        let directory = DataDirectory::open(disk.as_ref(), dir.path()).unwrap();
        let record = directory.join("key-fingerprint");
        for name in ["key-fingerprint-1", "key-fingerprint-2"] {
            fs::copy(fixtures.join(name), &record).unwrap();
            let error = check_key(disk.as_ref(), &directory, &other).unwrap_err();
            assert!(error.to_string().contains("lacks a key"), "{name}: {error}");
            check_key(disk.as_ref(), &directory, &key).unwrap();
            assert_eq!(fs::read(&record).unwrap(), fs::read(fixtures.join("key-fingerprint-2")).unwrap());
        }
    }
}
