//! The time until a restored store serves, and the bytes that shipping uploads. `make release-check` has the full sizes.

use futures::{StreamExt, stream};

use super::{Site, destroy};
use crate::harness::{
    Pattern, Server, Stopwatch, is_soak_run, measurement_permit, regular_files, seed, test_size,
};
use crate::tiers::admin::Admin;

/// Distinct, incompressible files of one size.
struct Files {
    seed: u64,
    count: u64,
    bytes: u64,
}

impl Files {
    fn nth(&self, n: u64) -> (String, Pattern) {
        (format!("{}/{n}", n / 1_000), Pattern::new(self.seed.wrapping_add(n), self.bytes))
    }

    /// Stores the files, and destroys the store once the bucket has them.
    async fn ship(&self, site: &Site) {
        let default_interval = ["--offsite-url", &site.url];
        let server = if is_soak_run() {
            site.start("lost", &default_interval)
        } else {
            site.start("lost", &site.shipping_flags())
        };
        site.keep_key(&server);
        let (api, watch) = (&server.api(), Stopwatch::start());
        stream::iter((0..self.count).map(|n| self.nth(n)))
            .for_each_concurrent(128, async |(path, file)| _ = api.put(&path, file.bytes()).await.ok())
            .await;
        println!("{} files of {} bytes: stored after {:.1} s", self.count, self.bytes, watch.seconds());
        site.wait_point(&Admin(server.endpoint()));
        println!("in the bucket after {:.1} s", watch.seconds());
        destroy(server);
    }

    async fn assert_served(&self, server: &Server, numbers: impl IntoIterator<Item = u64>) {
        let api = server.api();
        for (path, file) in numbers.into_iter().map(|n| self.nth(n)) {
            assert!(file.matches(&api.get(&path).await.ok().body), "{path}");
        }
    }
}

#[tokio::test]
async fn offsite_scale_restore_of_small_files_serves_at_once() {
    let _permit = measurement_permit().await;
    let count = test_size("HAY_FILES", 300, 1_000_000);
    let (site, files) = (Site::on_directory(), Files { seed: seed(), count, bytes: 4 << 10 });
    files.ship(&site).await;

    let watch = Stopwatch::start();
    site.restore("restored", &[]);
    println!("restored after {:.1} s", watch.seconds());
    let server = site.start("restored", &[]);
    files.assert_served(&server, [count / 2]).await;
    println!("first read {:.1} s after the start of the restore", watch.seconds());
    files.assert_served(&server, (0..count).rev().step_by(count.isqrt() as usize)).await;
}

#[tokio::test]
async fn offsite_scale_uploads_little_more_than_is_stored() {
    let _permit = measurement_permit().await;
    let count = test_size("HAY_FILES", 100, 100_000);
    let (site, files) = (Site::on_directory(), Files { seed: seed(), count, bytes: 64 << 10 });
    files.ship(&site).await;

    // A store never replaces or deletes an object, so the bucket holds all that was uploaded.
    let objects = regular_files(&site.dirs.path("bucket"));
    let uploaded: u64 = objects.iter().map(|object| object.bytes).sum();
    let ratio = uploaded as f64 / (count * files.bytes) as f64;
    println!("uploaded {uploaded} bytes in {} objects: {ratio:.3} times the stored size", objects.len());
    assert!((1.0..=1.2).contains(&ratio), "{ratio}");
    assert_eq!(site.run(&["verify", "--data"]).ok().json()["contents"], count);
}
