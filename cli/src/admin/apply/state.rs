//! Reads the current state of what a document names, and no more, so that the caller needs no other rights.

use std::collections::{BTreeMap, BTreeSet};

use hay_api as api;
use hay_command::CommandError;
use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};
use hay_metadata::declarations::{Declaration, Item};
use hay_metadata::s3::SettingKind;

use super::change::directory;
use super::document::{Bucket, BucketSetting, ByName, Document, Links, Policies, Tenant, parse_comparable};
use crate::support::paging::all_pages;

#[derive(Default)]
pub struct State {
    /// The name under which the store records what the document lists. `None` if the run records nothing.
    pub document_name: Option<String>,
    /// The tenants that the document has dropped. They are in `tenants` too.
    pub dropped_tenants: BTreeSet<String>,
    pub is_administrator: bool,
    /// Whether the caller is a user who manages nothing.
    pub is_member: bool,
    pub webhook_targets: Vec<api::WebhookTarget>,
    /// Only those that exist.
    pub tenants: ByName<TenantState>,
    /// Grantees that neither exist nor will be created. Only an administrator can look them up.
    pub unknown_tenants: BTreeSet<String>,
    /// By access key id.
    pub imports: ByName<api::ImportState>,
}

/// The default is the state of a new tenant.
#[derive(Default)]
pub struct TenantState {
    /// The user of this tenant who runs the command.
    pub caller: Option<String>,
    pub quota: api::Quota,
    pub counts_distinct: bool,
    pub trash_s: u64,
    pub links: Links,
    pub policies: PolicyState,
    /// Whether the caller may not list `users` and `groups`.
    pub hides_principals: bool,
    pub users: ByName<api::Role>,
    pub disabled_users: BTreeSet<String>,
    pub declarations: BTreeMap<Item, Declaration>,
    /// By bucket, the stored policies that the document has dropped.
    pub dropped_policies: ByName<String>,
    /// All groups, with the members of those in the document.
    pub groups: ByName<BTreeSet<String>>,
    pub keys: Vec<api::Key>,
    pub disabled_keys: BTreeSet<String>,
    /// The policies of the keys for which the document names one.
    pub key_policies: ByName<String>,
    /// The grants on the root, if the document names them.
    pub grants: Vec<api::Grant>,
    /// Only those that exist.
    pub buckets: ByName<BucketState>,
}

impl TenantState {
    /// The items that the store has recorded for the document with this name.
    pub fn listed_by(&self, document_name: &str) -> Vec<&Item> {
        let listed = self.declarations.iter().filter(|(_, found)| found.is_listed_by(document_name));
        listed.map(|(item, _)| item).collect()
    }

    pub fn quota_count(&self) -> api::QuotaCount {
        if self.counts_distinct { api::QuotaCount::Distinct } else { api::QuotaCount::Logical }
    }
}

/// The policies that are set on a directory itself.
#[derive(Default)]
pub struct PolicyState {
    pub encryption: Option<Encryption>,
    pub chunking: Option<Chunking>,
}

#[derive(Default)]
pub struct BucketState {
    pub policies: PolicyState,
    pub quota_bytes: Option<u64>,
    pub grants: Vec<api::Grant>,
    /// The grants that the bucket inherits.
    pub root_grants: Vec<api::Grant>,
    pub settings: Vec<BucketSetting>,
    pub webhooks: Vec<api::WebhookRule>,
}

pub async fn read(client: &Client, document: &Document) -> Result<State, CommandError> {
    let caller = client.whoami().await?;
    let is_member = caller.user.is_some() && !caller.manager && !caller.administrator;
    let mut state = State { is_administrator: caller.administrator, is_member, ..State::default() };
    if caller.administrator {
        state.unknown_tenants = unknown_tenants(client, document).await?;
    }
    let has_webhooks = buckets(document).any(|bucket| !bucket.webhooks.is_empty());
    if !document.webhook_targets.is_empty() || (caller.administrator && has_webhooks) {
        let found = client.webhook_targets().await;
        state.webhook_targets = found.map_err(|error| about(error, "webhook targets"))?.targets;
    }
    for (tenant, wanted) in &document.tenants {
        let found = Reader { client, tenant }.tenant(wanted, &caller).await;
        if let Some(found) = found.map_err(|error| error.about(&format!("tenant {tenant}")))? {
            state.tenants.insert(tenant.clone(), found);
        }
        // After the list of keys, or a concurrent import would look like another key with the same name.
        for (name, key) in wanted.keys.iter().flatten() {
            let check = client.check_import(&key.request(tenant, name)).await;
            let check = check.map_err(|error| about(error, &format!("tenant {tenant}: key {name}")))?;
            state.imports.insert(key.id.clone(), check.state);
        }
    }
    Ok(state)
}

