use proptest::prelude::*;

use super::*;

/// Few times and one size, so that different versions often share a fingerprint.
fn version(number: u64) -> Version {
    let etag = (number % 4 != 3).then(|| format!("etag-{number}"));
    Version { id: format!("source-{number}"), modified_ms: number / 3, size: 0, etag }
}

/// Runs a pass that is killed after `steps` writes. `contents` has the source's ETag of each copy.
fn pass(state: &mut KeyState, contents: &mut Vec<Option<String>>, is_encrypted: bool, steps: usize) {
    state.add_intents();
    assert!(!state.has_foreign_version());
    let Plan { mut keep, remove, copy } = state.plan();
    for removed in remove.iter().take(steps) {
        state.target.retain(|version| version != removed);
    }
    for original in copy.iter().take(steps.saturating_sub(remove.len())) {
        let etag =
            original.etag.clone().map(|etag| if is_encrypted { format!("plain-{etag}") } else { etag });
        let written = Version { id: contents.len().to_string(), etag, ..original.clone() };
        contents.push(original.etag.clone());
        state.target.push(written.clone());
        keep.push((original.clone(), written));
    }
    if steps > remove.len() + copy.len() {
        state.mappings =
            keep.into_iter().map(|(source, copy)| Mapping { source, target: Some(copy) }).collect();
    }
}

proptest! {
    #[test]
    fn one_complete_pass_repairs_any_interrupted_ones(
        passes in prop::collection::vec((prop::collection::btree_set(0..12u64, 0..8), 0..10usize), 1..6),
        is_encrypted: bool,
    ) {
        let mut state = KeyState::default();
        let mut contents = Vec::new();
        for (numbers, steps) in passes {
            state.source = numbers.into_iter().map(version).collect();
            pass(&mut state, &mut contents, is_encrypted, steps);
        }
        pass(&mut state, &mut contents, is_encrypted, usize::MAX);
        let stored = state.target.iter().map(|copy| (copy.modified_ms, &contents[copy.id.parse::<usize>().unwrap()]));
        prop_assert!(stored.eq(state.source.iter().map(|version| (version.modified_ms, &version.etag))));
        prop_assert!(!state.plan().has_changes());
    }

    #[test]
    fn even_parts_are_valid_for_any_size(size in 0..5u64 << 40) {
        let ranges = parts::even(size);
        let sizes: Vec<_> = ranges.iter().map(|range| range.end - range.start).collect();
        prop_assert_eq!(parts::original(size, &sizes), Some(ranges));
    }
}

#[test]
fn deleting_a_version_leaves_the_other_copies() {
    let mut state = KeyState { source: (0..3).map(version).collect(), ..KeyState::default() };
    pass(&mut state, &mut Vec::new(), false, usize::MAX);
    state.source.remove(1);
    let plan = state.plan();
    assert_eq!((plan.remove, plan.copy), (vec![state.target[1].clone()], vec![]));
    assert_eq!(state.unlisted(), [&version(1)]);
}

#[test]
fn equal_bytes_with_another_time_are_foreign() {
    let written = Version { modified_ms: 99, ..version(0) };
    let state = KeyState { source: vec![version(0)], target: vec![written], ..KeyState::default() };
    assert!(state.has_foreign_version());
}

#[test]
fn an_older_version_never_takes_the_place_of_the_current_one() {
    let mut state = KeyState { source: (0..3).map(version).collect(), ..KeyState::default() };
    state.leave_out(&version(1));
    assert_eq!(state.plan().copy, [version(0), version(2)]);
    state.leave_out(&version(2));
    assert_eq!(state.plan().copy, []);
}

#[test]
fn parts_that_are_too_small_or_do_not_add_up_are_not_used() {
    assert_eq!(parts::original(2, &[1, 1]), None);
    assert_eq!(parts::original(6 << 20, &[6 << 20, 6 << 20]), None);
}
