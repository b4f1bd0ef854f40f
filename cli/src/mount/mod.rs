//! `hay mount`: serves a stored directory as a local file system.

mod daemon;
mod flags;
mod pending;
mod prefetch;

use std::fs::{self, DirBuilder};
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{self, Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use hay_command::{CommandError, Context, Exit, Output};
use hay_common::telemetry::{self, LogFormat};
use hay_http_client::Client;
use hay_http_client::config::Token;
use hay_http_client::remote::RemotePath;
use hay_mount::data::{Data, DataConfig, DataError};
use hay_mount::{FileSystem, Mount, MountPoint, Options};
use rustix::process::{getgid, getuid};
use tokio::signal::unix::{SignalKind, signal};

pub use self::flags::MountArgs;
use self::flags::MountCommand;
use crate::support::environment::Global;

const TOKEN_READ_INTERVAL: Duration = Duration::from_secs(1);
/// Each file that is being written has a spill file.
const OPEN_FILES_WANTED: u64 = 1 << 20;

pub async fn run(mut args: MountArgs, mut global: Global) -> Result<Exit, CommandError> {
    if let Some(MountCommand::Pending { retry: false }) = args.command {
        return pending::list(Output::new(global.json), &spill_directory(&cache_directory(&args)?)?)
            .map(|_| Exit::Ok);
    }
    if let Some(file) = &args.token_file {
        let unreadable = |error| CommandError::usage(format!("cannot read {}: {error}", file.display()));
        global.token = Some(fs::read_to_string(file).map_err(unreadable)?);
    }
    let context = global.context()?;
    if let Some(file) = &args.token_file {
        tokio::spawn(renew_token(context.client.clone(), path::absolute(file)?));
    }
    let config = DataConfig {
        cache_directory: cache_directory(&args)?,
        cache_bytes: args.cache_size,
        open_ttl: args.open_ttl,
    };
    match args.command.take() {
        Some(MountCommand::Prefetch(prefetch)) => {
            return Box::pin(prefetch::run(&context, prefetch, config)).await;
        }
        Some(MountCommand::Pending { .. }) => {
            return Box::pin(pending::retry(context, config, args.io_timeout)).await;
        }
        None => {}
    }
    let result = Box::pin(mount(args, context, config)).await;
    if let Err(error) = &result
        && daemon::is_child()
    {
        daemon::report_failure(error);
    }
    result
}

async fn mount(args: MountArgs, context: Context, config: DataConfig) -> Result<Exit, CommandError> {
    let (Some(path), Some(dir)) = (&args.path, &args.dir) else {
        return Err(CommandError::usage("name a stored directory and a local one"));
    };
    let root = RemotePath::parse_argument(path)?.as_directory();
    let point = mount_point(&args, dir, &config.cache_directory)?;
    let log = args.log_file.clone().unwrap_or_else(|| config.cache_directory.join("mount.log"));
    let options = options(&args, root.clone(), &config.cache_directory)?;
    let Context { client, out, clock } = context;
    if args.daemon && !daemon::is_child() {
        // This gives a wrong path or token its usual exit code.
        client.node(&root).await?;
        announce(out, &root, dir, tokio::task::block_in_place(|| daemon::start(&log))?)?;
        return Ok(Exit::Ok);
    }

    telemetry::start(if out.json() { LogFormat::Json } else { LogFormat::Text }, || None);
    hay_server::open_files::raise(OPEN_FILES_WANTED);
    let data = open_cache(&client, config).await?;
    let file_system = FileSystem::new(client, data, clock, options).await?;
    let stop = stop_signal()?;
    let mount = Mount::new(file_system, point).await.map_err(|error| {
        let advice = "a user other than root needs the package fuse3 and access to /dev/fuse";
        CommandError::local(format!("cannot mount {}: {error}; {advice}", dir.display()))
    })?;
    // The mount is served even if nobody reads the message.
    let _ = if args.daemon { daemon::report_ready() } else { announce(out, &root, dir, std::process::id()) };
    mount.serve(stop).await?;
    Ok(Exit::Ok)
}

async fn open_cache(client: &Client, config: DataConfig) -> Result<Data, CommandError> {
    Data::new(client.clone(), config).await.map_err(|error| match error {
        DataError::Api(error) => error.into(),
        error => CommandError::local(error.to_string()),
    })
}

fn cache_directory(args: &MountArgs) -> Result<PathBuf, CommandError> {
    let base = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|base| base.is_absolute());
    let base = base.or_else(|| Some(env::home_dir()?.join(".cache")));
    let directory = args.cache_dir.clone().or(base.map(|base| base.join("hay")));
    let directory =
        directory.ok_or_else(|| CommandError::usage("there is no home directory; pass --cache-dir"))?;
    create_private(&directory)
}

