//! Translates between the kernel's requests and [`FileSystem`].
//!
//! The kernel refuses or emulates the requests that are missing here.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use fuser::asynchronous::{
    AsyncFilesystem, AttrResponse, DirEntPlusList, DirEntPlusListBuilder, EntryResponse, IoctlResponse,
    LockResponse, OpenResponse, ReadResponse, RequestContext, SetAttr, StatfsResponse, WriteData,
};
use fuser::{
    Errno, FileAttr, FileHandle, FileType, FopenFlags, Forget, Generation, INodeNo, InitFlags, IoctlFlags,
    KernelConfig, LockOwner, LockType, Mode, OpenAccMode, OpenFlags, Owner, RenameFlags, TimeOrNow,
    WriteFlags,
};
use hay_common::limits::SEGMENT_BYTES_MAX;
use parking_lot::Mutex;
use rustix::fs::OFlags;

use crate::FileSystem;
use crate::attributes::{FileKind, PERMISSION_BITS};
use crate::callers::{Call, Callers};
use crate::file_system::Entry;
use crate::limits::{BLOCK_BYTES, IO_BYTES, METADATA_TTL, UNLIMITED_BYTES, UNLIMITED_FILES, WRITE_BYTES_MAX};
use crate::operations::files::OpenMode;
use crate::operations::listing::Listing;
use crate::operations::locks::{FLOCK_RANGE, LockChange};
use crate::operations::names::Creation;
use crate::server::Result;
use crate::status::Status;

/// The state of an open file belongs to its inode. A handle identifies its locks, and is odd if it can write.
fn is_writer(handle: FileHandle) -> bool {
    handle.0 & 1 == 1
}

pub struct Fuse {
    fs: Arc<FileSystem>,
    callers: Callers,
    /// Whether the kernel checks modes for several users, who must therefore own what they create.
    has_owners: bool,
    listings: Mutex<HashMap<u64, Listing>>,
    next_handle: AtomicU64,
}

impl Fuse {
    pub fn new(fs: Arc<FileSystem>, has_owners: bool) -> Self {
        Self {
            callers: Callers::new(fs.clone()),
            fs,
            has_owners,
            listings: Mutex::default(),
            // 0 is for the mount's own opens.
            next_handle: AtomicU64::new(2),
        }
    }

    fn owner(&self, Owner { uid, gid }: Owner) -> Option<(u32, u32)> {
        (self.has_owners && uid != 0 && uid != self.fs.options.uid).then_some((uid, gid))
    }

    fn creation(&self, mode: Mode, owner: Owner) -> Creation {
        Creation { mode: permissions(mode), owner: self.owner(owner) }
    }

    fn new_handle(&self, writes: bool) -> FileHandle {
        FileHandle(self.next_handle.fetch_add(2, Ordering::Relaxed) + u64::from(writes))
    }

    fn opening(&self, call: &Call, flags: OpenFlags) -> OpenMode {
        let mode = open_mode(flags);
        OpenMode {
            pid: call.name.0,
            descriptor: self.new_handle(mode.writes).0,
            is_retry: self.callers.is_retry(call),
            ..mode
        }
    }

    fn opened(&self, mode: OpenMode, keeps_pages: bool) -> OpenResponse {
        let mut flags = FopenFlags::empty();
        flags.set(FopenFlags::FOPEN_KEEP_CACHE, keeps_pages);
        flags.set(FopenFlags::FOPEN_NOFLUSH, !mode.writes);
        // The page cache splits writes, and another client's append could land between the pieces.
        flags.set(FopenFlags::FOPEN_DIRECT_IO, mode.only_appends());
        OpenResponse::new(FileHandle(mode.descriptor), flags)
    }

    fn note_use(&self, number: INodeNo, handle: FileHandle) {
        let _ = self.fs.with_inode(number.0, |inode| inode.pages.note_use(handle.0));
    }

