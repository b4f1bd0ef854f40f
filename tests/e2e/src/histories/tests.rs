//! Tests of the checker: it accepts the histories of an atomic object and rejects tampered ones.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{Model, Seen, check};
use super::directory::{Directory, Step, Tag};

fn seen(began: u64, ended: u64, step: Step) -> Seen<Step> {
    Seen { began, ended: Some(ended), step }
}

fn put(tag: Tag) -> Step {
    Step::Put { name: 0, tag, created: None }
}

fn look(found: Option<Tag>) -> Step {
    Step::Look { name: 0, found }
}

fn passes(history: &[Seen<Step>]) -> Result<(), String> {
    check::<Directory>(BTreeMap::new(), history.to_vec())
}

#[test]
fn histories_overlapping_operations_may_come_in_any_order() {
    let both = [seen(0, 9, put(1)), seen(1, 8, put(2))];
    for last in [1, 2] {
        let history = [both[0].clone(), both[1].clone(), seen(10, 11, look(Some(last)))];
        passes(&history).unwrap();
    }
    passes(&[seen(0, 9, put(1)), seen(1, 2, look(None)), seen(3, 4, look(Some(1)))]).unwrap();
}

#[test]
fn histories_without_an_answer_take_effect_once_or_never() {
    let open = Seen { began: 0, ended: None, step: put(7) };
    passes(&[open.clone(), seen(1, 2, look(None))]).unwrap();
    passes(&[open.clone(), seen(1, 2, look(None)), seen(3, 4, look(Some(7)))]).unwrap();
    let twice = [open, seen(1, 2, look(Some(7))), seen(3, 4, put(8)), seen(5, 6, look(Some(7)))];
    assert!(passes(&twice).is_err(), "it was applied again after its successor");
    let early = [seen(0, 1, look(Some(7))), Seen { began: 2, ended: None, step: put(7) }];
    assert!(passes(&early).is_err(), "seen before it was asked for");
}

#[test]
fn histories_with_planted_faults_are_caught() {
    let stale = [seen(0, 1, put(1)), seen(2, 3, put(2)), seen(4, 5, look(Some(1)))];
    assert!(passes(&stale).is_err(), "a stale read");
    let lost = [seen(0, 1, put(1)), seen(2, 3, look(None))];
    assert!(passes(&lost).is_err(), "a lost write");
    let twice =
        [seen(0, 9, put(1)), seen(1, 2, look(Some(1))), seen(3, 4, put(2)), seen(5, 6, look(Some(1)))];
    assert!(passes(&twice).is_err(), "a write that was applied twice");
    let won = |tag| Step::PutIf { name: 0, tag, expected: None, done: Some(true) };
    assert!(passes(&[seen(0, 9, won(1)), seen(1, 8, won(2))]).is_err(), "two have created the same file");
    let renamed = Step::Rename { from: 0, to: 1, found: Some(true) };
    let at_both = [seen(0, 1, put(1)), seen(2, 3, renamed), seen(4, 5, look(Some(1)))];
    assert!(passes(&at_both).is_err(), "a file that still has its old name");
    let listed = Step::List(BTreeMap::from([(1, 2)]));
    let torn = [
        seen(0, 1, Step::Put { name: 0, tag: 1, created: Some(true) }),
        seen(2, 3, Step::Put { name: 1, tag: 2, created: Some(true) }),
        seen(0, 9, listed),
    ];
    assert!(passes(&torn).is_err(), "a listing that shows the later file without the earlier one");
}

/// Generates a concurrent history of an atomic object, in which each operation takes effect between its call
/// and its reply. `unanswered_percent` of the operations get no reply.
fn real(random: &mut StdRng, operations: u64, unanswered_percent: u32) -> Vec<Seen<Step>> {
    let mut state = BTreeMap::new();
    let mut history = Vec::new();
    for n in 0..operations {
        // Operations take effect 10 ticks apart. Each call and reply is up to three operations away from that
        // point.
        let (began, ended) =
            (10 * n + 30 - random.random_range(1..30), 10 * n + 30 + random.random_range(1..30));
        let name = random.random_range(0..3);
        let tag = n as Tag + 1;
        let there = state.get(&name).copied();
        let step = match random.random_range(0..7) {
            0 | 1 => Step::Put { name, tag, created: Some(there.is_none()) },
            2 => {
                let expected = if random.random_ratio(1, 2) { there } else { None };
                Step::PutIf { name, tag, expected, done: Some(there == expected) }
            }
            3 => Step::Delete { name, found: Some(there.is_some()) },
            4 => Step::Look { name, found: there },
            5 => Step::Rename { from: name, to: (name + 1) % 3, found: Some(there.is_some()) },
            _ => Step::List(state.clone()),
        };
        state = Directory::apply(&state, &step).expect("the object's own answer");
        let answered = !random.random_ratio(unanswered_percent, 100);
        let step = if answered { step } else { without_answer(step) };
        history.push(Seen { began, ended: answered.then_some(ended), step });
    }
    history.retain(|seen| seen.ended.is_some() || !matches!(seen.step, Step::Look { .. } | Step::List(_)));
    history
}

fn without_answer(step: Step) -> Step {
    match step {
        Step::Put { name, tag, .. } => Step::Put { name, tag, created: None },
        Step::PutIf { name, tag, expected, .. } => Step::PutIf { name, tag, expected, done: None },
        Step::Delete { name, .. } => Step::Delete { name, found: None },
        Step::Rename { from, to, .. } => Step::Rename { from, to, found: None },
        other => other,
    }
}

#[test]
fn histories_of_a_real_object_pass_and_a_look_into_the_past_does_not() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let history = real(&mut random, 400, 5);
        passes(&history).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        // Answer all operations here, since proving that no order exists means trying every subset of the
        // unanswered ones.
        let mut history = real(&mut random, 400, 0);
        // Append a stale read that returns the first content written.
        let first = history.iter().find_map(|seen| match seen.step {
            Step::Put { name, tag, created: Some(_) } => Some((name, tag)),
            _ => None,
        });
        let (name, tag) = first.expect("some file was written");
        let last = history.iter().filter_map(|seen| seen.ended).max().expect("some answer came");
        let after = Step::Put { name, tag: 0, created: None };
        history.push(seen(last + 1, last + 2, after));
        history.push(seen(last + 3, last + 4, Step::Look { name, found: Some(tag) }));
        assert!(passes(&history).is_err(), "seed {seed}");
    }
}
