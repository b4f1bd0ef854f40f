//! Destroys data at random in every tier, and compares what the store reports with what can be read.

use std::fs;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::{flip_bit, paths, stored_at, truncate};
use crate::harness::{hay, seed, test_size};
use crate::tiers::admin::{TIMEOUT, list};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::store::Store;

/// Damages the stored data of `victim`, and returns how.
fn destroy(store: &Store, directory: &str, victim: &File, random: &mut StdRng) -> String {
    let (path, offset) = stored_at(&store.tier_dirs.path(directory), victim);
    let damage = *["flip", "truncate", "remove"].choose(random).unwrap();
    match damage {
        "flip" => flip_bit(&path, offset),
        "truncate" => truncate(&path, offset),
        _ => {
            fs::remove_file(&path).unwrap();
            // The steps of the runbook that let a server start without a volume's file.
            if directory != "archive" {
                fs::remove_file(path.with_file_name("inventory")).unwrap();
                let dir = store.tier_dirs.path(directory);
                let repaired = hay(&["fsck", dir.to_str().unwrap(), "--repair", "--yes"], &[]);
                assert!(path.with_file_name("inventory").exists(), "{}", repaired.text());
            }
        }
    }
    format!("{damage} {} at {offset}", path.display())
}

/// Scrubs, and checks the list of lost files and the status. Returns the lost files.
async fn check(store: &Store, files: &[File], context: &str) -> Vec<File> {
    let admin = store.admin();
    admin.try_run(TIMEOUT, &["volume", "verify", "--all", "--wait"]);
    // The list is taken first, because failed reads also feed it.
    let (_, lost) = admin.fsck();
    let is_settled = list(&lost).iter().all(|file| file["abandoned"] == true);
    admin.wait_health(if is_settled { "healthy" } else { "critical" });
    let unreadable = admin.unreadable(files).await;
    assert_eq!(paths(&lost), unreadable, "{context}{}", admin.state());
    files.iter().filter(|file| unreadable.contains(&file.path)).cloned().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losses_listed_are_the_files_that_cannot_be_read() {
    let (mut store, seed) = (Store::on_directory(), seed());
    let (mut random, mut files) = (StdRng::seed_from_u64(seed), Vec::new());
    let mut tiers =
        [("hot", "ssd"), ("warm", "hdd"), ("cold", "archive")].repeat(test_size("HAY_ROUNDS", 1, 8) as usize);
    tiers.shuffle(&mut random);
    for (round, (tier, directory)) in tiers.into_iter().enumerate() {
        let (admin, api) = (store.admin(), store.server.api());
        let mut new = File::many(&api, seed, &format!("{round}/small"), 4, SMALL_BYTES).await;
        new.extend(File::many(&api, seed, &format!("{round}/large"), 3, LARGE_BYTES).await);
        new.push(File::random(&api, seed, &format!("{round}/chunks"), (8 << 20) + LARGE_BYTES).await);
        let victim = new.choose(&mut random).unwrap().clone();
        new.push(File::put(&api, &format!("{round}/twin"), victim.bytes.to_vec()).await);
        admin.move_files(&new, tier);
        files.extend(new);

        if random.random() {
            store.server.kill();
        } else {
            assert!(store.server.stop().success());
        }
        let context = format!("round {round}, {tier}: {}", destroy(&store, directory, &victim, &mut random));
        store.server.restart();
        let lost = check(&store, &files, &context).await;
        assert!(lost.iter().any(|file| file.path == victim.path), "{context}");

        store.server.kill();
        store.server.restart();
        store.admin().wait_health("critical");
        store.admin().abandon_all();
        for file in lost.iter().filter(|_| random.random()) {
            store.server.api().put(&file.path, file.bytes.clone()).await.ok();
        }
        check(&store, &files, &format!("{context}, abandoned")).await;
        store.admin().wait_health("healthy");
    }
    let lost = check(&store, &files, "at the end").await;
    // A download that meets the loss in its second chunk is aborted instead.
    for file in lost.iter().filter(|file| file.bytes.len() <= 8 << 20) {
        store.server.api().get(&file.path).await.refused(410, "data_lost");
    }
    for file in lost {
        store.server.api().put(&file.path, file.bytes.clone()).await.ok();
    }
    assert!(check(&store, &files, "after uploading everything again").await.is_empty());
}
