//! Reads the live stubs of a cold volume, and sums up which objects they refer to.

use std::collections::BTreeMap;

use hay_common::ids::{Incarnation, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::ObjectName;
use hay_needle::{IndexEntry, ObjectIndex, STUB_CODEC, Stub};

use super::cold::{Cold, ColdError, decode_stub};
use crate::store::ReadError;

/// What a volume's live stubs refer to.
#[derive(Default)]
pub(super) struct References {
    /// The file that holds the stubs.
    pub file: Option<Incarnation>,
    pub stubs: u64,
    pub live_bytes: u64,
    pub objects: BTreeMap<ObjectName, ObjectUse>,
}

pub(super) struct ObjectUse {
    /// The stub whose data ends last.
    pub last: Stub,
    entry_bytes: u64,
}

impl References {
    /// The size of an index that lists the object's live stubs.
    pub fn index_bytes(&self, object: ObjectName) -> u64 {
        ObjectIndex::EMPTY_BYTES + self.objects.get(&object).map_or(0, |used| used.entry_bytes)
    }
}

/// The offset in its object at which a stub's data ends.
pub(super) fn end(stub: &Stub) -> u64 {
    u64::from(stub.offset) + u64::from(stub.length)
}

impl Cold {
    /// Reads a page of stubs from file offset `from`. Also returns the offset of the next page.
    pub(super) async fn stubs(
        &self,
        volume: VolumeId,
        from: u64,
    ) -> Result<(Vec<IndexEntry>, Option<u64>), ColdError> {
        let index_error = |error: &dyn std::fmt::Display| ColdError::Index(error.to_string());
        let is_large = self.store.state(volume).is_some_and(|state| state.class == SizeClass::Large);
        let (store, limit) = (self.store.clone(), if is_large { 16 } else { 1_024 });
        let page = self.store.blocking(move || store.names(volume, from, limit)).await;
        let page = page.map_err(|error| index_error(&error))?.map_err(|error| index_error(&error))?;
        let mut stubs = Vec::with_capacity(page.names.len());
        for (key, cookie, _) in page.names {
            match self.store.read(volume, key, cookie).await {
                Ok(stored) if stored.codec == STUB_CODEC => {
                    stubs.push(IndexEntry { key, cookie, stub: decode_stub(&stored)? });
                }
                // The needle was deleted since it was listed, or holds its own data.
                Ok(_) | Err(ReadError::Absent(_) | ReadError::Lost(_)) => {}
                Err(error) => return Err(index_error(&error)),
            }
        }
        Ok((stubs, page.next))
    }

    /// Visits the live stubs. Fails if the file is rewritten meanwhile, because some may then have been skipped.
    pub(super) async fn for_each_stub(
        &self,
        volume: VolumeId,
        mut visit: impl FnMut(IndexEntry) + Send,
    ) -> Result<(), ColdError> {
        let file = || self.store.state(volume).map(|state| state.incarnation);
        let (before, mut from) = (file(), Some(0));
        while let Some(at) = from {
            let page = self.stubs(volume, at).await;
            if file() != before {
                return Err(ColdError::Rewritten);
            }
            let (stubs, next) = page?;
            stubs.into_iter().for_each(&mut visit);
            from = next;
        }
        Ok(())
    }

    /// Sums up the live stubs, and shows each to `visit`.
    pub(super) async fn references(
        &self,
        volume: VolumeId,
        mut visit: impl FnMut(&Stub) + Send,
    ) -> Result<References, ColdError> {
        let file = self.store.state(volume).map(|state| state.incarnation);
        let mut found = References { file, ..References::default() };
        self.for_each_stub(volume, |entry| {
            visit(&entry.stub);
            found.stubs += 1;
            found.live_bytes += u64::from(entry.stub.length);
            let first = || ObjectUse { last: entry.stub.clone(), entry_bytes: 0 };
            let used = found.objects.entry(entry.stub.object).or_insert_with(first);
            used.entry_bytes += entry.encoded_bytes();
            if end(&entry.stub) > end(&used.last) {
                used.last = entry.stub;
            }
        })
        .await?;
        Ok(found)
    }
}