    fn attributes(&self, entry: Entry) -> FileAttr {
        let Status { kind, size, mode, modified, owner } = entry.status;
        let (uid, gid) =
            owner.filter(|_| self.has_owners).unwrap_or((self.fs.options.uid, self.fs.options.gid));
        FileAttr {
            ino: INodeNo(entry.number),
            size,
            blocks: size.div_ceil(512),
            atime: modified,
            mtime: modified,
            ctime: entry.changed,
            crtime: modified,
            kind: match kind {
                FileKind::Regular => FileType::RegularFile,
                FileKind::Directory => FileType::Directory,
                FileKind::Symlink => FileType::Symlink,
            },
            perm: mode as u16,
            // For a directory, 1 tells `find` that the number of subdirectories is unknown.
            nlink: u32::from(!entry.is_removed),
            uid,
            gid,
            rdev: 0,
            blksize: IO_BYTES,
            flags: 0,
        }
    }

    fn entry(&self, entry: Entry) -> EntryResponse {
        // Older kernels cannot be told that a directory's name has expired.
        let name_ttl = if entry.status.is_directory() { entry.ttl.min(METADATA_TTL) } else { entry.ttl };
        EntryResponse::new(entry.ttl, name_ttl, self.attributes(entry), Generation(0))
    }

    /// Inode 0 tells the kernel to remember that a name does not exist.
    fn absent(&self) -> EntryResponse {
        let (changed, ttl) = (SystemTime::UNIX_EPOCH, self.fs.options.absent_ttl.min(METADATA_TTL));
        let status = Status { kind: FileKind::Regular, size: 0, mode: 0, modified: changed, owner: None };
        self.entry(Entry { number: 0, status, changed, is_removed: true, ttl })
    }
}

fn parse_name(name: &OsStr) -> Result<&str> {
    if name.len() > SEGMENT_BYTES_MAX {
        return Err(Errno::ENAMETOOLONG);
    }
    name.to_str().ok_or(Errno::EILSEQ)
}

fn permissions(mode: Mode) -> u32 {
    u32::from(mode.bits()) & PERMISSION_BITS
}

fn open_mode(flags: OpenFlags) -> OpenMode {
    let bits = OFlags::from_bits_retain(flags.0.cast_unsigned());
    let truncates = bits.contains(OFlags::TRUNC);
    OpenMode {
        reads: flags.acc_mode() != OpenAccMode::O_WRONLY,
        writes: flags.acc_mode() != OpenAccMode::O_RDONLY || truncates,
        appends: bits.contains(OFlags::APPEND),
        truncates,
        is_exclusive: bits.contains(OFlags::EXCL),
        ..OpenMode::default()
    }
}

fn lock_change(
    inode: INodeNo,
    handle: FileHandle,
    owner: LockOwner,
    range: Range<u64>,
    kind: LockType,
) -> LockChange {
    let is_exclusive = (kind != LockType::Unlock).then_some(kind == LockType::Write);
    LockChange { key: (inode.0, owner.0), descriptor: handle.0, range, is_exclusive }
}

impl AsyncFilesystem for Fuse {
    async fn init(&self, config: &mut KernelConfig) -> io::Result<()> {
        // The default also works, with larger buffers.
        let _ = config.set_max_write(WRITE_BYTES_MAX);
        let mut needed =
            InitFlags::FUSE_ATOMIC_O_TRUNC | InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_PARALLEL_DIROPS;
        // Nothing in a snapshot can change, so its locks stay in the kernel.
        needed.set(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS, !self.fs.options.is_snapshot());
        config.add_capabilities(needed).map_err(|_| io::Error::other("the mount needs Linux 4.7 or later"))
    }

