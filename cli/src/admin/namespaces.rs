//! `hay namespace …`.

use hay_command::{Context, Exit, Stop};
use hay_common::text::shown;
use hay_common::units::counted;
use serde_json::{Value, json};

use super::fields::{list, number, size, table, text};
use super::quota::with_limits;
use super::usage::show as show_usage;
use crate::ask::confirm;
use crate::flags::NamespaceCommand;

/// Runs a namespace subcommand.
pub async fn namespace(command: NamespaceCommand, context: Context) -> Result<Exit, Stop> {
    let client = &context.client;
    let (told, line) = match command {
        NamespaceCommand::Create { name, members, default_permission, owner } => {
            let members: Vec<Value> = members.iter().map(|text| member(text)).collect();
            let mut wanted = json!({
                "path": format!("/shared/{name}"),
                "members": members,
                "default_permission": default_permission,
            });
            if let (Some(owner), Value::Object(fields)) = (owner, &mut wanted) {
                fields.insert("owner".to_owned(), owner.into());
            }
            let made = client.create_namespace(&wanted).await?;
            let asked = list(&made, &["members"]).iter().filter(|member| !has_joined(member)).count();
            let asked = match asked {
                0 => String::new(),
                _ => "; who is asked sees it after `hay namespace join`".to_owned(),
            };
            (made, format!("the members find it at /shared/{}{asked}", shown(&name)))
        }
        NamespaceCommand::List => return show_all(&context).await,
        NamespaceCommand::Show { name } => return show(&client.namespace(&name).await?, &context),
        NamespaceCommand::Quota { name, limits } => {
            let mut namespace = client.namespace(&name).await?;
            if let Some(quota) = with_limits(&namespace, limits) {
                namespace = client.set_namespace_quota(&name, &quota).await?;
            }
            return show(&namespace, &context);
        }
        NamespaceCommand::Delete { name, dry_run, yes } => {
            return delete(&name, (dry_run, yes), &context).await;
        }
        NamespaceCommand::AddMember { name, tenant, permission } => {
            let told = client.add_namespace_member(&name, &tenant, permission.map(|one| one.name())).await?;
            let of = tenant.strip_prefix("tenant:").unwrap_or(&tenant);
            let is_it = |member: &&Value| {
                member.get("tenant").and_then(Value::as_str) == Some(&format!("tenant:{of}"))
            };
            let joined = list(&told, &["members"]).iter().find(is_it).is_some_and(has_joined);
            let does = if joined { "belongs to" } else { "is asked into" };
            (told, format!("{} {does} /shared/{}", shown(&tenant), shown(&name)))
        }
        NamespaceCommand::RemoveMember { name, tenant } => {
            client.remove_namespace_member(&name, &tenant).await?;
            let line = format!("{} does not belong to /shared/{} any more", shown(&tenant), shown(&name));
            (json!({ "name": name, "removed": tenant }), line)
        }
        NamespaceCommand::Join { name } => {
            client.belong_to_namespace(&name, "join").await?;
            let line = format!("/shared/{} is there", shown(&name));
            (json!({ "name": name, "joined": true }), line)
        }
        NamespaceCommand::Leave { name } => {
            client.belong_to_namespace(&name, "leave").await?;
            let line = format!("/shared/{} is gone from your tenant's tree", shown(&name));
            (json!({ "name": name, "joined": false }), line)
        }
    };
    if context.out.json() {
        context.out.value(&told)?;
    } else {
        context.out.line(line)?;
    }
    Ok(Exit::Ok)
}

/// Parses a `TENANT[=PERMISSION]` argument.
fn member(text: &str) -> Value {
    match text.rsplit_once('=') {
        Some((tenant, permission)) => json!({ "tenant": tenant, "permission": permission }),
        None => text.into(),
    }
}

fn has_joined(member: &Value) -> bool {
    member.get("joined").and_then(Value::as_bool) == Some(true)
}

/// Describes a member's permission, noting a pending invitation.
fn may(value: &Value) -> String {
    match (text(value, "permission"), has_joined(value)) {
        (permission, false) if permission != "-" => format!("asked to be {permission}"),
        (permission, _) => permission,
    }
}

