//! `hay share …` and `hay import`.

use std::io::{self, Read};
use std::path::Path;

use hay_command::{Context, Exit, Stop};
use hay_common::ids::ShareId;
use hay_common::limits::SHARE_PASSWORD_BYTES_MAX;
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes};
use hay_http_client::remote::RemotePath;
use serde_json::{Value, json};

use super::fields::{list, table, text};
use super::people::done;
use crate::ask::confirm;
use crate::files::stat_either;
use crate::flags::{ImportArgs, ShareArgs};

/// Creates a share and prints its reference.
pub async fn share_create(args: ShareArgs, context: Context) -> Result<Exit, Stop> {
    let path = RemotePath::parse(&args.path)?;
    let password = args.password_file.as_deref().map(password).transpose()?;
    let there = stat_either(&context, &path).await.map_err(|stop| stop.about(&path.shown()))?;
    let path = if there.kind == hay_http_client::EntryType::Directory { path.as_directory() } else { path };
    let tenants = (!args.tenants.is_empty()).then_some(&args.tenants);
    let wanted = json!({
        "path": path.as_str(),
        "allowed_tenants": tenants,
        "expires_at": args.expires,
        "max_imports": args.max_imports,
        "password": password,
        "on_revoke": if args.keep { "keep" } else { "withdraw" },
    });
    let made = context.client.create_share(&wanted).await;
    let made = made.map_err(|error| Stop::from(error).about(&path.shown()))?;
    if made.get("expired").and_then(Value::as_bool) == Some(true) {
        context.out.note("hay: the time until which it can be imported is over already");
    }
    if context.out.json() {
        context.out.value(&made)?;
    } else {
        context.out.line(text(&made, "share_ref"))?;
        context.out.note(format_args!(
            "hay: this is the only time that the reference is shown; `{}` ends the share",
            revocation(&text(&made, "id"), &path)
        ));
    }
    Ok(Exit::Ok)
}

/// Returns the shell command that revokes the share `id` of `path`.
fn revocation(id: &str, path: &RemotePath) -> String {
    let Some(name) = path.tenant() else { return format!("hay share revoke {id}") };
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    let name = if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) };
    format!("hay share revoke {id} --tenant {name}")
}

/// Reads a password from the first line of a file, or of stdin for `-`.
fn password(file: &Path) -> Result<String, Stop> {
    let name = shown(&file.display().to_string());
    let told = |error: io::Error| Stop::local(format!("{name}: {error}"));
    let source: Box<dyn Read> = match file == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(std::fs::File::open(file).map_err(told)?),
    };
    let mut text = String::new();
    source.take(SHARE_PASSWORD_BYTES_MAX as u64 + 2).read_to_string(&mut text).map_err(told)?;
    match text.lines().next().unwrap_or_default() {
        "" => Err(Stop::usage(format!("{name} begins with an empty line: a password stands in the first"))),
        password => Ok(password.to_owned()),
    }
}

