//! Translates between the kernel's requests and [`FileSystem`].
//!
//! The kernel refuses or emulates the requests that are missing here.

mod descriptors;
mod replies;

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fuser::asynchronous::{
    AsyncFilesystem, AttrResponse, DirEntPlusList, DirEntPlusListBuilder, EntryResponse, IoctlResponse,
    LockResponse, OpenResponse, ReadResponse, RequestContext, SetAttr, StatfsResponse, WriteData,
};
use fuser::{
    CopyFileRangeFlags, Errno, FileHandle, FileType, FopenFlags, Forget, INodeNo, InitFlags, IoctlFlags,
    KernelConfig, LockOwner, LockType, Mode, OpenFlags, Owner, RenameFlags, SecurityContext, TimeOrNow,
    WriteFlags,
};
use hay_common::limits::SEGMENT_BYTES_MAX;
use parking_lot::Mutex;
use rustix::fs::OFlags;

use self::descriptors::{access_of, descriptor_of, has_flag};
use crate::FileSystem;
use crate::callers::Call;
use crate::file_system::Entry;
use crate::limits::{BLOCK_BYTES, UNLIMITED_BYTES, UNLIMITED_FILES, WRITE_BYTES_MAX};
use crate::operations::copy::NOT_ON_SERVER;
use crate::operations::files::OpenMode;
use crate::operations::listing::Listing;
use crate::operations::locks::{FLOCK_RANGE, LockChange};
use crate::operations::names::Creation;
use crate::operations::writes::Write;
use crate::server::Result;
use hay_transfer_types::attributes::PERMISSION_BITS;

pub struct Fuse {
    fs: Arc<FileSystem>,
    capabilities: OnceLock<InitFlags>,
    /// Whether the kernel checks modes for several users, who must therefore own what they create.
    has_owners: bool,
    listings: Mutex<HashMap<u64, Listing>>,
    next_descriptor: AtomicU64,
}

impl Fuse {
    pub fn new(fs: Arc<FileSystem>, has_owners: bool) -> Self {
        Self {
            capabilities: OnceLock::new(),
            fs,
            has_owners,
            listings: Mutex::default(),
            // 0 is for the mount's own opens.
            next_descriptor: AtomicU64::new(1),
        }
    }

    fn owner(&self, Owner { uid, gid, .. }: Owner) -> Option<(u32, u32)> {
        (self.has_owners && uid != 0 && uid != self.fs.options.uid).then_some((uid, gid))
    }

    fn creation(&self, mode: Mode, owner: Owner) -> Creation {
        Creation { mode: permissions(mode), owner: self.owner(owner) }
    }

    fn supports(&self, capability: InitFlags) -> bool {
        self.capabilities.get().is_some_and(|offered| offered.contains(capability))
    }

