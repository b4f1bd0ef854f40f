//! Mounts and unmounts volumes. The kernel's mount table is the only state, so the plugin can restart at any time.
//! It never looks inside a mount, which would block while the server is unreachable.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::error::ErrorCode;
use nix::mount::{MntFlags, MsFlags};
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::handover::{self, Order, Reply};
use crate::spec;
use crate::spec::node_server::NodeServer;
use crate::volume::{self, READ_ONLY_FLAG};

const FILE_SYSTEM_TYPE: &str = "fuse.hay";
/// The kubelet's tokens for the pod, as JSON by audience.
const POD_TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

pub struct NodePlugin {
    node_id: String,
    mounter_socket: PathBuf,
    busy_targets: Arc<Mutex<HashSet<String>>>,
}

impl NodePlugin {
    pub fn new(node_id: String, mounter_socket: PathBuf) -> Self {
        Self { node_id, mounter_socket, busy_targets: Arc::default() }
    }

    pub fn into_routes(self) -> Routes {
        Routes::new(NodeServer::new(self))
    }

    /// Runs one action at a time for each target, to its end even if the caller gives up.
    async fn exclusively(
        &self,
        target: String,
        action: impl FnOnce() -> Result<(), Status> + Send + 'static,
    ) -> Result<(), Status> {
        if !Path::new(&target).is_absolute() {
            return Err(volume::missing("absolute target_path"));
        }
        let busy_targets = Arc::clone(&self.busy_targets);
        if !busy_targets.lock().insert(target.clone()) {
            return Err(Status::aborted(format!("another call is changing {target}")));
        }
        let task = tokio::task::spawn_blocking(move || {
            let result = action();
            busy_targets.lock().remove(&target);
            result
        });
        task.await.map_err(|error| Status::internal(error.to_string()))?
    }
}

#[tonic::async_trait]
impl spec::node_server::Node for NodePlugin {
    async fn node_publish_volume(
        &self,
        request: Request<spec::NodePublishVolumeRequest>,
    ) -> Result<Response<spec::NodePublishVolumeResponse>, Status> {
        let request = request.into_inner();
        let capability =
            request.volume_capability.as_ref().ok_or_else(|| volume::missing("volume_capability"))?;
        let mut flags = volume::mount_flags(capability)?;
        flags.extend(request.readonly.then(|| READ_ONLY_FLAG.to_owned()));
        flags.sort();
        flags.dedup();
        let path = volume::directory(&request.volume_id)?.absolute();
        let order = Order { path, flags, token: token(&request)?, target: request.target_path };
        let mounter = self.mounter_socket.clone();
        self.exclusively(order.target.clone(), move || publish(&mounter, &order)).await?;
        Ok(Response::new(spec::NodePublishVolumeResponse {}))
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<spec::NodeUnpublishVolumeRequest>,
    ) -> Result<Response<spec::NodeUnpublishVolumeResponse>, Status> {
        let spec::NodeUnpublishVolumeRequest { volume_id, target_path } = request.into_inner();
        if volume_id.is_empty() {
            return Err(volume::missing("volume_id"));
        }
        self.exclusively(target_path.clone(), move || match remove_mount(Path::new(&target_path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Status::internal(format!("cannot unmount {target_path}: {error}")))
            }
            _ => Ok(()),
        })
        .await?;
        Ok(Response::new(spec::NodeUnpublishVolumeResponse {}))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<spec::NodeGetCapabilitiesRequest>,
    ) -> Result<Response<spec::NodeGetCapabilitiesResponse>, Status> {
        Ok(Response::new(spec::NodeGetCapabilitiesResponse::default()))
    }

    async fn node_get_info(
        &self,
        _: Request<spec::NodeGetInfoRequest>,
    ) -> Result<Response<spec::NodeGetInfoResponse>, Status> {
        Ok(Response::new(spec::NodeGetInfoResponse { node_id: self.node_id.clone(), ..Default::default() }))
    }
}

/// The token of the volume's Secret if it has one, and otherwise that of the pod.
fn token(request: &spec::NodePublishVolumeRequest) -> Result<String, Status> {
    #[derive(Deserialize)]
    struct PodToken {
        token: String,
    }

    if !request.secrets.is_empty() {
        return volume::secret_token(&request.secrets).map(str::to_owned);
    }
    let tokens: Option<HashMap<String, PodToken>> =
        request.volume_context.get(POD_TOKENS).and_then(|text| serde_json::from_str(text).ok());
    // Of several tokens, one could be meant for another service.
    let only = tokens.filter(|tokens| tokens.len() == 1).and_then(|tokens| tokens.into_values().next());
    only.map(|pod| pod.token).ok_or_else(|| {
        Status::unauthenticated(
            "the volume has no token; set its nodePublishSecretRef, or the chart's oidc.issuer",
        )
    })
}

