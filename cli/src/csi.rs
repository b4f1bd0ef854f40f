//! `hay csi`: the three processes of the CSI driver.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use hay_command::{CommandError, Exit};
use hay_common::telemetry::{self, LogFormat};
use hay_common::units::parse_size;
use hay_csi::{Controller, Mounter, NodePlugin};
use tokio::net::UnixListener;

use crate::mount::stop_signal;
use crate::support::environment::{Global, random};

#[derive(Debug, Subcommand)]
pub enum CsiCommand {
    /// Create and remove the directories of persistent volume claims
    #[command(after_help = "Examples:
  hay csi controller --socket /csi/csi.sock --server http://gateway:8080")]
    Controller(Endpoint),
    /// Mount and unmount volumes for the kubelet; needs root
    #[command(after_help = "Examples:
  hay csi node --socket csi.sock --node-id node-1 --mounter mounter.sock")]
    Node {
        #[command(flatten)]
        endpoint: Endpoint,
        /// The name of this Kubernetes node
        #[arg(long, value_name = "NAME")]
        node_id: String,
        /// The socket of `hay csi mounter`
        #[arg(long, value_name = "SOCKET")]
        mounter: PathBuf,
    },
    /// Serve a node's mounts, without privileges; they end with this process
    #[command(after_help = "Examples:
  hay csi mounter --socket m.sock --cache-dir /cache --server http://hay:8080

The mounts' tokens are kept in TMPDIR.")]
    Mounter {
        /// The Unix socket to create for `hay csi node`
        #[arg(long)]
        socket: PathBuf,
        /// The directory for cached and uncommitted data
        #[arg(long, value_name = "DIR")]
        cache_dir: PathBuf,
        /// The most cached data to keep for a tenant
        #[arg(long, default_value = "10GiB", value_parser = parse_size, value_name = "SIZE")]
        cache_size: u64,
    },
}

#[derive(Debug, Args)]
pub struct Endpoint {
    /// The Unix socket to create for Kubernetes
    #[arg(long)]
    socket: PathBuf,
    /// The name of the CSIDriver object
    #[arg(long, default_value = "csi.haystore", value_name = "NAME")]
    driver_name: String,
}

pub async fn run(command: CsiCommand, global: Global) -> Result<Exit, CommandError> {
    if global.token.is_some() || global.credentials.is_some() || global.profile.is_some() {
        return Err(CommandError::usage(
            "the driver gets each volume's token from Kubernetes; pass no token, credentials file or profile",
        ));
    }
    let server =
        global.server.as_deref().ok_or_else(|| CommandError::usage("pass the gateway's URL in --server"));
    telemetry::start(if global.json { LogFormat::Json } else { LogFormat::Text }, || None);
    let stop = stop_signal()?;
    let (endpoint, routes) = match command {
        CsiCommand::Controller(endpoint) => {
            server?;
            (endpoint, Controller { sources: global.sources(), random: random()? }.into_routes())
        }
        CsiCommand::Node { endpoint, node_id, mounter } => {
            (endpoint, NodePlugin::new(node_id, mounter).into_routes())
        }
        CsiCommand::Mounter { socket, cache_dir, cache_size } => {
            let mut flags: Vec<OsString> = vec![
                format!("--server={}", server?).into(),
                format!("--cache-size={cache_size}B").into(),
                "--cache-dir".into(),
                cache_dir.into(),
            ];
            if let Some(file) = &global.ca_file {
                flags.extend([OsString::from("--ca-file"), file.into()]);
            }
            Mounter::new(std::env::current_exe()?, flags).serve(listen(&socket)?, stop).await;
            return Ok(Exit::Ok);
        }
    };
    Box::pin(hay_csi::serve(listen(&endpoint.socket)?, endpoint.driver_name, routes, stop)).await?;
    Ok(Exit::Ok)
}

fn listen(socket: &Path) -> Result<UnixListener, CommandError> {
    hay_csi::listen(socket).map_err(|error| {
        CommandError::local(format!("cannot listen on {}: {error}; pass another --socket", socket.display()))
    })
}
