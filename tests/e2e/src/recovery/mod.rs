//! The manual's recovery procedures, on stores with replicas, erasure coding, encryption, the trash and snapshots.
//! `offsite::partial` has those that use the off-site copy.

mod cluster;
mod disks;
mod metadata;
mod old_data;

use std::fs;
use std::path::PathBuf;

use crate::harness::{Server, StartOptions, eventually_async, hay, seed};
use crate::tiers::admin::{Admin, TIMEOUT};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::store::{MANUAL_TIERING, TierDirs};

pub const HOT: [&str; 3] = ["hot-1", "hot-2", "hot-3"];
pub const WARM: [&str; 3] = ["warm-1", "warm-2", "warm-3"];

fn master_key_flag(dirs: &TierDirs) -> String {
    let path = dirs.path_text("master.key");
    if !dirs.path("master.key").exists() {
        hay(&["encryption", "new-master-key", &path], &[]).ok();
    }
    format!("--master-key-file={path}")
}

/// The flags of a `hay server` whose volumes are all outside its `--dir`.
pub fn flags(dirs: &TierDirs) -> Vec<String> {
    let [hot, warm] = [HOT, WARM].map(|tier| tier.map(|dir| dirs.path_text(dir)));
    let text = format!(
        "storage: {{tiers: {{hot: {{dirs: {hot:?}}}, warm: {{dirs: {warm:?}}}}}}}\n\
         tiering: {{erasure: 2+1, pressure_percent: 100, {MANUAL_TIERING}}}\n"
    );
    fs::write(dirs.path("tiers.yaml"), text).unwrap();
    let config = format!("--config={}", dirs.path_text("tiers.yaml"));
    // Scheduled backups would add needles at times that the tests do not control.
    let fixed = ["--replicas=2", "--stage-max=0", "--backup-every=0"].map(str::to_owned);
    [config, master_key_flag(dirs)].into_iter().chain(fixed).collect()
}

/// Returns a coded, a replicated and an encrypted file, one that only a snapshot and the trash have, and its successor.
pub async fn fill(admin: &Admin) -> Vec<File> {
    let (api, seed) = (admin.api(), seed());
    admin.wait_scheme_fits();
    admin.run(&["trash", "period", "1d"]);
    let mut files = vec![File::random(&api, seed, "coded", LARGE_BYTES).await];
    admin.move_volumes(admin.volumes_of(&files), "coded");
    admin.run(&["mkdir", "/secret"]);
    admin.run(&["encryption", "set", "/secret", "tenant"]);
    for path in ["replicated", "secret/file"] {
        files.push(File::random(&api, seed, path, SMALL_BYTES).await);
    }
    let earlier = File::random(&api, seed, "dataset/file", SMALL_BYTES).await;
    admin.run(&["snapshot", "create", "v1", "/dataset"]);
    files.push(File { path: "tenant:/@v1/dataset/file".to_owned(), ..earlier });
    files.push(File::random(&api, seed ^ 1, "dataset/file", SMALL_BYTES).await);
    files
}

/// One `hay server` with the files of [`fill`].
struct Machine {
    server: Server,
    dirs: TierDirs,
    files: Vec<File>,
}

impl Machine {
    async fn start(dirs: TierDirs, args: &[&str]) -> Self {
        let server = Server::start_with(Self::options(&dirs, args));
        let files = fill(&Admin(server.endpoint())).await;
        Self { server, dirs, files }
    }

    fn options(dirs: &TierDirs, args: &[&str]) -> StartOptions {
        let args = flags(dirs).into_iter().chain(args.iter().map(|arg| (*arg).to_owned())).collect();
        StartOptions { dir: Some(dirs.path("store")), args, ..StartOptions::default() }
    }

    fn restart_with(&mut self, args: &[&str]) -> Admin {
        self.server.kill();
        self.server = Server::start_with(Self::options(&self.dirs, args));
        self.admin()
    }

    fn admin(&self) -> Admin {
        Admin(self.server.endpoint())
    }

    fn volume_file(&self, disk: &str, volume: u64) -> PathBuf {
        self.dirs.path(&format!("{disk}/volume/{volume:08}.vol"))
    }

    /// The hot disks with a file of the volume.
    fn disks_of(&self, volume: u64) -> Vec<&'static str> {
        HOT.into_iter().filter(|disk| self.volume_file(disk, volume).exists()).collect()
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.dirs.path(from), self.dirs.path(to)).unwrap();
    }

    async fn assert_recovered(&self) {
        assert_recovered(&self.admin(), &self.files).await;
    }
}

async fn assert_recovered(admin: &Admin, files: &[File]) {
    admin.wait_cluster_health("healthy");
    admin.assert_intact(files, "after the recovery").await;
    admin.run(&["fsck", "--cluster"]);
}

async fn wait_readable(admin: &Admin, files: &[File]) {
    for file in files {
        let read = async || {
            let response = admin.api().try_get(&file.path).await.map_err(|error| error.to_string())?;
            if response.is_success() { Ok(()) } else { Err(response.text()) }
        };
        eventually_async(&format!("{} is readable", file.path), TIMEOUT, read).await;
    }
    admin.assert_intact(files, "once readable").await;
}

#[track_caller]
fn wait_warning(admin: &Admin, words: &str, is_present: bool) {
    admin.until_reply(
        &format!("the warning {words:?} is present: {is_present}"),
        "cluster/status",
        |status| {
            status["warnings"].is_array() && status["warnings"].to_string().contains(words) == is_present
        },
    );
}

/// Repeats a command that is refused until the servers have reported, or have been declared dead.
#[track_caller]
fn run_when_accepted(admin: &Admin, args: &[&str]) {
    admin.until(&args.join(" "), || {
        let result = admin.try_run(TIMEOUT, args);
        if result.code == Some(0) { Ok(()) } else { Err(result.text() + &result.stderr) }
    });
}

#[track_caller]
fn adopt(admin: &Admin, servers: usize) {
    admin.until("all servers have reported", || {
        let plan = admin.json(&["cluster", "adopt-volumes", "--dry-run"]);
        if plan["servers"] == servers && plan["left"] == 0 { Ok(()) } else { Err(plan.to_string()) }
    });
    admin.run(&["cluster", "adopt-volumes", "--yes"]);
}
