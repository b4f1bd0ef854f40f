//! `hay tenant …`.

use std::time::Duration;

use clap::Subcommand;
use hay_api as api;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::units::{format_bytes, has_unit, parse_seconds, pluralize};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::quota::{Count, QuotaArgs, with_limits};
use super::rate_limits::{self, RateLimitArgs};
use super::usage::print_usage;
use super::weights::{self, NewWeight};
use crate::support::display::{optional, print, table_of, text};
use crate::support::paging::all_pages;
use crate::support::prompt::{Confirmation, confirm, dry_run_help};

/// Polling interval while a deleted tenant's files are removed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `hay tenant …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TenantCommand {
    /// List tenants and their usage
    #[command(after_help = "\
Examples:
  hay tenant list
  hay tenant list --json | jq -r '.tenants[] | select(.files > 100000) | .name'
  hay tenant list --deleted

--deleted lists deleted tenants whose data is still being removed.")]
    List {
        /// List only deleted tenants whose data is still being removed
        #[arg(long)]
        deleted: bool,
    },
    /// Show a tenant's usage, quota and rate limits
    #[command(after_help = "Example:\n  hay tenant show acme")]
    Show {
        /// Tenant name
        name: String,
    },
    /// Create a tenant with an empty tree
    #[command(after_help = "\
Example:
  hay tenant create acme --trash 30d
  hay key create acme laptop --save acme.toml
  hay --credentials acme.toml put report.pdf /reports/2026.pdf
  hay ls /tenant:acme/reports

Until the tenant has a key, only administrators can use its tree, by prefixing paths with /tenant:NAME.")]
    Create {
        /// Tenant name
        name: String,
        /// Keep deleted and overwritten files for this long, e.g. 30d; they count against the quota
        #[arg(long, value_name = "PERIOD", value_parser = parse_trash_period)]
        trash: Option<u64>,
        /// Let this tenant's own keys create tenants, and manage their keys and quotas
        #[arg(long)]
        provisioner: bool,
    },
    /// Assign a tenant to a provisioner
    #[command(after_help = "\
Example:
  hay tenant create shop --provisioner
  hay tenant assign acme shop

The provisioner can then create keys for the tenant, and so read its files. It can also delete the tenant.")]
    Assign {
        /// Tenant name
        name: String,
        /// Name of the provisioner
        provisioner: String,
    },
    /// Take a tenant from its provisioner
    #[command(after_help = "\
Example:
  hay tenant unassign acme

The keys that the provisioner has created stay valid; see `hay key list acme`.")]
    Unassign {
        /// Tenant name
        name: String,
    },
    /// Show or set a tenant's quota
    #[command(after_help = "\
Examples:
  hay tenant quota acme
  hay tenant quota acme --bytes 500GB --soft-bytes 400GB
  hay tenant quota acme --objects 10000000 --soft-bytes none
  hay tenant quota acme --count distinct

Bytes are logical file sizes, not disk usage, and include unfinished uploads, the trash and snapshots. A
file that is being replaced by one larger than 8 MiB counts until the new file is complete. Objects are
files, directories and unfinished uploads. Lowering a limit deletes nothing.

With --count distinct, equal data counts once across the tenant's files, snapshots, versions and trash. An
upload still needs room for its full size, and objects count in full. Omitted settings stay as they are.")]
    Quota {
        /// Tenant name
        name: String,
        /// The limits to set.
        #[command(flatten)]
        limits: QuotaArgs,
        /// Count the bytes of every file (logical), or equal data only once (distinct)
        #[arg(long, value_name = "MODE")]
        count: Option<Count>,
    },
    /// Show or set a tenant's limits on requests and bandwidth
    #[command(after_help = "\
Examples:
  hay tenant limit acme
  hay tenant limit acme --requests 500 --read-rate 100MB --write-rate 20MB
  hay tenant limit acme --requests none

Limits apply per gateway: through three gateways, a tenant can use three times as much. Transfers are
slowed to the bandwidth. Excess requests wait briefly, and are then refused with 503, which clients retry.
Omitted limits stay as they are. A change takes effect within about two seconds.")]
    Limit {
        /// Tenant name
        name: String,
        /// The limits to set.
        #[command(flatten)]
        limits: RateLimitArgs,
    },
    /// Show or set how much a tenant's reads count in tiering decisions
    #[command(after_help = "\
Examples:
  hay tenant weight acme
  hay tenant weight acme 4
  hay tenant weight acme none

