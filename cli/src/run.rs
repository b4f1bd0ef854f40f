//! Dispatches the parsed command line to a command, and converts its result to an exit code.

use std::ffi::OsString;
use std::future::Future;
use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use hay_api::{Access, CreateKeyRequest};
use hay_bench::flags::{BenchArgs, BenchPart};
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_common::units::resolve_expiry;
use hay_http_client::config::{self, Profiles, Sources, Target, Token};
use hay_http_client::{Client, Maintenance, MemberKind};
use hay_server::roles::SettingsError;
use hay_server::{roles, standalone};

use crate::flags::{
    AuditCommand, Cli, ClusterCommand, Command, EncryptionCommand, FilerCommand, Global, KeyCommand,
    PermissionCommand, ShareArgs, ShareCommand, TenantCommand, UploadCommand, UsageArgs, UsageCommand,
    VolumeCommand, with_tidy_help,
};
use crate::{admin, files, offline, profiles};

/// Runs the command given in the process's arguments.
pub fn main() -> ExitCode {
    let cli = match parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(error) => {
            Output::new(false).note(format_args!("hay: {error}"));
            return ExitCode::from(Exit::Usage as u8);
        }
    };
    let out = Output::new(cli.global.json);
    let exit = match run(cli, out) {
        Ok(exit) => exit,
        Err(error) => {
            report(out, &error);
            error.exit
        }
    };
    ExitCode::from(exit as u8)
}

/// Parses the arguments. For help and usage errors, clap prints the message and exits with 0 or 2.
fn parse(arguments: Vec<OsString>) -> Result<Cli, SettingsError> {
    let command = with_tidy_help(roles::with_settings(Cli::command(), &arguments)?);
    let matches = command.get_matches_from(arguments);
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
    Ok(cli)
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
    if let Command::Key(KeyCommand::Create { expires: Some(text), .. })
    | Command::Permission(PermissionCommand::Grant { expires: Some(text), .. })
    | Command::Share(ShareCommand::Create(ShareArgs { expires: Some(text), .. })) = command
    {
        *text = resolve_expiry(text, SystemClock::shared().wall_ms())
            .map_err(|error| CommandError::usage(format!("--expires: {error}")))?;
    }
    Ok(())
}

