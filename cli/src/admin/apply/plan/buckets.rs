//! Plans a bucket with its settings, webhooks and grants.

use std::collections::BTreeSet;

use hay_api as api;
use hay_metadata::s3::{Setting, SettingKind, Versioning};
use hay_s3::documents::unset;

use super::{Planner, changed};
use crate::admin::apply::change::{Change, Phase, describe_grant, describe_place};
use crate::admin::apply::document::{Bucket, ByName, PERMISSIONS, Rule};
use crate::admin::apply::state::BucketState;

impl Planner<'_> {
    pub(super) fn bucket(&mut self, name: &str, wanted: &Bucket) {
        let new = BucketState::default();
        let existing = self.current.buckets.get(name);
        let current = existing.unwrap_or(&new);
        self.configure(existing.is_none().then_some(Change::CreateBucket));
        self.configure(
            changed(wanted.policies.encryption, current.policies.encryption).map(Change::SetEncryption),
        );
        self.configure(changed(wanted.policies.chunking, current.policies.chunking).map(Change::SetChunking));
        let quota = changed(wanted.quota_bytes, current.quota_bytes);
        self.configure(quota.map(|limit_bytes| Change::SetBucketQuota { limit_bytes }));
        for (rule_name, rule) in &wanted.webhooks {
            self.webhook(rule_name, rule, current);
        }
        self.settings(wanted, current);
        if let Some(grants) = &wanted.grants {
            self.grants(grants, &current.grants);
            if self.options.prune && self.wanted.grants.is_none() {
                for api::Grant { to, permission, .. } in &current.root_grants {
                    self.warn(format!("{to} also has {permission} on the root, which covers every bucket"));
                }
            }
        }
    }

    /// Plans the grants on the current bucket, or else on the root.
    pub(super) fn grants(&mut self, listed: &ByName<String>, current: &[api::Grant]) {
        for (to, permission) in listed {
            self.grant(to, permission, current);
        }
        let place = describe_place(self.bucket);
        let is_unlisted = |grant: &&api::Grant| grant.principal.is_some() || !listed.contains_key(&grant.to);
        for grant in current.iter().filter(is_unlisted) {
            // A member may own the bucket through a group, and cannot list the groups.
            let may_be_needed = self.current.hides_principals && grant.permission == "owner";
            if !may_be_needed {
                self.unlisted(Change::Revoke(grant.clone()));
                continue;
            }
            self.keep(describe_grant(grant, &place), "this command may depend on it");
            if self.options.prune {
                self.warn(format!(
                    "grant of owner to {} on {place} is kept, because this command may depend on it",
                    grant.to
                ));
            }
        }
    }

    fn settings(&mut self, wanted: &Bucket, current: &BucketState) {
        let before = |kind| match current.settings.iter().find(|setting| setting.kind == kind) {
            Some(setting) => setting.value.clone(),
            None => unset(kind),
        };
        let after = |kind| match wanted.settings.iter().find(|setting| setting.kind == kind) {
            Some(setting) => setting.value.clone(),
            None => before(kind),
        };
        if after(SettingKind::Lock) != Setting::Lock(None)
            && after(SettingKind::Versioning) != Setting::Versioning(Versioning::Enabled)
        {
            self.refuse("object lock needs versioning; set `versioning: enabled`");
        }
        for setting in wanted.settings.iter().filter(|setting| setting.value != before(setting.kind)) {
            match setting.value {
                Setting::Versioning(Versioning::Off) => {
                    self.refuse("versioning cannot be turned off again; set `versioning: suspended`");
                }
                Setting::Lock(None) => {
                    self.refuse("object lock cannot be turned off again; remove the field")
                }
                _ => self.add(Phase::Configure, Change::SetBucket(setting.clone())),
            }
        }
    }

    fn webhook(&mut self, name: &str, wanted: &Rule, bucket: &BucketState) {
        let current = bucket.webhooks.iter().find(|rule| rule.name == name);
        let is_current = |rule: &api::WebhookRule| {
            rule.target == wanted.target
                && changed(wanted.events.clone(), BTreeSet::from_iter(rule.events.clone())).is_none()
                && changed(wanted.prefix.as_ref(), &rule.prefix).is_none()
                && changed(wanted.suffix.as_ref(), &rule.suffix).is_none()
        };
        if current.is_some_and(is_current) {
            return;
        }
        self.require_target(&wanted.target);
        let request = api::SetWebhookRuleRequest {
            name: name.to_owned(),
            path: format!("/tenant:{}/{}/", self.tenant, self.bucket.unwrap_or_default()),
            target: wanted.target.clone(),
            all_tenants: false,
            events: wanted.events.clone().map(Vec::from_iter).or(current.map(|rule| rule.events.clone())),
            prefix: wanted.prefix.clone().or(current.map(|rule| rule.prefix.clone())).unwrap_or_default(),
            suffix: wanted.suffix.clone().or(current.map(|rule| rule.suffix.clone())).unwrap_or_default(),
        };
        self.add(Phase::Configure, Change::SetRule(request));
    }

    /// Refuses a webhook target that the tenant will not be able to use.
    fn require_target(&mut self, name: &str) {
        let stored = self.state.webhook_targets.iter().find(|target| target.name == name);
        let tenants = match (self.document.webhook_targets.get(name), stored) {
            (Some(target), _) => target.tenants.clone(),
            (None, Some(target)) => target.tenants.clone().map(BTreeSet::from_iter),
            (None, None) => {
                // Other callers cannot list the targets.
                if self.state.is_administrator {
                    self.refuse(format!(
                        "webhook target {name} does not exist; add it under `webhook_targets`"
                    ));
                }
                return;
            }
        };
        if tenants.is_some_and(|names| !names.contains(self.tenant)) {
            self.refuse(format!("webhook target {name} is not open to it; add it to `tenants`"));
        }
    }

    /// Leaves the grantee with exactly this permission. It keeps the access that both the old and the new one give.
    fn grant(&mut self, to: &str, permission: &str, current: &[api::Grant]) {
        if to.strip_prefix("tenant:") == Some(self.tenant) {
            self.refuse(format!("{to} is the bucket's own tenant; grant to a user or group"));
        }
        let rank = |permission: &str| PERMISSIONS.iter().position(|name| *name == permission);
        let is_stronger = |grant: &api::Grant| rank(&grant.permission) > rank(permission);
        let held = || current.iter().filter(|grant| grant.to == to && grant.principal.is_none());
        let permanent = || held().filter(|grant| grant.expires_at.is_none());
        if !permanent().any(|grant| grant.permission == permission) {
            self.require(to);
            let phase = if permanent().any(is_stronger) { Phase::Restrict } else { Phase::Allow };
            self.add(phase, Change::Grant { to: to.to_owned(), permission: permission.to_owned() });
        }
        for grant in held().filter(|grant| grant.permission != permission) {
            let phase = if is_stronger(grant) { Phase::Restrict } else { Phase::Allow };
            self.add(phase, Change::Revoke(grant.clone()));
        }
    }
}