A higher weight gives the tenant more of the hot tier. With 0, tiering ignores its reads. This weight
overrides those in the gateways' settings. A change takes effect within about two seconds.")]
    Weight {
        /// Tenant name
        name: String,
        /// From 0 to 64; `none` returns to the gateways' settings
        #[arg(value_parser = weights::parse)]
        weight: Option<NewWeight>,
    },
    /// Suspend a tenant: reject its keys but keep its data
    #[command(after_help = "\
Example:
  hay tenant suspend acme
  hay ls /tenant:acme/                    # administrators still have access
  hay tenant resume acme

All keys of the tenant and its users are rejected immediately. Other tenants cannot use its grants or
import its shares. Files that they already imported stay readable; revoke those with `hay share revoke ID
--tenant acme`.")]
    Suspend {
        /// Tenant name
        name: String,
    },
    /// Resume a suspended tenant, restoring all access
    #[command(after_help = "Example:\n  hay tenant resume acme")]
    Resume {
        /// Tenant name
        name: String,
    },
    /// Rename a tenant
    #[command(after_help = "\
Example:
  hay tenant rename acme umbrella

The tenant keeps its keys, users, files, shares and grants. A new tenant with the old name inherits none
of them.")]
    Rename {
        /// Current name
        name: String,
        /// New name
        to: String,
    },
    /// Permanently delete a tenant with all its keys and files
    #[command(after_help = "\
Examples:
  hay tenant delete acme --dry-run
  hay tenant delete acme --yes

The tenant's keys are revoked and its name is released immediately. Its files are removed in the
background, which can take a while and continues if this command is interrupted.")]
    #[command(mut_args = dry_run_help("Only show what would be deleted"))]
    Delete {
        /// Tenant name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        /// Do not wait for the files to be removed
        #[arg(long)]
        no_wait: bool,
    },
}

/// Runs a subcommand of `hay tenant`.
pub async fn run(command: TenantCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        TenantCommand::List { deleted } => list(deleted, context).await,
        TenantCommand::Show { name } => show(&name, context).await,
        TenantCommand::Create { name, trash, provisioner } => {
            create(&name, trash, provisioner, context).await
        }
        TenantCommand::Assign { name, provisioner } => assign(&name, Some(&provisioner), context).await,
        TenantCommand::Unassign { name } => assign(&name, None, context).await,
        TenantCommand::Quota { name, limits, count } => quota(&name, limits, count, context).await,
        TenantCommand::Limit { name, limits } => rate_limits::run(&name, limits, context).await,
        TenantCommand::Weight { name, weight } => weights::run(&name, weight, context).await,
        TenantCommand::Suspend { name } => suspend(&name, context).await,
        TenantCommand::Resume { name } => resume(&name, context).await,
        TenantCommand::Rename { name, to } => rename(&name, &to, context).await,
        TenantCommand::Delete { name, confirmation, no_wait } => {
            delete(&name, confirmation, no_wait, context).await
        }
    }
}

