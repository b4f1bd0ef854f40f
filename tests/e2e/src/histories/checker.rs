//! Whether a history of operations on one object is linearizable: whether each can be given a moment between its call and its
//! answer, so that one after the other they give just the answers that were given.
//!
//! The search is that of Wing and Gong (1993), with Lowe's memory (2017) of what was tried: the same operations done, and the
//! same state reached, lead nowhere the second time either; nor do they with more of the unanswered ones done, since those may be
//! left out. By Herlihy and Wing's theorem on locality a history of many objects
//! is linearizable if that of each is, so each object is checked alone.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;

/// A sequential object.
pub trait Model {
    /// What it is at one moment.
    type State: Clone + Eq + Hash + Debug;
    /// An operation with its answer, or without where none came.
    type Step: Debug;

    /// The state after `step`, or `None` where the object would have answered otherwise.
    fn apply(state: &Self::State, step: &Self::Step) -> Option<Self::State>;
}

/// An operation as a client saw it. Times are of one counter; only their order counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen<S> {
    pub began: u64,
    /// `None`: no answer came. It took effect at some moment after its beginning, once, or never.
    pub ended: Option<u64>,
    pub step: S,
}

/// Tries after which nothing can be said: some seconds. Only many unanswered operations in a history without an order need as many.
const TRIES_MAX: u64 = 2_000_000;

/// One operation that was given its place, what could have had it instead, and how it was before.
struct Chosen<T> {
    at: usize,
    others: Vec<usize>,
    state: T,
}

/// Which operations have their place: all answered ones before `first`, and some others.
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

/// What was tried: answered operations that had their place and the state that was reached, with the unanswered ones of each try.
struct Tried<T>(HashMap<(usize, Vec<usize>, T), Vec<Vec<usize>>>);

impl<T: Clone + Eq + Hash> Tried<T> {
    /// Whether this is new: no try led here with as few unanswered operations or fewer. Those stand from `answered` on.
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

/// Finds an order for `history`, which began with the object in `state`.
///
/// # Errors
/// Says how far an order was found, and what could not come next.
pub fn check<M: Model>(state: M::State, history: Vec<Seen<M::Step>>) -> Result<(), String> {
    // Unanswered operations stand behind the answered ones: they are tried last, since most have no effect that was seen.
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
        // Without an answer and without an effect it is as if it had never been.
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

/// Which operations can come next: those that began before any of the others had ended. The best one last.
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
    // Who ended first was most likely first.
    found.sort_by_key(|at| std::cmp::Reverse(all[*at].ended));
    best_last.extend(found);
    best_last
}