    fn call_in(&self, context: &RequestContext, parent: INodeNo, name: &str) -> Call<'_> {
        Call::in_directories(&self.fs, context, &[parent.0], name)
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
        // With this, the parts of one direct write would arrive in any order.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        let mut needed =
            InitFlags::FUSE_ATOMIC_O_TRUNC | InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_PARALLEL_DIROPS;
        // Nothing in a snapshot can change, so its locks stay in the kernel.
        needed.set(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS, !self.fs.options.is_snapshot());
        needed |=
            *self.capabilities.get_or_init(|| config.capabilities()) & InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP;
        config.add_capabilities(needed).map_err(|_| io::Error::other("the mount needs Linux 4.7 or later"))
    }

    async fn lookup(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<EntryResponse> {
        let call = self.call_in(context, parent, parse_name(name)?);
        let entry = match self.fs.killable(context, Box::pin(call.look_up(parent.0))).await {
            Err(Errno::ENOENT) if !self.fs.options.open_ttl.is_zero() && !call.is_in_doubt(parent.0) => {
                return Ok(self.absent());
            }
            found => found?,
        };
        self.prepare_reply(context, entry.number).await;
        Ok(self.entry(entry))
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
        let call = Call::on_inode(&self.fs, context, inode.0)?;
        let status = self.fs.status(Some(call.caller), inode.0);
        let entry = call.step(self.fs.killable(context, Box::pin(status)).await)?;
        self.prepare_reply(context, inode.0).await;
        Ok(AttrResponse::new(entry.ttl, self.attributes(entry)))
    }

    async fn setattr(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
    ) -> Result<AttrResponse> {
        let call = Call::on_inode(&self.fs, context, inode.0)?;
        // A new owner is ignored. Refusing it would fail `tar x`, `cp -a` and `rsync -a` for root.
        match changes.size {
            Some(size) if handle.is_some_and(|handle| access_of(handle).writes) => {
                self.fs.truncate(inode.0, size, handle.map(descriptor_of)).await?
            }
            Some(size) => call.finish(self.fs.truncate_by_name(call.caller, inode.0, size)).await?,
            None => {}
        }
        let modified = changes.mtime.and_then(|time| match time {
            TimeOrNow::SpecificTime(time) => Some(time),
            // A truncation has set the time already.
            TimeOrNow::Now => changes.size.is_none().then(|| self.fs.wall_time()),
        });
        // The kernel does not retry `fchmod`, which looks like `chmod`. Only a closed file was certainly reached by a path.
        let is_closed_file =
            self.fs.with_inode(inode.0, |inode| inode.handles == 0 && !inode.status.is_directory())?;
        let caller = (is_closed_file && changes.size.is_none()).then_some(call.caller);
        let set_status = self.fs.set_status(caller, inode.0, changes.mode.map(permissions), modified);
        let entry = if caller.is_some() { call.finish(set_status).await? } else { set_status.await? };
        // During a truncation, the kernel holds back the writes that an update may wait for.
        if changes.size.is_none() {
            self.prepare_reply(context, inode.0).await;
        }
        Ok(AttrResponse::new(entry.ttl, self.attributes(entry)))
    }

    async fn readlink(&self, context: &RequestContext, inode: INodeNo) -> Result<PathBuf> {
        let call = Call::on_inode(&self.fs, context, inode.0)?;
        call.step(self.fs.killable(context, Box::pin(self.fs.verify_symlink(inode.0))).await)?;
        let target = call.step(self.fs.read_symlink(call.caller, inode.0).await)?;
        Ok(OsStr::from_bytes(&target).into())
    }

    async fn mknod(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
    ) -> Result<EntryResponse> {
        if kind != FileType::RegularFile {
            return Err(Errno::EPERM);
        }
        let name = parse_name(name)?;
        let call = self.call_in(context, parent, name);
        let open = OpenMode { is_exclusive: true, caller: Some(call.caller), ..OpenMode::default() };
        let entry = call.finish(self.fs.create(parent.0, name, self.creation(mode, owner), open)).await?;
        self.fs.release(entry.number, false).await?;
        Ok(self.entry(entry))
    }

    async fn mkdir(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
    ) -> Result<EntryResponse> {
        let name = parse_name(name)?;
        let call = self.call_in(context, parent, name);
        let make = self.fs.make_directory(call.caller, parent.0, name, self.creation(mode, owner));
        Ok(self.entry(call.finish(make).await?))
    }

    async fn symlink(
        &self,
        context: &RequestContext,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
    ) -> Result<EntryResponse> {
        let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
        let name = parse_name(name)?;
        let call = self.call_in(context, parent, name);
        let make = self.fs.make_symlink(call.caller, parent.0, name, target, self.owner(owner));
        Ok(self.entry(call.finish(make).await?))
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
        _: &[SecurityContext<'_>],
    ) -> Result<(EntryResponse, OpenResponse)> {
        let name = parse_name(name)?;
        let call = self.call_in(context, parent, name);
        let open = self.open_mode(&call, flags);
        let entry =
            call.finish(self.fs.create_or_open(parent.0, name, self.creation(mode, owner), open)).await?;
        Ok((self.entry(entry), self.opened(context, entry.number, open).await?))
    }

    async fn unlink(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        let name = parse_name(name)?;
        let call = self.call_in(context, parent, name);
        call.finish(self.fs.remove(call.caller, parent.0, name)).await
    }

    async fn rmdir(&self, context: &RequestContext, parent: INodeNo, name: &OsStr) -> Result<()> {
        self.unlink(context, parent, name).await
    }

    async fn rename(
        &self,
        context: &RequestContext,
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
        let name = parse_name(name)?;
        let new_name = parse_name(new_name)?;
        let call = Call::in_directories(&self.fs, context, &[parent.0, new_parent.0], name);
        call.finish(self.fs.rename(call.caller, parent.0, name, new_parent.0, new_name, flags.is_empty()))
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
        let call = Call::on_inode(&self.fs, context, inode.0)?;
        let mode = self.open_mode(&call, flags);
        call.finish(self.open_file(context, inode.0, mode)).await?;
        self.opened(context, inode.0, mode).await
    }

    async fn read(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<ReadResponse> {
        let read = || {
            self.fs.killable(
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
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: WriteData,
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
    ) -> Result<u32> {
        // The kernel writes the pages of a mapping through any descriptor.
        if origin.contains(WriteFlags::FUSE_WRITE_CACHE) {
            return self.fs.write_back(inode.0, offset, &data).await.map(|()| data.len() as u32);
        }
        let appends = has_flag(flags, OFlags::APPEND);
        let is_direct = access_of(handle).is_direct;
        self.fs.write(inode.0, Write { offset, bytes: &data, appends, is_direct }).await?;
        if is_direct {
            self.fs.finish_direct_write(inode.0, context.pid(), offset + data.len() as u64).await?;
        }
        Ok(data.len() as u32)
    }

    async fn copy_file_range(
        &self,
        context: &RequestContext,
        source: INodeNo,
        _: FileHandle,
        offset: u64,
        target: INodeNo,
        _: FileHandle,
        target_offset: u64,
        length: u64,
        _: CopyFileRangeFlags,
    ) -> Result<u64> {
        if offset != target_offset {
            return Err(NOT_ON_SERVER);
        }
        let copied = self.fs.copy(source.0, target.0, offset..offset.saturating_add(length)).await?;
        self.fs.finish_direct_write(target.0, context.pid(), offset + copied).await?;
        Ok(copied)
    }

    async fn flush(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
    ) -> Result<()> {
        let result =
            if access_of(handle).writes { self.fs.flush(inode.0, context.pid()).await } else { Ok(()) };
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
        self.fs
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
        self.fs.lock(context, lock_change(inode, handle, owner, FLOCK_RANGE, kind), non_blocking).await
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
        self.fs.with_inode(inode.0, |inode| inode.pages.close(access_of(handle)))?;
        if access_of(handle).writes {
            // A failure stays with the draft.
            let _ = self.fs.commit_truncation(inode.0, descriptor_of(handle)).await;
        }
        self.fs.unlock(inode.0, |_, descriptor| descriptor == handle.0).await;
        self.fs.release(inode.0, access_of(handle).writes).await
    }

    async fn opendir(
        &self,
        context: &RequestContext,
        inode: INodeNo,
        flags: OpenFlags,
    ) -> Result<OpenResponse> {
        let call = Call::on_inode(&self.fs, context, inode.0)?;
        // The C library's `opendir` sets this flag, and a program that only syncs the directory does not.
        let expects_read = has_flag(flags, OFlags::NONBLOCK);
        let open = self.fs.open_directory(call.caller, inode.0, expects_read);
        let listing = call.finish(self.fs.killable(context, Box::pin(open))).await?;
        let handle = FileHandle(self.new_descriptor());
        self.listings.lock().insert(handle.0, listing);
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
        let mut listed = Vec::new();
        let add = |next: u64, name: &str, entry: Entry| {
            let name_ttl = self.name_ttl(entry);
            let is_added = builder.add(next, name, &self.entry_with(entry, name_ttl)).is_ok();
            if is_added && !matches!(name, "." | "..") {
                listed.push((entry.number, name_ttl));
            }
            is_added
        };
        let result = self
            .fs
            .killable(context, Box::pin(self.fs.read_directory(inode.0, &mut listing, offset, add)))
            .await;
        self.listings.lock().insert(handle.0, listing);
        for (number, name_ttl) in listed {
            self.note_name_ttl(number, name_ttl);
            self.prepare_reply(context, number).await;
        }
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
        let request = self.fs.server.call(|| self.fs.client().directory_space(&self.fs.options.root));
        let space = self.fs.killable(context, Box::pin(request)).await?;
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
