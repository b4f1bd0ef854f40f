//! Mounts and unmounts volumes. The kernel's mount table is the only state, so the plugin can restart at any time.
//! It looks inside a mount only through a [`Probe`], because that blocks while the server is unreachable.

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
use crate::limits::{LIVENESS_TIMEOUT, STATS_TIMEOUT};
use crate::probe::Probe;
use crate::spec;
use crate::spec::node_server::NodeServer;
use crate::spec::node_service_capability::{self, Rpc, rpc};
use crate::spec::volume_usage::Unit;
use crate::volume::{self, READ_ONLY_FLAG};

const FILE_SYSTEM_TYPE: &str = "fuse.hay";
/// The kubelet's tokens for the pod, as JSON by audience.
const POD_TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

pub struct NodePlugin {
    node_id: String,
    mounter_socket: PathBuf,
    busy_targets: Arc<Mutex<HashSet<String>>>,
    stats: Probe,
    /// Separate from `stats`, so that a republish does not make a concurrent request for them fail.
    liveness: Probe,
}

impl NodePlugin {
    pub fn new(node_id: String, mounter_socket: PathBuf) -> Self {
        Self {
            node_id,
            mounter_socket,
            busy_targets: Arc::default(),
            stats: Probe::default(),
            liveness: Probe::default(),
        }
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
        let mut kernel_flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
        kernel_flags.set(MsFlags::MS_RDONLY, flags.iter().any(|flag| flag == READ_ONLY_FLAG));
        kernel_flags.set(MsFlags::MS_NOEXEC, volume::is_noexec(capability));
        let path = volume::directory(&request.volume_id)?.absolute();
        let order = Order { path, flags, token: token(&request)?, target: request.target_path };
        let mounter = self.mounter_socket.clone();
        let liveness = self.liveness.clone();
        self.exclusively(order.target.clone(), move || publish(&mounter, &order, kernel_flags, &liveness))
            .await?;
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

    async fn node_get_volume_stats(
        &self,
        request: Request<spec::NodeGetVolumeStatsRequest>,
    ) -> Result<Response<spec::NodeGetVolumeStatsResponse>, Status> {
        let spec::NodeGetVolumeStatsRequest { volume_id, volume_path, .. } = request.into_inner();
        if volume_path.is_empty() {
            return Err(volume::missing("volume_path"));
        }
        let path = volume::directory(&volume_id)?.absolute();
        let probe = self.stats.clone();
        let task = tokio::task::spawn_blocking(move || measure(&path, &volume_path, &probe));
        let usage = task.await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(spec::NodeGetVolumeStatsResponse { usage }))
    }