/// Reads what earlier runs of the document with this name have listed, and the tenants and policies that it has
/// dropped since.
pub async fn read_declarations(
    client: &Client,
    document: &Document,
    name: &str,
    state: &mut State,
) -> Result<(), CommandError> {
    state.document_name = Some(name.to_owned());
    let empty = Tenant::default();
    let mut pending: Vec<String> = state.tenants.keys().cloned().collect();
    while let Some(tenant) = pending.pop() {
        let Some(current) = state.tenants.get_mut(&tenant) else { continue };
        let wanted = document.tenants.get(&tenant).unwrap_or(&empty);
        let result = Reader { client, tenant: &tenant }.declarations(name, wanted, current).await;
        result.map_err(|error| error.about(&format!("tenant {tenant}")))?;
        let items: Vec<Item> = current.listed_by(name).into_iter().cloned().collect();
        for item in items {
            let Item::Tenant(other) = item else { continue };
            if state.tenants.contains_key(&other) {
                continue;
            }
            let caller = client.whoami().await?;
            let found = Reader { client, tenant: &other }.tenant(&empty, &caller).await;
            if let Some(found) = found.map_err(|error| error.about(&format!("tenant {other}")))? {
                state.tenants.insert(other.clone(), found);
                pending.push(other.clone());
                state.dropped_tenants.insert(other);
            }
        }
    }
    Ok(())
}

pub async fn group_members(client: &Client, tenant: &str, group: &str) -> Result<Vec<String>, ApiError> {
    let found = all_pages(async |after| {
        client.group_members(tenant, group, after).await.map(|page| (page.members, page.next))
    });
    Ok(found.await?.into_iter().map(|member| member.member).collect())
}

fn buckets(document: &Document) -> impl Iterator<Item = &Bucket> {
    document.tenants.values().flat_map(|tenant| tenant.buckets.values())
}

async fn unknown_tenants(client: &Client, document: &Document) -> Result<BTreeSet<String>, CommandError> {
    let on_roots = document.tenants.values().flat_map(|tenant| &tenant.grants);
    let grantees = buckets(document).flat_map(|bucket| &bucket.grants).chain(on_roots).flat_map(ByName::keys);
    let mut names: BTreeSet<_> = grantees.filter_map(|to| to.strip_prefix("tenant:")).collect();
    names.retain(|name| !document.tenants.contains_key(*name));
    let mut unknown = BTreeSet::new();
    for name in names {
        let found = if_found(client.tenant(name).await);
        if found.map_err(|error| about(error, &format!("tenant {name}")))?.is_none() {
            unknown.insert(name.to_owned());
        }
    }
    Ok(unknown)
}

fn about_setting(mut error: ApiError, name: &str) -> CommandError {
    if let ApiError::Server { status: 403, message, .. } = &mut error {
        message
            .push_str("; the bucket's policy may deny this; use HTTPS, or limit its Deny to object actions");
    }
    about(error, name)
}

fn about(error: ApiError, subject: &str) -> CommandError {
    CommandError::from(error).about(subject)
}

fn if_found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

struct Reader<'a> {
    client: &'a Client,
    tenant: &'a str,
}

