//! `hay tenant …`.

use std::time::Duration;

use hay_command::{Context, Exit, Progress, Stop};
use hay_common::units::counted;
use serde_json::{Value, json};

use super::fields::{list, number, size, table, text};
use crate::ask::confirm;

/// Polling interval while a deleted tenant's files are removed.
const LOOK: Duration = Duration::from_millis(250);

/// Lists all tenants, or the deleted ones whose data is still being removed.
pub async fn tenant_list(deleted: bool, context: Context) -> Result<Exit, Stop> {
    let mut tenants: Vec<Value> = Vec::new();
    let mut after = String::new();
    loop {
        let page = match deleted {
            true => context.client.deleted_tenants().await?,
            false => context.client.tenants(&after).await?,
        };
        tenants.extend(list(&page, &["tenants"]).iter().cloned());
        match page.get("next").and_then(Value::as_str).filter(|_| !deleted) {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "tenants": tenants }))?;
        return Ok(Exit::Ok);
    }
    let since = if deleted { "deleted" } else { "created" };
    let mut rows = table(&["NAME", "FILES", "SIZE", &since.to_uppercase(), "SUSPENDED", "ID"]);
    for tenant in &tenants {
        rows.add_row([
            text(tenant, "name"),
            text(tenant, "files"),
            size(tenant, "logical_bytes"),
            text(tenant, since),
            text(tenant, "suspended"),
            text(tenant, "tenant"),
        ]);
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

pub async fn tenant_create(name: &str, context: Context) -> Result<Exit, Stop> {
    let tenant = context.client.create_tenant(name).await?;
    if context.out.json() {
        context.out.value(&tenant)?;
        return Ok(Exit::Ok);
    }
    context
        .out
        .line(format_args!("tenant {} is there; `hay key create` gives it a key", text(&tenant, "name")))?;
    Ok(Exit::Ok)
}

/// Suspends, resumes or renames a tenant.
pub async fn tenant_change(
    name: &str,
    change: &str,
    new: Option<&str>,
    context: Context,
) -> Result<Exit, Stop> {
    let tenant = context.client.change_tenant(name, change, new).await?;
    if context.out.json() {
        context.out.value(&tenant)?;
        return Ok(Exit::Ok);
    }
    let is = match (tenant.get("suspended").and_then(Value::as_str), new) {
        (_, Some(_)) => format!("was {name}"),
        (Some(since), None) => format!("is suspended since {since}: its keys open nothing"),
        (None, None) => "is open".to_owned(),
    };
    context.out.line(format_args!("tenant {} {is}", text(&tenant, "name")))?;
    Ok(Exit::Ok)
}

/// Deletes a tenant and waits for its files to be removed, unless `no_wait` is set.
pub async fn tenant_delete(
    name: &str,
    (dry_run, yes, no_wait): (bool, bool, bool),
    context: Context,
) -> Result<Exit, Stop> {
    let tenant = context.client.deletable_tenant(name).await?;
    let (id, files) = (text(&tenant, "tenant"), number(&tenant, "files"));
    let has = format!("{}, {}", counted(files, "file", "files"), size(&tenant, "logical_bytes"));
    if !dry_run {
        let question =
            format!("Delete tenant {} with its keys and all it stores ({has})?", text(&tenant, "name"));
        let unasked =
            "a deleted tenant's files are gone for good, and there is no terminal to ask on: add --yes";
        confirm(yes, &question, unasked, "nothing was deleted")?;
        context.client.delete_tenant(&id).await?;
        if !no_wait {
            follow(&id, &tenant, &context).await.map_err(|stop| {
                stop.about(
                    "the tenant is deleted, and its files are being removed; how far that is, is not known",
                )
            })?;
        }
    }
    if context.out.json() {
        context
            .out
            .value(&json!({ "dry_run": dry_run, "waited": !dry_run && !no_wait, "tenant": tenant }))?;
        return Ok(Exit::Ok);
    }
    let does = match (dry_run, no_wait) {
        (true, _) => "would be deleted",
        (false, true) => "is deleted; its files are being removed",
        (false, false) => "is deleted",
    };
    context.out.line(format_args!("tenant {} ({has}) {does}", text(&tenant, "name")))?;
    Ok(Exit::Ok)
}

/// Waits until all data of a deleted tenant is gone.
async fn follow(id: &str, tenant: &Value, context: &Context) -> Result<(), Stop> {
    let progress = match context.out.json() {
        true => Progress::hidden(),
        false => Progress::new("removing"),
    };
    let mut left = number(tenant, "logical_bytes");
    progress.expect(left);
    let ended = loop {
        let deleted = match context.client.deleted_tenants().await {
            Ok(deleted) => deleted,
            Err(error) => break Err(error.into()),
        };
        let Some(rest) = list(&deleted, &["tenants"]).iter().find(|other| text(other, "tenant") == id) else {
            break Ok(());
        };
        let now = number(rest, "logical_bytes").min(left);
        progress.advance(left - now);
        left = now;
        tokio::time::sleep(LOOK).await;
    };
    progress.finish();
    ended
}

#[cfg(test)]
mod tests {
    use hay_command::Output;
    use hay_common::clock::SystemClock;
    use hay_http_client::scripted::{Act, answer, play};

    use super::*;

    #[tokio::test]
    async fn a_tenant_goes_by_the_id_that_was_shown_and_is_waited_for() {
        let tenant = br#"{"tenant":"0a0b","name":"a","files":2,"logical_bytes":9}"#;
        let left = br#"{"tenants":[{"tenant":"0a0b","name":"a","files":1,"logical_bytes":4}],"next":null}"#;
        let none = br#"{"tenants":[{"tenant":"0c0d","name":"a","files":1,"logical_bytes":4}],"next":null}"#;
        let script = [&tenant[..], br#"{"id":"0a0b"}"#, left, none]
            .map(|body| Act::Answer(answer("200 OK", "", body)));
        let (client, log) = play(script.into_iter().collect()).await;
        let context = Context { client, out: Output::new(true), clock: SystemClock::shared() };
        assert_eq!(tenant_delete("a", (false, true, false), context).await, Ok(Exit::Ok));
        let log = log.lock();
        let asked = ["DELETE /api/nfs/tenants/a?dry_run=true ", "DELETE /api/nfs/tenants/0a0b "];
        assert!(log.len() == 4 && log.iter().zip(asked).all(|(log, asked)| log.head.starts_with(asked)));
        assert!(log[0].header("idempotency-key").is_none() && log[1].header("idempotency-key").is_some());
    }
}
