//! Follows change feeds: expires the cached metadata of what has changed, and follows renames.
//!
//! A link or shared namespace leads to another tree with its own feed. `top` is the inode at which a tree starts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use fuser::Errno;
use hay_common::error::ErrorCode;
use hay_http_client::api::ChangeEvent;
use hay_http_client::remote::RemotePath;
use tokio::task::JoinHandle;

use crate::FileSystem;
use crate::cache::inodes::ROOT;
use crate::cache::locations::rebase;
use crate::file_system::Feed;
use crate::limits::{
    CATCH_UP_PAGES_MAX, FEED_PAUSE, FEED_RETRY_PAUSE, FEED_WAIT, FEEDS_MAX, METADATA_TTL, PATH_WALK_TIME,
};
use crate::server::Result;
use hay_transfer_types::attributes::FileKind;

impl FileSystem {
    /// Notes the position of the feed for a directory that is being used.
    pub(crate) async fn watch(&self, directory: u64) {
        let top = self.top(directory);
        {
            let mut feeds = self.feeds.lock();
            if feeds.contains_key(&top) || feeds.len() >= FEEDS_MAX || self.options.is_snapshot() {
                return;
            }
            feeds.insert(top, Arc::default());
        }
        let _ = Box::pin(self.catch_up(top)).await;
    }

    /// Reads the feed up to now, and returns whether the inode is no longer at `path`.
    pub(crate) async fn has_moved(&self, number: u64, path: &RemotePath) -> Result<bool> {
        match Box::pin(self.catch_up(self.top(number))).await {
            Err(Errno::EIO) => Err(Errno::EIO),
            Ok(()) | Err(_) => Ok(self.path(number)? != *path),
        }
    }

    async fn catch_up(&self, top: u64) -> Result<()> {
        let Some(feed) = self.feeds.lock().get(&top).cloned() else { return Ok(()) };
        let mut cursor = feed.cursor.lock().await;
        let prefix = self.real_path(top)?;
        for _ in 0..CATCH_UP_PAGES_MAX {
            let page = self.server.call(|| self.client().changes(&prefix, cursor.as_deref(), 0)).await?;
            self.apply(top, &prefix, &page.changes);
            *cursor = Some(page.next);
            // Once a task follows the feed, only that task knows whether it keeps up.
            feed.is_live.fetch_or(!feed.is_followed.load(Ordering::SeqCst), Ordering::SeqCst);
            if !page.more {
                break;
            }
        }
        Ok(())
    }

    /// Runs until the kernel forgets `top`.
    pub(crate) async fn follow_feed(self: Arc<Self>, top: u64, feed: Arc<Feed>) {
        let timeout = FEED_WAIT.saturating_add(self.options.io_timeout);
        let mut wait_s = 0;
        while let Ok(prefix) = self.real_path(top) {
            let after = feed.cursor.lock().await.clone();
            let page = match tokio::time::timeout(
                timeout,
                self.client().changes(&prefix, after.as_deref(), wait_s),
            )
            .await
            {
                Ok(Ok(page)) => page,
                failed => {
                    if feed.is_live.swap(false, Ordering::SeqCst) {
                        tracing::warn!("change feed lost");
                        self.expire(self.everything());
                    }
                    // After an outage, the cursor leads to the renames that were missed.
                    if matches!(failed, Ok(Err(error)) if !error.is_transient() || error.code() == Some(ErrorCode::ChangesGone))
                    {
                        *feed.cursor.lock().await = None;
                    }
                    wait_s = 0;
                    tokio::time::sleep(FEED_RETRY_PAUSE).await;
                    continue;
                }
            };
            wait_s = FEED_WAIT.as_secs();
            feed.is_live.store(true, Ordering::SeqCst);
            let mut cursor = feed.cursor.lock().await;
            if *cursor != after {
                continue;
            }
            let notifying = self.apply(top, &prefix, &page.changes);
            *cursor = Some(page.next);
            drop(cursor);
            if let Some(notifying) = notifying {
                let _ = notifying.await;
            }
            if !page.more {
                tokio::time::sleep(FEED_PAUSE).await;
            }
        }
        self.feeds.lock().remove(&top);
    }

