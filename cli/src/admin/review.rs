//! `hay permission who`, `what` and `open-files`.

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use crate::support::display::{describe_actor, optional, optional_size, print, table_of, text};
use crate::support::paging::all_pages;

#[derive(Debug, Clone, Subcommand)]
pub enum ReviewCommand {
    /// Show who can open a file or directory, and why
    #[command(after_help = "\
Examples:
  hay permission who /reports/2026.pdf
  hay permission who /shared/lab --json

The answer includes roles, grants, groups, download and upload links, shares,
shared namespaces, bucket policies and ACLs. For a directory, it omits what is
given only below it; see `hay permission list` and `hay public-link list`.")]
    Who {
        /// File or directory
        path: String,
    },
    /// Show what a user or key can open, and why
    #[command(after_help = "\
Examples:
  hay permission what user:ann
  hay permission what key:backup --tenant acme

The paths are those that the user or key would write. The answer omits the ACLs
of single objects, and other tenants' grants to everybody.")]
    What {
        /// user:NAME or key:NAME
        principal: String,
        /// The principal's tenant, if you are an administrator
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// List or end the locks and handles that clients hold on your files
    #[command(after_help = "\
Examples:
  hay permission open-files
  hay permission open-files /models --holder tenant:acme --end --dry-run

A handle keeps a deleted or replaced file readable, which uses your quota. After
--end, the holder's reads of such a file fail, and so do its writes under a
lock. A holder who still has access can open and lock files again.")]
    OpenFiles {
        /// File or directory
        #[arg(default_value = "/")]
        path: String,
        /// Select one holder: tenant:NAME, user:NAME, key:NAME or a principal's id
        #[arg(long, value_name = "WHO")]
        holder: Option<String>,
        /// End the selected locks and handles
        #[arg(long)]
        end: bool,
        /// Only show what --end would end
        #[arg(long, requires = "end")]
        dry_run: bool,
    },
}

pub async fn run(command: ReviewCommand, context: &Context) -> Result<Exit, CommandError> {
    let client = &context.client;
    match command {
        ReviewCommand::Who { path } => {
            let path = RemotePath::parse_argument(&path)?;
            let items = all_pages(async |after| {
                client.readers(&path, after).await.map(|page| (page.items, page.next))
            })
            .await;
            let items = items.map_err(|error| CommandError::from(error).about(&path.display()))?;
            print(context.out, &json!({ "items": items }), |_| readers_text(&items))
        }
        ReviewCommand::What { principal, tenant } => {
            let items = all_pages(async |after| {
                client
                    .reachable(tenant.as_deref(), &principal, after)
                    .await
                    .map(|page| (page.items, page.next))
            });
            let items = items.await?;
            print(context.out, &json!({ "items": items }), |_| access_table(&items))
        }
        ReviewCommand::OpenFiles { path, holder, end, dry_run } => {
            let path = RemotePath::parse_argument(&path)?;
            let ends = end && !dry_run;
            let files = all_pages(async |after| {
                let mut page = client.open_files(&path, after).await?;
                page.items.retain(|file| holder.as_deref().is_none_or(|holder| is_held_by(file, holder)));
                if ends && !page.items.is_empty() {
                    client
                        .end_open_files(&path, page.items.iter().map(|file| file.id.clone()).collect())
                        .await?;
                }
                Ok((page.items, page.next))
            })
            .await?;
            if end {
                context.out.note(if ends { "hay: ended these:" } else { "hay: would end these:" });
            }
            print(context.out, &json!({ "items": files, "ended": ends }), |_| open_files_table(&files))
        }
    }
}

fn readers_text(items: &[api::AccessItem]) -> String {
    let table = access_table(items);
    if items.iter().any(|item| item.reason == "namespace") {
        format!("{table}\n\nEach member of the shared namespace can admit its own users.")
    } else {
        table
    }
}

fn access_table(items: &[api::AccessItem]) -> String {
    let header = ["WHO", "TENANT", "PERMISSION", "REASON", "VIA", "PATH", "EXPIRES", "CONDITION"];
    table_of(header, items, |item| {
        [
            if item.who == "principal" { optional(item.principal) } else { text(&item.who) },
            optional(item.tenant.as_ref()),
            text(&item.permission),
            text(&item.reason),
            optional(item.via.as_ref()),
            text(format_args!("/{}", item.path)),
            optional(item.expires_at.as_ref()),
            optional(item.condition.as_ref()),
        ]
    })
}

fn is_held_by(file: &api::OpenFile, holder: &str) -> bool {
    file.holder.as_ref().is_some_and(|actor| match holder.strip_prefix("tenant:") {
        Some(tenant) => actor.tenant.as_deref() == Some(tenant),
        None => [actor.name.as_deref(), actor.principal.as_deref()].contains(&Some(holder)),
    })
}

fn open_files_table(files: &[api::OpenFile]) -> String {
    table_of(["KIND", "HOLDER", "QUOTA USED", "PATH"], files, |file| {
        [
            text(&file.kind),
            optional(file.holder.as_ref().map(describe_actor)),
            optional_size(Some(file.quota_bytes).filter(|bytes| *bytes > 0)),
            text(format_args!("/{}", file.path)),
        ]
    })
}
