//! `hay tenant …`.

use std::time::Duration;

use hay_api as api;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::units::{format_bytes, pluralize};
use serde_json::json;

use super::display::{optional, print, table_of, text};
use super::paging::all_pages;
use crate::prompt::confirm;

/// Polling interval while a deleted tenant's files are removed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Lists all tenants, or the deleted ones whose data is still being removed.
pub async fn tenant_list(deleted: bool, context: Context) -> Result<Exit, CommandError> {
    let tenants = match deleted {
        true => context.client.deleted_tenants().await?.tenants,
        false => {
            all_pages(async |after| context.client.tenants(after).await.map(|page| (page.tenants, page.next)))
                .await?
        }
    };
    let header = ["NAME", "FILES", "SIZE", if deleted { "DELETED" } else { "CREATED" }, "SUSPENDED", "ID"];
    print(context.out, &json!({ "tenants": tenants }), |_| {
        table_of(header, &tenants, |tenant| {
            [
                text(&tenant.usage.name),
                text(tenant.usage.files),
                format_bytes(tenant.usage.logical_bytes),
                if deleted { optional(tenant.deleted.as_ref()) } else { text(&tenant.created) },
                optional(tenant.suspended.as_ref()),
                text(tenant.id),
            ]
        })
    })
}

pub async fn tenant_create(name: &str, context: Context) -> Result<Exit, CommandError> {
    print(context.out, &context.client.create_tenant(name).await?, |tenant| {
        format!("created tenant {}; create a key for it with `hay key create`", text(&tenant.usage.name))
    })
}

pub async fn tenant_suspend(name: &str, context: Context) -> Result<Exit, CommandError> {
    print(context.out, &context.client.suspend_tenant(name).await?, state_line)
}

pub async fn tenant_resume(name: &str, context: Context) -> Result<Exit, CommandError> {
    print(context.out, &context.client.resume_tenant(name).await?, state_line)
}

fn state_line(tenant: &api::Tenant) -> String {
    let name = text(&tenant.usage.name);
    match &tenant.suspended {
        Some(since) => format!("tenant {name} is suspended as of {since}; its keys are rejected"),
        None => format!("tenant {name} is active"),
    }
}

pub async fn tenant_rename(name: &str, new_name: &str, context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.rename_tenant(name, new_name).await?;
    print(context.out, &tenant, |tenant| format!("renamed tenant {name} to {}", text(&tenant.usage.name)))
}

/// Deletes a tenant and waits for its files to be removed, unless `no_wait` is set.
pub async fn tenant_delete(
    name: &str,
    dry_run: bool,
    yes: bool,
    no_wait: bool,
    context: Context,
) -> Result<Exit, CommandError> {
    let tenant = context.client.delete_tenant_dry_run(name).await?;
    let (files, size) =
        (pluralize(tenant.usage.files, "file", "files"), format_bytes(tenant.usage.logical_bytes));
    let description = format!("tenant {} ({files}, {size})", text(&tenant.usage.name));
    if !dry_run {
        let question = format!("Permanently delete {description} with all its keys and files?");
        let no_terminal = "deleting a tenant permanently deletes its files, and there is no terminal to confirm on; add --yes";
        confirm(yes, &question, no_terminal, "the tenant was not deleted")?;
        context.client.delete_tenant(tenant.id).await?;
        if !no_wait {
            let removed = wait_for_removal(&tenant, &context).await;
            removed.map_err(|error| {
                error.about(
                    "the tenant is deleted and its files are being removed, but the progress is unavailable",
                )
            })?;
        }
    }
    let result = json!({ "dry_run": dry_run, "waited": !dry_run && !no_wait, "tenant": tenant });
    print(context.out, &result, |_| match (dry_run, no_wait) {
        (true, _) => format!("would delete {description}"),
        (false, true) => format!("deleted {description}; its files are being removed"),
        (false, false) => format!("deleted {description}"),
    })
}

/// Waits until all data of a deleted tenant is gone.
async fn wait_for_removal(tenant: &api::Tenant, context: &Context) -> Result<(), CommandError> {
    let progress = if context.out.json() { Progress::hidden() } else { Progress::new("removing") };
    let mut remaining = tenant.usage.logical_bytes;
    progress.expect(remaining);
    let result = loop {
        let deleted = match context.client.deleted_tenants().await {
            Ok(page) => page.tenants,
            Err(error) => break Err(error.into()),
        };
        let Some(current) = deleted.iter().find(|other| other.id == tenant.id) else { break Ok(()) };
        let removed = remaining.saturating_sub(current.usage.logical_bytes);
        progress.advance(removed);
        remaining -= removed;
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    progress.finish();
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{MockGateway, TIME, sample_usage, uuid};

    #[tokio::test]
    async fn delete_uses_the_confirmed_id_and_waits() {
        let tenant = |id: u8, bytes: u64| {
            sample_usage(json!({ "tenant": uuid(id), "created": TIME, "logical_bytes": bytes }))
        };
        let deleted = |id| json!({ "tenants": [tenant(id, 4)] });
        let gateway =
            MockGateway::start([tenant(1, 9), json!({ "id": uuid(1) }), deleted(1), deleted(2)]).await;
        assert_eq!(tenant_delete("a", false, true, false, gateway.context()).await, Ok(Exit::Ok));
        let (delete, poll) =
            (format!("DELETE /api/nfs/tenants/{}", uuid(1)), "GET /api/nfs/tenants?deleted=true");
        assert_eq!(gateway.requests(), ["DELETE /api/nfs/tenants/a?dry_run=true", &delete, poll, poll]);
        assert!(!gateway.has_idempotency_key(0) && gateway.has_idempotency_key(1));
    }
}