    async fn lookup(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<EntryResponse> {
        match self.callers.killable(context, Box::pin(self.fs.lookup(parent.0, parse_name(name)?))).await {
            Err(Errno::ENOENT) if !self.fs.options.absent_ttl.is_zero() => Ok(self.absent()),
            found => Ok(self.entry(found?)),
        }
    }

    async fn forget(&self, forgets: &[Forget]) {
        let mut inodes = self.fs.inodes.lock();
        for forget in forgets {
            inodes.forget(forget.ino().0, forget.nlookup());
        }
    }

    async fn getattr(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        _: Option<FileHandle>,
    ) -> Result<AttrResponse> {
        let call = self.callers.call_on(context, inode.0)?;
        let status = self.fs.status(inode.0, self.callers.is_retry(&call));
        let entry = self.callers.note(call, false, self.callers.killable(context, Box::pin(status)).await)?;
        Ok(AttrResponse::new(entry.ttl, self.attributes(entry)))
    }

    async fn setattr(
        &self,
        _: &RequestContext,
        inode: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
    ) -> Result<AttrResponse> {
        // A new owner is ignored. Refusing it would fail `tar x`, `cp -a` and `rsync -a` for root.
        match changes.size {
            Some(size) if handle.is_some_and(is_writer) => {
                self.fs.truncate(inode.0, size, handle.map(|handle| handle.0)).await?
            }
            Some(size) => self.fs.truncate_by_name(inode.0, size).await?,
            None => {}
        }
        let modified = changes.mtime.and_then(|time| match time {
            TimeOrNow::SpecificTime(time) => Some(time),
            // A truncation has set the time already.
            TimeOrNow::Now => changes.size.is_none().then(|| self.fs.wall_time()),
        });
        let entry = self.fs.set_status(inode.0, changes.mode.map(permissions), modified).await?;
        Ok(AttrResponse::new(entry.ttl, self.attributes(entry)))
    }

    async fn readlink(&self, _: &RequestContext, inode: INodeNo) -> Result<PathBuf> {
        let target = self.fs.read_symlink(inode.0).await?;
        Ok(OsStr::from_bytes(&target).into())
    }

    async fn mknod(
        &self,
        _: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
    ) -> Result<EntryResponse> {
        if kind != FileType::RegularFile {
            return Err(Errno::EPERM);
        }
        let open = OpenMode { is_exclusive: true, ..OpenMode::default() };
        let entry = self.fs.create(parent.0, parse_name(name)?, self.creation(mode, owner), open).await?;
        self.fs.release(entry.number, false).await?;
        Ok(self.entry(entry))
    }

    async fn mkdir(
        &self,
        _: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
    ) -> Result<EntryResponse> {
        Ok(self.entry(self.fs.make_directory(parent.0, parse_name(name)?, self.creation(mode, owner)).await?))
    }

    async fn symlink(
        &self,
        _: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
    ) -> Result<EntryResponse> {
        let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
        Ok(self.entry(self.fs.make_symlink(parent.0, parse_name(name)?, target, self.owner(owner)).await?))
    }

    async fn create(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        flags: OpenFlags,
        _: bool,
        owner: Owner,
    ) -> Result<(EntryResponse, OpenResponse)> {
        let name = parse_name(name)?;
        let call = Call { name: (context.pid(), parent.0, name.to_owned()), inode: None };
        let open = self.opening(&call, flags);
        let created =
            Box::pin(self.fs.create_or_open(parent.0, name, self.creation(mode, owner), open)).await;
        Ok((self.entry(self.callers.note(call, true, created)?), self.opened(open, false)))
    }

    async fn unlink(&self, _: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        self.fs.remove(parent.0, parse_name(name)?).await
    }

    async fn rmdir(&self, _: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        self.fs.remove(parent.0, parse_name(name)?).await
    }

    async fn rename(
        &self,
        _: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
    ) -> Result<()> {
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return Err(Errno::EINVAL);
        }
        self.fs
            .rename(parent.0, parse_name(name)?, new_parent.0, parse_name(new_name)?, flags.is_empty())
            .await
    }

    /// The default would log a warning for each object that Git writes.
    async fn link(&self, _: &RequestContext, _: INodeNo, _: INodeNo, _: &OsStr) -> Result<EntryResponse> {
        Err(Errno::EPERM)
    }

    async fn open(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        flags: OpenFlags,
        _: bool,
    ) -> Result<OpenResponse> {
        let call = self.callers.call_on(context, inode.0)?;
        let mode = self.opening(&call, flags);
        let opened = self.callers.killable(context, Box::pin(self.fs.open(inode.0, mode))).await;
        Ok(self.opened(mode, self.callers.note(call, true, opened)?))
    }

