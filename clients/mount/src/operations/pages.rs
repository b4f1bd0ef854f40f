//! Makes the updates of the kernel's pages and sizes that [`Pages`] asks for.
//!
//! An update waits for the reads in flight. Its caller must hold no lock, and must not answer a request for which
//! the kernel has locked a page.

use std::sync::Arc;

use crate::FileSystem;
use crate::consistency::{Pages, Update};
use crate::server::Result;

impl FileSystem {
    /// Prepares the kernel for a size that was read from the inode before this call. May be cancelled.
    pub(crate) async fn update_kernel(self: &Arc<Self>, number: u64) {
        self.run_update(number, Pages::begin_update).await;
    }

    /// Prepares the kernel for the reply to a write that has bypassed its pages.
    pub(crate) async fn finish_direct_write(
        self: &Arc<Self>,
        number: u64,
        thread: u32,
        kernel_end: u64,
    ) -> Result<()> {
        self.run_update(number, Pages::begin_drop).await;
        self.with_inode(number, |inode| inode.pages.finish_write(thread, kernel_end))
    }

    async fn run_update(self: &Arc<Self>, number: u64, begin: fn(&mut Pages) -> Update) {
        if self.with_inode(number, |inode| inode.pages.is_current()) == Ok(false) {
            // The update needs its own task, because other replies rely on it after this call is cancelled.
            let _ = tokio::spawn(self.clone().apply_update(number, begin)).await;
        }
    }

    async fn apply_update(self: Arc<Self>, number: u64, begin: fn(&mut Pages) -> Update) -> Result<()> {
        let _updating = self.with_inode(number, |inode| inode.updating.clone())?.lock_owned().await;
        let _updates = self.updates.read().await;
        let update = self.with_inode(number, |inode| begin(&mut inode.pages))?;
        if let Some(range) = update.stale.clone() {
            let _ = self.notify(move |kernel| kernel.drop_pages(number, range)).await;
        }
        // If the last byte is unreadable, the kernel learns the size from a later reply.
        if let Some(size) = update.size
            && let Ok(Some(last_byte)) = self.read(number, size - 1..size).await
            && !last_byte.is_empty()
        {
            let _ = self.notify(move |kernel| kernel.store(number, size - 1, &last_byte)).await;
        }
        self.with_inode(number, |inode| inode.pages.finish_update(&update))
    }
}
