//! `hay user …` and `hay group …`.

use hay_command::{Context, Exit, Stop};
use hay_http_client::People;
use serde_json::{Value, json};

use super::fields::{list, table, text};
use crate::ask::confirm;
use crate::flags::{GroupCommand, IdentityArgs, IdentityCommand, Role, UserCommand};

/// Runs a user subcommand.
pub async fn user(command: UserCommand, context: Context) -> Result<Exit, Stop> {
    match command {
        UserCommand::List { tenant } => {
            show((People::Users, &tenant), ("users", &["name", "role", "created", "id"]), &context).await
        }
        UserCommand::Create { tenant, name, role } => {
            let made = context.client.create_user(&tenant, &name, role.name()).await?;
            let said = match role {
                Role::Member => "may do nothing yet: `hay permission grant` lets him in",
                Role::Manager => "manages the tenant",
            };
            done(&context, &made, format_args!("user {name} of tenant {tenant} {said}"))
        }
        UserCommand::Role { tenant, name, role } => {
            context.client.set_role(&tenant, &name, role.name()).await?;
            let value = json!({ "tenant": tenant, "name": name, "role": role.name() });
            done(&context, &value, format_args!("user {name} of tenant {tenant} is a {}", role.name()))
        }
        UserCommand::Identity(command) => identity(command, context).await,
        UserCommand::Delete { tenant, name, dry_run, yes } => {
            // Fails if the user does not exist.
            context.client.identities(&tenant, &name).await?;
            let who = json!({ "tenant": tenant, "user": name });
            if dry_run {
                let value = json!({ "dry_run": true, "would_delete": who });
                let line = format_args!("user {name} of tenant {tenant} would go with all his keys");
                return done(&context, &value, line);
            }
            confirm_removal(&format!("user {name} of tenant {tenant} with all his keys"), yes)?;
            context.client.delete_user(&tenant, &name).await?;
            let value = json!({ "deleted": who });
            done(&context, &value, format_args!("user {name} of tenant {tenant} is gone with all his keys"))
        }
    }
}

async fn identity(command: IdentityCommand, context: Context) -> Result<Exit, Stop> {
    match command {
        IdentityCommand::List { tenant, user } => {
            let told = context.client.identities(&tenant, &user).await?;
            told_as_table(&told, ("identities", &["issuer", "subject", "created"]), &context)
        }
        IdentityCommand::Add(IdentityArgs { tenant, user, issuer, subject }) => {
            let made = context.client.add_identity((&tenant, &user), (&issuer, &subject)).await?;
            let line = format_args!("{subject} of {issuer} is user {user} of tenant {tenant}");
            done(&context, &made, line)
        }
        IdentityCommand::Remove(IdentityArgs { tenant, user, issuer, subject }) => {
            context.client.remove_identity((&tenant, &user), (&issuer, &subject)).await?;
            let value = json!({ "removed": { "issuer": issuer, "subject": subject } });
            done(&context, &value, format_args!("{subject} of {issuer} is nobody here any more"))
        }
    }
}

/// Runs a group subcommand.
pub async fn group(command: GroupCommand, context: Context) -> Result<Exit, Stop> {
    match command {
        GroupCommand::List { tenant, group: None } => {
            show((People::Groups, &tenant), ("groups", &["name", "created", "id"]), &context).await
        }
        GroupCommand::List { tenant, group: Some(group) } => {
            show((People::MembersOf(&group), &tenant), ("members", &["member", "id"]), &context).await
        }
        GroupCommand::Create { tenant, name } => {
            let made = context.client.create_group(&tenant, &name).await?;
            done(&context, &made, format_args!("group {name} of tenant {tenant} is there, and empty"))
        }
        GroupCommand::Delete { tenant, name, dry_run, yes } => {
            // Fails if the group does not exist.
            context.client.people(People::MembersOf(&name), &tenant, "").await?;
            let which = json!({ "tenant": tenant, "group": name });
            if dry_run {
                let value = json!({ "dry_run": true, "would_delete": which });
                return done(&context, &value, format_args!("group {name} of tenant {tenant} would go"));
            }
            confirm_removal(&format!("group {name} of tenant {tenant}"), yes)?;
            context.client.delete_group(&tenant, &name).await?;
            let value = json!({ "deleted": which });
            done(&context, &value, format_args!("group {name} of tenant {tenant} is gone"))
        }
        GroupCommand::Add { tenant, group, members } => {
            for member in &members {
                let added = context.client.add_member(&tenant, &group, member).await;
                added.map_err(|error| Stop::from(error).about(member))?;
            }
            let value = json!({ "tenant": tenant, "group": group, "added": members });
            done(&context, &value, format_args!("{} in group {group}", are(&members)))
        }
        GroupCommand::Remove { tenant, group, members } => {
            for member in &members {
                let removed = context.client.remove_member(&tenant, &group, member).await;
                removed.map_err(|error| Stop::from(error).about(member))?;
            }
            let value = json!({ "tenant": tenant, "group": group, "removed": members });
            done(&context, &value, format_args!("{} no more in group {group}", are(&members)))
        }
    }
}

/// Asks before deleting a user or group, because recreating it does not restore its grants.
fn confirm_removal(what: &str, yes: bool) -> Result<(), Stop> {
    let unasked = "whoever is removed and made anew has nothing of what he had, and there is no terminal to ask on: add --yes";
    confirm(yes, &format!("Remove {what} for good?"), unasked, "nothing was removed")
}

