//! The state of a mount, and the operations that read metadata.
//!
//! Locks are taken in this order: `paths`, an inode's `file`, `inodes`.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use fuser::Errno;
use hay_common::clock::SharedClock;
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX};
use hay_http_client::api::ADDRESS_PREFIX;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};
use parking_lot::Mutex;
use rustix::fs::Dev;
use tokio::sync::{RwLock, Semaphore};

use crate::cache::inodes::{Inode, Inodes, Observed, ROOT, Validity};
use crate::cache::kernel::KernelCache;
use crate::cache::open_file::OpenFile;
use crate::data::Data;
use crate::limits::{CHUNKS_IN_FLIGHT_MAX, METADATA_TTL, METADATA_TTL_WITH_FEED};
use crate::server::{Result, Server, is_gone};
use crate::status::Status;

/// The settings of a mount.
pub struct Options {
    /// The stored directory, with a trailing slash.
    pub root: RemotePath,
    pub is_read_only: bool,
    /// The owner of every entry.
    pub uid: u32,
    pub gid: u32,
    /// An existing directory for uncommitted data.
    pub spill_directory: PathBuf,
    /// How long a request is retried before the call fails with `EIO`.
    pub io_timeout: Duration,
    /// How long the kernel remembers that a name does not exist.
    pub absent_ttl: Duration,
}

impl Options {
    pub(crate) fn is_snapshot(&self) -> bool {
        self.root.as_str().starts_with(ADDRESS_PREFIX)
    }
}

/// An inode as it is reported to the kernel.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    pub number: u64,
    pub status: Status,
    pub changed: SystemTime,
    pub is_removed: bool,
    pub ttl: Duration,
}

/// A stored directory that is ready to be [mounted](crate::Mount).
pub struct FileSystem {
    pub(crate) options: Options,
    pub(crate) server: Arc<Server>,
    pub(crate) data: Data,
    pub(crate) inodes: Mutex<Inodes>,
    /// Shared by every operation that sends a path, and exclusive while a directory is renamed.
    pub(crate) paths: RwLock<()>,
    pub(crate) chunk_permits: Arc<Semaphore>,
    /// Whether the mounted path names another tenant.
    is_foreign: bool,
    pub(crate) follows_feed: AtomicBool,
    pub(crate) kernel: OnceLock<KernelCache>,
    /// Unknown if another process mounted the descriptor.
    pub(crate) device: OnceLock<Dev>,
}

impl FileSystem {
    /// Fails unless the caller can see the directory.
    pub async fn new(
        client: Client,
        data: Data,
        clock: SharedClock,
        options: Options,
    ) -> Result<Self, ApiError> {
        let root = client.node(&options.root).await?;
        let is_foreign = match options.root.tenant() {
            Some(owner) => owner != client.whoami().await?.tenant_name,
            None => false,
        };
        Ok(Self {
            is_foreign,
            server: Arc::new(Server::new(client, clock, options.io_timeout)),
            options,
            data,
            inodes: Mutex::new(Inodes::new(root)),
            paths: RwLock::default(),
            chunk_permits: Arc::new(Semaphore::new(CHUNKS_IN_FLIGHT_MAX)),
            follows_feed: AtomicBool::new(false),
            kernel: OnceLock::new(),
            device: OnceLock::new(),
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.server.client
    }

    pub(crate) fn now(&self) -> Duration {
        self.server.clock.monotonic()
    }

    pub(crate) fn wall_time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.server.clock.wall_ms())
    }

    /// The validity of the response to a request that is about to be sent.
    pub(crate) fn validity(&self) -> Validity {
        let asked = self.now();
        let is_watched = self.follows_feed.load(Ordering::SeqCst) || self.options.is_snapshot();
        Validity { asked, expires: asked + if is_watched { METADATA_TTL_WITH_FEED } else { METADATA_TTL } }
    }

    /// The kernel checks this too, unless another process mounted the descriptor as writable.
    pub(crate) fn check_not_read_only(&self) -> Result<()> {
        if self.options.is_read_only || self.options.is_snapshot() { Err(Errno::EROFS) } else { Ok(()) }
    }

    /// Refuses a symlink in `parent` with which another tenant could make a program read or write local files.
    /// `number` is the symlink, which a link may name directly, or `parent` if it is yet to be created.
    pub(crate) async fn check_symlink(&self, parent: u64, number: u64, target: &[u8]) -> Result<()> {
        let depth = self.inodes.lock().path(parent)?.matches('/').count();
        let names = target.split(|byte| *byte == b'/');
        let climbs = names.clone().take_while(|name| matches!(*name, b"..")).count();
        // After a name, which may be a symlink too, `..` could lead anywhere.
        let escapes = climbs > depth || names.skip(climbs).any(|name| matches!(name, b".."));
        let escapes = escapes || target.starts_with(b"/") || target.contains(&0);
        if escapes && self.is_in_other_tree(number).await? { Err(Errno::EPERM) } else { Ok(()) }
    }

