//! Runs models of the kernel against the decisions, in every order of events.

mod names;
mod pages;

use std::collections::{BTreeSet, HashSet};
use std::hash::Hash;

type Fault = &'static str;

/// Visits every state that the actors can reach, and returns the faults. A blocked actor leaves the state as it is.
fn explore<S: Clone + Eq + Hash>(
    start: S,
    actors: usize,
    step: impl Fn(&mut S, usize) -> Result<(), Fault>,
) -> Vec<Fault> {
    let mut seen = HashSet::new();
    let mut pending = vec![start];
    let mut faults = BTreeSet::new();
    while let Some(state) = pending.pop() {
        for actor in 0..actors {
            let mut next = state.clone();
            match step(&mut next, actor) {
                Ok(()) if seen.insert(next.clone()) => pending.push(next),
                Ok(()) => {}
                Err(fault) => {
                    faults.insert(fault);
                }
            }
        }
    }
    faults.into_iter().collect()
}
