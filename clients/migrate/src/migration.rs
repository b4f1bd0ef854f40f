//! One run, from its checks to its report.
//!
//! A migration only reads its source, and changes only the versions that it has written.

use hay_http_client::Client;
use hay_metadata::s3::{Versioning, is_bucket_name};
use hay_s3::key_file::KeyPair;

use crate::accounts::{Accounts, Applier};
use crate::error::{Error, Result};
use crate::finish::finish;
use crate::key::Depth;
use crate::options::{Mode, Options};
use crate::pass::pass_all;
use crate::preflight::Preflight;
use crate::preview::preview;
use crate::record::Phase;
use crate::report::{Note, Report};
use crate::run::{Reporter, Run};
use crate::s3::{Endpoint, Environment, Writer};
use crate::settings::{Bucket, Dialect};
use crate::source::Source;
use crate::state::StateDir;
use crate::tenant::Tenant;
use crate::transfer;

/// A migration into one tenant.
pub struct Migration<'m> {
    pub options: Options,
    pub environment: Environment,
    /// The target's native API, with an administrator's token.
    pub client: Client,
    /// The target's S3 API.
    pub target: Endpoint,
    pub applier: &'m dyn Applier,
}

/// What a run has read before it writes.
struct Survey<'s> {
    source: Source,
    buckets: Vec<Bucket>,
    accounts: Accounts<'s>,
}

impl Migration<'_> {
    /// Makes one run. A key that fails is named in the report, and does not end the run.
    pub async fn run(&self, source: Endpoint, source_key: KeyPair) -> Result<Report> {
        let reporter = Reporter::new(self.environment.notify.as_ref());
        let mut tenant = Tenant::read(&self.client, &self.options.tenant).await?;
        let source = Source::connect(source, source_key, self.environment.clone()).await?;
        let survey = Box::pin(self.survey(source, &tenant, &reporter)).await?;
        let dry_run = self.options.mode == Mode::DryRun;
        if dry_run {
            let target = &tenant.capabilities().await?;
            let preflight =
                Preflight { source: &survey.source, target, options: &self.options, reporter: &reporter };
            Box::pin(survey.accounts.preview(&reporter)).await?;
            for bucket in &survey.buckets {
                Box::pin(preview(preflight, bucket)).await?;
            }
        } else {
            Box::pin(self.write(&survey, &mut tenant, &reporter)).await?;
        }
        let buckets = survey.buckets.into_iter().map(|bucket| bucket.name).collect();
        Ok(Report { dry_run, buckets, ..reporter.report.into_inner() })
    }

    async fn survey(&self, source: Source, tenant: &Tenant, reporter: &Reporter<'_>) -> Result<Survey<'_>> {
        let record = &tenant.record;
        let mut names = record.select(self.requested(&source, reporter)?, self.options.mode)?;
        let will_copy = record.in_phase(Phase::Finishing).is_empty();
        let mut buckets = Vec::new();
        for name in &names {
            if !self.options.takes_over {
                record.check_source(name, &source.url)?;
            }
            if will_copy {
                tenant.check_bucket(name, &source.buckets).await?;
            }
            let bucket = source.bucket(name).await?;
            bucket.differences.iter().for_each(|text| reporter.differs(Note::on_bucket(name, text)));
            bucket.left_out.iter().for_each(|text| reporter.left_out(Note::on_bucket(name, text)));
            buckets.push(bucket);
        }
        for name in record.in_phase(Phase::Copying) {
            if record.check_source(&name, &source.url).is_ok()
                && !source.buckets.created_ms.contains_key(&name)
            {
                reporter.differs(Note::on_bucket(&name, "the source no longer lists it, and its copy stays"));
            }
        }
        report_general_differences(source.dialect, &buckets, reporter);
        names.extend(
            record
                .in_phase(Phase::Finished)
                .into_iter()
                .filter(|name| record.check_source(name, &source.url).is_ok()),
        );
        let now_ms = self.environment.clock.wall_ms();
        let accounts = Accounts::read(&source, &self.options, &names, self.applier, now_ms).await?;
        accounts.report(reporter);
        Ok(Survey { source, buckets, accounts })
    }

    fn requested(&self, source: &Source, reporter: &Reporter<'_>) -> Result<Vec<String>> {
        let listed = &source.buckets.created_ms;
        let named = &self.options.buckets;
        if let Some(name) = named.iter().find(|name| !listed.contains_key(*name)) {
            return Err(Error::Usage(format!(
                "the source lists no bucket {name}; check the name and the source's key"
            )));
        }
        if listed.is_empty() {
            return Err(Error::Refused("the source lists no buckets; check its URL and its key".to_owned()));
        }
        let requested = listed.keys().filter(|name| named.is_empty() || named.contains(name)).cloned();
        let (valid, invalid): (Vec<_>, Vec<_>) =
            requested.partition(|name| is_bucket_name(name) && !name.starts_with("shared--"));
        for name in invalid {
            reporter.left_out(Note::on_bucket(&name, "its name is invalid or reserved here"));
        }
        Ok(valid)
    }

    async fn write(&self, survey: &Survey<'_>, tenant: &mut Tenant, reporter: &Reporter<'_>) -> Result<()> {
        let Self { options, environment, .. } = self;
        let state = StateDir::open(&options.state_dir, tenant.create().await?, environment.random.as_ref())?;
        if !options.takes_over {
            tenant.record.check_state_dir(state.id())?;
        }
        tenant.record.state_dir = state.id().to_owned();
        let key = tenant.replace_key().await?;
        let result = async {
            let token = self.client.target().token.clone();
            let target =
                Writer::connect(self.target.clone(), &tenant.name, key, token, environment.clone()).await?;
            let run = Run {
                options,
                environment,
                source: &survey.source,
                target: &target,
                state: &state,
                reporter,
            };
            Box::pin(migrate(run, tenant, survey)).await
        };
        let result = result.await;
        result.and(tenant.revoke(&tenant.record.keys).await)
    }
}

