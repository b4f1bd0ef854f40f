//! Disables each safety rule of the store in turn, and checks that the listed test detects it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::store::rules::break_rule;

#[derive(Debug, Clone, Copy)]
enum Finder {
    /// Short workloads with a crash at every point.
    Crashes,
    /// Short workloads with failing calls.
    Failures,
    /// Files with flipped bits.
    Damage,
    /// Flipped bits in a needle of which only one block is read.
    Blocks,
    /// Reads that return wrong bytes once, or only part of the range.
    Reads,
}

const FOUND_BY: &[(Rule, Finder)] = &[
    (Rule::SyncBeforeAnswer, Finder::Crashes),
    (Rule::CheckpointAfterData, Finder::Crashes),
    (Rule::StaleEpochRefused, Finder::Crashes),
    (Rule::EpochPersisted, Finder::Crashes),
    (Rule::StatePersisted, Finder::Crashes),
    (Rule::NameGivenOnce, Finder::Crashes),
    (Rule::TombstoneWritten, Finder::Crashes),
    (Rule::JournalSynced, Finder::Crashes),
    (Rule::RecoveredTailSynced, Finder::Crashes),
    (Rule::WholeCopySurvives, Finder::Crashes),
    (Rule::NamesSyncedAtStart, Finder::Crashes),
    (Rule::FillingMarked, Finder::Crashes),
    (Rule::SyncBeforeRename, Finder::Crashes),
    (Rule::CompactionSynced, Finder::Crashes),
    (Rule::DeletionsRepeated, Finder::Crashes),
    (Rule::FailedSyncIsFinal, Finder::Failures),
    (Rule::ChecksumCompared, Finder::Damage),
    (Rule::BlockSumCompared, Finder::Blocks),
    (Rule::SyncedTailKept, Finder::Damage),
    (Rule::SyncedLengthTold, Finder::Damage),
    (Rule::LossRemembered, Finder::Damage),
    (Rule::ReadAgain, Finder::Reads),
    (Rule::CachedWhole, Finder::Reads),
    (Rule::DamageRemembered, Finder::Damage),
    (Rule::WholeCopied, Finder::Damage),
    (Rule::IndexesCompared, Finder::Damage),
];

impl Finder {
    fn run(self) -> Verdict {
        match self {
            Self::Crashes => enumerated::BEFORE.into_iter().try_for_each(|before| {
                enumerated::crashes(before, enumerated::Extent { steps: 1, survivors: 16 }).map(drop)
            }),
            Self::Failures => enumerated::BEFORE
                .into_iter()
                .try_for_each(|before| enumerated::failures(before, 1).map(drop)),
            Self::Damage => damaged::damage().map(drop),
            Self::Blocks => every_bit::of_a_long_needle(),
            Self::Reads => damaged::odd_reads().map(drop),
        }
    }
}

#[test]
fn each_rule_that_is_broken_is_found_out() {
    for (rule, finder) in FOUND_BY {
        break_rule(Some(*rule));
        // A panic also counts as detection.
        let found = catch_unwind(AssertUnwindSafe(|| finder.run()));
        break_rule(None);
        match found {
            Ok(Ok(())) => panic!("{rule:?} was broken, and {finder:?} did not see it"),
            Ok(Err(wrong)) => println!("{rule:?} by {finder:?}: {wrong}"),
            Err(_) => println!("{rule:?} by {finder:?}: a panic"),
        }
    }
}
