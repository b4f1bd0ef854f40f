//! Disables each safety rule of the store in turn, and checks that the listed test detects it.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::store::rules::disable_rule;

#[derive(Debug, Clone, Copy)]
enum Detector {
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

const DETECTED_BY: &[(Rule, Detector)] = &[
    (Rule::SyncBeforeAck, Detector::Crashes),
    (Rule::CheckpointAfterData, Detector::Crashes),
    (Rule::StaleEpochRejected, Detector::Crashes),
    (Rule::EpochPersisted, Detector::Crashes),
    (Rule::StatePersisted, Detector::Crashes),
    (Rule::DuplicateNameRejected, Detector::Crashes),
    (Rule::TombstoneWritten, Detector::Crashes),
    (Rule::JournalSynced, Detector::Crashes),
    (Rule::RecoveredTailSynced, Detector::Crashes),
    (Rule::CompleteCopySurvives, Detector::Crashes),
    (Rule::RenamesSyncedAtStart, Detector::Crashes),
    (Rule::FillingMarked, Detector::Crashes),
    (Rule::SyncBeforeRename, Detector::Crashes),
    (Rule::CompactionSynced, Detector::Crashes),
    (Rule::DeletionsReapplied, Detector::Crashes),
    (Rule::FailedSyncIsFinal, Detector::Failures),
    (Rule::ChecksumCompared, Detector::Damage),
    (Rule::BlockChecksumCompared, Detector::Blocks),
    (Rule::SyncedTailKept, Detector::Damage),
    (Rule::SyncedLengthRecorded, Detector::Damage),
    (Rule::LossRemembered, Detector::Damage),
    (Rule::RereadOnDamage, Detector::Reads),
    (Rule::PartialCacheHitIgnored, Detector::Reads),
    (Rule::DamageRemembered, Detector::Damage),
    (Rule::OnlyIntactDataCopied, Detector::Damage),
    (Rule::IndexesCompared, Detector::Damage),
];

impl Detector {
    fn run(self) -> CheckResult {
        match self {
            Self::Crashes => enumerated::INITIAL_STATES.into_iter().try_for_each(|before| {
                enumerated::crashes(before, enumerated::Bounds { steps: 1, survivors: 16 }).map(drop)
            }),
            Self::Failures => enumerated::INITIAL_STATES
                .into_iter()
                .try_for_each(|before| enumerated::failures(before, 1).map(drop)),
            Self::Damage => damaged::damage().map(drop),
            Self::Blocks => every_bit::long_needle_bit_flips(),
            Self::Reads => damaged::bad_reads().map(drop),
        }
    }
}

#[test]
fn every_disabled_rule_is_detected() {
    for (rule, detector) in DETECTED_BY {
        disable_rule(Some(*rule));
        // A panic also counts as detection.
        let found = catch_unwind(AssertUnwindSafe(|| detector.run()));
        disable_rule(None);
        match found {
            Ok(Ok(())) => panic!("{rule:?} was disabled, but {detector:?} did not detect it"),
            Ok(Err(violation)) => println!("{rule:?} by {detector:?}: {violation}"),
            Err(_) => println!("{rule:?} by {detector:?}: a panic"),
        }
    }
}
