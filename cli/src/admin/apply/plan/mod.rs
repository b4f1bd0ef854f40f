//! Compares a document with the current state. Does no I/O.

mod buckets;
mod declarations;
mod principals;
mod revocations;
mod unlisted;

use std::collections::BTreeSet;
use std::fmt::Display;

use hay_api as api;
use reqwest::Url;

use super::change::{Change, Phase, Record, Step};
use super::document::{Document, Links, Quota, Target, Tenant};
use super::kept::Kept;
use super::state::{State, TenantState};

/// How to treat what the document does not list.
#[derive(Clone, Copy)]
pub struct Options {
    pub prune: bool,
}

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The items that are new to the document.
    pub listed: Vec<Record>,
    /// The items that it has dropped, unless a step records that.
    pub dropped: Vec<Record>,
    /// The steps that `--prune` would add.
    pub unlisted: Vec<Step>,
    /// Empty unless [`Options::prune`].
    pub kept: Vec<Kept>,
    /// Why no step may be taken.
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether the steps leave out a part of the document.
    pub is_partial: bool,
}

pub fn plan(document: &Document, state: &State, options: Options) -> Plan {
    let mut plan = Plan::default();
    for (name, wanted) in &document.webhook_targets {
        plan_target(&mut plan, name, wanted, state);
    }
    let new = TenantState::default();
    let empty = Tenant::default();
    let dropped = state.dropped_tenants.iter().map(|tenant| (tenant, &empty));
    for (tenant, wanted) in document.tenants.iter().chain(dropped) {
        let current = state.tenants.get(tenant).unwrap_or(&new);
        Planner { plan: &mut plan, document, state, options, tenant, wanted, current, bucket: None }.tenant();
    }
    revocations::postpone(&mut plan.steps);
    // The sort is stable, so the steps of a phase keep the order in which they were added.
    plan.steps.sort_by_key(|step| step.phase);
    let denied =
        plan.steps.iter().filter(|step| !state.is_administrator && needs_administrator(&step.change));
    plan.refusals.extend(denied.map(|step| format!("only an administrator can {step}; remove the setting")));
    plan
}

/// Covers the settings that other callers can read.
fn needs_administrator(change: &Change) -> bool {
    matches!(
        change,
        Change::SetQuota(_) | Change::SetQuotaCount(_) | Change::SetEncryption(_) | Change::SetChunking(_)
    )
}

fn plan_target(plan: &mut Plan, name: &str, wanted: &Target, state: &State) {
    let Ok(url) = Url::parse(&wanted.url) else {
        plan.refusals
            .push(format!("webhook target {name} has an invalid URL; use the form https://HOST/PATH"));
        return;
    };
    let is_current = |target: &api::WebhookTarget| {
        target.name == name
            && target.url == url.as_str()
            && target.tenants.clone().map(BTreeSet::from_iter) == wanted.tenants
            && changed(wanted.batch_events, target.batch_events).is_none()
    };
    if state.webhook_targets.iter().any(is_current) {
        return;
    }
    let request = api::SetWebhookTargetRequest {
        url: Some(wanted.url.clone()),
        allow_http: wanted.allow_http,
        tenants: wanted.tenants.clone().map(Vec::from_iter),
        all_tenants: wanted.tenants.is_none(),
        batch_events: wanted.batch_events,
        ..Default::default()
    };
    let change = Change::SetTarget { name: name.to_owned(), request };
    plan.steps.push(Step { phase: Phase::WebhookTargets, tenant: None, bucket: None, change });
}

/// Returns the wanted value if it is managed and differs.
fn changed<T: PartialEq>(wanted: Option<T>, current: T) -> Option<T> {
    wanted.filter(|wanted| *wanted != current)
}

/// Plans one tenant.
struct Planner<'a> {
    plan: &'a mut Plan,
    document: &'a Document,
    state: &'a State,
    options: Options,
    tenant: &'a str,
    wanted: &'a Tenant,
    current: &'a TenantState,
    /// The bucket to which new steps apply.
    bucket: Option<&'a str>,
}

