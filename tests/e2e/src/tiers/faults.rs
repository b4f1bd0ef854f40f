//! A failing or damaged bucket affects only cold reads, and is reported.

use std::slice::from_ref;

use hay_bucket_mock::{Fault, GcsMock};

use super::admin::list;
use super::files::{File, LARGE_BYTES, SMALL_BYTES};
use super::store::{Store, objects};
use crate::harness::seed;

#[tokio::test]
async fn tiers_keep_serving_local_content_while_the_bucket_fails() {
    let (mock, seed) = (GcsMock::start("archive"), seed());
    let store = Store::on_gcs(&mock, &[]);
    let (admin, api) = (store.admin(), store.server.api());
    let cold = File::random(&api, seed, "files/cold", SMALL_BYTES).await;
    let promoted = File::random(&api, seed, "files/promoted", SMALL_BYTES).await;
    let warm = File::random(&api, seed, "files/warm", LARGE_BYTES).await;
    admin.move_files(&[cold.clone(), promoted.clone()], "cold");
    admin.move_files(from_ref(&warm), "warm");
    let hot = File::random(&api, seed, "files/hot", SMALL_BYTES).await;
    admin.move_files(from_ref(&hot), "hot");
    let premium = admin.reader("premium", "/files");
    admin.assert_intact_for(&premium, &[promoted.for_other_tenant()], "promoting").await;
    admin.wait_tier(&promoted.path, "hot");

    let mut local = vec![hot, warm, promoted];
    for (name, fault) in [("503", Fault::Status(503)), ("429", Fault::Status(429)), ("hang", Fault::Hang)] {
        mock.set_fault(Some(fault));
        let others = async {
            local.push(File::random(&api, seed, &format!("during/{name}"), LARGE_BYTES).await);
            admin.assert_intact(&local, name).await;
        };
        tokio::join!(admin.assert_unavailable(&cold.path, name), others);
        // By now the server has noticed the fault.
        local.push(File::random(&api, seed, &format!("later/{name}"), SMALL_BYTES).await);
        admin.assert_intact(&local, name).await;
        admin.until_reply("the fault is reported", "tiers", |status| !list(&status["problems"]).is_empty());

        mock.set_fault(None);
        admin.wait_healthy(1);
        admin.assert_intact(from_ref(&cold), &format!("after {name}")).await;
    }
}

#[tokio::test]
async fn tiers_never_serve_a_missing_or_altered_object() {
    let (mock, seed) = (GcsMock::start("archive"), seed());
    let store = Store::on_gcs(&mock, &[]);
    let (admin, api) = (store.admin(), store.server.api());
    let files = [
        File::random(&api, seed, "missing", SMALL_BYTES).await,
        File::random(&api, seed, "altered", LARGE_BYTES).await,
    ];
    admin.move_files(&files, "cold");
    let [missing, altered] = files.each_ref().map(|file| {
        let volume = *admin.volumes_of(from_ref(file)).first().unwrap();
        let found = objects(&mock).into_iter().find(|(name, _)| name.contains(&format!("/{volume:08}/")));
        let (name, bytes) = found.unwrap_or_else(|| panic!("volume {volume} has no object{}", admin.state()));
        (volume, name, bytes)
    });

    mock.remove_object(&missing.1);
    let mut bytes = altered.2.clone();
    bytes[1_000] ^= 1;
    mock.set_object(&altered.1, bytes);
    tokio::join!(
        admin.assert_unavailable("missing", "removed"),
        admin.assert_unavailable("altered", "altered")
    );
    for (volume, name, _) in [&missing, &altered] {
        let words = [format!("volume {volume}"), name.rsplit('/').next().unwrap().to_owned()];
        admin.until_reply(&format!("the status names {words:?}"), "tiers", |status| {
            let mut problems = list(&status["problems"]).iter().map(|problem| problem.as_str().unwrap());
            problems.any(|problem| words.iter().all(|word| problem.contains(word)))
        });
    }

    for (volume, name, bytes) in [missing, altered] {
        mock.set_object(&name, bytes);
        admin.run(&["volume", "verify", &volume.to_string(), "--wait"]);
    }
    admin.wait_healthy(1);
    admin.assert_intact(&files, "after restoring the objects").await;
}