/// The kubelet repeats this call while the pod runs, which renews the token and replaces a dead mount.
fn publish(mounter: &Path, order: &Order) -> Result<(), Status> {
    let target = Path::new(&order.target);
    let local = |error: io::Error| Status::internal(format!("cannot mount {}: {error}", order.target));
    // Other options are left out, because they can be edited while a volume is in use.
    let is_read_only = order.flags.iter().any(|flag| flag == READ_ONLY_FLAG);
    let source = format!("hay:{}", hex::encode(Sha256::digest(format!("{is_read_only}{}", order.path))));
    if let Some(mounted) = mounted_source(target).map_err(local)? {
        if mounted != source {
            return Err(Status::already_exists(format!(
                "{} has another volume or access mode",
                order.target
            )));
        }
        if hand_over(mounter, order, None)? {
            return Ok(());
        }
        tracing::warn!(directory = order.target, "replacing a dead mount");
        unmount(target).map_err(local)?;
        // After a failure the dead mount stays, or a restarted container would write to the node's disk.
        return start(mounter, order, mount(&source, target, is_read_only).map_err(local)?);
    }
    fs::create_dir_all(target).map_err(local)?;
    start(mounter, order, mount(&source, target, is_read_only).map_err(local)?).inspect_err(|_| {
        // The next call replaces whatever remains.
        let _ = remove_mount(target);
    })
}

fn start(mounter: &Path, order: &Order, device: OwnedFd) -> Result<(), Status> {
    if hand_over(mounter, order, Some(device))? {
        return Ok(());
    }
    Err(Status::unavailable(format!("the mount of {} ended at once; see the mounter's log", order.path)))
}

/// Returns whether a process serves the target.
fn hand_over(mounter: &Path, order: &Order, device: Option<OwnedFd>) -> Result<bool, Status> {
    match handover::call(mounter, order, device) {
        Ok(Reply::Serving) => Ok(true),
        Ok(Reply::Dead) => Ok(false),
        Ok(Reply::Failed(failure)) => {
            let code = volume::status_code(failure.code.as_deref().and_then(ErrorCode::parse));
            Err(Status::new(code, format!("cannot mount {}: {}", order.path, failure.message)))
        }
        Err(error) => {
            Err(Status::unavailable(format!("this node's mounter does not answer: {error}; see its log")))
        }
    }
}

fn mount(source: &str, target: &Path, is_read_only: bool) -> io::Result<OwnedFd> {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    let device = device.map_err(|error| io::Error::other(format!("/dev/fuse: {error}")))?;
    let mut flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
    flags.set(MsFlags::MS_RDONLY, is_read_only);
    // Without `default_permissions`, the pod may run as any user. Only that pod sees the mount.
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", device.as_raw_fd());
    nix::mount::mount(Some(source), target, Some(FILE_SYSTEM_TYPE), flags, Some(options.as_str()))?;
    Ok(device.into())
}

/// The mount's process ends by itself when its last file is closed.
fn unmount(target: &Path) -> io::Result<()> {
    Ok(nix::mount::umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?)
}

fn remove_mount(target: &Path) -> io::Result<()> {
    if mounted_source(target)?.is_some() {
        unmount(target)?;
    }
    fs::remove_dir(target)
}

/// The source of the driver's mount at `target`, if there is one.
fn mounted_source(target: &Path) -> io::Result<Option<String>> {
    let (parent, name) = target.parent().zip(target.file_name()).ok_or(ErrorKind::InvalidInput)?;
    let mut escaped = parent.canonicalize()?.join(name).to_string_lossy().into_owned();
    for special in ['\\', ' ', '\t', '\n'] {
        escaped = escaped.replace(special, &format!("\\{:03o}", u32::from(special)));
    }
    let (table, fields) = (fs::read("/proc/self/mounts")?, format!(" {escaped} {FILE_SYSTEM_TYPE} "));
    Ok(String::from_utf8_lossy(&table)
        .lines()
        .find_map(|line| Some(line.split_once(fields.as_str())?.0.to_owned())))
}
