//! Linearizability checker for the history of one object. A history is linearizable if each operation can be
//! placed at a point between its call and its reply, such that sequential execution gives the observed
//! replies.
//!
//! The search is Wing and Gong's (1993), with Lowe's memoization (2017): if the search failed once from a set
//! of linearized operations and a state, it will fail from there again. It also fails if the set has
//! additional unanswered operations, since those are optional.
//!
//! By Herlihy and Wing's locality theorem, a history of many objects is linearizable if each object's history
//! is, so objects are checked separately.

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
pub struct Observed<S> {
    pub invoked_at: u64,
    /// `None` if no reply arrived. The operation then took effect at most once, at any time after
    /// `invoked_at`.
    pub returned_at: Option<u64>,
    pub step: S,
}

/// Search steps before giving up, which take a few seconds. Only a non-linearizable history with many
/// unanswered operations needs this many.
const STEPS_MAX: u64 = 2_000_000;

/// A backtracking point: the chosen operation, the remaining alternatives, and the state before it.
struct Choice<T> {
    index: usize,
    alternatives: Vec<usize>,
    state: T,
}

/// The linearized operations: all answered ones before `prefix_len`, plus those in `beyond_prefix`.
#[derive(Clone, Default)]
struct Linearized {
    prefix_len: usize,
    beyond_prefix: Vec<usize>,
}

impl Linearized {
    fn has(&self, index: usize) -> bool {
        index < self.prefix_len || self.beyond_prefix.binary_search(&index).is_ok()
    }

    fn add(&mut self, index: usize) {
        if let Err(position) = self.beyond_prefix.binary_search(&index) {
            self.beyond_prefix.insert(position, index);
        }
        let contiguous = self
            .beyond_prefix
            .iter()
            .zip(self.prefix_len..)
            .take_while(|(linearized, next)| **linearized == *next)
            .count();
        self.prefix_len += contiguous;
        self.beyond_prefix.drain(..contiguous);
    }
}

/// The memo table. Maps the linearized answered operations and the resulting state to the sets of unanswered
/// operations with which they were reached.
struct Visited<T>(HashMap<(usize, Vec<usize>, T), Vec<Vec<usize>>>);

impl<T: Clone + Eq + Hash> Visited<T> {
    /// Records this configuration and returns true, unless it was already reached with a subset of its
    /// unanswered operations. Unanswered operations have the indexes from `answered` on.
    fn is_new(&mut self, linearized: &Linearized, answered: usize, state: &T) -> bool {
        let (beyond_prefix, unanswered) = linearized
            .beyond_prefix
            .split_at(linearized.beyond_prefix.partition_point(|index| *index < answered));
        let subsets =
            self.0.entry((linearized.prefix_len, beyond_prefix.to_vec(), state.clone())).or_default();
        let is_subset =
            |subset: &Vec<usize>| subset.iter().all(|index| unanswered.binary_search(index).is_ok());
        if subsets.iter().any(is_subset) {
            return false;
        }
        subsets.push(unanswered.to_vec());
        true
    }
}

/// Searches for a linearization of `history`, starting from `state`.
///
/// # Errors
/// Describes the longest linearizable prefix and the operations that could not follow it.
pub fn check<M: Model>(state: M::State, history: Vec<Observed<M::Step>>) -> Result<(), String> {
    // Sort unanswered operations last. They are tried last, since most have no observed effect.
    let (mut answered, mut unanswered): (Vec<_>, Vec<_>) =
        history.into_iter().partition(|observed| observed.returned_at.is_some());
    answered.sort_by_key(|observed| observed.invoked_at);
    unanswered.sort_by_key(|observed| observed.invoked_at);
    let answered_count = answered.len();
    let all: Vec<_> = answered.into_iter().chain(unanswered).collect();

    let mut state = state;
    let mut linearized = Linearized::default();
    let mut path: Vec<(Choice<M::State>, Linearized)> = Vec::new();
    let mut visited = Visited(HashMap::new());
    let mut longest_prefix = (0, String::new());
    let mut next = candidates(&all, answered_count, &linearized);
    for _ in 0..STEPS_MAX {
        if linearized.prefix_len >= answered_count {
            return Ok(());
        }
        let Some(index) = next.pop() else {
            if longest_prefix.1.is_empty() || linearized.prefix_len > longest_prefix.0 {
                let waiting: Vec<_> = candidates(&all, answered_count, &linearized)
                    .into_iter()
                    .map(|index| &all[index])
                    .collect();
                let text = format!(
                    "linearized {} of {answered_count} operations up to state {state:?}; none of these can follow: {waiting:#?}",
                    linearized.prefix_len
                );
                longest_prefix = (linearized.prefix_len, text);
            }
            let Some((before, linearized_before)) = path.pop() else { return Err(longest_prefix.1) };
            (state, next, linearized) = (before.state, before.alternatives, linearized_before);
            continue;
        };
        let Some(after) = M::apply(&state, &all[index].step) else { continue };
        // An unanswered operation without an effect is equivalent to omitting it.
        if index >= answered_count && after == state {
            continue;
        }
        let mut extended = linearized.clone();
        extended.add(index);
        if !visited.is_new(&extended, answered_count, &after) {
            continue;
        }
        let alternatives = std::mem::replace(&mut next, candidates(&all, answered_count, &extended));
        path.push((
            Choice { index, alternatives, state: std::mem::replace(&mut state, after) },
            std::mem::replace(&mut linearized, extended),
        ));
    }
    let last = path.last().map(|(choice, _)| &all[choice.index]);
    Err(format!("inconclusive after {STEPS_MAX} steps; the last operation was {last:?}"))
}

/// Returns the operations that can come next: those that began before any remaining one ended. The most
/// promising is last.
fn candidates<S>(all: &[Observed<S>], answered: usize, linearized: &Linearized) -> Vec<usize> {
    let mut found = Vec::new();
    let mut earliest_return = u64::MAX;
    for (index, observed) in all.iter().enumerate().take(answered).skip(linearized.prefix_len) {
        if linearized.has(index) {
            continue;
        }
        if observed.invoked_at > earliest_return {
            break;
        }
        earliest_return = earliest_return.min(observed.returned_at.unwrap_or(u64::MAX));
        found.push(index);
    }
    let unanswered = (answered..all.len())
        .filter(|index| !linearized.has(*index) && all[*index].invoked_at < earliest_return);
    let mut best_last: Vec<usize> = unanswered.collect();
    // The operation that ended first most likely took effect first.
    found.sort_by_key(|index| std::cmp::Reverse(all[*index].returned_at));
    best_last.extend(found);
    best_last
}
