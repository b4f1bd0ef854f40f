//! `hay cluster forget-server`.

use hay_command::{CommandError, Context, Exit};

use crate::support::display::{print, text};
use crate::support::prompt::{Confirmation, confirm};

/// Unregisters a volume server that is permanently gone and holds no replicas.
pub async fn forget_server(
    name: &str,
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let mut server = context.client.forget_server(name, true).await?;
    let (node, address) = (server.node.to_string(), text(&server.address));
    if !dry_run {
        let question = format!("Unregister volume server {node} at {address}?");
        let no_terminal = "unregistering a server needs confirmation, and there is no terminal; add --yes";
        confirm(yes, &question, no_terminal, "the server was not unregistered")?;
        // Use the id, because another server may have taken the address since the confirmation.
        server = context.client.forget_server(&node, false).await?;
    }
    let verb = if dry_run { "would unregister" } else { "unregistered" };
    print(context.out, &server, |_| format!("{verb} volume server {node} at {address}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::testing::{MockGateway, YES, uuid};

    #[tokio::test]
    async fn forget_uses_the_confirmed_id() {
        let gateway =
            MockGateway::start(vec![json!({ "dry_run": true, "node": uuid(1), "address": "a:1" }); 2]).await;
        assert_eq!(forget_server("a:1", YES, gateway.context()).await, Ok(Exit::Ok));
        let expected = ["a%3A1&dry_run=true".to_owned(), format!("{}&dry_run=false", uuid(1))];
        assert_eq!(
            gateway.requests(),
            expected.map(|query| format!("POST /api/nfs/servers/forget?server={query}"))
        );
    }
}
