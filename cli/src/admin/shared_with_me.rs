//! `hay shared`, and the hint that leads a refused user to it.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::shell;
use indicatif::ProgressBar;
use serde_json::json;

use crate::support::display::{optional, print, table_of, text};
use crate::support::paging::all_pages;

/// `hay shared`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay shared
  hay shared --kind grant,namespace

Each item comes with the command that uses it. Finding links reads the metadata of your entire tree; if
the tree is very large, leave them out with --kind.")]
pub struct SharedArgs {
    /// List only these kinds of item
    #[arg(long, value_delimiter = ',', value_parser = ["invitation", "namespace", "grant", "share", "link"])]
    pub kind: Vec<String>,
}

/// Lists everything that is shared with the caller.
pub async fn shared(args: SharedArgs, context: Context) -> Result<Exit, CommandError> {
    let spinner = ProgressBar::new_spinner().with_message("searching");
    let items = all_pages(async |after| {
        let page = context.client.shared_with_me(&args.kind, after).await?;
        spinner.tick();
        Ok((page.items, page.next))
    })
    .await;
    spinner.finish_and_clear();
    let mut items = items?;
    items.sort_by(|a, b| (&a.kind, &a.path, &a.name).cmp(&(&b.kind, &b.path, &b.name)));
    print(context.out, &json!({ "items": items }), |_| {
        if items.is_empty() {
            return "nothing is shared with you".to_owned();
        }
        table_of(
            ["KIND", "PATH OR NAME", "OWNER", "PERMISSION", "VIA", "EXPIRES", "NEXT STEP"],
            &items,
            |item| {
                [
                    text(&item.kind),
                    text(item.path.as_ref().unwrap_or(&item.name)),
                    optional(owner_of(item)),
                    text(&item.permission),
                    optional(item.via.as_ref().or(item.target.as_ref())),
                    optional(item.expires_at.as_ref()),
                    text(next_step(item)),
                ]
            },
        )
    })
}

/// The tenant that owns an item, or those from which an invitation comes.
fn owner_of(item: &api::SharedItem) -> Option<String> {
    if item.invited_by.is_empty() { item.owner.clone() } else { Some(item.invited_by.join(", ")) }
}

/// The command that uses an item. Empty for an action that only a newer release knows.
fn next_step(item: &api::SharedItem) -> String {
    let path = shell::word(item.path.as_deref().unwrap_or_default());
    match item.action.as_str() {
        "list" => format!("hay ls {path}"),
        "read" => format!("hay get {path}"),
        "join" => format!("hay namespace join {}", shell::last_argument(&item.name)),
        "import" => {
            let target = shell::word(format_args!("/{}", item.name));
            let (flag, also) =
                if item.password { (" --password-file FILE", " and password") } else { ("", "") };
            format!("ask the owner for the reference{also}, then: hay import REFERENCE {target}{flag}")
        }
        _ => String::new(),
    }
}

/// Runs `command`. If it is refused and the caller is an ordinary user, the error points to `hay shared`.
pub async fn suggest_shared(
    context: Context,
    command: impl AsyncFnOnce(Context) -> Result<Exit, CommandError>,
) -> Result<Exit, CommandError> {
    let client = context.client.clone();
    let mut result = command(context).await;
    // A path without a grant is reported as not found.
    if let Err(error) = &mut result
        && [ErrorCode::NotFound, ErrorCode::Forbidden].iter().any(|code| code.as_str() == error.code)
        && client.whoami().await.is_ok_and(|caller| caller.user.is_some() && !caller.manager)
    {
        error.message.push_str("; run `hay shared` to see what is shared with you");
    }
    result
}
