//! Classifies keys by how their rows are used, for the engines' caches.

use std::ops::Range;

use super::keys::{Family, ID_BYTES, Key, is_directory};

/// Whether most queries read this row and few commands change it, so that it belongs in the readers' cache.
pub fn is_cached_for_readers(key: &[u8]) -> bool {
    match key {
        [first, ..] if *first == Family::Entry as u8 => is_directory(key),
        [first, ..] => {
            const CACHED: [Family; 10] = [
                Family::KeyPolicy,
                Family::AuditedDirectories,
                Family::Bucket,
                Family::Token,
                Family::Tenant,
                Family::PendingRenames,
                Family::Principal,
                Family::LogTime,
                Family::Encryption,
                Family::DomainKey,
            ];
            CACHED.iter().any(|family| *family as u8 == *first)
        }
        [] => false,
    }
}

/// Whether a key is that of a permission tuple, in either index.
pub fn is_tuple(key: &[u8]) -> bool {
    key.first().is_some_and(|first| [Family::Grant as u8, Family::GrantIndex as u8].contains(first))
}

/// Whether this key is often looked up while absent, as tuples, tenant names and revocations are.
pub fn caches_absence(key: &[u8]) -> bool {
    let families = [Family::TenantName as u8, Family::RevokedShare as u8];
    is_tuple(key) || key.first().is_some_and(|first| families.contains(first))
}

/// Whether a range lies within one subject's tuples in one tree, which every permission check scans.
pub fn is_subject_range(range: &Range<Key>) -> bool {
    range.start.first() == Some(&(Family::GrantIndex as u8)) && range.start.len() > 1 + 2 * ID_BYTES
}

/// The family byte of a key or prefix, if that family is a time-ordered queue consumed from the front.
pub fn queue(key: &[u8]) -> Option<u8> {
    const QUEUES: [Family; 10] = [
        Family::ManifestExpiry,
        Family::DrainQueue,
        Family::DeleteQueue,
        Family::ChangeExpiry,
        Family::Pinned,
        Family::SessionExpiry,
        Family::IdempotencyExpiry,
        Family::UploadExpiry,
        Family::MultipartExpiry,
        Family::LeaseRemoval,
    ];
    key.first().copied().filter(|first| QUEUES.iter().any(|family| *family as u8 == *first))
}

/// Whether this is one of the few rows that most commands read, so that it belongs in the writer's cache.
pub fn is_hot(key: &[u8]) -> bool {
    match key {
        [first, ..] if *first == Family::Entry as u8 => is_directory(key),
        [first, ..] => {
            const HOT: [Family; 14] = [
                Family::MirrorFences,
                Family::DirectoryQuota,
                Family::KeyPolicy,
                Family::Bucket,
                Family::LogTime,
                Family::Counters,
                Family::Staging,
                Family::Token,
                Family::Tenant,
                Family::Usage,
                Family::Feed,
                Family::Session,
                Family::Encryption,
                Family::DomainKey,
            ];
            HOT.iter().any(|family| *family as u8 == *first)
        }
        [] => false,
    }
}
