//! `hay offsite open`, which serves a past state from a temporary directory.

use std::path::Path;

use clap::{Args, Command};
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::date::rfc3339;
use hay_filer::PathIndexMode;
use hay_server::flags::{FileEngineFlag, LayoutFlag};
use hay_server::{roles, standalone};

use super::flags::OpenArgs;
use super::rebuild::{now_ms, temporary};
use super::restore::Restore;
use crate::flags::RestoreArgs;
use crate::offline::{local_error, restore_backup};
use crate::support::environment::{block_on, random, server_exit};

/// A server's default flags. The environment is ignored, because it may name the live store's disks and buckets.
fn defaults<A: Args>(arguments: &[&str]) -> Result<A, CommandError> {
    let command = A::augment_args(Command::new("hay"))
        .no_binary_name(true)
        .mut_args(|flag| flag.env(None).required(false));
    command
        .try_get_matches_from(arguments)
        .and_then(|matches| A::from_arg_matches(&matches))
        .map_err(local_error)
}

pub(super) fn open(args: OpenArgs, out: Output) -> Result<Exit, CommandError> {
    if !args.http.ip().is_loopback() {
        return Err(CommandError::usage(
            "--http must be a loopback address, because keys that were revoked since work again; use an SSH tunnel",
        ));
    }
    args.master_key.keys().map_err(local_error)?;
    let (temp, _lock) = temporary(&args.temp_dir)?;
    let dir = temp.path();
    if let Some(backup) = args.backup.clone() {
        return open_backup(args, &backup, dir, out);
    }
    let mode = PathIndexMode::default();
    let restore = Restore { dir, selection: &args.point, mode, allow_missing: true, take_over: false, out };
    let mut hold = None;
    block_on(async {
        let restored = restore.run().await?;
        out.note(format_args!(
            "serving the store as of {}; for an administrator's access, add --credentials {}",
            rfc3339(restored.point.time_ms),
            dir.join("credentials.toml").display()
        ));
        hold = Some(restored.hold.incarnation);
        Ok(Exit::Ok)
    })?;
    let mut server: standalone::Args = defaults(&["--buckets-read-only"])?;
    server.data.dir = dir.to_owned();
    server.gateway.http = args.http;
    server.gateway.master_key = args.master_key;
    server.storage.free_space_reserve = Some(0);
    server.is_past_state = true;
    let served = standalone::run(server);
    // The earlier client's connections have ended with its runtime.
    let repository = args.point.source.connect()?;
    block_on(async {
        if let Some(holder) = hold {
            // Otherwise the hold expires.
            drop(repository.release_hold(holder, now_ms()).await);
        }
        Ok(Exit::Ok)
    })?;
    server_exit(served)
}

fn open_backup(args: OpenArgs, backup: &Path, dir: &Path, out: Output) -> Result<Exit, CommandError> {
    let mut server: roles::GatewayArgs = defaults(&["--cluster-key", "-"])?;
    server.key.cluster_key = args.point.source.key_path()?.to_owned();
    server.process.tls = args.tls;
    server.process.insecure_no_tls = args.insecure_no_tls;
    let request = RestoreArgs {
        from: backup.to_owned(),
        dir: dir.to_owned(),
        path_index_mode: FileEngineFlag::Rocksdb,
        path_index_layout: LayoutFlag::Shared,
        allow_expired: true,
    };
    let (manifest, ..) = restore_backup(&request, out, &random()?, &SystemClock::shared())?;
    out.note(format_args!("serving the store as of {}; use a token that was valid then", manifest.taken));
    server.restored_dir = Some(dir.to_owned());
    server.masters = args.masters;
    server.gateway.http = args.http;
    server.gateway.master_key = args.master_key;
    server_exit(roles::run_gateway(server))
}
