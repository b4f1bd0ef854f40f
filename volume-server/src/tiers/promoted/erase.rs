//! Removes the bytes of promoted copies whose needles are gone.
//!
//! Garbage collection reaches every member of a volume, which erases the copy before it confirms the delete. It
//! does not reach a process that the volume has left, so that process erases the volume's copies itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::LIST_NEEDLES_PAGE_MAX;

use super::{Promoted, name_of, volume_of};
use crate::store::Store;
use crate::tiers::NeedleId;

impl Promoted {
    /// Sets the stores of all volume servers of the process, once they are open.
    pub fn set_origins<'a>(&self, stores: impl Iterator<Item = &'a Arc<Store>>) {
        self.origins.store(Some(Arc::new(stores.map(Arc::downgrade).collect())));
    }

    /// Erases the copies of needles that have been deleted from `volume`.
    pub(crate) async fn erase(
        &self,
        volume: VolumeId,
        needles: &[(NeedleKey, Cookie)],
    ) -> Result<(), String> {
        if self.is_disabled() {
            return Ok(());
        }
        let names =
            needles.iter().map(|needle| name_of(NeedleId { volume, key: needle.0, cookie: needle.1 }));
        let names: Vec<_> = names.collect();
        let _no_appends = self.appending.lock().await;
        // The list of segments omits one that is being dropped, or could not be.
        let segments = self.store.infos();
        // An eviction copies needles before it drops their segment, so several segments can hold one.
        for segment in segments {
            self.erase_in(segment.id, names.clone()).await?;
        }
        Ok(())
    }

    async fn erase_in(&self, segment: VolumeId, names: Vec<(NeedleKey, Cookie)>) -> Result<(), String> {
        match self.blocking(move |store| Ok(store.erase(segment, &names))).await? {
            Ok(()) => Ok(()),
            Err(_) => self.drop_segment(segment).await,
        }
    }

    /// Erases the copies of volumes that the process no longer holds. `last_held` is its volumes at the previous
    /// call. The cache is listed only at the first call, and when one of them has gone.
    pub(in crate::tiers) async fn erase_departed(
        &self,
        last_held: &mut Option<BTreeSet<VolumeId>>,
    ) -> Result<(), String> {
        let Some(held) = self.held_volumes() else { return Ok(()) };
        if last_held.as_ref().is_none_or(|last| !last.is_subset(&held)) {
            for segment in self.store.infos() {
                self.erase_others(segment.id, &held).await?;
            }
        }
        *last_held = Some(held);
        Ok(())
    }

    /// Returns `None` while the process starts or stops.
    fn held_volumes(&self) -> Option<BTreeSet<VolumeId>> {
        let mut held = BTreeSet::new();
        for origin in self.origins.load_full()?.iter() {
            held.extend(origin.upgrade()?.infos().iter().map(|info| info.id));
        }
        Some(held)
    }

    async fn erase_others(&self, segment: VolumeId, held: &BTreeSet<VolumeId>) -> Result<(), String> {
        let names = match self.list(segment).await {
            Ok(names) if names.iter().any(|name| held.contains(&volume_of(name.0))) => names,
            _ => return self.drop_segment(segment).await,
        };
        let departed = names.iter().filter(|name| !held.contains(&volume_of(name.0)));
        let departed: Vec<_> = departed.map(|name| (name.0, name.1)).collect();
        for page in departed.chunks(LIST_NEEDLES_PAGE_MAX) {
            self.erase_in(segment, page.to_vec()).await?;
        }
        Ok(())
    }
}
