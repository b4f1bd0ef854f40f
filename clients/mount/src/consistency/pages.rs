//! Tracks the size and the pages that the kernel has of one file, and decides how to bring them up to date.
//!
//! The kernel pads the last page with zeros. If a reply brings a larger size, the kernel applies that before it drops
//! the page, so a concurrent reader gets the zeros. It may also show the size to `fstat` without applying it, and a
//! mapping of that size gets SIGBUS. While a file has readers, the mount therefore makes an [`Update`] before it
//! reports a size.
//!
//! An update drops the last page of a file that has grown, or all pages of one that was replaced, and then raises
//! the kernel's size by storing the last byte. No notification lowers a size, so the descriptors of a file that has
//! shrunk bypass the page cache until the kernel has forgotten the inode. Before Linux 6.6 such a descriptor cannot
//! be mapped. There, only a write-only append bypasses the cache, and a shrunk file gets its size from a retry.
//!
//! Two races remain inside the kernel. A `read` takes a page and then loads the size, so it would get the padding
//! if it were preempted between the two for a whole update. And `fstat` can show the size of a cached write in the
//! same mount just before the kernel applies it, so a mapping of that size can get SIGBUS.

use std::ops::Range;

use hay_common::ids::ContentHash;

/// How a descriptor uses its file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Access {
    pub reads: bool,
    pub writes: bool,
    /// Whether `read` and `write` bypass the page cache.
    pub is_direct: bool,
}

/// What the mount must do to the kernel, in this order. A file has one update at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Update {
    /// The bytes whose pages are dropped.
    pub stale: Option<Range<u64>>,
    /// The size to which the kernel's is raised.
    pub size: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Pages {
    /// The content that reads return. A draft has no ETag.
    etag: Option<ContentHash>,
    size: u64,
    /// The kernel's size is at least this.
    kernel_size_min: u64,
    /// Whether it may exceed `size`. No notification can lower it, and the kernel may ignore any reply.
    may_be_too_large: bool,
    stale: Option<Range<u64>>,
    /// Whether any descriptor could have filled the page cache.
    is_filled: bool,
    is_updating: bool,
    /// The bytes of the direct write that has not been answered. The kernel sends one at a time.
    bypassed: Range<u64>,
    /// The thread of the last direct write, and the size that the kernel has once that write has returned.
    last_write: Option<(u32, u64)>,
    /// Descriptors that can read.
    readers: u32,
    /// Those among them that cannot write.
    followers: u32,
    /// Descriptors that write to the page cache.
    editors: u32,
}

impl Pages {
    pub fn new(etag: Option<ContentHash>, size: u64) -> Self {
        Self { etag, size, kernel_size_min: size, ..Self::default() }
    }

    pub fn has_followers(&self) -> bool {
        self.followers > 0
    }

    pub fn may_be_too_large(&self) -> bool {
        self.may_be_too_large
    }

    /// Decides whether a new descriptor bypasses the page cache, on a kernel that can still map it then.
    ///
    /// The mount cannot order a write to the page cache with its own updates, and an append may end up at another
    /// offset. A cached read beyond the true end of the file returns zeros.
    pub fn needs_direct_access(&self, reads: bool, appends: bool) -> bool {
        !reads || appends || self.may_be_too_large
    }

    pub fn open(&mut self, access: Access) {
        self.is_filled |= access.reads;
        self.count(access, 1);
    }

    pub fn close(&mut self, access: Access) {
        self.count(access, -1);
    }

    fn count(&mut self, Access { reads, writes, is_direct }: Access, step: i32) {
        let add = |count: u32, applies: bool| if applies { count.saturating_add_signed(step) } else { count };
        self.readers = add(self.readers, reads);
        self.followers = add(self.followers, reads && !writes);
        self.editors = add(self.editors, writes && !is_direct);
    }

