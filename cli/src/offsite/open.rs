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
use super::rebuild::temporary;
use super::restore::restore_to;
use crate::environment::{block_on, random, server_exit};
use crate::flags::RestoreArgs;
use crate::offline::{local_error, restore_backup};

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
    block_on(async {
        let (point, _) =
            Box::pin(restore_to(dir, &args.point, PathIndexMode::default(), true, false, out)).await?;
        out.note(format_args!(
            "serving the store as of {}; for an administrator's access, add --credentials {}",
            rfc3339(point.time_ms),
            dir.join("credentials.toml").display()
        ));
        Ok(Exit::Ok)
    })?;
    let (http, master_key) = (args.http, args.master_key);
    server_exit(standalone::run(standalone::Args {
        dir: dir.to_owned(),
        http,
        master_key,
        is_past_state: true,
        free_space_reserve: Some(0),
        ..defaults(&[])?
    }))
}

fn open_backup(args: OpenArgs, backup: &Path, dir: &Path, out: Output) -> Result<Exit, CommandError> {
    let mut gateway: roles::GatewayArgs = defaults(&["--cluster-key", "-"])?;
    gateway.process.cluster_key = args.point.source.key_path()?.to_owned();
    (gateway.process.tls, gateway.process.insecure_no_tls) = (args.tls, args.insecure_no_tls);
    let request = RestoreArgs {
        from: backup.to_owned(),
        dir: dir.to_owned(),
        path_index_mode: FileEngineFlag::Rocksdb,
        path_index_layout: LayoutFlag::Shared,
        allow_expired: true,
    };
    let (manifest, ..) = restore_backup(&request, out, &random()?, &SystemClock::shared())?;
    out.note(format_args!("serving the store as of {}; use a token that was valid then", manifest.taken));
    let OpenArgs { http, masters, master_key, .. } = args;
    server_exit(roles::run_gateway(roles::GatewayArgs {
        restored_dir: Some(dir.to_owned()),
        http,
        masters,
        master_key,
        ..gateway
    }))
}
