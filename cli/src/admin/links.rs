//! `hay link`.

use hay_command::{Context, Exit, Stop};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::fields::text;
use crate::flags::LinkArgs;

/// Creates a link from one tenant's tree into another's.
pub async fn link(args: LinkArgs, context: Context) -> Result<Exit, Stop> {
    let (source, target) = (RemotePath::parse(&args.source)?, RemotePath::parse(&args.target)?);
    let wanted = json!({
        "source": source.as_str(), "target": target.as_str(), "permissions": [args.permission.name()],
    });
    let made = context.client.create_link(&wanted).await;
    let made = made.map_err(|error| Stop::from(error).about(&target.shown()))?;
    if context.out.json() {
        context.out.value(&made)?;
    } else {
        context.out.line(format_args!("/{} leads to /{}", text(&made, "target"), text(&made, "source")))?;
    }
    Ok(Exit::Ok)
}