    async fn node_get_capabilities(
        &self,
        _: Request<spec::NodeGetCapabilitiesRequest>,
    ) -> Result<Response<spec::NodeGetCapabilitiesResponse>, Status> {
        let stats = node_service_capability::Type::Rpc(Rpc { r#type: rpc::Type::GetVolumeStats.into() });
        let capabilities = vec![spec::NodeServiceCapability { r#type: Some(stats) }];
        Ok(Response::new(spec::NodeGetCapabilitiesResponse { capabilities }))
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

/// The usage of the volume `path`, as `df` shows it at `target`.
fn measure(path: &str, target: &str, probe: &Probe) -> Result<Vec<spec::VolumeUsage>, Status> {
    let unavailable = |error: io::Error| {
        Status::unavailable(format!("cannot measure {target}: {error}; see the mounter's log"))
    };
    let layers = match mounted_layers(Path::new(target)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => Vec::new(),
        layers => layers.map_err(unavailable)?,
    };
    let sources = [source_name(path, false), source_name(path, true)];
    if !layers.iter().any(|layer| sources.contains(&layer.source)) {
        return Err(Status::not_found(format!("{path} is not mounted on {target}")));
    }
    let stats = probe.statvfs(target, STATS_TIMEOUT).map_err(unavailable)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Ok(vec![
        volume_usage(Unit::Bytes, bytes(stats.f_blocks), bytes(stats.f_bfree)),
        volume_usage(Unit::Inodes, stats.f_files, stats.f_ffree),
    ])
}

fn volume_usage(unit: Unit, total: u64, free: u64) -> spec::VolumeUsage {
    let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    spec::VolumeUsage {
        available: signed(free),
        total: signed(total),
        used: signed(total.saturating_sub(free)),
        unit: unit.into(),
    }
}

/// A volume's name in the mount table. Other options are left out, because they can be edited while it is in use.
fn source_name(path: &str, is_read_only: bool) -> String {
    format!("hay:{}", hex::encode(Sha256::digest(format!("{is_read_only}{path}"))))
}

/// The kubelet repeats this call while the pod runs, which renews the token and replaces a dead mount.
fn publish(mounter: &Path, order: &Order, flags: MsFlags, liveness: &Probe) -> Result<(), Status> {
    let target = Path::new(&order.target);
    let local = |error: io::Error| Status::internal(format!("cannot mount {}: {error}", order.target));
    let source = source_name(&order.path, flags.contains(MsFlags::MS_RDONLY));
    let layers = mounted_layers(target).map_err(local)?;
    if let Some(mounted) = layers.last() {
        if mounted.source != source {
            return Err(Status::already_exists(format!(
                "{} has another volume or access mode",
                order.target
            )));
        }
        if hand_over(mounter, order, None)? && !is_disconnected(&order.target, liveness) {
            return Ok(());
        }
        tracing::warn!(directory = order.target, "replacing a dead mount");
        // The lowest dead mount stays until the unpublish, also after a failure. Without it, a container that
        // starts now would write to the node's disk.
        while is_stacked(target).map_err(local)? {
            unmount(target).map_err(local)?;
        }
        return start(mounter, order, mount(&source, target, flags).map_err(local)?);
    }
    fs::create_dir_all(target).map_err(local)?;
    start(mounter, order, mount(&source, target, flags).map_err(local)?).inspect_err(|_| {
        // The next call replaces whatever remains.
        let _ = remove_mount(target);
    })
}

/// The mounter only knows whether a process runs, and one with deferred commits outlives its mount.
fn is_disconnected(target: &str, probe: &Probe) -> bool {
    probe.statvfs(target, LIVENESS_TIMEOUT).is_err_and(|error| error.kind() == ErrorKind::NotConnected)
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

fn mount(source: &str, target: &Path, flags: MsFlags) -> io::Result<OwnedFd> {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    let device = device.map_err(|error| io::Error::other(format!("/dev/fuse: {error}")))?;
    // Without `default_permissions`, the pod may run as any user. Only that pod sees the mount.
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", device.as_raw_fd());
    nix::mount::mount(Some(source), target, Some(FILE_SYSTEM_TYPE), flags, Some(options.as_str()))?;
    Ok(device.into())
}

/// Removes the top mount. Its process ends by itself, after its last open file and its deferred commits.
fn unmount(target: &Path) -> io::Result<()> {
    Ok(nix::mount::umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?)
}

fn remove_mount(target: &Path) -> io::Result<()> {
    while !mounted_layers(target)?.is_empty() {
        unmount(target)?;
    }
    fs::remove_dir(target)
}

/// Compares devices, because mount propagation can list one mount several times.
fn is_stacked(target: &Path) -> io::Result<bool> {
    let devices: HashSet<String> = mounted_layers(target)?.into_iter().map(|layer| layer.device).collect();
    Ok(devices.len() > 1)
}

/// One of the driver's mounts at a target.
struct Layer {
    device: String,
    source: String,
}

fn mounted_layers(target: &Path) -> io::Result<Vec<Layer>> {
    let (parent, name) = target.parent().zip(target.file_name()).ok_or(ErrorKind::InvalidInput)?;
    let mut escaped = parent.canonicalize()?.join(name).to_string_lossy().into_owned();
    for special in ['\\', ' ', '\t', '\n'] {
        escaped = escaped.replace(special, &format!("\\{:03o}", u32::from(special)));
    }
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(String::from_utf8_lossy(&table).lines().filter_map(|line| parse_layer(line, &escaped)).collect())
}

/// A line is `ID PARENT DEVICE ROOT TARGET OPTIONS… - TYPE SOURCE OPTIONS`.
fn parse_layer(line: &str, escaped_target: &str) -> Option<Layer> {
    let fields: Vec<&str> = line.split(' ').collect();
    match fields.as_slice() {
        [_, _, device, _, target, .., FILE_SYSTEM_TYPE, source, _] if *target == escaped_target => {
            Some(Layer { device: (*device).to_owned(), source: (*source).to_owned() })
        }
        _ => None,
    }
}
