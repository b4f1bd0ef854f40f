//! The CSI driver. A *volume* is here a stored directory, and its ID is its path.
//!
//! The *controller* creates and removes volumes. The *node plugin* is privileged: it mounts `/dev/fuse` and passes
//! the descriptor to the node's *mounter*, which runs `hay mount` on it.
//!
//! A FUSE mount dies with its process, and a new process cannot take over the connection, because the `fuser` crate
//! expects the kernel's initial handshake. The mounter is therefore a `DaemonSet` with the update strategy
//! `OnDelete`, which an upgrade does not restart. A pod for each mount would isolate memory and tokens better, and
//! upgrade sooner. But every node would need the right to create pods, leftover pods would need collecting, and a
//! node's drain could evict a mount before its workload.
//!
//! Pods do not share a mount, because a service-account token belongs to one pod. They share their tenant's cache.
//! The mounter keeps each token in a memory-backed file. Its only access to the node is two directories, which an
//! init container with `CAP_CHOWN` gives to its user.
//!
//! The node plugin calls neither Kubernetes nor the store. It is in the host's PID namespace, so that FUSE
//! identifies the threads of all pods. The controller marks its directories with the metadata `csi-volume`.
//! Kubernetes' sidecars register with the kubelet and watch claims, so the driver needs no Kubernetes client.

mod claim;
mod controller;
mod handover;
mod identity;
mod limits;
mod mounter;
mod node;
mod probe;
mod volume;

/// Requests hold tokens, so they must never be logged.
#[allow(dead_code, clippy::all, reason = "generated code")]
mod spec {
    tonic::include_proto!("csi.v1");
}

use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::{fs, io};

use rustix::fs::Mode;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::transport::Server;

pub use controller::Controller;
pub use mounter::Mounter;
pub use node::NodePlugin;

use crate::identity::Identity;
use crate::spec::identity_server::IdentityServer;

/// Creates a socket, in place of one that a dead process left. The socket and all later files of this process are
/// accessible only to its user.
pub fn listen(socket: &Path) -> io::Result<UnixListener> {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let is_socket = fs::symlink_metadata(socket).is_ok_and(|found| found.file_type().is_socket());
    if is_socket
        && UnixStream::connect(socket).is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(socket)?;
    }
    UnixListener::bind(socket)
}

/// Serves `routes` and the identity service. Calls in flight are abandoned at `stop`, and Kubernetes repeats them.
pub async fn serve(
    listener: UnixListener,
    driver_name: String,
    routes: Routes,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    let router =
        Server::builder().add_routes(routes).add_service(IdentityServer::new(Identity { driver_name }));
    tokio::select! {
        ended = router.serve_with_incoming(UnixListenerStream::new(listener)) => ended.map_err(io::Error::other),
        () = stop => Ok(()),
    }
}
