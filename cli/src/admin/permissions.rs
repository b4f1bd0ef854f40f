//! `hay permission …`.

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use hay_http_client::Whom;
use hay_http_client::remote::RemotePath;
use serde_json::{Value, json};

use super::fields::{list, table, text};
use crate::flags::{GranteeArgs, PermissionCommand};

/// Runs a permission subcommand.
pub async fn permission(command: PermissionCommand, context: Context) -> Result<Exit, Stop> {
    match command {
        PermissionCommand::Grant { path, to, permission, expires } => {
            let path = RemotePath::parse(&path)?;
            let granted = context.client.grant(&path, whom(&to), permission.name(), expires.as_deref());
            let granted = granted.await.map_err(|error| Stop::from(error).about(&path.shown()))?;
            if context.out.json() {
                context.out.value(&granted)?;
            } else {
                let until = match granted.get("expires_at").and_then(Value::as_str) {
                    Some(end) => format!(" until {end}"),
                    None => String::new(),
                };
                let line = format!("{} is {} of {}{until}", to.to, permission.name(), path.shown());
                context.out.line(line)?;
            }
            Ok(Exit::Ok)
        }
        PermissionCommand::Revoke { path, to, permission } => {
            let path = RemotePath::parse(&path)?;
            let revoked = context.client.revoke(&path, whom(&to), permission.map(|one| one.name())).await;
            revoked.map_err(|error| Stop::from(error).about(&path.shown()))?;
            if context.out.json() {
                context.out.value(&json!({ "revoked": { "path": path.shown(), "to": to.to } }))?;
            } else {
                context
                    .out
                    .line(format_args!("nothing like that is granted on {} any more", path.shown()))?;
            }
            Ok(Exit::Ok)
        }
        PermissionCommand::Check { path, permission, to, key } => {
            let path = RemotePath::parse(&path)?;
            let whom = to.as_deref().map(|to| Whom { to, key: key.as_deref() });
            let checked = context.client.check_permission(&path, permission.name(), whom).await;
            let checked = checked.map_err(|error| Stop::from(error).about(&path.shown()))?;
            let is_allowed = checked.get("allowed").and_then(Value::as_bool) == Some(true);
            if context.out.json() {
                context.out.value(&checked)?;
            } else {
                context.out.line(if is_allowed { "yes" } else { "no" })?;
            }
            Ok(if is_allowed { Exit::Ok } else { Exit::Failed })
        }
        PermissionCommand::List { path } => show(path.as_deref(), context).await,
    }
}

fn whom(args: &GranteeArgs) -> Whom<'_> {
    Whom { to: &args.to, key: args.key.as_deref() }
}

async fn show(path: Option<&str>, context: Context) -> Result<Exit, Stop> {
    let path = path.map(RemotePath::parse).transpose()?;
    let (mut all, mut after): (Vec<Value>, _) = (Vec::new(), String::new());
    loop {
        let page = context.client.permissions(path.as_ref(), &after).await?;
        all.extend(list(&page, &["permissions"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "permissions": all }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["PATH", "MAY", "WHO", "KEY", "UNTIL", "SINCE"]);
    for one in &all {
        let fields =
            ["permission", "to", "principal", "expires_at", "granted_at"].map(|name| text(one, name));
        let path = one.get("path").and_then(Value::as_str).unwrap_or_default();
        rows.add_row([shown(&format!("/{path}"))].into_iter().chain(fields));
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;
    use crate::flags::{Cli, Command};

    #[tokio::test]
    async fn a_grant_and_its_end_say_what_was_typed() {
        let script = vec![
            Act::Answer(answer("201 Created", "", br#"{"path":"a b","expires_at":null}"#)),
            Act::Answer(answer("204 No Content", "", b"")),
            Act::Answer(answer("200 OK", "", br#"{"allowed":false}"#)),
        ];
        let (client, log) = play(script).await;
        let context =
            || Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
        let run = async |typed: &[&str]| {
            let typed = ["hay", "permission"].iter().chain(typed);
            let Command::Permission(command) = Cli::parse_from(typed).command else {
                panic!("another command")
            };
            permission(command, context()).await
        };
        let to = ["/a b", "--to", "tenant:x&y"];
        let until = ["--permission", "editor", "--expires", "2026-12-31"];
        assert_eq!(run(&[&["grant"][..], &to, &until].concat()).await, Ok(Exit::Ok));
        assert_eq!(run(&[&["revoke"][..], &to].concat()).await, Ok(Exit::Ok));
        assert_eq!(run(&["check", "/a b", "--permission", "editor"]).await, Ok(Exit::Failed));
        let log = log.lock();
        let wanted: Value = serde_json::from_slice(&log[0].body).unwrap();
        let expected = json!({
            "path": "/a b", "permission": "editor", "to": "tenant:x&y", "principal": null, "expires_at": "2026-12-31"
        });
        assert_eq!(wanted, expected);
        let revoked = "DELETE /api/nfs/permissions?path=%2Fa%20b&to=tenant%3Ax%26y ";
        assert!(log[1].head.starts_with(revoked), "{}", log[1].head);
        assert!(log[1].header("idempotency-key").is_some());
        assert!(log[2].head.starts_with("GET /api/nfs/permissions/check?path=%2Fa%20b&permission=editor "));
    }
}
