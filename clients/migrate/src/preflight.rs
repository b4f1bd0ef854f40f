//! Finds what no pass would notice: hidden objects, and the locks and settings that the target would refuse.
//!
//! The dry run and `--finish` share these checks, so that nothing is first discovered in the final step.

use std::cell::Cell;

use futures::TryStreamExt;
use hay_metadata::s3::{LockSettings, RetentionPeriod, Setting, SettingKind};

use crate::error::Result;
use crate::options::Options;
use crate::report::Note;
use crate::run::Reporter;
use crate::settings::{Bucket, Dialect};
use crate::source::Source;
use crate::tenant::Capabilities;
use crate::version::{History, Version};

const DAY_MS: u64 = 24 * 3_600_000;

/// What the checks need. They write to neither store.
#[derive(Clone, Copy)]
pub(crate) struct Preflight<'p> {
    pub source: &'p Source,
    pub target: &'p Capabilities,
    pub options: &'p Options,
    pub reporter: &'p Reporter<'p>,
}

impl Preflight<'_> {
    pub async fn check(self, bucket: &Bucket) -> Result<()> {
        self.check_settings(bucket);
        let can_search = Cell::new(self.source.dialect == Dialect::Minio);
        if !can_search.get() && !bucket.has_object_lock() {
            return Ok(());
        }
        let histories = self.source.list(bucket, "").into_stream();
        let mut count = 0;
        let checks = histories.try_for_each_concurrent(self.options.jobs.get(), |history| {
            count += 1;
            self.reporter.step("checking", &bucket.name, count);
            self.check_key(bucket, history, &can_search)
        });
        checks.await
    }

    fn check_settings(self, bucket: &Bucket) {
        let note = |text: String| Note::on_bucket(&bucket.name, text);
        if bucket.document(SettingKind::Encryption).is_some() && !self.target.has_master_key {
            self.reporter.failed(note("it has default encryption; give the target a master key".to_owned()));
        }
        if let Some(Setting::Lock(Some(LockSettings { default: Some((_, period)) }))) =
            bucket.setting(SettingKind::Lock)
            && let Some(cause) = self.refusal_of_retention(days_of(period))
        {
            self.reporter.failed(note(format!("its default retention {cause}")));
        }
        if let Some(Setting::PublicAccessBlock(Some(block))) = bucket.setting(SettingKind::PublicAccessBlock)
            && let Some(Setting::Policy(Some(document))) = bucket.setting(SettingKind::Policy)
            && block.block_public_policy
            && document.policy.is_public()
        {
            let text =
                "its policy is public, which its BlockPublicPolicy forbids; remove either in the source";
            self.reporter.left_out(note(text.to_owned()));
        }
        if let Some(Setting::Notifications(rules)) = bucket.setting(SettingKind::Notifications)
            && let Some(rule) = rules.iter().find(|rule| !self.target.webhook_targets.contains(&rule.target))
        {
            let target = &rule.target;
            self.reporter.left_out(note(format!(
                "its notifications need a webhook target named {target:?}; create it"
            )));
        }
    }

    fn refusal_of_retention(self, days: u64) -> Option<String> {
        let days_max = self.target.retention_days_max.filter(|days_max| days > u64::from(*days_max))?;
        Some(format!(
            "lasts {days} days, and the target allows {days_max}; raise that with `hay s3 settings --retention-days-max`"
        ))
    }

    async fn check_key(
        self,
        bucket: &Bucket,
        history: History<Version>,
        can_search: &Cell<bool>,
    ) -> Result<()> {
        let History { key, versions } = history;
        // A folder marker hides nothing, and gets no lock.
        if key.ends_with('/') {
            return Ok(());
        }
        if can_search.get() {
            self.check_hidden(bucket, &key, can_search).await?;
        }
        for version in
            versions.iter().filter(|version| bucket.has_object_lock() && !version.is_delete_marker())
        {
            self.check_locks(bucket, &key, version).await?;
        }
        Ok(())
    }

    async fn check_hidden(self, bucket: &Bucket, key: &str, can_search: &Cell<bool>) -> Result<()> {
        match self.source.hidden_below(bucket, key).await {
            Ok(hidden) => {
                let text = format!(
                    "MinIO does not list it while the object {key:?} exists; copy that object to another key there, \
                     and delete all its versions"
                );
                for below in hidden {
                    self.reporter.left_out(Note::on_object(&bucket.name, &below, &text));
                }
            }
            Err(error) if error.is_fatal() => return Err(error),
            // The search is forbidden or missing, so every other key would get the same answer.
            Err(error) if matches!(error.status(), Some(403..=405 | 426 | 501)) => {
                if can_search.replace(false) {
                    let text = format!(
                        "any objects that MinIO does not list, since the search for them needs admin:InspectData: {error}"
                    );
                    self.reporter.left_out(Note::on_bucket(&bucket.name, text));
                }
            }
            Err(error) => {
                let text = format!(
                    "any objects below it that MinIO does not list, since the search failed: {error}"
                );
                self.reporter.left_out(Note::on_object(&bucket.name, key, text));
            }
        }
        Ok(())
    }

    async fn check_locks(self, bucket: &Bucket, key: &str, version: &Version) -> Result<()> {
        let note = |text: &str| Note::on_object(&bucket.name, key, format!("version {}: {text}", version.id));
        let protection = match self.source.protection(bucket, key, version).await {
            Ok(protection) => protection,
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                self.reporter.failed(note(&format!("cannot read its locks: {error}")));
                return Ok(());
            }
        };
        if protection.has_event_hold {
            self.reporter
                .left_out(note("its event hold, which Haystore lacks; the copy gets a legal hold instead"));
        }
        let until_ms = protection.retention.map_or(0, |retention| retention.until_ms);
        let days = until_ms.saturating_sub(self.source.clock.wall_ms()).div_ceil(DAY_MS);
        if let Some(cause) = self.refusal_of_retention(days) {
            self.reporter.failed(note(&format!("its retention {cause}")));
        }
        Ok(())
    }
}

/// Leap days are rounded up, as the target does.
fn days_of(period: RetentionPeriod) -> u64 {
    match period {
        RetentionPeriod::Days(days) => u64::from(days),
        RetentionPeriod::Years(years) => u64::from(years) * 365 + u64::from(years).div_ceil(4),
    }
}
