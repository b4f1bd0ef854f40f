//! Random operations checked against a model of the store's contents.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Maps volume and key to the data length.
type Model = BTreeMap<(VolumeId, u128), usize>;

async fn assert_matches_model(store: &Store, model: &Model, seed: u64) {
    let needles: u64 = store.infos().iter().map(|i| i.needles).sum();
    assert_eq!(needles, model.len() as u64, "seed {seed}");
    for ((volume, key), len) in model {
        assert_holds(store, *volume, *key, *len).await;
    }
}

async fn append_random_batch(
    store: &Store,
    model: &mut Model,
    rng: &mut StdRng,
    sealed: &[VolumeId],
    seed: u64,
) {
    let volume = if rng.random_bool(0.6) { SMALL } else { LARGE };
    let requested: Vec<(u128, usize)> = (0..rng.random_range(1..8))
        .map(|_| (rng.random_range(0..400u128), rng.random_range(0..3000usize)))
        .collect();
    let results = store.append(volume, requested.iter().map(|(key, len)| needle(*key, *len)).collect()).await;
    for ((key, len), answer) in requested.into_iter().zip(results) {
        let known = model.contains_key(&(volume, key));
        match answer {
            Ok(()) => {
                assert!(
                    !known && !sealed.contains(&volume),
                    "seed {seed}: key {key} stored twice, or after the seal"
                );
                model.insert((volume, key), len);
            }
            Err(AppendError::Exists { .. }) => assert!(known, "seed {seed}: key {key} refused"),
            Err(AppendError::Sealed(_)) => assert!(sealed.contains(&volume), "seed {seed}"),
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
}

#[tokio::test]
async fn store_matches_the_model_under_random_operations() {
    for seed in 0..12u64 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut dir, mut store) = fresh();
        let (mut model, mut sealed) = (Model::new(), Vec::new());
        for _ in 0..60 {
            match rng.random_range(0..100) {
                0..85 => append_random_batch(&store, &mut model, &mut rng, &sealed, seed).await,
                85..90 => {
                    store.close();
                    drop(store);
                    store = open(dir.path());
                }
                90..98 => {
                    // Simulate a kill and a restart.
                    let copy = crash_copy(dir.path());
                    drop(store);
                    store = open(copy.path());
                    dir = copy;
                }
                _ => {
                    store.seal(LARGE, Epoch(4)).unwrap();
                    sealed.push(LARGE);
                }
            }
        }
        assert_matches_model(&store, &model, seed).await;
        store.close();
        drop(store);
        assert_matches_model(&open(dir.path()), &model, seed).await;
    }
}
