//! `hay link`.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_http_client::remote::RemotePath;

use super::display::{print, text};
use crate::flags::LinkArgs;

/// Creates a link from one tenant's directory tree into another's.
pub async fn link(args: LinkArgs, context: Context) -> Result<Exit, CommandError> {
    let (source, target) =
        (RemotePath::parse_argument(&args.source)?, RemotePath::parse_argument(&args.target)?);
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
        None => format!("hay: your tenant's {permission} access to {path} outlives the link; its owner can revoke it"),
    });
    print(context.out, &link, |link| {
        format!("created link /{} to /{}", text(&link.target), text(&link.source))
    })
}
