//! Tests mixed volumes: two volumes with the same id, on servers that each consider their copy complete.

use super::super::Fill;
use super::links::Fate;
use super::*;
use crate::store::tests::largest::stretch;
use crate::store::{AppendError, Begun, NewNeedle};

const SEALED: Epoch = Epoch(2);
const MIXED: Epoch = Epoch(4);
const LEN: usize = 30_000;

fn new(epoch: Epoch, needle: u128) -> NewNeedle {
    NewNeedle::new(epoch, NeedleKey(needle), COOKIE, 0, vec![data(needle, LEN)], None).unwrap()
}

impl World {
    /// Three servers: the first has needles 0 to 4, the second 10 to 29, and the third none.
    async fn of_two_volumes() -> Self {
        let world = Self::spread(3, 2, SizeClass::Small).await;
        for (n, needles) in [(0, 0..5), (1, 10..30)] {
            let needles = needles.map(|needle: u128| new(FIRST, needle)).collect();
            let stored = world.core(n).store().append(VOLUME, needles).await;
            assert!(stored.iter().all(Result::is_ok));
        }
        world
    }

    async fn seal_both(&self) {
        for n in 0..2 {
            self.seal(n, SEALED).await;
        }
        self.confirm_sources(&[0, 1]).await;
    }

    fn mixed(&self, sources: &[usize]) -> Fill {
        Fill { mixed: true, ..self.fill_of(MIXED, sources, &[0, 1]) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_two_volumes_is_none_before_all_of_its_sources_were_copied() {
    let mut world = World::of_two_volumes().await;
    world.holders = 3;
    world.seal_both().await;
    world.links.set(2, 1, Fate::Cut);
    let info = world.fill_with(2, world.mixed(&[0, 1])).await;
    assert!(info.filling && info.fill_problem.unwrap().contains("not all of its sources"));
    world.links.heal();
    let info = world.fill_with(2, world.mixed(&[0, 1])).await;
    assert_eq!((info.filling, info.incomplete, info.needles), (false, false, 25));
    assert!(world.holds(2, 4, LEN).await && world.holds(2, 29, LEN).await);
}

/// The other copy is complete, but has none of this file's needles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_can_not_be_opened_is_not_replaced_by_another_volume() {
    let mut world = World::of_two_volumes().await;
    world.seal_both().await;
    let mut before = Vec::new();
    let damage = |bytes: &mut Vec<u8>| {
        before.clone_from(bytes);
        // Damage more than one bit, since a single flip would be corrected.
        bytes[28..32].fill(0xa5);
    };
    world.edit(0, "00000007.state", damage).await;
    assert_eq!(world.core(0).store().broken().len(), 1);
    world.confirm_sources(&[1]).await;
    let info = world.fill_with(0, world.mixed(&[1])).await;
    assert!(info.filling && info.fill_problem.unwrap().contains("other copies need not have what it holds"));
    world.edit(0, "00000007.state", |bytes| *bytes = before).await;
    for needle in 0..5 {
        assert!(world.holds(0, needle, LEN).await, "needle {needle}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_volumes_that_are_too_large_for_one_keep_what_they_have() {
    let mut world = World::of_two_volumes().await;
    world.halt(0).await;
    stretch(world.servers[0].dir.path(), VOLUME);
    world.start(0).await;
    world.seal_both().await;
    let info = world.fill_with(0, world.mixed(&[1])).await;
    assert_eq!((info.filling, info.incomplete, info.fill_failures), (false, true, 0));
    assert!(info.fill_problem.unwrap().contains("larger than one can be"));
    for needle in 0..5 {
        assert!(world.holds(0, needle, LEN).await, "needle {needle}");
    }
}

/// An earlier attempt filled the new file to its maximum size with the other copy's needles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_written_anew_has_places_for_what_is_nowhere_else() {
    let mut world = World::of_two_volumes().await;
    world.seal_both().await;
    world.damage(0, 4, LEN).await;
    world.halt(0).await;
    let config = StoreConfig::new(world.servers[0].dir.path(), key().cluster());
    let config = StoreConfig { volume_bytes_max: 400_000, reserve_bytes: 0, ..config };
    let core = start_on(0, config, &world.links).await;
    world.links.place(0, Some(core.clone()));
    world.confirm_sources(&[1]).await;
    let begun = core.store().begin_fill(VOLUME, MIXED, SizeClass::Small, &[], 0);
    assert_eq!(begun.unwrap(), Begun::Anew);
    let stored = core.store().fill(VOLUME, (10..30).map(|needle| new(MIXED, needle)).collect()).await;
    assert_eq!(stored.last(), Some(&Err(AppendError::Full(VOLUME))));

    let info = world.fill_with(0, world.mixed(&[1])).await;
    assert_eq!((info.filling, info.fill_failures), (false, 1), "{info:?}");
    let info = world.fill_with(0, world.mixed(&[1])).await;
    assert_eq!((info.filling, info.incomplete, info.read_only), (false, true, None));
    assert!(info.fill_problem.unwrap().contains("larger than one can be") && info.needles > 4);
    for needle in 0..4 {
        assert!(world.holds(0, needle, LEN).await, "needle {needle}");
    }
}