    /// Reads now return a content that may have nothing in common with the previous one.
    pub fn replace(&mut self, etag: Option<ContentHash>, size: u64) {
        if etag != self.etag || size != self.size {
            self.mark_stale(0..u64::MAX);
            self.extend(etag, size);
        }
    }

    /// Reads now return a content that starts with the previous one.
    pub fn extend(&mut self, etag: Option<ContentHash>, size: u64) {
        self.may_be_too_large |= size < self.size;
        self.last_write.take_if(|(_, end)| *end > size);
        self.kernel_size_min = self.kernel_size_min.min(size);
        self.etag = etag;
        self.size = size;
    }

    pub fn mark_stale(&mut self, range: Range<u64>) {
        if self.is_filled {
            let known = self.stale.take().unwrap_or(range.clone());
            self.stale = Some(known.start.min(range.start)..known.end.max(range.end));
        }
    }

    /// A program has resized the file. The kernel always applies that.
    pub fn truncate(&mut self, size: u64) {
        self.extend(None, size);
        self.kernel_size_min = size;
        self.may_be_too_large = false;
    }

    /// A program has written `range` through the page cache. The kernel believes that it ends at `kernel_end`.
    pub fn write_cached(&mut self, range: Range<u64>, kernel_end: u64) {
        self.extend(None, self.size.max(range.end));
        self.kernel_size_min = self.kernel_size_min.max(kernel_end.min(self.size));
    }

    /// The same for a write that has bypassed the page cache. Its reply must wait for [`Self::begin_drop`].
    pub fn write_direct(&mut self, range: Range<u64>, kernel_end: u64) {
        self.bypassed = range.clone();
        self.mark_stale(range.start.min(self.kernel_size_min)..range.end);
        // The kernel raises the size some time after the reply, which is too late for a follower's `fstat`. But an
        // update stores a byte, which could overwrite that of an editor.
        let needs_update = self.followers > 0 && self.editors == 0;
        self.write_cached(range, if needs_update { 0 } else { kernel_end });
    }

    /// The stale pages of a direct write are gone, and its reply follows.
    pub fn finish_write(&mut self, thread: u32, kernel_end: u64) {
        self.bypassed = 0..0;
        self.last_write = Some((thread, kernel_end.min(self.size)));
    }

    /// A thread's next request shows that its write has returned. A logger's own `fstat` thus needs no update.
    pub fn note_request(&mut self, thread: u32) {
        if let Some((_, end)) = self.last_write.take_if(|(writer, _)| *writer == thread && thread != 0) {
            self.kernel_size_min = self.kernel_size_min.max(end);
        }
    }

    /// The parts of `range` to take from a page that a mapping has changed. It lacks the direct write in flight.
    pub fn parts_to_write_back(&self, range: Range<u64>) -> [Range<u64>; 2] {
        let clamp = |offset: u64| offset.clamp(range.start, range.end);
        [range.start..clamp(self.bypassed.start), clamp(self.bypassed.end)..range.end]
    }

    /// Whether a reply needs no update, and need not wait for one.
    pub fn is_current(&self) -> bool {
        !self.is_updating
            && (self.readers == 0 || (self.stale.is_none() && self.kernel_size_min >= self.size))
    }

    /// Begins the update that precedes a reply with the file's size, or with a new descriptor.
    pub fn begin_update(&mut self) -> Update {
        if self.kernel_size_min >= self.size {
            return self.begin_drop();
        }
        self.mark_stale(self.kernel_size_min..u64::MAX);
        Update { size: Some(self.size), ..self.begin_drop() }
    }

    /// Begins an update that leaves the size alone.
    pub fn begin_drop(&mut self) -> Update {
        self.is_updating = true;
        Update { stale: self.stale.take(), size: None }
    }

    pub fn finish_update(&mut self, update: &Update) {
        self.is_updating = false;
        let Some(size) = update.size else { return };
        self.kernel_size_min = self.kernel_size_min.max(size.min(self.size));
        if size > self.size {
            self.may_be_too_large = true;
            self.mark_stale(self.size..u64::MAX);
        }
    }
}