async fn migrate(run: Run<'_>, tenant: &mut Tenant, survey: &Survey<'_>) -> Result<()> {
    for bucket in &survey.buckets {
        let phase = tenant.record.buckets.get(&bucket.name).map_or(Phase::Copying, |known| known.phase);
        tenant.record.set_phase(&bucket.name, &run.source.url, phase);
    }
    tenant.save_record().await?;
    for upload in run.state.uploads()? {
        transfer::abort(run, &upload).await?;
    }
    survey.accounts.write(run.state.accounts())?;
    match run.options.mode {
        Mode::Finish => finish(run, tenant, &survey.buckets, &survey.accounts).await,
        _ => pass_all(run, &survey.buckets, Depth::Listing).await,
    }
}

fn report_general_differences(dialect: Dialect, buckets: &[Bucket], reporter: &Reporter<'_>) {
    let differs = |subject: &str, text: &str| reporter.differs(Note::new(subject.to_owned(), text));
    if buckets.iter().any(|bucket| bucket.versioning != Versioning::Off) {
        differs("version ids", "they change; the state directory has a map for each bucket");
        if dialect != Dialect::Minio {
            differs(
                "deleted keys",
                "their versions are copied only if the source lists them; SeaweedFS omits some",
            );
        }
    }
    if buckets.iter().any(|bucket| bucket.quota_bytes.is_some()) {
        differs("quotas", "a migrated key cannot delete a bucket that has one");
        differs(
            "quotas",
            "they are exact here, and a bucket that is already above its quota refuses new data",
        );
    }
    match dialect {
        Dialect::Minio => {
            differs(
                "object keys",
                "MinIO drops their leading slashes; outside the drop-in mode, /a and a are two objects",
            );
            differs("CORS", "outside the drop-in mode, browsers need CORS rules on each bucket");
            differs("ACLs", "outside the drop-in mode, those that applications send from now on take effect");
        }
        Dialect::Aws => differs("ACLs", "they are not copied, so what they published becomes private"),
    }
}
