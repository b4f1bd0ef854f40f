//! Models nondeterminism as a sequence of choices, which can be fixed, drawn from a seed or enumerated
//! exhaustively.

/// A source of choices. The same sequence gives the same history.
#[derive(Debug, Clone)]
pub struct Choices {
    scripted: Vec<u32>,
    /// Each choice made so far and its number of alternatives, recorded for enumeration.
    history: Vec<(u32, u32)>,
    fallback: Strategy,
}

/// How to choose once the `scripted` choices are used up.
#[derive(Debug, Clone, Copy)]
enum Strategy {
    First,
    Last,
    Random { state: u64, bias: Bias },
}

/// The bias of random choices. With uniform choices all long sequences would look alike, whereas most power
/// losses lose almost everything or almost nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bias {
    Uniform,
    First,
    Last,
}

impl Choices {
    /// Draws choices pseudo-randomly from `seed`.
    pub fn seeded(seed: u64) -> Self {
        Self::fallback(Strategy::Random { state: seed, bias: Bias::Uniform })
    }

    /// Always picks the first alternative: nothing fails, and no unsynced data survives.
    pub fn first() -> Self {
        Self::fallback(Strategy::First)
    }

    /// Always picks the last alternative: all unsynced data survives.
    pub fn last() -> Self {
        Self::fallback(Strategy::Last)
    }

    fn fallback(fallback: Strategy) -> Self {
        Self { scripted: Vec::new(), history: Vec::new(), fallback }
    }

    /// Picks a number in `0..alternatives`, or 0 if there are none.
    pub fn below(&mut self, alternatives: u32) -> u32 {
        let last = alternatives.saturating_sub(1);
        let chosen = match (self.scripted.get(self.history.len()), &mut self.fallback) {
            (Some(scripted), _) => (*scripted).min(last),
            (None, Strategy::First) => 0,
            (None, Strategy::Last) => last,
            // Not recorded, because a seeded sequence can be long.
            (None, Strategy::Random { state, bias }) => return draw(state, *bias, alternatives),
        };
        self.history.push((chosen, alternatives));
        chosen
    }

    /// Makes a yes-or-no choice.
    pub fn flip(&mut self) -> bool {
        self.below(2) == 1
    }

    /// Returns true with a probability of 1 in `times`, or never if `times` is 0.
    pub fn one_in(&mut self, times: u32) -> bool {
        times > 0 && self.below(times) == times - 1
    }

    /// Returns the next sequence in depth-first order, or `None` after the last.
    fn next(mut self) -> Option<Self> {
        while let Some((chosen, alternatives)) = self.history.pop() {
            if chosen + 1 < alternatives {
                let scripted = self.history.iter().map(|(chosen, _)| *chosen).chain([chosen + 1]).collect();
                return Some(Self { scripted, ..Self::first() });
            }
        }
        None
    }
}

/// Calls `run` with every possible sequence of choices, and returns the number of runs. If the first run
/// shows that there are more than `limit` sequences, makes only `limit` runs: all first alternatives, all last
/// alternatives, and random ones.
pub fn explore(limit: usize, mut run: impl FnMut(&mut Choices)) -> usize {
    let mut choices = Choices::first();
    run(&mut choices);
    let sequence_count = choices.history.iter().try_fold(1usize, |sequence_count, (_, alternatives)| {
        sequence_count.checked_mul((*alternatives).max(1) as usize)
    });
    if sequence_count.is_none_or(|sequence_count| sequence_count > limit) {
        run(&mut Choices::last());
        for seed in 2..limit.max(2) as u64 {
            let bias = [Bias::Uniform, Bias::First, Bias::Last].get(seed as usize % 3).copied();
            run(&mut Choices::fallback(Strategy::Random {
                state: seed,
                bias: bias.unwrap_or(Bias::Uniform),
            }));
        }
        return limit.max(2);
    }
    let mut runs = 1;
    while let Some(next) = choices.next() {
        choices = next;
        run(&mut choices);
        runs += 1;
    }
    runs
}

fn draw(state: &mut u64, bias: Bias, alternatives: u32) -> u32 {
    let last = alternatives.saturating_sub(1);
    if bias != Bias::Uniform && !number(state).is_multiple_of(8) {
        return if bias == Bias::First { 0 } else { last };
    }
    (number(state) % u64::from(alternatives.max(1))) as u32
}

/// SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014). It is implemented
/// here so that a library upgrade cannot change what a seed produces.
fn number(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mix(*state)
}

pub(crate) fn mix(number: u64) -> u64 {
    let z = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn explore_enumerates_dependent_choices_once() {
        let mut seen = BTreeSet::new();
        let runs = explore(100, |choices| {
            let first = choices.below(3);
            let second = if first == 1 { choices.below(4) } else { 9 };
            assert!(seen.insert((first, second, choices.flip())));
        });
        assert_eq!((runs, seen.len()), (12, 12));
    }

    #[test]
    fn explore_samples_when_over_the_limit() {
        let mut seen = BTreeSet::new();
        let runs = explore(50, |choices| {
            seen.insert((0..40).map(|_| choices.flip()).collect::<Vec<_>>());
        });
        assert!(runs == 50 && seen.len() > 40, "{runs} runs, {} different ones", seen.len());
        assert!(seen.contains(&vec![false; 40]) && seen.contains(&vec![true; 40]));
    }

    #[test]
    fn same_seed_gives_same_choices() {
        let sequence = |seed| {
            let mut choices = Choices::seeded(seed);
            (0..100).map(|n| choices.below(n + 1)).collect::<Vec<_>>()
        };
        assert_eq!(sequence(3), sequence(3));
        assert_ne!(sequence(3), sequence(4));
    }
}
