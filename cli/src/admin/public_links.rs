//! `hay public-link …`.

use std::time::Duration;

use clap::{Args, Subcommand};
use hay_api::{ChangeActor, PresignMethod, PublicLink, PublicLinkRequest};
use hay_command::{CommandError, Context, Exit};
use hay_common::units::parse_duration;
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use crate::support::display::{optional, print, table_of, text, variant_name};
use crate::support::paging::all_pages;

/// `hay public-link …`.
#[derive(Debug, Clone, Subcommand)]
pub enum PublicLinkCommand {
    /// Create a link, and print its URL once
    #[command(after_help = "\
Examples:
  hay public-link create /reports/2026.pdf --label auditor --expires 30d
  hay public-link create /inbox/scan.pdf --upload

Anyone who has the URL can use it until it expires, it is revoked, or you lose access to the path.
A directory is downloaded as a zip archive.")]
    Create(CreateArgs),
    /// List the links that have not expired, newest first
    #[command(after_help = "\
Examples:
  hay public-link list
  hay public-link list /tenant:acme/reports

Ordinary users see only their own links. The state is no_access while the creator lacks access, and
missing while nothing is at the path.")]
    List {
        /// List only the links at, below or above this path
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
}

#[derive(Debug, Clone, Args)]
pub struct CreateArgs {
    /// The stored file or directory; with --upload, the file to write
    path: String,
    /// A note that tells the link apart in the list, such as its recipient
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// How long the link is valid, at most 365d
    #[arg(long, default_value = "7d", value_parser = parse_duration, value_name = "TIME")]
    expires: Duration,
    /// Create a link for uploading instead of downloading
    #[arg(long)]
    upload: bool,
    /// Let a browser show a media file instead of saving it
    #[arg(long, conflicts_with = "upload")]
    inline: bool,
}

/// Runs a subcommand of `hay public-link`.
pub async fn run(command: PublicLinkCommand, context: Context) -> Result<Exit, CommandError> {
    let parse = |path: Option<String>| path.as_deref().map(RemotePath::parse_argument).transpose();
    match command {
        PublicLinkCommand::Create(args) => create(args, &context).await,
        PublicLinkCommand::List { path } => list(parse(path)?.as_ref(), &context).await,
        PublicLinkCommand::Revoke { id, path, dry_run } => {
            revoke(&id, parse(path)?.as_ref(), dry_run, &context).await
        }
    }
}

async fn create(args: CreateArgs, context: &Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(&args.path)?;
    let request = PublicLinkRequest {
        path: path.absolute(),
        method: if args.upload { PresignMethod::Upload } else { PresignMethod::Download },
        expires_in: Some(args.expires.as_secs()),
        inline: args.inline,
        label: args.label.unwrap_or_default(),
    };
    let created = context.client.create_public_link(&request).await;
    let created = created.map_err(|error| CommandError::from(error).about(&path.display()))?;
    // Only the URL goes to stdout, so that a script can capture it.
    let exit = print(context.out, &created, |created| created.url.clone())?;
    let PublicLink { id, expires_at, .. } = created.link;
    context.out.note(format!("The link is valid until {expires_at}. To end it: hay public-link revoke {id}"));
    Ok(exit)
}

async fn links(path: Option<&RemotePath>, context: &Context) -> Result<Vec<PublicLink>, ApiError> {
    all_pages(async |after| {
        context.client.public_links(path, after).await.map(|page| (page.links, page.next))
    })
    .await
}

async fn list(path: Option<&RemotePath>, context: &Context) -> Result<Exit, CommandError> {
    let links = links(path, context).await?;
    print(context.out, &json!({ "links": links }), |_| {
        table_of(["ID", "ALLOWS", "STATE", "EXPIRES", "CREATOR", "LABEL", "PATH"], &links, |link| {
            let ChangeActor { name, tenant, .. } = link.creator.clone();
            [
                text(&link.id),
                variant_name(link.method),
                variant_name(link.state),
                text(&link.expires_at),
                optional(name.or(tenant.map(|tenant| format!("tenant:{tenant}")))),
                text(&link.label),
                text(format_args!("/{}", link.path)),
            ]
        })
    })
}

async fn revoke(
    id: &str,
    path: Option<&RemotePath>,
    dry_run: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    let Some(link) = links(path, context).await?.into_iter().find(|link| link.id == id) else {
        // The argument is not repeated, because it may be the secret URL.
        let message =
            "no public link has this id; see `hay public-link list`, and add the path that you listed";
        return Err(CommandError { exit: Exit::NotFound, code: "not_found".into(), message: message.into() });
    };
    if !dry_run {
        context.client.revoke_public_link(id, path).await?;
    }
    print(context.out, &json!({ "dry_run": dry_run, "link": link }), |_| {
        let verb = if dry_run { "would revoke" } else { "revoked" };
        text(format_args!("{verb} public link {id} to /{}", link.path))
    })
}
