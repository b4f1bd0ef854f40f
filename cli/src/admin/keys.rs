//! `hay key …`.

use std::io::{ErrorKind, IoSlice};
use std::path::Path;
use std::time::Duration;

use hay_command::{Context, Exit, Stop};
use hay_common::disk::{OpenMode, RealDisk};
use hay_http_client::NewKey;
use hay_server::directory::Credentials;
use serde_json::{Value, json};

use super::fields::{list, table, text};
use super::people::done;
use crate::ask::confirm;

/// Fetches all keys of a tenant.
async fn keys_of(tenant: &str, context: &Context) -> Result<Vec<Value>, Stop> {
    let mut keys: Vec<Value> = Vec::new();
    let mut after = String::new();
    loop {
        let page = context.client.keys(tenant, &after).await?;
        keys.extend(list(&page, &["keys"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => return Ok(keys),
        }
    }
}

/// Describes a key's access level.
fn may(key: &Value) -> String {
    let administers = key.get("administrator").and_then(Value::as_bool) == Some(true);
    if administers { "administer".to_owned() } else { text(key, "access") }
}

/// Lists a tenant's keys.
pub async fn key_list(tenant: &str, context: Context) -> Result<Exit, Stop> {
    let keys = keys_of(tenant, &context).await?;
    if context.out.json() {
        context.out.value(&json!({ "keys": keys }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["NAME", "USER", "MAY", "CREATED", "EXPIRES", "ID"]);
    for key in &keys {
        let (name, user) = (text(key, "name"), text(key, "user"));
        let rest = ["created", "expires_at", "id"].map(|field| text(key, field));
        rows.add_row([name, user, may(key)].into_iter().chain(rest));
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

/// Creates a key and prints its token or saves it to a file.
pub async fn key_create(key: NewKey<'_>, save: Option<&Path>, context: Context) -> Result<Exit, Stop> {
    is_free(save)?;
    let made = context.client.create_key(key).await?;
    let (tenant, name) = (key.tenant, key.name);
    let undo =
        format!("the key has a secret that nobody knows; revoke it with `hay key revoke {tenant} {name}`");
    hand_out(made, (tenant, name), (save, &undo), &context)
}

/// Rotates a key and prints the new token or saves it to a file.
pub async fn key_rotate(
    (tenant, name): (&str, &str),
    overlap: Option<Duration>,
    save: Option<&Path>,
    context: Context,
) -> Result<Exit, Stop> {
    is_free(save)?;
    let made = context.client.rotate_key(tenant, name, overlap.map(|time| time.as_secs())).await?;
    let before = match overlap {
        Some(time) if time.as_secs() == 0 => "the one before opens nothing any more",
        _ => "the one before is still good",
    };
    let undo = format!("nobody knows the key's new secret, and {before}: rotate the key once more");
    hand_out(made, (tenant, name), (save, &undo), &context)
}

/// Prints a temporary token for the caller's key.
pub async fn key_token(ttl: Option<Duration>, context: Context) -> Result<Exit, Stop> {
    let issued = context.client.issue_token(ttl.map(|time| time.as_secs())).await?;
    if context.out.json() {
        context.out.value(&issued)?;
    } else {
        context.out.line(issued.get("token").and_then(Value::as_str).unwrap_or_default())?;
        context.out.note(format_args!("hay: it is good until {}", text(&issued, "expires_at")));
    }
    Ok(Exit::Ok)
}

/// Checks that `save` can be created and written, before generating a secret that would otherwise be lost.
fn is_free(save: Option<&Path>) -> Result<(), Stop> {
    let Some(file) = save else { return Ok(()) };
    let disk = RealDisk::shared();
    let tried = disk.open(file, OpenMode::CreateNew).and_then(|made| {
        // Creating an empty file can succeed on a full disk, so write some data too.
        let written = made.write_all_at(&[IoSlice::new(&[b'\n'; 512])], 0).and_then(|()| made.sync_data());
        disk.remove_file(file).and(written)
    });
    tried.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            Stop::local(format!("{} is there already and is left as it is", file.display()))
        }
        _ => Stop::local(format!("{}: {error}", file.display())),
    })
}

/// Prints a key's new token or saves it to a file. `undo` tells the user how to recover if saving fails.
fn hand_out(
    mut made: Value,
    (tenant, name): (&str, &str),
    (save, undo): (Option<&Path>, &str),
    context: &Context,
) -> Result<Exit, Stop> {
    let token = made.get("token").and_then(Value::as_str).unwrap_or_default().to_owned();
    if let Some(file) = save {
        // Save all gateways, since the key works on each of them.
        let credentials = Credentials { server: context.client.target().servers.join(","), token };
        credentials
            .store(RealDisk::shared().as_ref(), file)
            .map_err(|error| Stop::local(format!("{error}: {undo}")))?;
        if let Value::Object(fields) = &mut made {
            fields.remove("token");
            fields.insert("file".into(), json!(file));
        }
        if !context.out.json() {
            context.out.line(format_args!("{}: key {name} of tenant {tenant}", file.display()))?;
            return Ok(Exit::Ok);
        }
    } else if !context.out.json() {
        context.out.line(&token)?;
        context.out.note("hay: this is the only time that the token is shown");
        return Ok(Exit::Ok);
    }
    context.out.value(&made)?;
    Ok(Exit::Ok)
}

/// Revokes a key. Looks it up before asking for confirmation, so a wrong name changes nothing.
pub async fn key_revoke(
    (tenant, name): (&str, &str),
    (dry_run, yes): (bool, bool),
    context: Context,
) -> Result<Exit, Stop> {
    let keys = keys_of(tenant, &context).await?;
    let Some(key) = keys.iter().find(|key| key.get("name").and_then(Value::as_str) == Some(name)) else {
        let message = format!("tenant {tenant:?} has no key {name:?}");
        return Err(Stop { exit: Exit::NotFound, code: "not_found".into(), message });
    };
    let has = format!("may {}, created {}", may(key), text(key, "created"));
    if dry_run {
        let value = json!({ "dry_run": true, "would_revoke": key });
        let line = format_args!("key {name} of tenant {tenant} ({has}) would be revoked");
        return done(&context, &value, line);
    }
    let question = format!("Revoke key {name} of tenant {tenant} ({has}) for good?");
    let unasked = "a revoked key never opens anything again, and there is no terminal to ask on: add --yes";
    confirm(yes, &question, unasked, "nothing was revoked")?;
    context.client.revoke_key(tenant, name).await?;
    let value = json!({ "revoked": { "tenant": tenant, "name": name } });
    done(&context, &value, format_args!("key {name} of tenant {tenant} opens nothing any more"))
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::Client;
    use hay_http_client::config::Target;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn a_token_goes_into_a_new_file_that_works_for_credentials() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("acme.toml");
        let made = br#"{"id":"0a","tenant":"0b","name":"ci","access":"read","token":"hay_secret"}"#;
        let (client, log) = play(vec![Act::Answer(answer("201 Created", "", made))]).await;
        let server = client.server().to_owned();
        let context =
            || Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
        let key = NewKey { tenant: "acme", name: "ci", user: None, read_only: true, expires: None };
        assert_eq!(key_create(key, Some(&file), context()).await, Ok(Exit::Ok));
        let written = Credentials::load(RealDisk::shared().as_ref(), &file).unwrap().unwrap();
        assert_eq!((written.server, written.token.as_str()), (server, "hay_secret"));
        let wanted: Value = serde_json::from_slice(&log.lock()[0].body).unwrap();
        assert_eq!(wanted, json!({ "tenant": "acme", "name": "ci", "access": "read" }));
        // The second call sends no request and leaves the file unchanged.
        assert!(key_create(key, Some(&file), context()).await.is_err());
        assert_eq!(log.lock().len(), 1);
    }

    #[tokio::test]
    async fn a_key_is_looked_at_before_it_is_revoked() {
        let page = br#"{"keys":[{"name":"ci","access":"read"}],"next":null}"#;
        let look = || answer("200 OK", "", page);
        let script = [look(), look(), look(), answer("204 No Content", "", b"")];
        let (client, log) = play(script.into_iter().map(Act::Answer).collect()).await;
        let revoke = async |name: &str, flags: (bool, bool)| {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            key_revoke(("acme", name), flags, context).await
        };
        assert_eq!(revoke("c", (false, true)).await.unwrap_err().exit, Exit::NotFound);
        assert_eq!(revoke("ci", (true, true)).await, Ok(Exit::Ok));
        assert_eq!(revoke("ci", (false, true)).await, Ok(Exit::Ok));
        let log = log.lock();
        let asked: Vec<&str> = log.iter().map(|asked| asked.head.lines().next().unwrap()).collect();
        let look = "GET /api/nfs/keys?tenant=acme&after= HTTP/1.1";
        assert_eq!(asked, [look, look, look, "DELETE /api/nfs/keys/ci?tenant=acme HTTP/1.1"]);
    }

    #[tokio::test]
    async fn a_new_secret_that_can_not_be_written_costs_nobody_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        let made = || Act::Answer(answer("201 Created", "", br#"{"token":"hay_secret"}"#));
        let (client, log) = play(vec![made(), made(), made()]).await;
        // Two gateways of one cluster.
        let servers = vec![client.server().to_owned(), "http://127.0.0.1:1".to_owned()];
        let target = Target { servers, ..client.target().clone() };
        let client = Client::new(target, client.random().clone()).unwrap();
        let rotate = async |file: &Path, overlap: Option<Duration>| {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            key_rotate(("acme", "ci"), overlap, Some(file), context).await
        };
        assert!(rotate(&dir.path().join("missing/acme.toml"), None).await.is_err());
        assert_eq!(log.lock().len(), 0, "the key is as it was");

        // The check passes, but the final write fails.
        let file = dir.path().join("acme.toml");
        let beside = dir.path().join("acme.toml.new");
        std::fs::create_dir(&beside).unwrap();
        let told = rotate(&file, None).await.unwrap_err().message;
        assert!(told.ends_with("the one before is still good: rotate the key once more"), "{told}");
        let told = rotate(&file, Some(Duration::ZERO)).await.unwrap_err().message;
        assert!(told.ends_with("opens nothing any more: rotate the key once more"), "{told}");
        std::fs::remove_dir(&beside).unwrap();
        assert_eq!(rotate(&file, None).await, Ok(Exit::Ok));
        let written = Credentials::load(RealDisk::shared().as_ref(), &file).unwrap().unwrap();
        assert_eq!(written.server, client.target().servers.join(","));
    }
}