async fn show_all(context: &Context) -> Result<Exit, Stop> {
    let (mut all, mut after): (Vec<Value>, _) = (Vec::new(), String::new());
    loop {
        let page = context.client.namespaces(&after).await?;
        all.extend(list(&page, &["namespaces"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "namespaces": all }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["PATH", "YOU ARE", "FILES", "SIZE", "CREATED"]);
    for one in &all {
        rows.add_row([
            text(one, "path"),
            may(one),
            text(one, "files"),
            size(one, "logical_bytes"),
            text(one, "created"),
        ]);
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

fn show(namespace: &Value, context: &Context) -> Result<Exit, Stop> {
    if context.out.json() {
        context.out.value(namespace)?;
        return Ok(Exit::Ok);
    }
    context.out.line(format_args!("path          {}", text(namespace, "path")))?;
    show_usage("namespace", namespace, context)?;
    let mut rows = table(&["MEMBER", "MAY", "SINCE"]);
    for member in list(namespace, &["members"]) {
        rows.add_row([text(member, "tenant"), may(member), text(member, "since")]);
    }
    context.out.line(format_args!("\n{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

async fn delete(name: &str, (dry_run, yes): (bool, bool), context: &Context) -> Result<Exit, Stop> {
    let namespace = context.client.namespace(name).await?;
    let path = text(&namespace, "path");
    let members = list(&namespace, &["members"]).len() as u64;
    let has = format!(
        "{}, {}, {}",
        counted(number(&namespace, "files"), "file", "files"),
        size(&namespace, "logical_bytes"),
        counted(members, "member", "members")
    );
    if !dry_run {
        let unasked =
            "all in a deleted namespace is gone for good, and there is no terminal to ask on: add --yes";
        let question = format!("Delete {path} with all that is in it ({has})?");
        confirm(yes, &question, unasked, "nothing was deleted")?;
        context.client.delete_namespace(name).await?;
    }
    if context.out.json() {
        context.out.value(&json!({ "dry_run": dry_run, "namespace": namespace }))?;
    } else {
        let does = if dry_run { "would be deleted" } else { "is deleted" };
        context.out.line(format_args!("{path} ({has}) {does}"))?;
    }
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
    async fn what_is_typed_is_what_is_asked_for() {
        let told = br#"{"path":"/shared/a b","files":1,"members":[{"tenant":"tenant:x","joined":true}]}"#;
        let script = [&told[..]; 6].map(|body| Act::Answer(answer("200 OK", "", body)));
        let (client, log) = play(script.into_iter().collect()).await;
        for typed in [
            &["create", "a b", "--member", "x=editor", "--member", "tenant:y"][..],
            &["add-member", "a b", "x"],
            &["remove-member", "a b", "x&y"],
            &["join", "a b"],
            &["delete", "a b", "--yes"],
        ] {
            let typed = ["hay", "namespace"].iter().chain(typed);
            let Command::Namespace(command) = Cli::parse_from(typed).command else {
                panic!("another command")
            };
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            assert_eq!(namespace(command, context).await, Ok(Exit::Ok));
        }
        let log = log.lock();
        let asked = [
            "POST /api/nfs/namespaces ",
            "POST /api/nfs/namespaces/a%20b/members ",
            "DELETE /api/nfs/namespaces/a%20b/members?member=x%26y ",
            "POST /api/nfs/namespaces/a%20b/join ",
            "GET /api/nfs/namespaces/a%20b ",
            "DELETE /api/nfs/namespaces/a%20b ",
        ];
        for (log, asked) in log.iter().zip(asked) {
            assert!(log.head.starts_with(asked), "{}", log.head);
        }
        assert_eq!(log.len(), asked.len());
        let wanted: Value = serde_json::from_slice(&log[0].body).unwrap();
        let members = json!([{ "tenant": "x", "permission": "editor" }, "tenant:y"]);
        assert_eq!(
            wanted,
            json!({ "path": "/shared/a b", "members": members, "default_permission": "viewer" })
        );
    }
}
