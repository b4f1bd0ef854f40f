//! Finds what a document does not list and no option changes. The planner adds the users, keys and grants that
//! it decides to keep.

use std::fmt;

use hay_api as api;
use hay_command::CommandError;
use hay_common::model::EntryKind;
use hay_common::text::escape_controls;
use hay_http_client::{ApiError, Client};
use hay_metadata::s3::is_bucket_name;
use serde::Serialize;

use super::change::{describe_grant, describe_place, directory};
use super::document::{Document, Tenant};
use super::state::{State, TenantState, group_members};
use crate::support::paging::all_pages;

const NEVER_PRUNED: &str = "--prune never removes these";

/// Something that the document does not list, and that the run leaves in place.
#[derive(Serialize)]
pub struct Kept {
    /// `None` for a tenant or a webhook target.
    pub tenant: Option<String>,
    pub object: String,
    pub reason: &'static str,
}

impl fmt::Display for Kept {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenant = self.tenant.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();
        write!(formatter, "= keep unlisted {}{tenant}: {}", escape_controls(&self.object), self.reason)
    }
}

#[derive(Default)]
pub struct Inventory {
    pub kept: Vec<Kept>,
    /// The listings that failed. No step depends on them, so they do not stop the run.
    pub warnings: Vec<String>,
}

pub async fn read(client: &Client, document: &Document, state: &State) -> Result<Inventory, CommandError> {
    let mut inventory = Inventory::default();
    for (tenant, wanted) in &document.tenants {
        let Some(current) = state.tenants.get(tenant) else { continue };
        let mut reader = Reader { client, tenant, wanted, current, inventory: &mut inventory };
        reader.groups().await;
        reader.buckets().await?;
        reader.webhooks().await?;
    }
    if state.is_administrator {
        inventory.cluster(client, document, state).await;
    }
    Ok(inventory)
}

impl Inventory {
    async fn cluster(&mut self, client: &Client, document: &Document, state: &State) {
        let tenants =
            all_pages(async |after| client.tenants(after).await.map(|page| (page.tenants, page.next))).await;
        for tenant in self.or_warn(tenants, "the tenants") {
            if !state.tenants.contains_key(&tenant.usage.name) {
                let object = format!("tenant {}", tenant.usage.name);
                self.kept.push(Kept { tenant: None, object, reason: "its users and keys are not examined" });
            }
        }
        let targets = client.webhook_targets().await.map(|found| found.targets);
        for target in self.or_warn(targets, "the webhook targets") {
            if !document.webhook_targets.contains_key(&target.name) {
                let object = format!("webhook target {}", target.name);
                self.kept.push(Kept { tenant: None, object, reason: NEVER_PRUNED });
            }
        }
    }

    fn or_warn<T>(&mut self, listing: Result<Vec<T>, ApiError>, subject: &str) -> Vec<T> {
        listing.unwrap_or_else(|error| {
            self.warnings.push(format!("cannot list {subject}, so unlisted ones are not named: {error}"));
            Vec::new()
        })
    }
}

/// Examines one tenant.
struct Reader<'a> {
    client: &'a Client,
    tenant: &'a str,
    wanted: &'a Tenant,
    current: &'a TenantState,
    inventory: &'a mut Inventory,
}

impl Reader<'_> {
    async fn groups(&mut self) {
        let Self { client, tenant, wanted, current, .. } = *self;
        if current.hides_principals {
            let warning =
                format!("tenant {tenant}: only a manager's run names unlisted users, groups and keys");
            self.inventory.warnings.push(warning);
        }
        for group in current.groups.keys() {
            let reason = match wanted.groups.get(group) {
                Some(Some(_)) => continue,
                Some(None) => "the file omits the group's `members`",
                None => {
                    self.keep(format!("group {group}"), NEVER_PRUNED);
                    "the file omits the group"
                }
            };
            let members = group_members(client, tenant, group).await;
            for member in self.inventory.or_warn(members, &format!("the members of {group} in {tenant}")) {
                self.keep(format!("member {member} of group {group}"), reason);
            }
        }
    }

    async fn buckets(&mut self) -> Result<(), CommandError> {
        let Self { client, tenant, wanted, .. } = *self;
        if wanted.grants.is_none() {
            self.grants(None, "the file omits the tenant's `grants`").await?;
        }
        let root = directory(tenant, None)?;
        let listing = all_pages(async |after: &str| {
            let recursive = false;
            let page = client.list(&root, recursive, (!after.is_empty()).then_some(after)).await;
            page.map(|page| (bucket_names(page.entries), page.next))
        });
        let names = listing.await;
        for name in self.inventory.or_warn(names, &format!("the buckets of {tenant}")) {
            let reason = match wanted.buckets.get(&name) {
                Some(bucket) if bucket.grants.is_some() => continue,
                Some(_) => "the file omits the bucket's `grants`",
                None => {
                    self.keep(format!("bucket {name}"), NEVER_PRUNED);
                    "the file omits the bucket"
                }
            };
            self.grants(Some(name.as_str()), reason).await?;
        }
        Ok(())
    }

    async fn grants(&mut self, bucket: Option<&str>, reason: &'static str) -> Result<(), CommandError> {
        let Self { client, tenant, .. } = *self;
        let path = directory(tenant, bucket)?;
        let place = describe_place(bucket);
        let grants = client.permissions(Some(&path), "").await.map(|page| page.permissions);
        for grant in self.inventory.or_warn(grants, &format!("the grants on {place} in {tenant}")) {
            if grant.path == path.as_str() {
                self.keep(describe_grant(&grant, &place), reason);
            }
        }
        Ok(())
    }

    async fn webhooks(&mut self) -> Result<(), CommandError> {
        let Self { client, tenant, wanted, .. } = *self;
        let root = directory(tenant, None)?;
        let prefix = root.absolute();
        let rules = client.webhook_rules(&root).await.map(|found| found.rules);
        for rule in self.inventory.or_warn(rules, &format!("the webhooks of {tenant}")) {
            let path = rule.path.strip_prefix(prefix.as_str()).unwrap_or(&rule.path);
            let bucket = wanted.buckets.get(path.trim_end_matches('/'));
            if !rule.s3 && !bucket.is_some_and(|bucket| bucket.webhooks.contains_key(&rule.name)) {
                self.keep(format!("webhook {} on /{path}", rule.name), NEVER_PRUNED);
            }
        }
        Ok(())
    }

    fn keep(&mut self, object: String, reason: &'static str) {
        self.inventory.kept.push(Kept { tenant: Some(self.tenant.to_owned()), object, reason });
    }
}

fn bucket_names(entries: Vec<api::Entry>) -> Vec<String> {
    let directories = entries.into_iter().filter(|entry| entry.kind == EntryKind::Directory);
    directories.map(|entry| entry.name).filter(|name| is_bucket_name(name)).collect()
}
