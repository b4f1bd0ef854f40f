//! Tests of the checker: it accepts the histories of an atomic object and rejects tampered ones.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{Model, Observed, check};
use super::directory::{Directory, Step, Tag};

fn observed(invoked_at: u64, returned_at: u64, step: Step) -> Observed<Step> {
    Observed { invoked_at, returned_at: Some(returned_at), step }
}

fn put(tag: Tag) -> Step {
    Step::Put { name: 0, tag, created: None }
}

fn stat(found: Option<Tag>) -> Step {
    Step::Stat { name: 0, found }
}

fn check_history(history: &[Observed<Step>]) -> Result<(), String> {
    check::<Directory>(BTreeMap::new(), history.to_vec())
}

#[test]
fn histories_allow_any_order_of_overlapping_operations() {
    let both = [observed(0, 9, put(1)), observed(1, 8, put(2))];
    for last in [1, 2] {
        let history = [both[0].clone(), both[1].clone(), observed(10, 11, stat(Some(last)))];
        check_history(&history).unwrap();
    }
    check_history(&[observed(0, 9, put(1)), observed(1, 2, stat(None)), observed(3, 4, stat(Some(1)))])
        .unwrap();
}

#[test]
fn histories_apply_unanswered_operations_at_most_once() {
    let unanswered = Observed { invoked_at: 0, returned_at: None, step: put(7) };
    check_history(&[unanswered.clone(), observed(1, 2, stat(None))]).unwrap();
    check_history(&[unanswered.clone(), observed(1, 2, stat(None)), observed(3, 4, stat(Some(7)))]).unwrap();
    let twice =
        [unanswered, observed(1, 2, stat(Some(7))), observed(3, 4, put(8)), observed(5, 6, stat(Some(7)))];
    assert!(check_history(&twice).is_err(), "a write applied again after its successor");
    let early = [observed(0, 1, stat(Some(7))), Observed { invoked_at: 2, returned_at: None, step: put(7) }];
    assert!(check_history(&early).is_err(), "a write visible before it was sent");
}

#[test]
fn histories_with_planted_faults_are_caught() {
    let stale = [observed(0, 1, put(1)), observed(2, 3, put(2)), observed(4, 5, stat(Some(1)))];
    assert!(check_history(&stale).is_err(), "a stale read");
    let lost = [observed(0, 1, put(1)), observed(2, 3, stat(None))];
    assert!(check_history(&lost).is_err(), "a lost write");
    let twice = [
        observed(0, 9, put(1)),
        observed(1, 2, stat(Some(1))),
        observed(3, 4, put(2)),
        observed(5, 6, stat(Some(1))),
    ];
    assert!(check_history(&twice).is_err(), "a write that was applied twice");
    let exclusive_create = |tag| Step::PutIf { name: 0, tag, expected: None, succeeded: Some(true) };
    assert!(
        check_history(&[observed(0, 9, exclusive_create(1)), observed(1, 8, exclusive_create(2))]).is_err(),
        "two exclusive creates of one file"
    );
    let renamed = Step::Rename { from: 0, to: 1, found: Some(true) };
    let old_name_remains = [observed(0, 1, put(1)), observed(2, 3, renamed), observed(4, 5, stat(Some(1)))];
    assert!(check_history(&old_name_remains).is_err(), "a file that still has its old name");
    let listing = Step::List(BTreeMap::from([(1, 2)]));
    let torn = [
        observed(0, 1, Step::Put { name: 0, tag: 1, created: Some(true) }),
        observed(2, 3, Step::Put { name: 1, tag: 2, created: Some(true) }),
        observed(0, 9, listing),
    ];
    assert!(check_history(&torn).is_err(), "a listing that shows the later file without the earlier one");
}

/// Generates a concurrent history of an atomic object, in which each operation takes effect between its call
/// and its reply. `unanswered_percent` of the operations get no reply.
fn random_history(random: &mut StdRng, operations: u64, unanswered_percent: u32) -> Vec<Observed<Step>> {
    let mut state = BTreeMap::new();
    let mut history = Vec::new();
    for n in 0..operations {
        // Operations take effect 10 ticks apart. Each call and reply is up to three operations away from that
        // point.
        let (invoked_at, returned_at) =
            (10 * n + 30 - random.random_range(1..30), 10 * n + 30 + random.random_range(1..30));
        let name = random.random_range(0..3);
        let tag = n as Tag + 1;
        let current = state.get(&name).copied();
        let step = match random.random_range(0..7) {
            0 | 1 => Step::Put { name, tag, created: Some(current.is_none()) },
            2 => {
                let expected = if random.random_ratio(1, 2) { current } else { None };
                Step::PutIf { name, tag, expected, succeeded: Some(current == expected) }
            }
            3 => Step::Delete { name, found: Some(current.is_some()) },
            4 => Step::Stat { name, found: current },
            5 => Step::Rename { from: name, to: (name + 1) % 3, found: Some(current.is_some()) },
            _ => Step::List(state.clone()),
        };
        state = Directory::apply(&state, &step).expect("the step matches the model");
        let answered = !random.random_ratio(unanswered_percent, 100);
        let step = if answered { step } else { without_answer(step) };
        history.push(Observed { invoked_at, returned_at: answered.then_some(returned_at), step });
    }
    history.retain(|observed| {
        observed.returned_at.is_some() || !matches!(observed.step, Step::Stat { .. } | Step::List(_))
    });
    history
}

fn without_answer(step: Step) -> Step {
    match step {
        Step::Put { name, tag, .. } => Step::Put { name, tag, created: None },
        Step::PutIf { name, tag, expected, .. } => Step::PutIf { name, tag, expected, succeeded: None },
        Step::Delete { name, .. } => Step::Delete { name, found: None },
        Step::Rename { from, to, .. } => Step::Rename { from, to, found: None },
        other => other,
    }
}

#[test]
fn histories_of_atomic_object_pass_and_stale_read_fails() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let history = random_history(&mut random, 400, 5);
        check_history(&history).unwrap_or_else(|reason| panic!("seed {seed}: {reason}"));
        // Answer all operations here, since proving that no order exists means trying every subset of the
        // unanswered ones.
        let mut history = random_history(&mut random, 400, 0);
        // Append a stale read that returns the first content written.
        let first = history.iter().find_map(|observed| match observed.step {
            Step::Put { name, tag, created: Some(_) } => Some((name, tag)),
            _ => None,
        });
        let (name, tag) = first.expect("some file was written");
        let last = history
            .iter()
            .filter_map(|observed| observed.returned_at)
            .max()
            .expect("some operation was answered");
        let after = Step::Put { name, tag: 0, created: None };
        history.push(observed(last + 1, last + 2, after));
        history.push(observed(last + 3, last + 4, Step::Stat { name, found: Some(tag) }));
        assert!(check_history(&history).is_err(), "seed {seed}");
    }
}
