//! `hay cluster forget-server`.

use hay_command::{Context, Exit, Stop};

use super::fields::text;
use crate::ask::confirm;

/// Unregisters a volume server that is permanently gone and holds no replicas.
pub async fn forget_server(name: &str, dry_run: bool, yes: bool, context: Context) -> Result<Exit, Stop> {
    let mut server = context.client.forget_server(name, true).await?;
    let (node, address) = (text(&server, "node"), text(&server, "address"));
    if !dry_run {
        let question = format!("Forget volume server {node} at {address}?");
        let unasked = "there is no terminal to ask on: add --yes";
        confirm(yes, &question, unasked, "nothing was forgotten")?;
        // Use the id, because another server may have taken the address since the confirmation.
        server = context.client.forget_server(&node, false).await?;
    }
    if context.out.json() {
        context.out.value(&server)?;
    } else {
        let does = if dry_run { "would be" } else { "is" };
        context.out.line(format_args!("volume server {node} at {address} {does} forgotten"))?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    #[tokio::test]
    async fn a_server_is_forgotten_by_the_id_that_was_shown() {
        let found = br#"{"dry_run":true,"node":"0a0b","address":"a:1"}"#;
        let answers = [answer("200 OK", "", found), answer("200 OK", "", found)];
        let (client, log) = play(answers.into_iter().map(Act::Answer).collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(forget_server("a:1", false, true, context).await, Ok(Exit::Ok));
        let log = log.lock();
        let asked = ["server=a%3A1&dry_run=true", "server=0a0b&dry_run=false"]
            .map(|query| format!("POST /api/nfs/servers/forget?{query}"));
        assert!(log.len() == 2 && log.iter().zip(asked).all(|(log, asked)| log.head.starts_with(&asked)));
    }
}
