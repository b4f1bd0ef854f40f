//! `hay public-link …`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hay_api::{
    ChangeActor, LinkCreators, LinkPolicyChange, PresignMethod, PublicLink, PublicLinkDetails,
    PublicLinkRequest, PublicLinkState,
};
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{format_duration, parse_duration};
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::shares::read_password;
use crate::support::display::{optional, print, table_of, text, variant_name};
use crate::support::paging::all_pages;

/// `hay public-link …`.
#[derive(Debug, Clone, Subcommand)]
pub enum PublicLinkCommand {
    /// Create a link, and print its URL once
    #[command(after_help = "\
Examples:
  hay public-link create /reports/2026.pdf --label auditor --expires 30d
  hay public-link create /inbox --upload
  hay public-link create /photos --ask-password

Anyone who has the URL can use it until it expires, it is revoked, or you lose access to the path.
A browser gets a page. Other programs get the file, or a directory as a zip archive.

An upload link for a folder takes many files and replaces none: PUT each to
URL&entry=NAME. One for a file creates or replaces that file. A path that does
not exist names a folder, unless it ends in an extension such as .pdf.

Deleting or moving the file or folder ends the link. Overwriting a file keeps it.
With --follow-name, the link serves whatever has the path.")]
    Create(CreateArgs),
    /// List the links that have not expired, newest first
    #[command(after_help = "\
Examples:
  hay public-link list
  hay public-link list /tenant:acme/reports

Ordinary users see only their own links. The state is no_access while the creator lacks access or
the link policy forbids the link, missing if its file or folder was moved or
deleted, and suspended until `hay public-link resume`.")]
    List {
        /// List only the links at, below or above this path
        path: Option<String>,
    },
    /// Let a suspended link serve what its path has now, with the same URL
    #[command(after_help = "\
Examples:
  hay public-link resume 5f0c2b7e91d4a368
  hay public-link resume 5f0c2b7e91d4a368 /shared/lab

An upgrade suspends a link whose file or folder may be newer than the link.
First check that the link's recipients may have what is at the path.")]
    Resume {
        /// The link's id, from `hay public-link list`
        id: String,
        /// The tree of another tenant's link: /tenant:NAME or /shared/NAME
        path: Option<String>,
    },
    /// End a link at once
    #[command(after_help = "\
Examples:
  hay public-link revoke 5f0c2b7e91d4a368
  hay public-link revoke 5f0c2b7e91d4a368 /shared/lab --dry-run")]
    Revoke {
        /// The link's id, from `hay public-link list`
        id: String,
        /// The tree of another tenant's link: /tenant:NAME or /shared/NAME
        path: Option<String>,
        /// Only show the link that would be revoked
        #[arg(long)]
        dry_run: bool,
    },
    /// Show or change who may create links, and for how long
    #[command(after_help = "\
Examples:
  hay public-link policy
  hay public-link policy --creators editors --max-lifetime 30d
  hay public-link policy /shared/lab --creators nobody

By default, a link needs `editor` access in your own tenant, and `owner` in another.
Existing links stop working while the policy forbids them. It also shortens new presigned URLs.")]
    Policy(PolicyArgs),
}

#[derive(Debug, Clone, Args)]
pub struct PolicyArgs {
    /// The tree: /, /shared/NAME or /tenant:NAME
    #[arg(default_value = "/")]
    path: String,
    /// Who may create links: default, viewers, editors, owners, managers or nobody
    #[arg(long, value_parser = parse_creators, value_name = "WHO")]
    creators: Option<LinkCreators>,
    /// The longest lifetime of a link, at most 365d
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    max_lifetime: Option<Duration>,
}

fn parse_creators(name: &str) -> Result<LinkCreators, &'static str> {
    serde_json::from_value(json!(name))
        .map_err(|_| "use default, viewers, editors, owners, managers or nobody")
}

#[derive(Debug, Clone, Args)]
pub struct CreateArgs {
    /// The stored file or directory; with --upload, the file to write or the folder to add to
    path: String,
    /// A title for the list of links, which the link's visitors see too
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// How long the link is valid, at most 365d [default: 7d, or less if the policy requires it]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    expires: Option<Duration>,
    /// Prompt for a password that visitors must give
    #[arg(long, conflicts_with = "password_file")]
    ask_password: bool,
    /// File with a password that visitors must give, or `-` for stdin
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Create a link for uploading instead of downloading
    #[arg(long)]
    upload: bool,
    /// Let a browser show a media file instead of saving it
    #[arg(long, conflicts_with = "upload")]
    inline: bool,
    /// Also serve any file or folder that later takes this path
    #[arg(long)]
    follow_name: bool,
}

/// Runs a subcommand of `hay public-link`.
pub async fn run(command: PublicLinkCommand, context: Context) -> Result<Exit, CommandError> {
    let parse = |path: Option<String>| path.as_deref().map(RemotePath::parse_argument).transpose();
    match command {
        PublicLinkCommand::Create(args) => create(args, &context).await,
        PublicLinkCommand::Policy(args) => policy(args, &context).await,
        PublicLinkCommand::List { path } => list(parse(path)?.as_ref(), &context).await,
        PublicLinkCommand::Resume { id, path } => resume(&id, parse(path)?.as_ref(), &context).await,
        PublicLinkCommand::Revoke { id, path, dry_run } => {
            revoke(&id, parse(path)?.as_ref(), dry_run, &context).await
        }
    }
}