    fn everything(&self) -> Vec<u64> {
        self.data.forget(&self.options.root);
        self.inodes.lock().numbers(|_| true)
    }

    fn apply(&self, top: u64, prefix: &RemotePath, changes: &[ChangeEvent]) -> Option<JoinHandle<()>> {
        let shown = self.inodes.lock().location(&self.options.root, top).ok()?;
        // A write must not follow a file out of a link, because the link may restrict it.
        let as_shown = |path: &String| {
            let path = RemotePath::parse(path).ok()?;
            if *prefix == shown { Some(path) } else { rebase(&path, prefix, &shown) }
        };
        let mut numbers = Vec::new();
        let mut affects_all = false;
        for change in changes {
            let paths = change.from.iter().chain([&change.path]);
            let inside: Vec<&str> = paths.filter_map(|path| path.strip_prefix(prefix.as_str())).collect();
            // The change is to a directory above the mounted one.
            affects_all |= inside.is_empty();
            for relative in inside {
                shown.join(relative).iter().for_each(|path| self.data.forget(path));
                self.add_affected(top, change, relative, &mut numbers);
            }
            if let Some((from, to)) = change.from.as_ref().and_then(as_shown).zip(as_shown(&change.path)) {
                let moved = self.inodes.lock().follow_rename(&self.options.root, &change.id, &from, &to);
                for directory in moved {
                    self.retire_name(directory);
                }
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        self.expire(if affects_all { self.everything() } else { numbers })
    }

    /// Ends the refusals in a moved directory once no call can come through its old name.
    fn retire_name(&self, directory: u64) {
        let Some(kernel) = self.kernel.get().cloned() else { return };
        let Ok((parent, name)) = self.with_inode(directory, |inode| (inode.parent, inode.name.clone()))
        else {
            return;
        };
        let inodes = self.inodes.clone();
        let clock = self.server.clock.clone();
        tokio::spawn(async move {
            // The reply to an earlier lookup can renew the name after its first expiry, and old kernels only time it out.
            tokio::time::sleep(METADATA_TTL).await;
            let _ = tokio::task::spawn_blocking(move || kernel.expire_name(parent, &name, true)).await;
            if let Ok(inode) = inodes.lock().get_mut(directory) {
                inode.old_name_until = clock.monotonic() + PATH_WALK_TIME;
            }
        });
    }

    fn add_affected(&self, top: u64, change: &ChangeEvent, relative: &str, numbers: &mut Vec<u64>) {
        let mut inodes = self.inodes.lock();
        let mut number = top;
        let mut names = relative.split_terminator('/').peekable();
        while let Some(name) = names.next() {
            if let Ok(directory) = inodes.get_mut(number) {
                directory.children_changed_at = self.now();
                // An earlier change must not undo a time that this mount has set since, as `tar` does.
                if names.peek().is_none()
                    && change.change != "replaced"
                    && let Ok(time) = change.time.0.parse::<jiff::Timestamp>().and_then(SystemTime::try_from)
                    && time > directory.changed
                {
                    directory.changed = time;
                    directory.status.modified = time;
                    self.expire_status(number);
                }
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

    fn expire(&self, numbers: Vec<u64>) -> Option<JoinHandle<()>> {
        let mut entries = Vec::new();
        for number in numbers {
            let mut inodes = self.inodes.lock();
            let is_below_moved = inodes.ancestry(number).skip(1).any(|(_, above)| above.moved.is_some());
            let Ok(inode) = inodes.get_mut(number) else { continue };
            inode.invalidate(self.now());
            // Such a name is still right and is verified when it is used. While it is cached, a lookup announces a `mkdir`.
            let keeps_name = number == ROOT || (is_below_moved && inode.status.kind != FileKind::Regular);
            if !keeps_name {
                inode.name_cached_until = Duration::ZERO;
            }
            entries.push((
                number,
                inode.parent,
                (!keeps_name).then(|| inode.name.clone()),
                inode.status.is_directory(),
            ));
        }
        (!entries.is_empty()).then(|| {
            self.notify(move |kernel| {
                for (number, parent, name, is_directory) in entries {
                    kernel.expire_status(number);
                    if let Some(name) = name {
                        kernel.expire_name(parent, &name, is_directory);
                    }
                }
            })
        })
    }
}