/// Fetches all shares of a tenant. An empty name means the caller's tenant.
async fn shares_of(tenant: &str, context: &Context) -> Result<Vec<Value>, Stop> {
    let mut shares: Vec<Value> = Vec::new();
    let mut after = String::new();
    loop {
        let page = context.client.shares(tenant, &after).await?;
        shares.extend(list(&page, &["shares"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => return Ok(shares),
        }
    }
}

/// Lists a tenant's shares. An empty name means the caller's tenant.
pub async fn share_list(tenant: &str, context: Context) -> Result<Exit, Stop> {
    let shares = shares_of(tenant, &context).await?;
    if context.out.json() {
        context.out.value(&json!({ "shares": shares }))?;
        return Ok(Exit::Ok);
    }
    let mut rows = table(&["PATH", "TO", "IMPORTS", "EXPIRES", "WHEN REVOKED", "ID"]);
    for share in &shares {
        rows.add_row(row(share));
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

fn row(share: &Value) -> [String; 6] {
    let is = |name: &str| share.get(name).and_then(Value::as_bool) == Some(true);
    let names = list(share, &["allowed_tenants"]).iter().filter_map(Value::as_str);
    let names: Vec<_> = names.map(|name| shown(name.trim_start_matches("tenant:"))).collect();
    let to = if names.is_empty() { "any tenant".to_owned() } else { names.join(", ") };
    let imports = match share.get("max_imports").and_then(Value::as_u64) {
        Some(max) => format!("{} of {max}", text(share, "imports")),
        None => text(share, "imports"),
    };
    let expires = match (is("locked"), is("expired")) {
        (true, _) => "locked: too many wrong passwords".to_owned(),
        (_, true) => format!("{} (over)", text(share, "expires_at")),
        _ => text(share, "expires_at"),
    };
    [text(share, "path"), to, imports, expires, text(share, "on_revoke"), text(share, "id")]
}

/// Revokes a share. An empty tenant name means the caller's tenant. Looks the share up before asking for
/// confirmation, so a wrong id changes nothing.
pub async fn share_revoke(
    (id, tenant): (ShareId, &str),
    (dry_run, yes): (bool, bool),
    context: Context,
) -> Result<Exit, Stop> {
    let (id, shares) = (id.to_string(), shares_of(tenant, &context).await?);
    let Some(share) = shares.iter().find(|share| text(share, "id") == id) else {
        let message = format!("there is no share {id}: `hay share list` shows those that are there");
        return Err(Stop { exit: Exit::NotFound, code: "not_found".into(), message });
    };
    let path = text(share, "path");
    let imported = match share.get("on_revoke").and_then(Value::as_str) {
        Some("keep") => "what was imported stays",
        _ => "what was imported can't be read any more",
    };
    if dry_run {
        let value = json!({ "dry_run": true, "would_revoke": share });
        let line = format_args!("share {id} of {path} would be revoked: then {imported}");
        return done(&context, &value, line);
    }
    let question = format!("Revoke share {id} of {path} for good? Then {imported}.");
    let unasked = "a revoked share can't be had back, and there is no terminal to ask on: add --yes";
    confirm(yes, &question, unasked, "nothing was revoked")?;
    context.client.revoke_share(tenant, &id).await?;
    done(&context, &json!({ "revoked": id }), format_args!("share {id} is revoked"))
}

/// Imports another tenant's share.
pub async fn import(args: ImportArgs, context: Context) -> Result<Exit, Stop> {
    let path = RemotePath::parse(&args.path)?;
    let password = args.password_file.as_deref().map(password).transpose()?;
    let wanted = json!({
        "share_ref": args.reference.trim(), "target_path": path.as_str(), "password": password,
    });
    let imported = context.client.import(&wanted).await;
    let imported = imported.map_err(|error| Stop::from(error).about(&path.shown()))?;
    let number = |name: &str| imported.get(name).and_then(Value::as_u64).unwrap_or_default();
    let left_out = number("left_out");
    if left_out > 0 {
        let files = counted(left_out, "file was", "files were");
        context.out.note(format_args!(
            "hay: {files} left out: not the owner's to give, or something stood in the place"
        ));
    }
    if context.out.json() {
        context.out.value(&imported)?;
    } else {
        let files = counted(number("files"), "file", "files");
        let bytes = show_bytes(number("bytes"));
        context.out.line(format_args!("imported {files} ({bytes}) to /{}", text(&imported, "path")))?;
    }
    Ok(if left_out > 0 { Exit::Partial } else { Exit::Ok })
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn a_folder_is_shared_by_its_name_without_a_slash() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        std::fs::write(&file, "secret word\nand more\n").unwrap();
        let stat = answer("200 OK", "x-haystore-type: directory\r\n", b"");
        let made = answer("201 Created", "", br#"{"id":"0a","share_ref":"hays_00"}"#);
        let (client, log) = play(vec![Act::Answer(stat), Act::Answer(made)]).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        let args = ShareArgs {
            path: "/photos".to_owned(),
            tenants: vec!["acme".to_owned()],
            expires: None,
            max_imports: Some(2),
            password_file: Some(file),
            keep: false,
        };
        assert_eq!(share_create(args, context).await, Ok(Exit::Ok));
        let wanted: Value = serde_json::from_slice(&log.lock()[1].body).unwrap();
        let expected = json!({
            "path": "photos/", "allowed_tenants": ["acme"], "expires_at": null, "max_imports": 2,
            "password": "secret word", "on_revoke": "withdraw",
        });
        assert_eq!(wanted, expected);
    }

    #[tokio::test]
    async fn a_share_is_looked_at_before_it_is_revoked() {
        let id = "5b0c6f0e-6f57-4c5e-9d7e-2f1f0f3a8d11";
        let page = json!({ "shares": [{ "id": id, "path": "a" }], "next": null }).to_string();
        let look = || answer("200 OK", "", page.as_bytes());
        let script = [look(), look(), look(), answer("204 No Content", "", b"")];
        let (client, log) = play(script.into_iter().map(Act::Answer).collect()).await;
        let revoke = async |id: &str, flags: (bool, bool)| {
            let context =
                Context { client: client.clone(), out: Output::new(true), clock: SystemClock::shared() };
            share_revoke((id.parse().unwrap(), "acme"), flags, context).await
        };
        let other = id.replace('5', "6");
        assert_eq!(revoke(&other, (false, true)).await.unwrap_err().exit, Exit::NotFound);
        assert_eq!(revoke(id, (true, true)).await, Ok(Exit::Ok));
        assert_eq!(revoke(id, (false, true)).await, Ok(Exit::Ok));
        let log = log.lock();
        assert!(log.len() == 4 && log[..3].iter().all(|log| log.head.starts_with("GET ")), "{log:?}");
        let asked = format!("DELETE /api/nfs/shares/{id}?tenant=acme ");
        assert!(log[3].head.starts_with(&asked), "{}", log[3].head);
    }

    #[test]
    fn the_command_that_ends_a_share_names_the_tree() {
        for (path, expected) in [
            ("/photos", "hay share revoke 0a"),
            ("/tenant:acme/photos/", "hay share revoke 0a --tenant acme"),
            ("/tenant:Bob's firm/a", r"hay share revoke 0a --tenant 'Bob'\''s firm'"),
        ] {
            assert_eq!(revocation("0a", &RemotePath::parse(path).unwrap()), expected);
        }
    }

    #[test]
    fn a_row_says_for_whom_and_how_often() {
        let share = json!({
            "id": "0a", "path": "a", "expires_at": "2026-01-01T00:00:00.000Z", "expired": true, "locked": false,
            "allowed_tenants": ["tenant:A", "tenant:C"], "max_imports": 3, "imports": 1, "on_revoke": "keep",
        });
        assert_eq!(row(&share), ["a", "A, C", "1 of 3", "2026-01-01T00:00:00.000Z (over)", "keep", "0a"]);
    }
}
