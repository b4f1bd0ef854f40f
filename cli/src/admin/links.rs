//! `hay link`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::permissions::Permission;
use crate::support::display::{print, text};

/// `hay link`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay link /tenant:acme/reports/2026.pdf /from-acme/report.pdf
  hay link /reports /tenant:acme/from-us/reports
  hay link /drafts /tenant:acme/drafts --permission editor
  hay link --accept /tenant:acme/drafts /inbox/drafts

In the first example, you link to another tenant's file from your own tree. In the next two, you place a
link in acme's tree, which requires write access to that directory.

Access is checked at SOURCE each time the link is used. When you link to your own files, the other tenant
is also granted --permission unless it already has it. That access outlives the link: `hay rm` removes
only the link, and `hay permission revoke` ends the access.

A link that another tenant or an ordinary user has placed in your tree is
read-only until you accept it, as in the last example.")]
pub struct LinkArgs {
    /// Path that the link points to, in your tree or another tenant's
    pub source: String,
    /// Path of the new link, in the other of the two trees
    pub target: String,
    /// Minimum permission on SOURCE for the tenant that receives the link
    #[arg(long, value_enum, default_value = "viewer")]
    pub permission: Permission,
    /// Allow writes through the existing link TARGET, which sends them to SOURCE
    #[arg(long, conflicts_with = "permission")]
    pub accept: bool,
}

/// Creates a link from one tenant's directory tree into another's.
pub async fn link(args: LinkArgs, context: Context) -> Result<Exit, CommandError> {
    let (source, target) =
        (RemotePath::parse_argument(&args.source)?, RemotePath::parse_argument(&args.target)?);
    if args.accept {
        let accepted = context.client.accept_link(&source, &target).await;
        accepted.map_err(|error| CommandError::from(error).about(&target.display()))?;
        return print(context.out, &json!({ "source": source.as_str(), "target": target.as_str() }), |_| {
            text(format_args!(
                "accepted link {}; writes there now go to {}",
                target.display(),
                source.display()
            ))
        });
    }
    let request = api::CreateLinkRequest {
        source: source.as_str().to_owned(),
        target: target.as_str().to_owned(),
        permissions: Some(vec![args.permission.name().to_owned()]),
    };
    let link = context.client.create_link(&request).await;
    let link = link.map_err(|error| CommandError::from(error).about(&target.display()))?;
    let (permission, path) = (args.permission.name(), text(source.display()));
    context.out.note(match target.tenant() {
        Some(tenant) => format!(
            "hay: a link grants tenant {} {permission} access to {path}, and the access outlives the link; see \
             `hay permission list`, and end it with `hay permission revoke`",
            text(tenant)
        ),
        None => format!("hay: your tenant's access to {path} outlives the link; its owner can revoke it"),
    });
    print(context.out, &link, |link| {
        format!("created link /{} to /{}", text(&link.target), text(&link.source))
    })
}
