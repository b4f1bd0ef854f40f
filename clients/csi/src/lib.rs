//! The CSI driver. A *volume* is here a stored directory, and its ID is its path.
//!
//! The *controller* creates and removes volumes. The *node plugin* is privileged: it mounts `/dev/fuse` and passes
//! the descriptor to the node's *mounter*, which runs `hay mount` on it. docs/design/mount.md gives the reasons.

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