    /// Whether an entry belongs to another tenant, also through a link, or may be in a shared namespace.
    async fn is_in_other_tree(&self, number: u64) -> Result<bool> {
        let _paths = self.paths.read().await;
        let path = self.path(number)?;
        let mut names = path.original().split('/').skip(usize::from(path.tenant().is_some()));
        if self.is_foreign || (names.next() == Some("shared") && names.count() > 1) {
            return Ok(true);
        }
        Ok(self.server.call(|| self.client().stat(&path)).await?.link.is_some())
    }

    pub(crate) fn with_inode<T>(&self, number: u64, action: impl FnOnce(&mut Inode) -> T) -> Result<T> {
        self.inodes.lock().get_mut(number).map(action)
    }

    pub(crate) fn file(&self, number: u64) -> Result<Arc<RwLock<OpenFile>>> {
        self.with_inode(number, |inode| inode.file.clone())
    }

    pub(crate) fn child(&self, parent: u64, name: &str) -> Option<u64> {
        self.inodes.lock().child(parent, name)
    }

    pub(crate) fn path(&self, number: u64) -> Result<RemotePath> {
        self.options.root.join(&self.inodes.lock().path(number)?).map_err(|_| Errno::EINVAL)
    }

    pub(crate) fn child_path(&self, parent: u64, name: &str) -> Result<RemotePath> {
        let directory = self.path(parent)?;
        // Such a name would lead out of the mounted tree.
        if directory.original().is_empty() && name.starts_with("tenant:") {
            return Err(Errno::EINVAL);
        }
        let path = directory.join(name).map_err(|_| Errno::EINVAL)?;
        let prefix_bytes = path.tenant().map_or(0, |tenant| "tenant:/".len() + tenant.len());
        let in_tree = path.original().get(prefix_bytes..).unwrap_or_default();
        if in_tree.len() > PATH_BYTES_MAX || in_tree.split('/').count() > PATH_DEPTH_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        Ok(path)
    }

    pub(crate) fn entry(&self, number: u64, inode: &Inode) -> Entry {
        let ttl = inode.expires.saturating_sub(self.now());
        Entry { number, status: inode.status, changed: inode.changed, is_removed: inode.is_removed, ttl }
    }

    /// Counts a reference of the kernel, which it returns with `forget`.
    pub(crate) fn reference(&self, inodes: &mut Inodes, number: u64) -> Result<Entry> {
        let inode = inodes.get_mut(number)?;
        inode.lookups += 1;
        Ok(self.entry(number, inode))
    }

    pub(crate) fn expire_status(&self, number: u64) {
        if let Some(kernel) = self.kernel.get() {
            kernel.expire_status(number);
        }
    }

    /// Detaches the inode if its entry is gone. `ESTALE` makes the kernel look the path up again.
    pub(crate) fn detach_if_gone(&self, number: u64, errno: Errno) -> Errno {
        if number == ROOT || !is_gone(errno) {
            return errno;
        }
        self.inodes.lock().detach(number);
        Errno::ESTALE
    }

    /// Asks the server about an inode whose metadata has expired.
    async fn refresh(&self, number: u64) -> Result<()> {
        let is_current =
            |inode: &mut Inode| inode.is_dirty || inode.is_detached || inode.expires > self.now();
        if self.with_inode(number, is_current)? {
            return Ok(());
        }
        let _paths = self.paths.read().await;
        let _file = self.file(number)?.read_owned().await;
        if self.with_inode(number, is_current)? {
            return Ok(());
        }
        let (path, validity) = (self.path(number)?, self.validity());
        let node = self.server.call(|| self.client().node(&path)).await;
        let node = node.map_err(|errno| self.detach_if_gone(number, errno))?;
        if self.inodes.lock().observe(number, &node, validity)? != Observed::Same {
            self.data.forget(&path);
        }
        Ok(())
    }

    /// An unknown name is always asked for, because the lookup may be part of an `open`.
    pub(crate) async fn lookup(&self, parent: u64, name: &str) -> Result<Entry> {
        if let Some(known) = self.child(parent, name) {
            ignore_stale(self.refresh(known).await)?;
            let mut inodes = self.inodes.lock();
            if let Some(known) = inodes.child(parent, name) {
                return self.reference(&mut inodes, known);
            }
        }
        let _paths = self.paths.read().await;
        let (path, validity) = (self.child_path(parent, name)?, self.validity());
        let node = self.server.call(|| self.client().node(&path)).await?;
        let mut inodes = self.inodes.lock();
        let number = inodes.observe_child(parent, name, &node, validity)?;
        self.reference(&mut inodes, number)
    }

    pub(crate) async fn status(&self, number: u64) -> Result<Entry> {
        ignore_stale(self.refresh(number).await)?;
        self.with_inode(number, |inode| {
            let is_usable = !inode.is_detached || inode.is_removed || inode.handles > 0;
            if is_usable { Ok(self.entry(number, inode)) } else { Err(Errno::ESTALE) }
        })?
    }
}

fn ignore_stale(result: Result<()>) -> Result<()> {
    if result == Err(Errno::ESTALE) { Ok(()) } else { result }
}
