//! Linearizability checker for the history of one object. A history is linearizable if each operation can be
//! placed at a point between its call and its reply, such that sequential execution gives the observed
//! replies.
//!
//! The search is Wing and Gong's (1993), with Lowe's memoization (2017): a set of linearized operations and a
//! state that failed once will fail again. They also fail with additional unanswered operations, since those
//! are optional. By Herlihy and Wing's locality theorem, a history of many objects is linearizable if each
//! object's history is, so objects are checked separately.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

/// The sequential specification of an object.
pub trait Model {
    type State: Clone + Eq + Hash + Debug;
    /// An operation and its reply, if one was received.
    type Step: Debug;

    /// Returns the state after `step`, or `None` if the object would have replied differently.
    fn apply(state: &Self::State, step: &Self::Step) -> Option<Self::State>;
}

/// An operation as a client observed it. Times come from one logical clock; only their order matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen<S> {
    pub began: u64,
    /// `None` if no reply arrived. The operation then took effect at most once, at any time after `began`.
    pub ended: Option<u64>,
    pub step: S,
}

/// Search steps before giving up, which take a few seconds. Only a non-linearizable history with many
/// unanswered operations needs this many.
const TRIES_MAX: u64 = 2_000_000;

/// A backtracking point: the chosen operation, the remaining alternatives, and the state before it.
struct Chosen<T> {
    at: usize,
    others: Vec<usize>,
    state: T,
}

/// The linearized operations: all answered ones before `first`, plus those in `later`.
#[derive(Clone, Default)]
struct Done {
    first: usize,
    later: Vec<usize>,
}

impl Done {
    fn has(&self, at: usize) -> bool {
        at < self.first || self.later.binary_search(&at).is_ok()
    }

    fn add(&mut self, at: usize) {
        if let Err(place) = self.later.binary_search(&at) {
            self.later.insert(place, at);
        }
        let whole = self.later.iter().zip(self.first..).take_while(|(done, next)| **done == *next).count();
        self.first += whole;
        self.later.drain(..whole);
    }
}

/// The memo table. Maps the linearized answered operations and the resulting state to the sets of unanswered
/// operations with which they were reached.
struct Tried<T>(HashMap<(usize, Vec<usize>, T), Vec<Vec<usize>>>);

impl<T: Clone + Eq + Hash> Tried<T> {
    /// Records this configuration and returns true, unless it was already reached with a subset of its
    /// unanswered operations. Those have indexes from `answered` on.
    fn is_new(&mut self, done: &Done, answered: usize, state: &T) -> bool {
        let (later, open) = done.later.split_at(done.later.partition_point(|at| *at < answered));
        let tries = self.0.entry((done.first, later.to_vec(), state.clone())).or_default();
        let is_within = |fewer: &Vec<usize>| fewer.iter().all(|at| open.binary_search(at).is_ok());
        if tries.iter().any(is_within) {
            return false;
        }
        tries.push(open.to_vec());
        true
    }
}

/// Searches for a linearization of `history`, starting from `state`.
///
/// # Errors
/// Describes the longest linearizable prefix and the operations that could not follow it.
pub fn check<M: Model>(state: M::State, history: Vec<Seen<M::Step>>) -> Result<(), String> {
    // Sort unanswered operations last. They are tried last, since most have no observed effect.
    let (mut answered, mut open): (Vec<_>, Vec<_>) =
        history.into_iter().partition(|seen| seen.ended.is_some());
    answered.sort_by_key(|seen| seen.began);
    open.sort_by_key(|seen| seen.began);
    let count = answered.len();
    let all: Vec<_> = answered.into_iter().chain(open).collect();

    let mut state = state;
    let mut done = Done::default();
    let mut path: Vec<(Chosen<M::State>, Done)> = Vec::new();
    let mut tried = Tried(HashMap::new());
    let mut furthest = (0, String::new());
    let mut next = candidates(&all, count, &done);
    for _ in 0..TRIES_MAX {
        if done.first >= count {
            return Ok(());
        }
        let Some(at) = next.pop() else {
            if furthest.1.is_empty() || done.first > furthest.0 {
                let waiting: Vec<_> = candidates(&all, count, &done).into_iter().map(|at| &all[at]).collect();
                let text = format!(
                    "{} of {count} have an order, then there is {state:?}, and none fits of {waiting:#?}",
                    done.first
                );
                furthest = (done.first, text);
            }
            let Some((before, done_before)) = path.pop() else { return Err(furthest.1) };
            (state, next, done) = (before.state, before.others, done_before);
            continue;
        };
        let Some(after) = M::apply(&state, &all[at].step) else { continue };
        // An unanswered operation without an effect is equivalent to omitting it.
        if at >= count && after == state {
            continue;
        }
        let mut with = done.clone();
        with.add(at);
        if !tried.is_new(&with, count, &after) {
            continue;
        }
        let others = std::mem::replace(&mut next, candidates(&all, count, &with));
        path.push((
            Chosen { at, others, state: std::mem::replace(&mut state, after) },
            std::mem::replace(&mut done, with),
        ));
    }
    let last = path.last().map(|(chosen, _)| &all[chosen.at]);
    Err(format!("nothing can be said after {TRIES_MAX} tries; the last was {last:?}"))
}

/// Returns the operations that can come next: those that began before any remaining one ended. The most
/// promising is last.
fn candidates<S>(all: &[Seen<S>], answered: usize, done: &Done) -> Vec<usize> {
    let mut found = Vec::new();
    let mut first_end = u64::MAX;
    for (at, seen) in all.iter().enumerate().take(answered).skip(done.first) {
        if done.has(at) {
            continue;
        }
        if seen.began > first_end {
            break;
        }
        first_end = first_end.min(seen.ended.unwrap_or(u64::MAX));
        found.push(at);
    }
    let open = (answered..all.len()).filter(|at| !done.has(*at) && all[*at].began < first_end);
    let mut best_last: Vec<usize> = open.collect();
    // The operation that ended first most likely took effect first.
    found.sort_by_key(|at| std::cmp::Reverse(all[*at].ended));
    best_last.extend(found);
    best_last
}
