//! Safety rules that tests can disable, to prove that a violation would be detected
//! (`tests/simulated/disabled_rules.rs`). Outside this crate's tests `is_disabled` is constant, and the
//! checks compile away.

/// A safety rule of the store, checked where the code enforces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Appends are synced before they are acknowledged.
    SyncBeforeAck,
    /// A file is synced before it is renamed over another. The simulated disk breaks this rule.
    #[cfg(test)]
    SyncBeforeRename,
    /// Nothing is acknowledged after a failed sync.
    FailedSyncIsFinal,
    /// A checkpoint covers only durable records.
    CheckpointAfterData,
    /// Reads verify the data's checksums.
    ChecksumCompared,
    /// Partial reads verify the checksums of their blocks.
    BlockChecksumCompared,
    /// An append with an older epoch is rejected.
    StaleEpochRejected,
    /// A higher epoch is persisted before any of its appends is acknowledged.
    EpochPersisted,
    /// Every other state change, such as a seal, is persisted too.
    StatePersisted,
    /// An append with an existing needle name is rejected.
    DuplicateNameRejected,
    /// An invalid record is read again before it counts as damage. The simulated disk breaks this rule.
    #[cfg(test)]
    RereadOnDamage,
    /// A partly cached record is read from the disk.
    PartialCacheHitIgnored,
    /// Damage below the synced length is never truncated.
    SyncedTailKept,
    /// Each batch header records the synced length.
    SyncedLengthRecorded,
    /// Records written by a killed process are synced before they are relied on.
    RecoveredTailSynced,
    /// Renames made by a killed process are synced before they are relied on.
    RenamesSyncedAtStart,
    /// A volume that is being copied from other replicas is marked, so that it is not taken for complete.
    FillingMarked,
    /// Truncated records may have been acknowledged, so their needles are not reported as absent.
    LossRemembered,
    /// Corruption is remembered once it is found.
    DamageRemembered,
    /// Every deletion writes a tombstone.
    TombstoneWritten,
    /// The deletion journal of a sealed volume is synced.
    JournalSynced,
    /// Reads compare the record's key and cookie.
    NameCompared,
    /// After an interrupted rewrite, the complete file survives, whether old or new.
    CompleteCopySurvives,
    /// Compaction copies only intact data, and never gives corrupt data new checksums.
    OnlyIntactDataCopied,
    /// A compacted file is synced before it replaces the old one.
    CompactionSynced,
    /// Needles deleted during a compaction stay deleted.
    DeletionsReapplied,
    /// A compacted file replaces the old one only if it holds the same needles.
    IndexesCompared,
    /// A moved copy is read back before its source may be deleted.
    CopyVerified,
    /// A moved replica is deleted only after the volume's current members have confirmed that they hold
    /// theirs.
    MembersChecked,
    /// A command to delete a moved replica is ignored if the server has since rejoined the volume.
    StaleReleaseIgnored,
    /// New shards are read back before the full replicas may be deleted.
    ShardsVerified,
    /// Data is reconstructed from each parity shard before a row is written.
    ParityVerified,
    /// A shard is finished only if its data matches the digest from the time of coding.
    ShardDigestCompared,
}

#[cfg(not(test))]
pub(crate) const fn is_disabled(_: Rule) -> bool {
    false
}

#[cfg(test)]
thread_local! {
    static DISABLED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn is_disabled(rule: Rule) -> bool {
    DISABLED.get() == Some(rule)
}

/// Disables one rule on this thread, or none.
#[cfg(test)]
pub(crate) fn disable_rule(rule: Option<Rule>) {
    DISABLED.set(rule);
}