fn are(members: &[String]) -> String {
    format!("{} {}", members.join(", "), if members.len() == 1 { "is" } else { "are" })
}

/// Reports success: prints `value` with `--json`, or else `line`.
pub fn done(context: &Context, value: &Value, line: std::fmt::Arguments<'_>) -> Result<Exit, Stop> {
    if context.out.json() {
        context.out.value(value)?;
    } else {
        context.out.line(line)?;
    }
    Ok(Exit::Ok)
}

/// Fetches and prints all users, groups or members. `name` is the list's key in the response, and `fields`
/// are the columns.
async fn show(
    (which, tenant): (People<'_>, &str),
    (name, fields): (&str, &[&str]),
    context: &Context,
) -> Result<Exit, Stop> {
    let (mut all, mut after): (Vec<Value>, _) = (Vec::new(), String::new());
    loop {
        let page = context.client.people(which, tenant, &after).await?;
        all.extend(list(&page, &[name]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    told_as_table(&json!({ name: all }), (name, fields), context)
}

/// Prints the list under the key `name` as a table of `fields`, or as JSON.
fn told_as_table(told: &Value, (name, fields): (&str, &[&str]), context: &Context) -> Result<Exit, Stop> {
    if context.out.json() {
        context.out.value(told)?;
        return Ok(Exit::Ok);
    }
    let head: Vec<String> = fields.iter().map(|field| field.to_uppercase()).collect();
    let mut rows = table(&head.iter().map(String::as_str).collect::<Vec<_>>());
    for one in list(told, &[name]) {
        rows.add_row(fields.iter().map(|field| text(one, field)));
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
    async fn names_and_members_are_asked_for_as_they_were_typed() {
        let script = vec![
            Act::Answer(answer("201 Created", "", br#"{"id":"0a","name":"a b","role":"member"}"#)),
            Act::Answer(answer("204 No Content", "", b"")),
            Act::Answer(answer("204 No Content", "", b"")),
            Act::Answer(answer("200 OK", "", br#"{"members":[{"member":"user:a"}],"next":"6a"}"#)),
            Act::Answer(answer("200 OK", "", br#"{"members":[{"member":"user:b"}],"next":null}"#)),
        ];
        let (client, log) = play(script).await;
        let context =
            || Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
        let run = async |typed: &[&str]| match Cli::parse_from(["hay"].iter().chain(typed)).command {
            Command::User(command) => user(command, context()).await,
            Command::Group(command) => group(command, context()).await,
            _ => panic!("another command"),
        };
        for typed in [
            &["user", "create", "x", "a b"][..],
            &["group", "add", "x", "g/1", "user:a b", "group:c"],
            &["group", "list", "x", "g"],
        ] {
            assert_eq!(run(typed).await, Ok(Exit::Ok), "{typed:?}");
        }
        let log = log.lock();
        let asked: Vec<&str> = log.iter().map(|asked| asked.head.lines().next().unwrap()).collect();
        let expected = [
            "POST /api/nfs/users HTTP/1.1",
            "POST /api/nfs/groups/g%2F1/members?tenant=x HTTP/1.1",
            "POST /api/nfs/groups/g%2F1/members?tenant=x HTTP/1.1",
            "GET /api/nfs/groups/g/members?tenant=x&after= HTTP/1.1",
            "GET /api/nfs/groups/g/members?tenant=x&after=6a HTTP/1.1",
        ];
        assert_eq!(asked, expected);
        let wanted: Value = serde_json::from_slice(&log[1].body).unwrap();
        assert_eq!(wanted, json!({ "member": "user:a b" }));
        assert!(log[1].header("idempotency-key").is_some());
    }

    #[tokio::test]
    async fn people_are_looked_for_before_they_are_removed() {
        let missing = br#"{"error":{"code":"not_found","message":"the tenant has no user a"}}"#;
        let there = || answer("200 OK", "", br#"{"identities":[],"members":[],"next":null}"#);
        let gone = || answer("204 No Content", "", b"");
        let script =
            [answer("404 Not Found", "", missing), there(), there(), gone(), there(), there(), gone()];
        let (client, log) = play(script.into_iter().map(Act::Answer).collect()).await;
        let run = async |typed: &[&str]| {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            match Cli::parse_from(["hay"].iter().chain(typed)).command {
                Command::User(command) => user(command, context).await,
                Command::Group(command) => group(command, context).await,
                _ => panic!("another command"),
            }
        };
        assert_eq!(run(&["user", "delete", "x", "a", "--yes"]).await.unwrap_err().exit, Exit::NotFound);
        for kind in ["user", "group"] {
            for flag in ["--dry-run", "--yes"] {
                assert_eq!(run(&[kind, "delete", "x", "a", flag]).await, Ok(Exit::Ok), "{kind} {flag}");
            }
        }
        let log = log.lock();
        let asked: Vec<&str> = log.iter().map(|asked| asked.head.lines().next().unwrap()).collect();
        let user = "GET /api/nfs/users/a/identities?tenant=x HTTP/1.1";
        let group = "GET /api/nfs/groups/a/members?tenant=x&after= HTTP/1.1";
        let [no_user, no_group] =
            ["users", "groups"].map(|kind| format!("DELETE /api/nfs/{kind}/a?tenant=x HTTP/1.1"));
        assert_eq!(asked, [user, user, user, &no_user, group, group, &no_group]);
    }
}
