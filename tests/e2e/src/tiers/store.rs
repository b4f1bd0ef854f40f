//! A `hay server` with three tiers, whose directories and configuration are in one temporary directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use hay_bucket_mock::GcsMock;
use tempfile::TempDir;

use super::admin::{Admin, list};
use crate::harness::{Environment, Server, StartOptions, regular_files};

/// Tiering settings with which a volume moves only on request or to reclaim garbage. The administrator's
/// reads are not counted, and one read by the tenant `premium` promotes a content to the hot tier.
pub const MANUAL_TIERING: &str = "check_every: 1s, promote_above: 1000000000, promote_reads: 4, default_weight: 0, \
                          tenant_weights: {premium: 4}";

/// The tier directories and configuration file of one process.
pub struct TierDirs(TempDir);

impl TierDirs {
    pub fn new() -> Self {
        Self(tempfile::Builder::new().prefix("hay-tiers-").tempdir().unwrap())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn path_text(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// Writes the configuration file, and returns the flag that names it. `cold` and `tiering` are YAML
    /// maps without their braces.
    pub fn configure(&self, cold: &str, tiering: Option<&str>) -> String {
        let (hot, warm) = (self.path_text("ssd"), self.path_text("hdd"));
        let tiering = tiering.map(|settings| format!("tiering: {{{settings}}}\n")).unwrap_or_default();
        let text = format!(
            "storage:\n  tiers:\n    hot: {{dir: {hot:?}, max_size: 600MB}}\n    \
             warm: {{dir: {warm:?}, max_size: 600MB}}\n    cold: {{{cold}}}\n{tiering}"
        );
        std::fs::write(self.path("tiers.yaml"), text).unwrap();
        format!("--config={}", self.path_text("tiers.yaml"))
    }

    /// Creates the directory `archive`, and returns the settings that make it the cold tier.
    pub fn archive(&self) -> String {
        std::fs::create_dir_all(self.path("archive")).unwrap();
        format!("url: \"file://{}\"", self.path_text("archive"))
    }

    /// The size of the objects in `archive`, including interrupted uploads.
    pub fn archive_bytes(&self) -> u64 {
        let files = regular_files(&self.path("archive"));
        files.iter().filter(|file| is_object(&file.relative)).map(|file| file.bytes).sum()
    }

    /// The names of the objects and indexes in `archive`.
    pub fn archive_files(&self) -> BTreeSet<PathBuf> {
        let names = regular_files(&self.path("archive")).into_iter().map(|file| file.relative);
        names.filter(|name| !is_probe(name)).collect()
    }

    /// Writes a key file for the mock, and returns the variable that names it.
    pub fn gcs_credentials(&self, mock: &GcsMock) -> Vec<(String, String)> {
        let key = mock.write_key_file(self.0.path()).display().to_string();
        vec![("GOOGLE_APPLICATION_CREDENTIALS".to_owned(), key)]
    }
}

/// Whether an object is a probe, which a server writes to check that the bucket works, or a server's claim.
pub fn is_probe(name: impl AsRef<Path>) -> bool {
    name.as_ref().iter().any(|part| part == "probe" || part == "claims")
}

/// Whether a name is that of an object with a volume's data, rather than of an index or a probe.
fn is_object(name: impl AsRef<Path>) -> bool {
    !is_probe(&name) && !name.as_ref().to_string_lossy().contains(".index")
}

/// The settings of a cold tier on Google Cloud Storage.
pub fn gcs(bucket: &str, endpoint: &str) -> String {
    format!("url: \"gs://{bucket}/hay\", endpoint: {endpoint:?}")
}

/// The objects of volumes in the mock.
pub fn objects(mock: &GcsMock) -> Vec<(String, Vec<u8>)> {
    mock.objects().into_iter().filter(|(name, _)| is_object(name)).collect()
}

pub fn object_bytes(mock: &GcsMock) -> u64 {
    objects(mock).iter().map(|(_, bytes)| bytes.len() as u64).sum()
}

pub struct Store {
    // Declared first, so that the server ends before its directories are removed.
    pub server: Server,
    pub tier_dirs: TierDirs,
}

impl Store {
    /// Starts a server on the directory `data` of `tier_dirs`.
    pub fn start(tier_dirs: TierDirs, args: &[&str], variables: Vec<(String, String)>) -> Self {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        let start = StartOptions { dir: Some(tier_dirs.path("data")), args, ..StartOptions::default() };
        Self {
            server: Server::start_in(start, Environment { variables, ..Environment::default() }),
            tier_dirs,
        }
    }

    /// Starts a server with the [`MANUAL_TIERING`] settings and a `file://` bucket.
    pub fn on_directory() -> Self {
        let tier_dirs = TierDirs::new();
        let config = tier_dirs.configure(&tier_dirs.archive(), Some(MANUAL_TIERING));
        let store = Self::start(tier_dirs, &[&config], Vec::new());
        store.admin().wait_healthy(1);
        store
    }

    /// Starts a server with the [`MANUAL_TIERING`] settings and the mock's bucket `archive`.
    pub fn on_gcs(mock: &GcsMock, args: &[&str]) -> Self {
        let tier_dirs = TierDirs::new();
        let config = tier_dirs.configure(&gcs("archive", &mock.endpoint()), Some(MANUAL_TIERING));
        let credentials = tier_dirs.gcs_credentials(mock);
        let store = Self::start(tier_dirs, &[&[config.as_str()], args].concat(), credentials);
        store.admin().wait_healthy(1);
        store
    }

    /// Returns an administrator's client, which is valid until the server restarts.
    pub fn admin(&self) -> Admin {
        Admin(self.server.endpoint())
    }

    /// Waits until the log since `log_offset` and both status commands report a problem with `bucket`.
    pub fn wait_bucket_problem(&self, bucket: &str, log_offset: usize) {
        let admin = self.admin();
        admin.until("the log has the bucket's problem", || {
            let is_problem = |line: &str| line.contains(" WARN ") || line.contains(" ERROR ");
            let log = self.server.log().split_off(log_offset);
            if log.lines().any(|line| is_problem(line) && line.contains(bucket)) { Ok(()) } else { Err(log) }
        });
        admin.until_reply("the status has the bucket's problem", "tiers", |status| {
            list(&status["problems"]).iter().any(|problem| problem.as_str().unwrap().contains(bucket))
        });
        for command in ["tier", "cluster"] {
            admin.until(&format!("hay {command} status shows the problem"), || {
                let result = admin.try_run(super::admin::TIMEOUT, &[command, "status"]);
                let output = result.text() + &result.stderr;
                if output.contains(bucket) { Ok(()) } else { Err(output) }
            });
        }
    }
}
