//! Dispatches the parsed command line to a command, and converts its result to an exit code.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches};
#[cfg(feature = "servers")]
use hay_bench::flags::{BenchArgs, BenchPart};
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::units::resolve_expiry;
use hay_http_client::config;
#[cfg(feature = "servers")]
use hay_server::{build_profile, roles, standalone};

use crate::admin::keys::{KeyCommand, NewKeyFlags};
use crate::admin::permissions::PermissionCommand;
use crate::admin::shares::{ShareArgs, ShareCommand};
use crate::flags::UploadCommand;
#[cfg(feature = "servers")]
use crate::support::environment::{Global, server_exit};
use crate::support::environment::{block_on, connect, random};
use crate::support::stores;
use crate::syntax::fallback::parse_arguments;
use crate::syntax::{Cli, Command, with_tidy_help, with_tidy_help_for};
use crate::{admin, files, migrate, profiles, undo};
#[cfg(feature = "servers")]
use crate::{csi, mount, offline, offsite};

/// Runs the command given in the process's arguments.
pub fn main() -> ExitCode {
    let (cli, matches) = match parse(std::env::args_os().collect()) {
        Ok(parsed) => parsed,
        Err(error) => {
            Output::new(false).note(format_args!("hay: {}", error.message));
            return ExitCode::from(Exit::Usage as u8);
        }
    };
    let out = cli.global.output();
    let exit = match run(cli, &matches, out) {
        Ok(exit) => exit,
        Err(error) => {
            report(out, &error);
            error.exit
        }
    };
    ExitCode::from(exit as u8)
}

/// Parses the arguments. For help and usage errors, clap prints the message and exits with 0 or 2.
fn parse(arguments: Vec<OsString>) -> Result<(Cli, ArgMatches), CommandError> {
    let command = Cli::command();
    #[cfg(feature = "servers")]
    let command =
        roles::with_settings(command, &arguments).map_err(|error| CommandError::usage(error.to_string()))?;
    let command = with_tidy_help_for(command, &arguments);
    let matches = parse_arguments(command, &arguments).unwrap_or_else(|error| error.exit());
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    // An explicit `--credentials` overrides `HAY_TOKEN`, which may belong to another tenant.
    let is_on_command_line = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
    if is_on_command_line("credentials") && !is_on_command_line("token") {
        cli.global.token = None;
    }
    // A token in the environment may belong to another server than the one to sign in to.
    if let Command::Login(args) = &cli.command
        && let Some(url) = &args.url
    {
        let is_other = cli.global.server.as_ref().is_some_and(|server| !config::overlap(url, server));
        cli.global.token.take_if(|_| is_other && !is_on_command_line("token"));
        cli.global.credentials.take_if(|_| !is_on_command_line("credentials"));
    }
    // An empty `HAY_PROFILE` counts as unset. An empty `--profile` is refused later as an invalid name.
    cli.global.profile.take_if(|name| name.is_empty() && !is_on_command_line("profile"));
    // An explicit `--profile` overrides the environment, except when it names the profile to save.
    if is_on_command_line("profile") && !matches!(cli.command, Command::Login(_)) {
        cli.global.server.take_if(|_| !is_on_command_line("server"));
        cli.global.token.take_if(|_| !is_on_command_line("token"));
        cli.global.credentials.take_if(|_| !is_on_command_line("credentials"));
    }
    Ok((cli, matches))
}

fn report(out: Output, error: &CommandError) {
    if error.message.is_empty() {
        return;
    }
    out.note(format_args!("hay: {}", error.message));
    if out.json() {
        let document = serde_json::json!({ "error": { "code": error.code, "message": error.message } });
        // If this write fails, the exit code still reports the error.
        let _ = out.value(&document);
    }
}

/// Converts a duration in `--expires` into a timestamp, which every version of the server accepts.
fn resolve_expires_flag(command: &mut Command) -> Result<(), CommandError> {
    if let Command::Key(
        KeyCommand::Create { key: NewKeyFlags { expires: Some(text), .. }, .. }
        | KeyCommand::Import { key: NewKeyFlags { expires: Some(text), .. }, .. },
    )
    | Command::Permission(PermissionCommand::Grant { expires: Some(text), .. })
    | Command::Share(ShareCommand::Create(ShareArgs { expires: Some(text), .. })) = command
    {
        *text = resolve_expiry(text, SystemClock::shared().wall_ms())
            .map_err(|error| CommandError::usage(format!("--expires: {error}")))?;
    }
    Ok(())
}