impl Planner<'_> {
    fn tenant(&mut self) {
        let Self { wanted, current, .. } = *self;
        if !self.state.tenants.contains_key(self.tenant) {
            self.add(Phase::Tenants, Change::CreateTenant);
        }
        // A weaker policy at the root waits until the buckets have their own.
        let mut encryption = changed(wanted.policies.encryption, current.policies.encryption);
        let stronger = encryption.take_if(|mode| *mode > current.policies.encryption);
        self.configure(stronger.map(Change::SetEncryption));
        self.configure(changed(wanted.policies.chunking, current.policies.chunking).map(Change::SetChunking));
        self.configure(
            changed(wanted.trash_s, current.trash_s).map(|period_s| Change::SetTrash { period_s }),
        );
        if let Some(quota) = &wanted.quota {
            self.quota(quota);
        }
        if let Some(links) = wanted.links {
            self.links(links);
        }
        self.users();
        self.groups();
        self.keys();
        self.unlisted_users();
        self.unlisted_keys();
        self.declarations();
        for (name, bucket) in &wanted.buckets {
            self.bucket = Some(name);
            self.bucket(name, bucket);
        }
        self.bucket = None;
        if let Some(grants) = &wanted.grants {
            self.grants(grants, &current.grants);
        }
        self.configure(encryption.map(Change::SetEncryption));
    }

    fn quota(&mut self, wanted: &Quota) {
        self.configure(changed(wanted.count, self.current.quota_count()).map(Change::SetQuotaCount));
        let api::Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = self.current.quota;
        let request = api::SetQuotaRequest {
            hard_bytes: wanted.bytes.unwrap_or(hard_bytes),
            soft_bytes: wanted.soft_bytes.unwrap_or(soft_bytes),
            hard_objects: wanted.objects.unwrap_or(hard_objects),
            soft_objects: wanted.soft_objects.unwrap_or(soft_objects),
        };
        if request != (api::SetQuotaRequest { hard_bytes, soft_bytes, hard_objects, soft_objects }) {
            self.add(Phase::Configure, Change::SetQuota(request));
        }
    }

    fn links(&mut self, wanted: Links) {
        let current = self.current.links;
        if wanted.or(current) != current {
            self.add(Phase::Configure, Change::SetLinks(wanted));
        }
    }

    fn step(&self, phase: Phase, change: Change) -> Step {
        Step { phase, tenant: Some(self.tenant.to_owned()), bucket: self.bucket.map(str::to_owned), change }
    }

    fn add(&mut self, phase: Phase, change: Change) {
        let step = self.step(phase, change);
        self.plan.steps.push(step);
    }

    fn configure(&mut self, change: Option<Change>) {
        if let Some(change) = change {
            self.add(Phase::Configure, change);
        }
    }

    /// Removes or reports something that the document does not list.
    fn unlisted(&mut self, removal: Change) {
        let step = self.step(Phase::Restrict, removal);
        let list = if self.options.prune { &mut self.plan.steps } else { &mut self.plan.unlisted };
        list.push(step);
    }

    fn keep(&mut self, object: String, reason: &'static str) {
        if self.options.prune {
            self.plan.kept.push(Kept { tenant: Some(self.tenant.to_owned()), object, reason });
        }
    }

    fn refuse(&mut self, cause: impl Display) {
        let bucket = self.bucket.map(|bucket| format!("bucket {bucket}: ")).unwrap_or_default();
        self.plan.refusals.push(format!("tenant {}: {bucket}{cause}", self.tenant));
    }

    fn warn(&mut self, cause: impl Display) {
        let warning = format!("tenant {}: {cause}", self.tenant);
        if !self.plan.warnings.contains(&warning) {
            self.plan.warnings.push(warning);
        }
    }
}