fn run(mut cli: Cli, out: Output) -> Result<Exit, CommandError> {
    resolve_expires_flag(&mut cli.command)?;
    let global = cli.global;
    match cli.command {
        Command::Server(args) => server_exit(standalone::run(args)),
        Command::Master(args) => server_exit(roles::run_master(args)),
        Command::VolumeServer(args) => server_exit(roles::run_volume_server(args)),
        Command::Filer(FilerCommand::Run(args)) => server_exit(roles::run_filer(*args)),
        Command::Filer(FilerCommand::Convert(args)) => offline::convert(&args, out),
        Command::Filer(FilerCommand::Backup(args)) => block_on(admin::backup(args, context(&global, out)?)),
        Command::Filer(FilerCommand::Compact) => block_on(admin::compact_filers(context(&global, out)?)),
        Command::Filer(FilerCommand::Restore(args)) => {
            offline::restore(&args, out, &random()?, &SystemClock::shared())
        }
        Command::Filer(FilerCommand::FindBackup(args)) => {
            block_on(offline::find_backup(*args, out, random()?))
        }
        Command::Filer(FilerCommand::Restored(args)) => {
            offline::restored(&args, out, random()?, SystemClock::shared())
        }
        Command::Filer(FilerCommand::SharedContent(args)) => offline::shared_content(&args, out),
        Command::Gateway(args) => server_exit(roles::run_gateway(args)),
        Command::Login(args) => {
            block_on(profiles::login(args, sources(&global), |target| connect(target, out)))
        }
        Command::Logout(args) => profiles::logout(&args, &sources(&global), out),
        Command::Profile(command) => profiles::profile(command, &sources(&global), out),
        Command::Completions(args) => completions(args.shell),
        Command::ManPages { dir } => man_pages(&dir),
        Command::Openapi => {
            std::io::Write::write_all(&mut std::io::stdout().lock(), hay_gateway::openapi().as_bytes())?;
            Ok(Exit::Ok)
        }
        Command::Inspect(args) => offline::inspect(&args, out),
        Command::Fsck(args) if args.cluster => block_on(admin::fsck_cluster(args, context(&global, out)?)),
        Command::Fsck(args) => block_on(offline::fsck(args, out, random()?, SystemClock::shared())),
        Command::BenchBaseline(args) => hay_bench::run_baseline(args, SystemClock::shared()),
        Command::Wait(args) => {
            let sources = profiles::sources_for_wait(sources(&global), out);
            block_on(admin::wait(args, sources, random()?, out, SystemClock::shared()))
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Store(args)), .. }) => {
            hay_bench::run_store(&args, out, &SystemClock::shared(), &random()?)
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Paths(args)), .. }) => {
            hay_bench::run_paths(&args, out, &SystemClock::shared(), &random()?)
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Auth(args)), .. }) => {
            hay_bench::run_auth(&args, out, &SystemClock::shared(), &random()?)
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Tiers(args)), .. }) => {
            hay_bench::tiers::run(&args, out, &SystemClock::shared())
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Sharing(args)), .. }) => {
            hay_bench::run_sharing(&args, &context(&global, out)?)
        }
        Command::Bench(BenchArgs { part: Some(BenchPart::Large(args)), .. }) => {
            hay_bench::run_large(&args, &context(&global, out)?)
        }
        Command::Bench(args) => hay_bench::run(args, context(&global, out)?),
        Command::Put(args) => block_on(files::put(args, context(&global, out)?)),
        Command::Upload(command) => upload(command, context(&global, out)?),
        Command::Sync(args) => block_on(files::sync(args, context(&global, out)?)),
        Command::Get(args) => block_on(files::get(args, context(&global, out)?)),
        Command::Archive(args) => block_on(files::archive(args, context(&global, out)?)),
        Command::Cat(args) => block_on(files::cat(args, context(&global, out)?)),
        Command::Ls(args) => block_on(admin::suggest_shared(context(&global, out)?, async |context| {
            files::list(args, context).await
        })),
        Command::Tree(args) => block_on(files::tree(args, context(&global, out)?)),
        Command::Find(args) => block_on(files::find(args, context(&global, out)?)),
        Command::Lost(args) => block_on(files::lost::lost(args, context(&global, out)?)),
        Command::Du(args) => block_on(files::disk_usage(args, context(&global, out)?)),
        Command::Stat(args) => block_on(files::stat(args, context(&global, out)?)),
        Command::Rm(args) => block_on(files::remove(args, context(&global, out)?)),
        Command::Mv(args) => block_on(files::rename(args, context(&global, out)?)),
        Command::Cp(args) => block_on(files::copy(args, context(&global, out)?)),
        Command::Concat(args) => block_on(files::concat(args, context(&global, out)?)),
        Command::Mkdir(args) => block_on(files::make_directory(args, context(&global, out)?)),
        Command::Diff(args) => block_on(files::diff(args, context(&global, out)?)),
        Command::Watch(args) => block_on(files::watch(args, context(&global, out)?)),
        Command::Whoami => block_on(admin::whoami(context(&global, out)?)),
        Command::Usage(args) => usage(args, context(&global, out)?),
        Command::Tenant(command) => tenant(command, context(&global, out)?),
        Command::Key(command) => key(command, context(&global, out)?),
        Command::User(command) => block_on(admin::user(command, context(&global, out)?)),
        Command::Group(command) => block_on(admin::group(command, context(&global, out)?)),
        Command::Share(command) => share(command, context(&global, out)?),
        Command::Import(args) => block_on(admin::import(args, context(&global, out)?)),
        Command::Shared(args) => block_on(admin::shared(args, context(&global, out)?)),
        Command::Link(args) => block_on(admin::link(args, context(&global, out)?)),
        Command::Namespace(command) => block_on(admin::namespace(command, context(&global, out)?)),
        Command::Audit(AuditCommand::List(args)) => block_on(admin::audit_list(args, context(&global, out)?)),
        Command::Audit(AuditCommand::Verify { tenant, heads }) => {
            block_on(admin::audit_verify(tenant, heads, context(&global, out)?))
        }
        Command::Permission(command) => block_on(admin::permission(command, context(&global, out)?)),
        Command::Encryption(EncryptionCommand::NewMasterKey { file }) => admin::new_master_key(&file, out),
        Command::Encryption(command) => block_on(admin::encryption(command, context(&global, out)?)),
        Command::Presign(args) => block_on(files::presign(args, context(&global, out)?)),
        Command::S3(command) => block_on(admin::s3(command, context(&global, out)?)),
        Command::Chunking(command) => block_on(admin::chunking(command, context(&global, out)?)),
        Command::Cluster(ClusterCommand::Status) => block_on(admin::cluster_status(context(&global, out)?)),
        Command::Cluster(ClusterCommand::Members) => block_on(admin::cluster_members(context(&global, out)?)),
        Command::Cluster(ClusterCommand::AddMaster { master, dry_run }) => {
            block_on(admin::add_member(MemberKind::Master, &master, dry_run, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::RemoveMaster { master, dry_run, yes }) => {
            block_on(admin::remove_member(MemberKind::Master, &master, dry_run, yes, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::AddFiler { filer, dry_run }) => {
            block_on(admin::add_member(MemberKind::Filer, &filer, dry_run, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::RemoveFiler { filer, dry_run, yes }) => {
            block_on(admin::remove_member(MemberKind::Filer, &filer, dry_run, yes, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::Drain(args)) => block_on(admin::drain(args, context(&global, out)?)),
        Command::Cluster(ClusterCommand::Maintenance(args)) => {
            block_on(admin::maintenance_window(args, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::ForgetServer { volume_server, dry_run, yes }) => {
            block_on(admin::forget_server(&volume_server, dry_run, yes, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::AdoptVolumes { dry_run, merge, yes }) => {
            block_on(admin::adopt_volumes((dry_run, merge), yes, context(&global, out)?))
        }
        Command::Cluster(ClusterCommand::ForceRecover(args)) => {
            block_on(offline::force_recover(args, out, random()?, SystemClock::shared()))
        }
        Command::Cluster(ClusterCommand::NewKey { file }) => admin::new_cluster_key(&file, out),
        Command::Cluster(ClusterCommand::FirstToken { file }) => admin::first_token(&file, out),
        Command::Tier(command) => block_on(admin::tier(command, context(&global, out)?)),
        Command::Job(command) => block_on(admin::job(command, context(&global, out)?)),
        Command::Volume(VolumeCommand::Move(args)) => {
            block_on(admin::volume_move(args, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Balance(args)) => {
            block_on(admin::balance(args, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::SetReplicas(args)) => {
            block_on(admin::set_replicas(args, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::List { unhealthy }) => {
            block_on(admin::volume_list(unhealthy, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Show { id }) => {
            block_on(admin::volume_show(id, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Create { class, count }) => {
            block_on(admin::volume_create(class, count, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Abandon { ids, all: _, dry_run, yes }) => {
            block_on(admin::volume_abandon(&ids, dry_run, yes, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Seal { ids, dry_run, yes }) => {
            block_on(admin::volume_seal(&ids, dry_run, yes, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Verify(args)) => {
            block_on(admin::volume_maintenance(Maintenance::Verify, args, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Compact(args)) => {
            block_on(admin::volume_maintenance(Maintenance::Compact, args, context(&global, out)?))
        }
        Command::Volume(VolumeCommand::Repair { id, after, dry_run, yes, cancel, lost_server, .. }) => {
            let (context, lost) = (context(&global, out)?, lost_server.as_deref());
            match id {
                Some(id) => block_on(admin::volume_repair(id, dry_run, cancel, yes, lost, context)),
                None => block_on(admin::repair_all(after, dry_run, yes, lost, context)),
            }
        }
    }
}

fn tenant(command: TenantCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        TenantCommand::List { deleted } => block_on(admin::tenant_list(deleted, context)),
        TenantCommand::Create { name } => block_on(admin::tenant_create(&name, context)),
        TenantCommand::Quota { name, limits } => block_on(admin::tenant_quota(&name, limits, context)),
        TenantCommand::Suspend { name } => block_on(admin::tenant_suspend(&name, context)),
        TenantCommand::Resume { name } => block_on(admin::tenant_resume(&name, context)),
        TenantCommand::Rename { name, to } => block_on(admin::tenant_rename(&name, &to, context)),
        TenantCommand::Delete { name, dry_run, yes, no_wait } => {
            block_on(admin::tenant_delete(&name, dry_run, yes, no_wait, context))
        }
    }
}

fn key(command: KeyCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        KeyCommand::List { tenant } => block_on(admin::key_list(&tenant, context)),
        KeyCommand::Create { tenant, name, user, read_only, expires, save } => {
            let access = if read_only { Access::Read } else { Access::Write };
            let request = CreateKeyRequest { tenant: Some(tenant), name, access, user, expires_at: expires };
            block_on(admin::key_create(&request, save.as_deref(), context))
        }
        KeyCommand::Rotate { tenant, name, overlap, save } => {
            block_on(admin::key_rotate(&tenant, &name, overlap, save.as_deref(), context))
        }
        KeyCommand::Token { ttl } => block_on(admin::key_token(ttl, context)),
        KeyCommand::Revoke { tenant, name, dry_run, yes } => {
            block_on(admin::key_revoke(&tenant, &name, (dry_run, yes), context))
        }
    }
}

fn upload(command: UploadCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        UploadCommand::List { path, all } => block_on(files::list_uploads(&path, all, context)),
        UploadCommand::Resume { id, file } => block_on(files::resume(&id, &file, context)),
        UploadCommand::Abort { ids } => block_on(files::abort(&ids, context)),
    }
}

fn usage(args: UsageArgs, context: Context) -> Result<Exit, CommandError> {
    match args.command {
        None => block_on(admin::usage(context)),
        Some(UsageCommand::Report(args)) => block_on(admin::usage_report(args, context)),
        Some(UsageCommand::Charging { mode }) => block_on(admin::usage_charging(mode, context)),
        Some(UsageCommand::Content { content }) => block_on(admin::usage_content(&content, context)),
    }
}

fn share(command: ShareCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        ShareCommand::Create(args) => block_on(admin::share_create(args, context)),
        ShareCommand::List { tenant } => {
            block_on(admin::share_list(tenant.as_deref().unwrap_or_default(), context))
        }
        ShareCommand::Contents(args) => block_on(admin::share_contents(args, context)),
        ShareCommand::Revoke { id, tenant, dry_run, yes } => {
            let tenant = tenant.as_deref().unwrap_or_default();
            block_on(admin::share_revoke(id, tenant, (dry_run, yes), context))
        }
    }
}

fn server_exit(result: anyhow::Result<()>) -> Result<Exit, CommandError> {
    result.map(|()| Exit::Ok).map_err(|error| CommandError::local(format!("{error:#}")))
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

fn random() -> Result<SharedRandom, CommandError> {
    SystemRandom::shared()
        .map_err(|error| CommandError::local(format!("cannot read random bytes from the system: {error}")))
}

fn sources(global: &Global) -> Sources {
    Sources {
        server: global.server.clone(),
        token: global.token.as_deref().map(Token::new),
        credentials: global.credentials.clone(),
        ca_file: global.ca_file.clone(),
        profile: global.profile.clone(),
        profiles: Profiles::locate(|name| std::env::var_os(name)),
    }
}

fn context(global: &Global, out: Output) -> Result<Context, CommandError> {
    connect(config::resolve(&sources(global), Path::new("."))?, out)
}

fn connect(target: Target, out: Output) -> Result<Context, CommandError> {
    for server in target.servers.iter().filter(|server| config::is_exposed(server)) {
        out.note(format_args!("hay: warning: the token is sent to {server} without TLS"));
    }
    if let Some(problem) = &target.ca_file_problem {
        out.note(format_args!("hay: warning: ignoring ca_file in the credentials file: {problem}"));
    }
    // On a terminal, the note replaces a progress bar, which is then redrawn below it.
    let clear_line = if std::io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
    let client = Client::new(target, random()?)?
        .with_retry_reporter(move |cause| out.note(format_args!("{clear_line}hay: {cause}; retrying")));
    Ok(Context { client, out, clock: SystemClock::shared() })
}

fn block_on(action: impl Future<Output = Result<Exit, CommandError>>) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let result = runtime.block_on(action);
    // Abandoned blocking readers must not delay the exit.
    runtime.shutdown_background();
    result
}
