//! Closes spill files on a blocking thread.
//!
//! Closing an unlinked file frees up to a chunk's worth of blocks, and a network failure aborts hundreds of
//! bodies at once. Their tasks therefore hand the files to one thread, which closes them in turn. A thread
//! per file would mean hundreds of threads.

use std::sync::Arc;

use hay_common::disk::DiskFile;
use parking_lot::Mutex;
use tokio::runtime::Handle;

/// The queue of files to close, bounded by the number of open files.
#[derive(Default)]
pub(super) struct Closer {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: Vec<Arc<dyn DiskFile>>,
    /// Whether the closing thread is running.
    is_closing: bool,
}

impl Closer {
    /// Queues `file` to be closed. Outside a runtime, closes it immediately.
    pub(super) fn close(self: &Arc<Self>, file: Arc<dyn DiskFile>) {
        let Ok(runtime) = Handle::try_current() else { return };
        let mut state = self.state.lock();
        state.files.push(file);
        if !state.is_closing {
            state.is_closing = true;
            let closer = Arc::clone(self);
            runtime.spawn_blocking(move || closer.run());
        }
    }

    fn run(&self) {
        while let Some(file) = self.next() {
            drop(file);
        }
    }

    fn next(&self) -> Option<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        let next = state.files.pop();
        state.is_closing = next.is_some();
        next
    }
}