async fn create(args: CreateArgs, context: &Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let password = match args.password_file {
        Some(file) => Some(read_password(&file)?),
        None => args.ask_password.then(ask_for_password).transpose()?,
    };
    let request = PublicLinkRequest {
        path: path.absolute(),
        method: if args.upload { PresignMethod::Upload } else { PresignMethod::Download },
        expires_in: args.expires.map(|lifetime| lifetime.as_secs()),
        inline: args.inline,
        label: args.label.unwrap_or_default(),
        password,
    };
    let issued = match args.follow_name {
        true => context.client.create_public_link_by_name(&request).await,
        false => context.client.create_public_link(&request).await,
    };
    let issued = issued.map_err(|error| CommandError::from(error).about(&path.display()))?;
    // Only the URL goes to stdout, so that a script can capture it.
    let exit = print(context.out, &issued, |issued| issued.url.clone())?;
    let PublicLinkDetails { id, expires_at, path: stored, .. } = issued.details;
    if args.upload && !stored.is_empty() && !stored.ends_with('/') {
        context.out.note(format!(
            "Each upload replaces the file {}. To receive many files, name a folder with a final slash.",
            path.display()
        ));
    }
    context.out.note(format!("The link is valid until {expires_at}. To end it: hay public-link revoke {id}"));
    Ok(exit)
}

fn ask_for_password() -> Result<String, CommandError> {
    let terminal = console::Term::stderr();
    if !io::stdin().is_terminal() || !terminal.is_term() {
        return Err(CommandError::usage("--ask-password needs a terminal; use --password-file FILE"));
    }
    terminal.write_str("Password (hidden): ")?;
    let password = terminal.read_secure_line()?;
    terminal.write_str("Repeat it: ")?;
    if terminal.read_secure_line()? != password {
        return Err(CommandError::usage("the passwords differ, so no link was created; try again"));
    }
    Ok(password)
}

async fn policy(args: PolicyArgs, context: &Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let mut change = LinkPolicyChange::default();
    change.creators = args.creators;
    change.max_lifetime = args.max_lifetime.map(|lifetime| lifetime.as_secs());
    let policy = match change == LinkPolicyChange::default() {
        true => context.client.link_policy(&path).await?,
        false => context.client.set_link_policy(&path, &change).await?,
    };
    print(context.out, &policy, |policy| {
        let lifetime = format_duration(policy.max_lifetime.saturating_mul(1_000));
        let meaning = match policy.creators {
            LinkCreators::Default => " (the tenant's own editors, and owners from other tenants)",
            _ => "",
        };
        format!("creators: {}{meaning}\nmaximum lifetime: {lifetime}", variant_name(policy.creators))
    })
}

async fn links(path: Option<&RemotePath>, context: &Context) -> Result<Vec<PublicLink>, ApiError> {
    all_pages(async |after| {
        context.client.public_links(path, after).await.map(|page| (page.links, page.next))
    })
    .await
}

async fn list(path: Option<&RemotePath>, context: &Context) -> Result<Exit, CommandError> {
    let links = links(path, context).await?;
    if links.iter().any(|found| found.details.state == PublicLinkState::Suspended) {
        context.out.note("hay: check what a suspended link's path has, then run `hay public-link resume ID`");
    }
    print(context.out, &json!({ "links": links }), |_| {
        table_of(
            ["ID", "ALLOWS", "STATE", "EXPIRES", "CREATOR", "PASSWORD", "LABEL", "PATH", "BINDING"],
            &links,
            |PublicLink { details: link, binding }| {
                let ChangeActor { name, tenant, .. } = link.creator.clone();
                [
                    text(&link.id),
                    variant_name(link.method),
                    variant_name(link.state),
                    text(&link.expires_at),
                    optional(name.or(tenant.map(|tenant| format!("tenant:{tenant}")))),
                    text(if link.password { "yes" } else { "no" }),
                    text(&link.label),
                    text(format_args!("/{}", link.path)),
                    variant_name(binding),
                ]
            },
        )
    })
}

async fn find(id: &str, path: Option<&RemotePath>, context: &Context) -> Result<PublicLink, CommandError> {
    links(path, context).await?.into_iter().find(|found| found.details.id == id).ok_or_else(|| {
        // The argument is not repeated, because it may be the secret URL.
        let message =
            "no public link has this id; see `hay public-link list`, and add the path that you listed";
        CommandError { exit: Exit::NotFound, code: "not_found".into(), message: message.into() }
    })
}

async fn resume(id: &str, path: Option<&RemotePath>, context: &Context) -> Result<Exit, CommandError> {
    find(id, path, context).await?;
    context.client.resume_public_link(id, path).await?;
    let found = find(id, path, context).await?;
    print(context.out, &json!({ "link": found }), |_| {
        let link = &found.details;
        text(format_args!("public link {id} to /{} has the state {}", link.path, variant_name(link.state)))
    })
}

async fn revoke(
    id: &str,
    path: Option<&RemotePath>,
    dry_run: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    let found = find(id, path, context).await?;
    if !dry_run {
        context.client.revoke_public_link(id, path).await?;
    }
    print(context.out, &json!({ "dry_run": dry_run, "link": found }), |_| {
        let verb = if dry_run { "would revoke" } else { "revoked" };
        text(format_args!("{verb} public link {id} to /{}", found.details.path))
    })
}