/// Lists all tenants, or the deleted ones whose data is still being removed.
async fn list(deleted: bool, context: Context) -> Result<Exit, CommandError> {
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

/// The JSON output of `hay tenant show`.
#[derive(serde::Serialize)]
struct ShownTenant {
    #[serde(flatten)]
    tenant: api::Tenant,
    limits: api::RateLimits,
}

async fn show(name: &str, context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.tenant(name).await?;
    let limits = context.client.rate_limits(&tenant.id.to_string()).await?;
    if context.out.json() {
        context.out.value(&json!(ShownTenant { tenant, limits }))?;
        return Ok(Exit::Ok);
    }
    print_usage("tenant", &tenant.usage, tenant.distinct_bytes, context.out)?;
    context.out.line(rate_limits::describe(&limits))?;
    context.out.line(format_args!("created       {}", tenant.created))?;
    if let Some(since) = &tenant.suspended {
        context.out.line(format_args!("suspended     {since}"))?;
    }
    if tenant.is_provisioner {
        context.out.line("role          provisioner")?;
    }
    if let Some(provisioner) = tenant.provisioner {
        context.out.line(format_args!("provisioner   {provisioner}"))?;
    }
    context.out.line(format_args!("id            {}", tenant.id))?;
    Ok(Exit::Ok)
}

/// Parses a trash period into seconds. A bare number is refused, because a user may mean days by it.
pub fn parse_trash_period(text: &str) -> Result<u64, String> {
    match text {
        "off" | "0" => Ok(0),
        _ if has_unit(text) => parse_seconds(text).map_err(|error| error.to_string()),
        _ => Err("the period needs a unit, as in 30d or 12h".to_owned()),
    }
}

async fn create(
    name: &str,
    trash_s: Option<u64>,
    is_provisioner: bool,
    context: Context,
) -> Result<Exit, CommandError> {
    let tenant = match is_provisioner {
        true => context.client.create_provisioner(name).await?,
        false => context.client.create_tenant(name).await?,
    };
    if let Some(period_s) = trash_s {
        let set = context.client.set_trash(&RemotePath::parse(&format!("tenant:{name}/"))?, period_s).await;
        let subject = "the tenant was created, but its trash is off until `hay trash period` sets it";
        set.map_err(|error| CommandError::from(error).about(subject))?;
    }
    print(context.out, &tenant, |tenant| {
        format!("created tenant {}; create a key for it with `hay key create`", text(&tenant.usage.name))
    })
}

async fn assign(name: &str, provisioner: Option<&str>, context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.set_provisioner(name, provisioner).await?;
    print(context.out, &tenant, |tenant| {
        let name = text(&tenant.usage.name);
        match provisioner {
            Some(provisioner) => format!("tenant {name} belongs to provisioner {}", text(provisioner)),
            None => format!("tenant {name} belongs to no provisioner; its keys stay valid"),
        }
    })
}

/// Prints a tenant's quota, after applying any given limits.
async fn quota(
    name: &str,
    limits: QuotaArgs,
    count: Option<Count>,
    context: Context,
) -> Result<Exit, CommandError> {
    let mut tenant = match count {
        Some(count) => context.client.set_quota_count(name, count.into()).await?,
        None => context.client.tenant(name).await?,
    };
    if let Some(quota) = with_limits(tenant.usage.quota, limits) {
        tenant = context.client.set_quota(name, &quota).await?;
    }
    match context.out.json() {
        true => context.out.value(&json!(tenant))?,
        false => print_usage("tenant", &tenant.usage, tenant.distinct_bytes, context.out)?,
    }
    Ok(Exit::Ok)
}

async fn suspend(name: &str, context: Context) -> Result<Exit, CommandError> {
    print(context.out, &context.client.suspend_tenant(name).await?, state_line)
}

async fn resume(name: &str, context: Context) -> Result<Exit, CommandError> {
    print(context.out, &context.client.resume_tenant(name).await?, state_line)
}

fn state_line(tenant: &api::Tenant) -> String {
    let name = text(&tenant.usage.name);
    match &tenant.suspended {
        Some(since) => format!("tenant {name} is suspended as of {since}; its keys are rejected"),
        None => format!("tenant {name} is active"),
    }
}

async fn rename(name: &str, new_name: &str, context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.rename_tenant(name, new_name).await?;
    print(context.out, &tenant, |tenant| format!("renamed tenant {name} to {}", text(&tenant.usage.name)))
}

/// Deletes a tenant and waits for its files to be removed, unless `no_wait` is set.
async fn delete(
    name: &str,
    Confirmation { dry_run, yes }: Confirmation,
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
    use crate::admin::quota::Limit;
    use crate::admin::testing::{MockGateway, TIME, YES, sample_usage, uuid};

    #[tokio::test]
    async fn delete_uses_the_confirmed_id_and_waits() {
        let tenant = |id: u8, bytes: u64| {
            sample_usage(json!({ "tenant": uuid(id), "created": TIME, "logical_bytes": bytes }))
        };
        let deleted = |id| json!({ "tenants": [tenant(id, 4)] });
        let gateway =
            MockGateway::start([tenant(1, 9), json!({ "id": uuid(1) }), deleted(1), deleted(2)]).await;
        assert_eq!(delete("a", YES, false, gateway.context()).await, Ok(Exit::Ok));
        let (delete, poll) =
            (format!("DELETE /api/nfs/tenants/{}", uuid(1)), "GET /api/nfs/tenants?deleted=true");
        assert_eq!(gateway.requests(), ["DELETE /api/nfs/tenants/a?dry_run=true", &delete, poll, poll]);
        assert!(!gateway.has_idempotency_key(0) && gateway.has_idempotency_key(1));
    }

    #[tokio::test]
    async fn omitted_limits_keep_their_values() {
        let tenant = sample_usage(
            json!({ "tenant": uuid(1), "created": TIME, "quota": { "hard_bytes": 9, "soft_bytes": 7 } }),
        );
        let gateway = MockGateway::start(vec![tenant; 2]).await;
        let limits = QuotaArgs {
            bytes: None,
            soft_bytes: Some(Limit(None)),
            objects: Some(Limit(Some(3))),
            soft_objects: None,
        };
        assert_eq!(quota("a", limits, None, gateway.context()).await, Ok(Exit::Ok));
        assert_eq!(
            gateway.body(1),
            json!({ "hard_bytes": 9, "soft_bytes": null, "hard_objects": 3, "soft_objects": null })
        );
    }
}
