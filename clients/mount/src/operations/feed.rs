//! Follows the change feed, and expires the cached metadata of what has changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_http_client::api::ChangeEvent;

use crate::FileSystem;
use crate::cache::inodes::ROOT;
use crate::limits::{FEED_PAUSE, FEED_RETRY_PAUSE, FEED_WAIT};

impl FileSystem {
    /// Runs until it is cancelled.
    pub(crate) async fn follow_feed(self: Arc<Self>) {
        let mut cursor: Option<String> = None;
        let timeout = FEED_WAIT.saturating_add(self.options.io_timeout);
        loop {
            let wait_s = if cursor.is_some() { FEED_WAIT.as_secs() } else { 0 };
            let request = self.client().changes(&self.options.root, cursor.as_deref(), wait_s);
            let Ok(Ok(page)) = tokio::time::timeout(timeout, request).await else {
                cursor = None;
                if self.follows_feed.swap(false, Ordering::SeqCst) {
                    tracing::warn!("change feed lost");
                    self.expire(self.everything()).await;
                }
                tokio::time::sleep(FEED_RETRY_PAUSE).await;
                continue;
            };
            self.follows_feed.store(true, Ordering::SeqCst);
            self.expire(self.affected(&page.changes)).await;
            cursor = Some(page.next);
            if !page.more {
                tokio::time::sleep(FEED_PAUSE).await;
            }
        }
    }

    fn everything(&self) -> Vec<u64> {
        self.data.forget(&self.options.root);
        self.inodes.lock().numbers(|_| true)
    }

    fn affected(&self, changes: &[ChangeEvent]) -> Vec<u64> {
        let (root, mut numbers) = (self.options.root.as_str(), Vec::new());
        for change in changes {
            let paths = change.from.iter().chain([&change.path]);
            let inside: Vec<&str> = paths.filter_map(|path| path.strip_prefix(root)).collect();
            // The change is to a directory above the mounted one.
            if inside.is_empty() {
                return self.everything();
            }
            for path in inside {
                self.add_affected(change, path, &mut numbers);
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    fn add_affected(&self, change: &ChangeEvent, relative: &str, numbers: &mut Vec<u64>) {
        if let Ok(path) = self.options.root.join(relative) {
            self.data.forget(&path);
        }
        let (mut inodes, mut number) = (self.inodes.lock(), ROOT);
        for name in relative.split_terminator('/') {
            if let Ok(directory) = inodes.get_mut(number) {
                directory.children_changed_at = self.now();
            }
            let Some(child) = inodes.child(number, name) else { return };
            number = child;
        }
        let stored = inodes.get(number).ok().and_then(|inode| inode.stored.as_ref());
        let is_known = stored.is_some_and(|node| node.id == change.id);
        // Usually this mount has created the entry itself.
        if is_known && change.change == "created" {
            return;
        }
        let mut pending = vec![number];
        while let Some(number) = pending.pop() {
            numbers.push(number);
            // Another directory may have taken the name, with other children.
            if change.change != "replaced"
                && let Ok(inode) = inodes.get(number)
            {
                pending.extend(inode.children.values());
            }
        }
    }

    async fn expire(&self, numbers: Vec<u64>) {
        let mut entries = Vec::new();
        for number in numbers {
            entries.extend(self.with_inode(number, |inode| {
                inode.invalidate(self.now());
                (number, inode.parent, inode.name.clone(), inode.status.is_directory())
            }));
        }
        let Some(kernel) = self.kernel.get().filter(|_| !entries.is_empty()).cloned() else { return };
        let notify = move || {
            for (number, parent, name, is_directory) in entries {
                kernel.expire_status(number);
                if number != ROOT {
                    kernel.expire_name(parent, &name, is_directory);
                }
            }
        };
        let _ = tokio::task::spawn_blocking(notify).await;
    }
}
