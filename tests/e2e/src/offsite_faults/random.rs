//! Damages, deletes and rolls back objects at random, while the store runs, prunes and restores.
//!
//! The detection delay is one complete pass of the audit. After that, a healthy status must name a point that restores
//! every file.

use std::fs;

use hay_common::date::rfc3339;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::site::{FILE_BYTES, Files, Site, content, point_of, request_point, wait_collected};
use crate::harness::{Server, budgeted_rounds, eventually, seed, test_size};
use crate::tiers::admin::{Admin, TIMEOUT};

const PRUNE: &str = "prune --keep 0s --yes --json";
const CHANGING: [&str; 2] = ["a", "b"];

#[derive(Debug, Clone, Copy)]
enum Event {
    /// Affects an object of this round in the folder, and one of any age.
    Damage(&'static str),
    RollBack,
    RestoreBesidePruning,
}

struct Run {
    server: Server,
    site: Site,
    files: Files,
    random: StdRng,
}

impl Run {
    /// Replaces the files that change, and adds one that stays, so that old objects remain in use.
    fn write(&mut self) {
        let label = self.random.random::<u64>().to_string();
        for path in CHANGING.into_iter().chain([&*label]) {
            self.files.set(
                &self.server.endpoint(),
                path,
                Some(content(&format!("{label}{path}"), FILE_BYTES)),
            );
        }
        request_point(&self.server);
    }

    fn damage(&mut self, folder: &str, first_of_round: u64) {
        let all = self.site.objects(folder);
        let recent = Vec::from_iter(all.iter().filter(|name| point_of(name) >= first_of_round).cloned());
        let mut victims =
            vec![recent.choose(&mut self.random).unwrap(), all.choose(&mut self.random).unwrap()];
        victims.dedup();
        for name in victims {
            let kind = ["missing", "truncated", "altered"].choose(&mut self.random).unwrap();
            println!("{name} is {kind}");
            self.site.damage(name, kind);
        }
    }

    fn roll_back(&mut self, first_of_round: u64) {
        let first_lost = self.random.random_range(first_of_round.saturating_sub(20)..=first_of_round);
        println!("rolling back to before point {first_lost}");
        for name in self.site.objects("").iter().filter(|name| point_of(name) >= first_lost) {
            self.site.damage(name, "missing");
        }
    }

    /// Between a restore and its first start, the store drops the restored contents and the bucket is pruned.
    fn restore_beside_pruning(&mut self) {
        self.site.run("restore --dir ./held").ok();
        let held = self.files.clone();
        let collected =
            Admin(self.server.endpoint()).until_reply("garbage is collected", "cluster/status", |status| {
                status["filer"]["garbage"]["gone"].is_u64()
            });
        self.write();
        wait_collected(
            &self.server,
            collected["filer"]["garbage"]["gone"].as_u64().unwrap() + CHANGING.len() as u64,
        );
        // Each start begins a base.
        self.server.restart();
        eventually("pruning reaches beyond the restored point", TIMEOUT, || {
            request_point(&self.server);
            let pruned = self.site.run(PRUNE).ok().json();
            if pruned["held_until"].is_string() { Ok(()) } else { Err(pruned.to_string()) }
        });
        held.assert_served(&self.site.serve("held", &[]));
        fs::remove_dir_all(self.site.path("held")).unwrap();
        self.site.expire_holds();
    }

    /// The first pass to end may have begun before the damage.
    fn wait_detection_delay(&self) {
        let passes = || {
            let (metrics, name) = (self.server.metrics(), "hay_filer_offsite_audit_passes_total");
            let by_objects =
                if metrics.has(name) { metrics.by_label(name, "objects") } else { Default::default() };
            ["metadata", "contents"].map(|objects| by_objects.get(objects).copied().unwrap_or_default())
        };
        let before = passes();
        eventually("the audit has made a complete pass", TIMEOUT, || {
            let now = passes();
            if (0..2).all(|n| now[n] >= before[n] + 2.0) {
                Ok(())
            } else {
                Err(format!("{before:?} to {now:?}"))
            }
        });
    }

    fn assert_named_point_restores(&self) {
        let status =
            Admin(self.server.endpoint()).until_reply("the store is healthy", "cluster/status", |status| {
                status["health"] == "healthy" && status["offsite"]["point_ms"].is_u64()
            });
        let at = rfc3339(status["offsite"]["point_ms"].as_u64().unwrap());
        self.site.assert_restores(&format!("--at {at}"), &self.files);
    }
}

#[test]
fn offsite_status_is_healthy_only_with_a_restorable_point() {
    let site = Site::on_directory();
    let [flag, url, _] = site.shipping_args();
    let server = site.serve("store", &[flag, url, "--offsite-every=100ms"]);
    let mut run = Run { server, site, files: Files::default(), random: StdRng::seed_from_u64(seed()) };
    run.write();
    let damage = ["/points/", "/metadata/", "/data/"].map(Event::Damage);
    let mut events = [&damage[..], &[Event::RollBack, Event::RestoreBesidePruning]].concat();
    for _ in budgeted_rounds(test_size("HAY_ROUNDS", 1, 40)) {
        events.shuffle(&mut run.random);
        for event in &events {
            println!("{event:?}");
            let first_of_round = run.site.last_point() + 1;
            run.write();
            match event {
                Event::Damage(folder) => run.damage(folder, first_of_round),
                Event::RollBack => run.roll_back(first_of_round),
                Event::RestoreBesidePruning => run.restore_beside_pruning(),
            }
            if run.random.random_bool(0.5) {
                // Pruning may refuse a damaged bucket, but must not harm it.
                run.site.run(PRUNE);
            }
            run.wait_detection_delay();
            run.site.run(PRUNE).ok();
            run.assert_named_point_restores();
        }
    }
}
