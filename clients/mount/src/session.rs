//! Mounts and unmounts a file system.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use fuser::asynchronous::AsyncAdapter;
use fuser::{Config, MountOption, Session, SessionACL, SessionUnmounter};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::FileSystem;
use crate::cache::kernel::{KernelCache, device_of};
use crate::fuse::Fuse;
use crate::limits::{LINGER_TIME, PENDING_PAUSE, RETRY_PAUSE};

/// Where a file system appears.
pub enum MountPoint {
    Directory {
        path: PathBuf,
        allows_other_users: bool,
    },
    /// A descriptor of `/dev/fuse` that another process has mounted.
    Descriptor(OwnedFd),
}

/// A mounted file system. It needs a multi-threaded runtime.
pub struct Mount {
    file_system: Arc<FileSystem>,
    session: JoinHandle<io::Result<()>>,
    unmounter: SessionUnmounter,
}

impl Mount {
    /// Returns once the file system answers calls.
    pub async fn new(file_system: FileSystem, point: MountPoint) -> io::Result<Self> {
        let file_system = Arc::new(file_system);
        let has_owners = matches!(point, MountPoint::Directory { allows_other_users: true, .. });
        let adapter =
            AsyncAdapter::with_runtime(Fuse::new(file_system.clone(), has_owners), Handle::current());
        let mut config = Config::default();
        // These characters would end the option or the field in the mount table.
        let source = file_system.options.root.display().replace([',', '\\', ' '], "_");
        let access =
            if file_system.check_not_read_only().is_ok() { MountOption::RW } else { MountOption::RO };
        let directory = match &point {
            MountPoint::Directory { path, .. } => Some(path.clone()),
            MountPoint::Descriptor(_) => None,
        };
        let connect = move || match point {
            MountPoint::Descriptor(device) => Session::from_fd(adapter, device, SessionACL::All, config),
            MountPoint::Directory { path, allows_other_users } => {
                config.acl = if allows_other_users { SessionACL::All } else { SessionACL::Owner };
                config.mount_options = vec![
                    MountOption::FSName(format!("hay:{source}")),
                    MountOption::Subtype("hay".to_owned()),
                    MountOption::DefaultPermissions,
                    MountOption::NoSuid,
                    MountOption::NoDev,
                    MountOption::NoAtime,
                    access,
                ];
                Session::new(adapter, path, &config)
            }
        };
        let mut session = spawn_blocking(connect).await??;
        file_system.kernel.get_or_init(|| KernelCache(session.notifier()));
        let unmounter = session.unmount_callable();
        let session = spawn_blocking(move || session.run());
        if let Some(device) = directory.as_deref().and_then(device_of) {
            file_system.device.get_or_init(|| device);
        }
        Ok(Self { file_system, session, unmounter })
    }

    /// Serves until the file system is unmounted or `stop` completes, and commits the files that are open.
    /// The process must then exit, because programs that still use the mount wait until it does.
    pub async fn serve(self, stop: impl Future<Output = ()>) -> io::Result<()> {
        let Self { file_system, session, mut unmounter } = self;
        let mut stop = pin!(stop);
        let upkeep =
            (!file_system.options.is_snapshot()).then(|| tokio::spawn(file_system.clone().run_upkeep()));
        let (ended, is_stopped) = tokio::select! {
            ended = session => (ended, false),
            () = &mut stop => (spawn_blocking(move || unmounter.unmount()).await, true),
        };
        let failures = file_system.close_all().await;
        // A node may never mount a pod's volume again, so its process stays for the deferred commits.
        let lingers = !is_stopped && file_system.device.get().is_none();
        let finished = async {
            while file_system.finisher.has_own_commits("/") {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(if lingers { LINGER_TIME } else { PENDING_PAUSE }, finished) => {}
            () = stop, if !is_stopped => {}
        }
        if let Some(upkeep) = upkeep {
            upkeep.abort();
        }
        if failures > 0 || file_system.finisher.has_own_commits("/") {
            return Err(io::Error::other(
                "some files could not be stored in place; see the log and `hay mount pending`",
            ));
        }
        ended?
    }
}
