//! Opens descriptors. The state of an open file belongs to its inode, so a file handle has only a serial number,
//! which identifies the descriptor, and its [`Access`] in the low bits.

use std::sync::atomic::Ordering;

use fuser::asynchronous::{OpenResponse, RequestContext};
use fuser::{Errno, FileHandle, FopenFlags, InitFlags, OpenAccMode, OpenFlags};
use rustix::fs::OFlags;

use super::Fuse;
use crate::callers::Call;
use crate::consistency::Access;
use crate::operations::files::OpenMode;
use crate::server::Result;

const READS: u64 = 1;
const WRITES: u64 = 2;
const IS_DIRECT: u64 = 4;
const ACCESS_BITS: u32 = 3;

pub(super) fn descriptor_of(handle: FileHandle) -> u64 {
    handle.0 >> ACCESS_BITS
}

pub(super) fn access_of(FileHandle(bits): FileHandle) -> Access {
    Access { reads: bits & READS != 0, writes: bits & WRITES != 0, is_direct: bits & IS_DIRECT != 0 }
}

fn file_handle(descriptor: u64, access: Access) -> FileHandle {
    let bit = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
    let flags = bit(access.reads, READS) | bit(access.writes, WRITES) | bit(access.is_direct, IS_DIRECT);
    FileHandle((descriptor << ACCESS_BITS) | flags)
}

pub(super) fn has_flag(flags: OpenFlags, flag: OFlags) -> bool {
    OFlags::from_bits_retain(flags.0.cast_unsigned()).contains(flag)
}

impl Fuse {
    pub(super) fn new_descriptor(&self) -> u64 {
        self.next_descriptor.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn open_mode(&self, call: &Call<'_>, flags: OpenFlags) -> OpenMode {
        let truncates = has_flag(flags, OFlags::TRUNC);
        OpenMode {
            reads: flags.acc_mode() != OpenAccMode::O_WRONLY,
            writes: flags.acc_mode() != OpenAccMode::O_RDONLY || truncates,
            appends: has_flag(flags, OFlags::APPEND),
            truncates,
            is_exclusive: has_flag(flags, OFlags::EXCL),
            caller: Some(call.caller),
            descriptor: self.new_descriptor(),
        }
    }

    /// Opens an existing file.
    pub(super) async fn open_file(
        &self,
        context: &RequestContext,
        number: u64,
        mode: OpenMode,
    ) -> Result<()> {
        let size = || self.fs.with_inode(number, |inode| inode.status.size);
        let cached_size = size()?;
        self.fs.killable(context, Box::pin(self.fs.open(number, mode))).await?;
        // Without direct access, only the lookup of a retry can lower the kernel's size.
        let has_shrunk = mode.reads && !mode.truncates && size()? < cached_size;
        if has_shrunk
            && !self.supports(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP)
            && !self.fs.trusts(mode.caller, number)
        {
            self.fs.release(number, mode.writes).await?;
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Replies to a successful open. The kernel always keeps its pages, because it would drop them only after other
    /// readers could have used them.
    pub(super) async fn opened(
        &self,
        context: &RequestContext,
        number: u64,
        mode: OpenMode,
    ) -> Result<OpenResponse> {
        let access = self.fs.with_inode(number, |inode| {
            // Before Linux 6.6, direct access and mappings do not mix. Appends need it all the same, because the page
            // cache splits writes, and another client's append could land between the pieces.
            let is_direct = if self.supports(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP) {
                inode.pages.needs_direct_access(mode.reads, mode.appends)
            } else {
                mode.only_appends()
            };
            let access = Access { reads: mode.reads, writes: mode.writes, is_direct };
            inode.pages.open(access);
            access
        })?;
        if self.fs.with_inode(number, |inode| inode.pages.may_be_too_large())? {
            // The kernel may have ignored the reply with the smaller size, and would show `fstat` the old one.
            self.fs.expire_status(number);
        }
        self.prepare_reply(context, number).await;
        let mut flags = FopenFlags::FOPEN_KEEP_CACHE;
        flags.set(FopenFlags::FOPEN_NOFLUSH, !access.writes);
        flags.set(FopenFlags::FOPEN_DIRECT_IO, access.is_direct);
        Ok(OpenResponse::new(file_handle(mode.descriptor, access), flags))
    }
}