fn spill_directory(cache: &Path) -> Result<PathBuf, CommandError> {
    create_private(&cache.join("spill"))
}

fn create_private(directory: &Path) -> Result<PathBuf, CommandError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.and_then(|()| directory.canonicalize()).map_err(|error| {
        CommandError::local(format!(
            "cannot create {}: {error}; pass another --cache-dir",
            directory.display()
        ))
    })
}

fn options(args: &MountArgs, root: RemotePath, cache: &Path) -> Result<Options, CommandError> {
    if args.io_timeout.is_zero() {
        return Err(CommandError::usage("--io-timeout must be more than 0"));
    }
    Ok(Options {
        root,
        is_read_only: args.read_only,
        uid: args.uid.unwrap_or(getuid().as_raw()),
        gid: args.gid.unwrap_or(getgid().as_raw()),
        spill_directory: spill_directory(cache)?,
        io_timeout: args.io_timeout,
        open_ttl: args.open_ttl,
        deletes_through_links: !args.no_delete_through_links,
    })
}

fn mount_point(args: &MountArgs, dir: &Path, cache: &Path) -> Result<MountPoint, CommandError> {
    if dir == Path::new("-") {
        if args.daemon {
            return Err(CommandError::usage("--daemon needs a directory, not a descriptor"));
        }
        return Ok(MountPoint::Descriptor(io::stdin().as_fd().try_clone_to_owned()?));
    }
    let path = fs::read_dir(dir).and_then(|_| dir.canonicalize()).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::NotConnected => "remove the dead mount with `fusermount3 -uz`",
            _ => "name an existing directory",
        };
        CommandError::local(format!("cannot mount {}: {error}; {advice}", dir.display()))
    })?;
    if is_fuse_mount_point(&path) {
        return Err(CommandError::usage(format!(
            "{} is already mounted; unmount it with `fusermount3 -u`, or name another directory",
            dir.display()
        )));
    }
    // The mount would wait for itself.
    let token_file = args.token_file.as_ref().and_then(|file| file.canonicalize().ok());
    if let Some(inside) = token_file.as_deref().into_iter().chain([cache]).find(|own| own.starts_with(&path))
    {
        return Err(CommandError::usage(format!("{} must be outside {}", inside.display(), dir.display())));
    }
    Ok(MountPoint::Directory { path, allows_other_users: args.allow_other })
}

fn is_fuse_mount_point(path: &Path) -> bool {
    const FUSE_MAGIC: rustix::fs::FsWord = 0x6573_5546;
    let device = |path: &Path| rustix::fs::stat(path).ok().map(|status| status.st_dev);
    device(path) != path.parent().and_then(device)
        && rustix::fs::statfs(path).is_ok_and(|disk| disk.f_type == FUSE_MAGIC)
}

fn announce(out: Output, root: &RemotePath, dir: &Path, pid: u32) -> io::Result<()> {
    if out.json() {
        return out.value(
            &serde_json::json!({ "path": root.absolute(), "directory": dir.to_string_lossy(), "pid": pid }),
        );
    }
    out.line(format_args!("mounted {} on {} (process {pid})", root.display(), dir.display()))
}

/// Listens at once, so that a signal during the start also ends in an unmount.
pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// Keeps the previous token while the file is missing or empty, as it may be during a renewal.
async fn renew_token(client: Client, file: PathBuf) {
    loop {
        tokio::time::sleep(TOKEN_READ_INTERVAL).await;
        if let Ok(text) = tokio::fs::read_to_string(&file).await
            && !text.trim().is_empty()
        {
            client.set_token(Token::new(&text));
        }
    }
}
