//! `hay encryption …`.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use hay_command::{Context, Exit, Output, Stop};
use hay_common::random::SystemRandom;
use hay_common::text::shown;
use hay_gateway::LocalKeys;
use hay_http_client::remote::RemotePath;
use serde_json::{Value, json};

use super::fields::{list, table, text};
use crate::flags::EncryptionCommand;

/// Runs an encryption subcommand.
pub async fn encryption(command: EncryptionCommand, context: Context) -> Result<Exit, Stop> {
    match command {
        EncryptionCommand::Set { path, encryption } => {
            let path = RemotePath::parse(&path)?;
            let mode = encryption.map(|encryption| encryption.as_str());
            let told = context.client.set_encryption(&path, mode).await;
            say(&told.map_err(|error| Stop::from(error).about(&path.shown()))?, "encryption", context.out)
        }
        EncryptionCommand::Show { path } => {
            let path = RemotePath::parse(&path)?;
            let told = context.client.encryption(&path).await;
            let told = told.map_err(|error| Stop::from(error).about(&path.shown()))?;
            say_all(&told, "encryption", context.out)
        }
        EncryptionCommand::Status => status(context).await,
        EncryptionCommand::Rotate => {
            let rotated = context.client.rotate_master_key().await?;
            if context.out.json() {
                context.out.value(&rotated)?;
            } else {
                let [master, rewrapped] = ["master_key", "rewrapped"].map(|name| text(&rotated, name));
                context
                    .out
                    .line(format_args!("all opens with {master}: {rewrapped} secrets were wrapped anew"))?;
            }
            Ok(Exit::Ok)
        }
        EncryptionCommand::NewMasterKey { file } => new_master_key(&file, context.out),
    }
}

/// Prints the policy that applies to a path, then all policies in its tree. `what` is the policy's JSON
/// field.
pub fn say_all(told: &Value, what: &str, out: Output) -> Result<Exit, Stop> {
    say(told, what, out)?;
    let said = list(told, &["directories"]);
    if !out.json() && !said.is_empty() {
        let mut rows = table(&["DIRECTORY", &what.to_uppercase(), "SINCE"]);
        for one in said {
            rows.add_row(["path", what, "since"].map(|name| text(one, name)));
        }
        out.line(format_args!("\n{}", rows.trim_fmt()))?;
    }
    Ok(Exit::Ok)
}

/// Prints the policy that applies to a path.
pub fn say(told: &Value, what: &str, out: Output) -> Result<Exit, Stop> {
    if out.json() {
        out.value(told)?;
        return Ok(Exit::Ok);
    }
    let said_of = told.get("said_of").and_then(Value::as_str);
    let why =
        said_of.map_or_else(|| "nothing else is said".to_owned(), |path| format!("said of {}", shown(path)));
    out.line(format_args!("{}: {} ({why})", text(told, "path"), text(told, what)))?;
    Ok(Exit::Ok)
}

async fn status(context: Context) -> Result<Exit, Stop> {
    let status = context.client.encryption_status().await?;
    let keys = list(&status, &["master_keys"]);
    let problem = |key: &Value| key.get("problem").and_then(Value::as_str).map(shown);
    let exit = if keys.iter().any(|key| problem(key).is_some()) { Exit::Failed } else { Exit::Ok };
    if context.out.json() {
        context.out.value(&status)?;
        return Ok(exit);
    }
    let mut rows = table(&["TENANT", "DIRECTORY", "ENCRYPTION", "SINCE"]);
    for tree in list(&status, &["trees"]) {
        for one in list(tree, &["directories"]) {
            let said = ["path", "encryption", "since"].map(|name| text(one, name));
            rows.add_row([text(tree, "name")].into_iter().chain(said));
        }
    }
    context.out.line(format_args!("{}\n", rows.trim_fmt()))?;
    let mut rows = table(&["MASTER KEY", "SECRETS", "STATE"]);
    for key in keys {
        let state = match key.get("lost").and_then(Value::as_bool) {
            _ if problem(key).is_some() => "unusable",
            Some(true) => "declared lost",
            Some(false) => "usable",
            // Older gateways do not check their keys.
            None => "-",
        };
        rows.add_row([text(key, "name"), text(key, "secrets"), state.to_owned()]);
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    for (key, cause) in keys.iter().filter_map(|key| Some((key, problem(key)?))) {
        context.out.line(format_args!("\n{}: {cause}", text(key, "name")))?;
    }
    if status.get("retired_secrets").and_then(Value::as_u64).unwrap_or(0) > 0 {
        context
            .out
            .note("hay: what was imported from deleted tenants is being made to open without their secrets");
    }
    Ok(exit)
}

/// Appends a new master key to `file`. Existing keys are never overwritten, since this may be their only
/// copy.
pub fn new_master_key(file: &Path, out: Output) -> Result<Exit, Stop> {
    let wrong = |error| Stop::local(format!("{}: {error}", file.display()));
    let random = SystemRandom::shared()
        .map_err(|error| Stop::local(format!("the system gives no randomness: {error}")))?;
    let line = LocalKeys::draw(random.as_ref());
    let before = if file.exists() { std::fs::read_to_string(file).map_err(wrong)? } else { String::new() };
    let gap = if before.is_empty() || before.ends_with('\n') { "" } else { "\n" };
    let keys = LocalKeys::parse(&format!("{before}{gap}{line}\n"));
    let keys = keys.map_err(|error| Stop::local(format!("{} is left as it is: {error}", file.display())))?;
    let mut opened = OpenOptions::new().append(true).create(true).mode(0o600).open(file).map_err(wrong)?;
    opened.write_all(format!("{gap}{line}\n").as_bytes()).and_then(|()| opened.sync_all()).map_err(wrong)?;
    // Sync the directory entry too, so that a power loss cannot leave encrypted data without its key.
    let above = file.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(above).and_then(|above| above.sync_all()).map_err(wrong)?;
    let names: Vec<&str> = keys.names().collect();
    if out.json() {
        out.value(&json!({ "file": file, "master_keys": names }))?;
    } else {
        let newest = names.last().copied().unwrap_or_default();
        out.line(format_args!("{}: master key {newest}", file.display()))?;
        out.note("hay: keep a copy of it where no disk of the cluster is: without it nobody can read what is encrypted");
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_newer_key_stands_behind_those_that_are_there() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("master.key");
        for _ in 0..2 {
            new_master_key(&file, Output::new(true)).unwrap();
        }
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(LocalKeys::parse(&text).unwrap().names().count(), 2);
        std::fs::write(&file, "something else").unwrap();
        assert!(new_master_key(&file, Output::new(true)).is_err());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "something else");
    }
}
