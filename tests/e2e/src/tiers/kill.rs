//! SIGKILL at each step of a move loses nothing and leaves nothing behind.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::admin::TIMEOUT;
use super::files::{File, LARGE_BYTES};
use super::store::Store;
use crate::harness::{LogWatch, budgeted_rounds, is_soak_run, regular_files, seed, test_size};

/// The directories that can hold volumes, with their tiers.
const DIRECTORIES: [(&str, &str); 4] =
    [("ssd/volume", "hot"), ("hdd/volume", "warm"), ("data/cold", "cold"), ("data/volume", "none")];
/// The file extensions of a volume that is not being moved or compacted.
pub const EXTENSIONS: [&str; 5] = ["vol", "state", "checkpoint", "tombstones", "scrub"];
/// The target tiers of successive moves of a volume that starts hot.
const CYCLE: [&str; 3] = ["warm", "cold", "hot"];

/// A server with one volume that is moved again and again.
struct MoveFixture {
    store: Store,
    volume: u64,
    files: Vec<File>,
}

impl MoveFixture {
    async fn start(seed: u64) -> Self {
        let store = Store::on_directory();
        let admin = store.admin();
        // In a soak run, the volume needs more than one object.
        let count = if is_soak_run() { 150 } else { 8 };
        let files = File::many(&admin.api(), seed, "files", count, LARGE_BYTES).await;
        let (volume, _) = admin.fullest_volume(&files);
        admin.move_volumes([volume], "hot");
        Self { store, volume, files }
    }

    /// Starts a move, and kills the server as soon as it logs `event`.
    async fn kill_at(&mut self, event: &str, tier: &str) {
        let admin = self.store.admin();
        let logs = LogWatch::start([self.store.server.log_file()]);
        admin.post(&format!("volumes/{}/move?to={tier}", self.volume));
        assert!(
            logs.wait_for(event, TIMEOUT).is_some(),
            "the move to {tier} never logged {event:?}{}",
            admin.state()
        );
        self.store.server.restart();
        self.assert_move_completes(tier, &format!("killed at {event:?} of the move to {tier}")).await;
    }

    async fn assert_move_completes(&self, tier: &str, context: &str) {
        println!("{context}");
        let admin = self.store.admin();
        admin.wait_no_jobs();
        admin.wait_healthy(1);
        assert_eq!(admin.volume(self.volume)["tier"], tier, "{context}{}", admin.state());
        admin.assert_intact(&self.files, context).await;
        admin.until(&format!("nothing is left behind ({context})"), || {
            let leftover_files = self.leftovers(tier);
            if !leftover_files.is_empty() {
                return Err(leftover_files.join(", "));
            }
            admin.compare_bucket(self.store.tier_dirs.archive_bytes(), LARGE_BYTES)
        });
    }

    /// The volume's files in other tiers, and its temporary files.
    fn leftovers(&self, tier: &str) -> Vec<String> {
        let prefix = format!("{:08}.", self.volume);
        let mut leftover_files = Vec::new();
        for (directory, directory_tier) in DIRECTORIES {
            for file in regular_files(&self.store.tier_dirs.path(directory)) {
                let name = file.relative.display().to_string();
                let is_expected = |extension| directory_tier == tier && EXTENSIONS.contains(&extension);
                if name.strip_prefix(&prefix).is_some_and(|extension| !is_expected(extension)) {
                    leftover_files.push(format!("{directory}/{name}"));
                }
            }
        }
        leftover_files
    }
}

#[tokio::test]
async fn tiers_survive_a_kill_at_each_step_before_the_commit() {
    let mut fixture = MoveFixture::start(seed()).await;
    for event in ["move started", "copy started", "copy verified"] {
        for tier in CYCLE {
            fixture.kill_at(event, tier).await;
        }
    }
    fixture.kill_at("object uploaded", "cold").await;
    fixture.kill_at("purge started", "hot").await;
}

#[tokio::test]
async fn tiers_survive_a_kill_at_each_step_after_the_commit() {
    let mut fixture = MoveFixture::start(seed()).await;
    for event in ["move committed", "release started", "volume released"] {
        for tier in CYCLE {
            fixture.kill_at(event, tier).await;
        }
    }
    fixture.store.admin().move_volumes([fixture.volume], "cold");
    fixture.kill_at("objects purged", "hot").await;
}

#[tokio::test]
async fn tiers_survive_kills_at_random_times() {
    let seed = seed();
    let (mut fixture, mut random) = (MoveFixture::start(seed).await, StdRng::seed_from_u64(seed));
    for (round, tier) in budgeted_rounds(test_size("HAY_ROUNDS", 2, 150)).zip(CYCLE.into_iter().cycle()) {
        fixture.store.admin().start_move(fixture.volume, tier);
        // The second kill hits the recovery from the first.
        let delays = [0; 2].map(|_| Duration::from_millis(random.random_range(0..1_500)));
        std::thread::sleep(delays[0]);
        fixture.store.server.start_and_kill(delays[1]);
        fixture.store.server.restart();
        fixture
            .assert_move_completes(tier, &format!("round {round}, to {tier}, killed after {delays:?}"))
            .await;
    }
}