/// Selects the store that the command's paths name.
fn resolve_store(cli: &mut Cli, matches: &ArgMatches) -> Result<(), CommandError> {
    cli.global = stores::select(matches, &cli.global)?;
    // clap cannot parse the last value of a list differently from the others.
    if let Command::Put(args) = &mut cli.command
        && let Some(target) = args.paths.last_mut()
        && let Some(text) = target.to_str()
    {
        *target = stores::without_profile(text).into();
    }
    Ok(())
}

fn run(mut cli: Cli, matches: &ArgMatches, out: Output) -> Result<Exit, CommandError> {
    resolve_store(&mut cli, matches)?;
    resolve_expires_flag(&mut cli.command)?;
    let global = cli.global;
    match cli.command {
        #[cfg(feature = "servers")]
        Command::Server(args) => server_exit(standalone::run(args)),
        #[cfg(feature = "servers")]
        Command::Master(args) => server_exit(roles::run_master(args)),
        #[cfg(feature = "servers")]
        Command::VolumeServer(args) => server_exit(roles::run_volume_server(args)),
        #[cfg(feature = "servers")]
        Command::Filer(command) => admin::filer::run(command, &global),
        #[cfg(feature = "servers")]
        Command::Gateway(args) => server_exit(roles::run_gateway(args)),
        #[cfg(feature = "servers")]
        Command::Csi(command) => block_on(csi::run(command, global)),
        Command::Login(args) => {
            block_on(profiles::login(args, global.sources(), |target| connect(target, out)))
        }
        Command::Logout(args) => block_on(profiles::logout(&args, &global.sources(), out)),
        Command::Profile(command) => block_on(profiles::profile(command, &global.sources(), out)),
        Command::Completions(args) => completions(args.shell),
        Command::ManPages { dir } => man_pages(&dir),
        #[cfg(feature = "servers")]
        Command::ReferencePages { dir } => crate::syntax::reference::write_pages(&dir),
        #[cfg(feature = "servers")]
        Command::Openapi => {
            std::io::Write::write_all(&mut std::io::stdout().lock(), hay_gateway::openapi().as_bytes())?;
            Ok(Exit::Ok)
        }
        #[cfg(feature = "servers")]
        Command::Inspect(args) => offline::inspect(&args, out),
        #[cfg(feature = "servers")]
        Command::Fsck(args) if args.cluster => block_on(admin::fsck::fsck_cluster(args, global.context()?)),
        #[cfg(feature = "servers")]
        Command::Fsck(args) => block_on(offline::fsck(args, out, random()?, SystemClock::shared())),
        #[cfg(feature = "servers")]
        Command::BenchBaseline(args) => hay_bench::run_baseline(args, SystemClock::shared()),
        Command::Wait(args) => {
            let sources = profiles::sources_for_wait(global.sources(), out);
            block_on(admin::wait::wait(args, sources, random()?, out, SystemClock::shared()))
        }
        #[cfg(feature = "servers")]
        Command::Bench(args) => bench(args, &global),
        Command::Put(args) => block_on(files::put(args, global.context()?)),
        Command::Upload(command) => upload(command, global.context()?),
        Command::Failover(command) => block_on(files::failover(command, &global)),
        Command::Sync(args) => block_on(files::sync(args, &global)),
        #[cfg(feature = "servers")]
        Command::Mount(args) => block_on(mount::run(args, global)),
        Command::Get(args) => block_on(files::get(args, global.context()?)),
        Command::Archive(args) => block_on(files::archive(args, global.context()?)),
        Command::Cat(args) => block_on(files::cat(args, global.context()?)),
        Command::Ls(args) => {
            block_on(admin::shared_with_me::suggest_shared(global.context()?, async |context| {
                files::list(args, context).await
            }))
        }
        Command::Tree(args) => block_on(files::tree(args, global.context()?)),
        Command::Find(args) => block_on(files::find(args, global.context()?)),
        Command::Lost(args) => block_on(files::lost::lost(args, global.context()?)),
        Command::Du(args) => block_on(files::disk_usage(args, global.context()?)),
        Command::Stat(args) => block_on(files::stat(args, global.context()?)),
        Command::Rm(args) => block_on(files::remove(args, global.context()?)),
        Command::Trash(command) => block_on(undo::trash::run(command, global.context()?)),
        Command::Versions(command) => block_on(undo::versions::run(command, global.context()?)),
        Command::Snapshot(command) => block_on(undo::snapshots::run(command, global.context()?)),
        Command::Mv(args) => block_on(files::rename(args, global.context()?)),
        Command::Cp(args) => block_on(files::copy(args, global.context()?)),
        Command::Concat(args) => block_on(files::concat(args, global.context()?)),
        Command::Mkdir(args) => block_on(files::make_directory(args, global.context()?)),
        Command::Diff(args) => block_on(files::diff(args, &global)),
        Command::Watch(args) => block_on(files::watch(args, global.context()?)),
        Command::History(args) => block_on(admin::history::history(args, global.context()?)),
        Command::Top(args) => block_on(admin::top::top(args, global.context()?)),
        Command::Presign(args) => block_on(files::presign(args, global.context()?)),
        Command::PublicLink(command) => block_on(admin::public_links::run(command, global.context()?)),
        Command::Whoami => block_on(admin::whoami::whoami(global.context()?)),
        Command::Status => block_on(admin::cluster::status_or_readiness(global.context()?)),
        Command::Usage(args) => block_on(admin::usage::run(args.command, global.context()?)),
        Command::Apply(args) => block_on(admin::apply::run(args, &global)),
        Command::Migrate(args) => block_on(migrate::run(args, global.context()?)),
        Command::Tenant(command) => block_on(admin::tenants::run(command, global.context()?)),
        Command::Key(command) => block_on(admin::keys::run(command, global.context()?)),
        Command::User(command) => block_on(admin::users::run_user(command, global.context()?)),
        Command::Group(command) => block_on(admin::users::run_group(command, global.context()?)),
        Command::Share(command) => block_on(admin::shares::run(command, global.context()?)),
        Command::Import(args) => block_on(admin::shares::import(args, global.context()?)),
        Command::Shared(args) => block_on(admin::shared_with_me::shared(args, global.context()?)),
        Command::Link(args) => block_on(admin::links::link(args, global.context()?)),
        Command::Namespace(command) => block_on(admin::namespaces::run(command, global.context()?)),
        Command::Audit(command) => block_on(admin::audit::run(command, global.context()?)),
        Command::Permission(command) => block_on(admin::permissions::run(command, global.context()?)),
        Command::Encryption(command) => block_on(admin::encryption::run(command, &global)),
        Command::Bucket(command) => block_on(admin::buckets::run(command, global.context()?)),
        Command::S3(command) => block_on(admin::s3::run(command, global.context()?)),
        Command::Webhook(command) => block_on(admin::webhooks::run(command, global.context()?)),
        Command::Chunking(command) => block_on(admin::chunking::run(command, global.context()?)),
        Command::Cluster(command) => block_on(admin::cluster::run(command, &global)),
        #[cfg(feature = "servers")]
        Command::Offsite(command) => offsite::run(command, &global),
        Command::Tier(command) => block_on(admin::tiers::run(command, global.context()?)),
        Command::Job(command) => block_on(admin::jobs::run(command, global.context()?)),
        Command::Volume(command) => block_on(admin::volume::run(command, global.context()?)),
    }
}

#[cfg(feature = "servers")]
fn bench(args: BenchArgs, global: &Global) -> Result<Exit, CommandError> {
    if let Some(warning) = build_profile::warning() {
        global.output().note(format_args!("hay: {warning}"));
    }
    match &args.part {
        Some(BenchPart::Large(args)) => hay_bench::run_large(args, &global.context()?),
        None => hay_bench::run(args, global.context()?),
    }
}

fn upload(command: UploadCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        UploadCommand::List { path, all } => block_on(files::list_uploads(&path, all, context)),
        UploadCommand::Resume { id, file } => block_on(files::resume(&id, &file, context)),
        UploadCommand::Abort { ids } => block_on(files::abort(&ids, context)),
    }
}

fn completions(shell: clap_complete::Shell) -> Result<Exit, CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut with_tidy_help(Cli::command()), "hay", &mut script);
    std::io::Write::write_all(&mut std::io::stdout().lock(), &script)?;
    Ok(Exit::Ok)
}

fn man_pages(dir: &Path) -> Result<Exit, CommandError> {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(with_tidy_help(Cli::command()), dir));
    written.map_err(|error| {
        CommandError::local(format!("cannot write man pages to {}: {error}", dir.display()))
    })?;
    Ok(Exit::Ok)
}
