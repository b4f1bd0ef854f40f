//! Deletes the stubs whose data the bucket has lost, once an operator has abandoned their volume.

use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_needle::STUB_CODEC;

use super::cold::{Cold, ColdError, decode_stub};
use crate::limits::FETCH_BYTES_MAX;

fn index_error(error: impl ToString) -> ColdError {
    ColdError::Index(error.to_string())
}

impl Cold {
    /// Reads all of a volume's data, and returns the names of the stubs whose data is missing or altered.
    ///
    /// # Errors
    /// Fails if a request to the bucket fails, which proves no loss.
    pub async fn lost_stubs(&self, volume: VolumeId) -> Result<Vec<(NeedleKey, Cookie)>, ColdError> {
        let (mut lost, mut from) = (Vec::new(), Some(0));
        while let Some(at) = from {
            let store = self.store.clone();
            let page = self.store.blocking(move || store.names(volume, at, RPC_BATCH_ITEMS_MAX)).await;
            let page = page.map_err(index_error)?.map_err(index_error)?;
            from = page.next;
            let mut names = page.names.into_iter().peekable();
            while names.peek().is_some() {
                let (mut batch, mut ranges, mut bytes) = (Vec::new(), Vec::new(), 0);
                while let Some((key, cookie, _)) = names.next_if(|_| bytes < FETCH_BYTES_MAX) {
                    let stored = self.store.read(volume, key, cookie).await.map_err(index_error)?;
                    if stored.codec == STUB_CODEC {
                        let stub = decode_stub(&stored)?;
                        let range = 0..stub.length as usize;
                        bytes += u64::from(stub.length);
                        batch.push((key, cookie));
                        ranges.push((stub, range));
                    }
                }
                for (name, fetched) in batch.into_iter().zip(self.fetch(volume, &ranges).await) {
                    match fetched {
                        Ok(_) => {}
                        Err(ColdError::Missing(_) | ColdError::Altered(_)) => lost.push(name),
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        Ok(lost)
    }

    /// Deletes stubs, and discards the findings about their volume.
    pub async fn delete_stubs(
        &self,
        volume: VolumeId,
        names: Vec<(NeedleKey, Cookie)>,
    ) -> Result<(), ColdError> {
        for batch in names.chunks(RPC_BATCH_ITEMS_MAX).map(<[_]>::to_vec) {
            let store = self.store.clone();
            let deleted = self.store.blocking(move || store.delete(volume, batch)).await;
            deleted.map_err(index_error)?.map_err(index_error)?;
        }
        self.forget(volume);
        self.audit(volume, false).await
    }
}