    async fn read(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<ReadResponse> {
        self.note_use(inode, handle);
        let read = || {
            self.callers.killable(
                context,
                Box::pin(self.fs.read(inode.0, offset..offset.saturating_add(size.into()))),
            )
        };
        if let Some(bytes) = read().await? {
            return Ok(ReadResponse::new(bytes));
        }
        Box::pin(self.fs.sync(inode.0)).await?;
        Ok(ReadResponse::new(read().await?.ok_or(Errno::EIO)?))
    }

    async fn write(
        &self,
        _: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: WriteData,
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<u32> {
        self.note_use(inode, handle);
        let appends = open_mode(flags).appends && !origin.contains(WriteFlags::FUSE_WRITE_CACHE);
        self.fs.write(inode.0, offset, &data, appends).await?;
        Ok(data.len() as u32)
    }

    async fn flush(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
    ) -> Result<()> {
        let result = if is_writer(handle) { self.fs.flush(inode.0, context.pid()).await } else { Ok(()) };
        self.fs.unlock(inode.0, |holder, _| holder == owner.0).await;
        result
    }

    async fn getlk(
        &self,
        _: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
    ) -> Result<Option<LockResponse>> {
        let conflict =
            self.fs.test_lock(&lock_change(inode, handle, owner, start..end.saturating_add(1), kind)).await?;
        Ok(conflict.map(|held| {
            let kind = if held.exclusive { LockType::Write } else { LockType::Read };
            LockResponse::new(held.first, held.last.min(FLOCK_RANGE.start - 1), kind, 0)
        }))
    }

    async fn setlk(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        _: u32,
        non_blocking: bool,
    ) -> Result<()> {
        self.callers
            .lock(
                context,
                lock_change(inode, handle, owner, start..end.saturating_add(1), kind),
                non_blocking,
            )
            .await
    }

    async fn flock(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        kind: LockType,
        _: u32,
        non_blocking: bool,
    ) -> Result<()> {
        self.callers.lock(context, lock_change(inode, handle, owner, FLOCK_RANGE, kind), non_blocking).await
    }

    async fn fsync(&self, _: &RequestContext, inode: INodeNo, _: FileHandle, _: bool) -> Result<()> {
        self.fs.sync(inode.0).await
    }

    async fn release(
        &self,
        inode: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
    ) -> Result<()> {
        self.note_use(inode, handle);
        if is_writer(handle) {
            // A failure stays with the draft.
            let _ = self.fs.commit_truncation(inode.0, handle.0).await;
        }
        self.fs.unlock(inode.0, |_, lease| lease.descriptor == handle.0).await;
        self.fs.release(inode.0, is_writer(handle)).await
    }

    async fn opendir(&self, _: &RequestContext, _: INodeNo, _: OpenFlags) -> Result<OpenResponse> {
        let handle = self.new_handle(false);
        Ok(OpenResponse::new(handle, FopenFlags::empty()))
    }

    async fn readdirplus(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut builder: DirEntPlusListBuilder,
    ) -> Result<DirEntPlusList> {
        // The kernel sends one request at a time for each handle.
        let mut listing = self.listings.lock().remove(&handle.0).unwrap_or_default();
        let add = |next: u64, name: &str, entry: Entry| builder.add(next, name, &self.entry(entry)).is_ok();
        let result = self
            .callers
            .killable(context, Box::pin(self.fs.read_directory(inode.0, &mut listing, offset, add)))
            .await;
        self.listings.lock().insert(handle.0, listing);
        result.map(|()| builder.build())
    }

    async fn releasedir(&self, _: INodeNo, handle: FileHandle, _: OpenFlags) -> Result<()> {
        self.listings.lock().remove(&handle.0);
        Ok(())
    }

    /// The default would log a warning for each `isatty`.
    async fn ioctl(
        &self,
        _: &RequestContext,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
    ) -> Result<IoctlResponse> {
        Err(Errno::ENOTTY)
    }

    async fn statfs(&self, context: &RequestContext, _: INodeNo) -> Result<StatfsResponse> {
        let request = self.fs.server.call(|| self.fs.client().space(&self.fs.options.root));
        let space = self.callers.killable(context, Box::pin(request)).await?;
        let used = space.used_bytes.unwrap_or(0);
        let total = space.quota_bytes.unwrap_or(used.saturating_add(UNLIMITED_BYTES));
        let mut response = StatfsResponse::default();
        (response.bsize, response.frsize) = (BLOCK_BYTES, BLOCK_BYTES);
        response.blocks = total / u64::from(BLOCK_BYTES);
        response.bfree = total.saturating_sub(used) / u64::from(BLOCK_BYTES);
        response.bavail = response.bfree;
        response.files = space.files.unwrap_or(0).saturating_add(UNLIMITED_FILES);
        response.ffree = UNLIMITED_FILES;
        Ok(response)
    }
}