impl Reader<'_> {
    async fn tenant(
        &self,
        wanted: &Tenant,
        caller: &api::Whoami,
    ) -> Result<Option<TenantState>, CommandError> {
        let Self { client, tenant } = *self;
        let mut state = TenantState::default();
        let is_own = caller.tenant_name == tenant;
        state.caller = caller.user.clone().filter(|_| is_own);
        if !is_own {
            let Some(found) = if_found(client.tenant(tenant).await)? else { return Ok(None) };
            state.quota = found.usage.quota;
            state.counts_distinct = found.distinct_bytes.is_some();
        } else if wanted.quota.is_some() {
            let found = client.usage().await?;
            state.quota = found.usage.quota;
            state.counts_distinct = found.distinct_bytes.is_some();
        }
        let root = directory(tenant, None)?;
        if wanted.trash_s.is_some() {
            state.trash_s = client.trash(&root, "").await?.period_s;
        }
        if wanted.links.is_some() {
            let policy = client.link_policy(&root).await?;
            state.links =
                Links { creators: Some(policy.creators), lifetime_s_max: Some(policy.max_lifetime) };
        }
        if wanted.grants.is_some() {
            state.grants = client.permissions(Some(&root), "").await?.permissions;
            state.grants.retain(|grant| grant.path == root.as_str());
        }
        state.policies = self.policies(&root, &wanted.policies).await?;
        if caller.administrator || caller.manager || !wanted.users.is_empty() || !wanted.groups.is_empty() {
            self.principals(wanted, &mut state).await?;
        } else {
            state.hides_principals = true;
        }
        for (name, bucket) in &wanted.buckets {
            let found = self.bucket(name, bucket).await;
            if let Some(found) = found.map_err(|error| error.about(&format!("bucket {name}")))? {
                state.buckets.insert(name.clone(), found);
            }
        }
        Ok(Some(state))
    }

    async fn principals(&self, wanted: &Tenant, state: &mut TenantState) -> Result<(), ApiError> {
        let Self { client, tenant } = *self;
        let users =
            all_pages(async |after| client.users(tenant, after).await.map(|page| (page.users, page.next)));
        for user in users.await? {
            if user.disabled {
                state.disabled_users.insert(user.name.clone());
            }
            state.users.insert(user.name, user.role);
        }
        let keys =
            all_pages(async |after| client.keys(tenant, after).await.map(|page| (page.keys, page.next)));
        for key in keys.await? {
            if key.disabled {
                state.disabled_keys.insert(key.name.clone());
            }
            let listed = wanted.keys.as_ref().and_then(|keys| keys.get(&key.name));
            if key.has_policy && listed.is_some_and(|listed| listed.policy.is_some()) {
                let policy = client.key_policy(tenant, &key.name).await?.policy;
                state.key_policies.extend(policy.map(|text| (key.name.clone(), text)));
            }
            state.keys.push(key);
        }
        let groups =
            all_pages(async |after| client.groups(tenant, after).await.map(|page| (page.groups, page.next)));
        for api::Group { name, .. } in groups.await? {
            let mut members = BTreeSet::new();
            if wanted.groups.get(&name).is_some_and(Option::is_some) {
                members.extend(group_members(client, tenant, &name).await?);
            }
            state.groups.insert(name, members);
        }
        Ok(())
    }

    async fn declarations(
        &self,
        document_name: &str,
        wanted: &Tenant,
        state: &mut TenantState,
    ) -> Result<(), CommandError> {
        let Self { client, tenant } = *self;
        let declarations = all_pages(async |after| {
            client.declarations(tenant, after).await.map(|page| (page.declarations, page.next))
        });
        for api::Declaration { item, documents, pruned } in declarations.await? {
            let item = item.parse::<Item>().map_err(|failure| CommandError::local(failure.message))?;
            if let Item::Policy(bucket) = &item
                && documents == [document_name]
                && wanted.omits_policy(bucket)
            {
                let found = if_found(client.bucket_setting(tenant, bucket, "policy").await);
                let found = found.map_err(|error| about(error, &format!("policy of bucket {bucket}")))?;
                let text = found.and_then(|setting| setting.document);
                state.dropped_policies.extend(text.map(|text| (bucket.clone(), text)));
            }
            state.declarations.insert(item, Declaration { documents, is_pruned: pruned });
        }
        Ok(())
    }

    async fn policies(&self, path: &RemotePath, wanted: &Policies) -> Result<PolicyState, ApiError> {
        let mut state = PolicyState::default();
        if wanted.encryption.is_some() {
            let found = self.client.encryption(path).await?;
            state.encryption = (found.set_on == Some(found.path)).then_some(found.encryption);
        }
        if wanted.chunking.is_some() {
            let found = self.client.chunking(path).await?;
            state.chunking = (found.set_on == Some(found.path)).then_some(found.chunking);
        }
        Ok(state)
    }

    async fn bucket(&self, name: &str, wanted: &Bucket) -> Result<Option<BucketState>, CommandError> {
        let path = directory(self.tenant, Some(name))?;
        match if_found(self.client.stat(&path).await) {
            Ok(None) => return Ok(None),
            Ok(Some(found)) if found.link.is_none() => {}
            Ok(Some(_)) | Err(ApiError::Server { status: 409, .. }) => {
                return Err(CommandError::local(
                    "a file or link has this name; rename it, or choose another",
                ));
            }
            Err(error) => return Err(error.into()),
        }
        let mut grants = self.client.permissions(Some(&path), "").await?.permissions;
        grants.retain(|grant| path.as_str().starts_with(&grant.path));
        let (grants, root_grants) = grants.into_iter().partition(|grant| grant.path == path.as_str());
        let mut webhooks = Vec::new();
        if !wanted.webhooks.is_empty() {
            webhooks = self.client.webhook_rules(&path).await?.rules;
            webhooks.retain(|rule| !rule.s3 && rule.path == path.absolute());
        }
        let policies = self.policies(&path, &wanted.policies).await?;
        let settings = self.settings(name, wanted).await?;
        let quota_bytes = match wanted.quota_bytes {
            Some(_) => self.client.directory_quota(&path).await?.map(|quota| quota.limit_bytes),
            None => None,
        };
        Ok(Some(BucketState { policies, quota_bytes, grants, root_grants, settings, webhooks }))
    }

    async fn settings(&self, bucket: &str, wanted: &Bucket) -> Result<Vec<BucketSetting>, CommandError> {
        let mut kinds: ByName<_> =
            wanted.settings.iter().map(|setting| (setting.name.clone(), setting.kind)).collect();
        // Each of these two limits the changes of the other.
        if kinds.values().any(|kind| matches!(kind, SettingKind::Versioning | SettingKind::Lock)) {
            kinds.insert("versioning".to_owned(), SettingKind::Versioning);
            kinds.insert("object-lock".to_owned(), SettingKind::Lock);
        }
        let mut settings = Vec::new();
        for (name, kind) in kinds {
            let found = self.client.bucket_setting(self.tenant, bucket, &name).await;
            let document = found.map_err(|error| about_setting(error, &name))?.document;
            let value = parse_comparable(kind, bucket, document.as_deref()).map_err(|cause| {
                CommandError::local(format!("cannot parse the stored {name}: {cause}; upgrade this client"))
            })?;
            settings.push(BucketSetting { name, kind, document, value });
        }
        Ok(settings)
    }
}
