//! The last pass, and the final step. Each part of that step can be repeated.
//!
//! A bucket becomes `finishing` in the tenant's record after one pass has compared all attributes, and another has
//! found nothing to do. No pass follows, because lifecycle rules and keys may then change the objects.
//!
//! The copies to lock come from the listings, because the version map may be lost or outdated. A key that only the
//! target lists gets no lock, and needs `--allow-incomplete`.

use hay_metadata::s3::SettingKind;

use crate::accounts::{Accounts, ApplyMode};
use crate::error::{Error, Result};
use crate::key::Depth;
use crate::locks::copy_locks;
use crate::pass::pass_all;
use crate::preflight::Preflight;
use crate::record::Phase;
use crate::report::{Event, Note};
use crate::run::{Reporter, Run};
use crate::s3::Resource;
use crate::settings::{Bucket, Document, is_unset};
use crate::tenant::{Capabilities, Tenant};

const STILL_CHANGING: &str = "the source is still changing; stop its writers";

pub(crate) async fn finish(
    run: Run<'_>,
    tenant: &mut Tenant,
    buckets: &[Bucket],
    accounts: &Accounts<'_>,
) -> Result<()> {
    let capabilities = tenant.capabilities().await?;
    let has_begun = !tenant.record.in_phase(Phase::Finishing).is_empty();
    let obstacle = if has_begun {
        // No pass may follow, so what the last one found cannot be named again.
        if tenant.record.has_gaps {
            let text = "all that it named as left out or unverified".to_owned();
            run.reporter.left_out(Note::new("the interrupted --finish".to_owned(), text));
        }
        preflight(run, &capabilities, buckets).await?
    } else {
        accounts.apply(run, ApplyMode::Check).await?;
        Box::pin(last_pass(run, &capabilities, buckets)).await?
    };
    if obstacle.is_some() {
        run.reporter.report.lock().not_finished_because = obstacle;
        return Ok(());
    }
    if !has_begun {
        let counts = run.reporter.report.lock().counts;
        tenant.record.has_gaps = counts.left_out + counts.unverified > 0;
        for bucket in buckets {
            tenant.record.set_phase(&bucket.name, &run.source.url, Phase::Finishing);
        }
        tenant.save_record().await?;
    }
    for bucket in buckets {
        configure(run, tenant, bucket)
            .await
            .map_err(|error| error.about(format!("bucket {}", bucket.name)))?;
    }
    (run.environment.notify)(Event::Step("applying accounts and policies"));
    accounts.apply(run, ApplyMode::Apply).await?;
    // Policies come last, because a `Deny` also binds the migration.
    for bucket in buckets {
        tenant.record.set_phase(&bucket.name, &run.source.url, Phase::Finished);
        if let Some(policy) = bucket.document(SettingKind::Policy) {
            add_setting(run, bucket, policy).await?;
            tenant.save_record().await?;
        }
    }
    tenant.save_record().await?;
    run.reporter.report.lock().finished = true;
    Ok(())
}

/// Returns what stands in the way of the final step.
async fn last_pass(run: Run<'_>, target: &Capabilities, buckets: &[Bucket]) -> Result<Option<&'static str>> {
    let left_out_before = run.reporter.report.lock().counts.left_out;
    pass_all(run, buckets, Depth::Attributes).await?;
    let left_out_by_pass = run.reporter.report.lock().counts.left_out - left_out_before;
    if let Some(obstacle) = preflight(run, target, buckets).await? {
        return Ok(Some(obstacle));
    }
    // One more comparison of the listings confirms the copies, and that nothing was written meanwhile.
    let notify = |event: Event<'_>| run.reporter.forward_progress(event);
    let reporter = Reporter::new(&notify);
    pass_all(Run { reporter: &reporter, ..run }, buckets, Depth::Listing).await?;
    run.reporter.add_work_of(&reporter);
    let again = reporter.report.into_inner().counts;
    let has_changed = again.copied_versions + again.removed_versions + again.changing_keys > 0
        || again.left_out > left_out_by_pass;
    Ok(obstacle(run).or(has_changed.then_some(STILL_CHANGING)))
}

/// Returns what stands in the way of the final step, including all that the run has reported so far.
async fn preflight(run: Run<'_>, target: &Capabilities, buckets: &[Bucket]) -> Result<Option<&'static str>> {
    let preflight = Preflight { source: run.source, target, options: run.options, reporter: run.reporter };
    for bucket in buckets {
        Box::pin(preflight.check(bucket))
            .await
            .map_err(|error| error.about(format!("bucket {}", bucket.name)))?;
    }
    Ok(obstacle(run))
}

fn obstacle(run: Run<'_>) -> Option<&'static str> {
    let counts = run.reporter.report.lock().counts;
    if counts.failed > 0 {
        Some("some copies have failed")
    } else if counts.changing_keys > 0 {
        Some(STILL_CHANGING)
    } else if counts.left_out + counts.unverified > 0 && !run.options.allows_incomplete {
        Some("something is left out or unverified; to accept what is named, add --allow-incomplete")
    } else {
        None
    }
}

/// The versions are locked before lifecycle rules can delete them.
async fn configure(run: Run<'_>, tenant: &Tenant, bucket: &Bucket) -> Result<()> {
    for document in bucket.documents.iter().filter(|document| document.kind != SettingKind::Policy) {
        add_setting(run, bucket, document).await?;
        if document.kind == SettingKind::Lock {
            Box::pin(copy_locks(run, bucket)).await?;
        }
    }
    if let Some(limit_bytes) = bucket.quota_bytes
        && tenant.add_quota(&bucket.name, limit_bytes).await? != limit_bytes
    {
        run.reporter.differs(Note::on_bucket(&bucket.name, "the target has another quota, which stays"));
    }
    Ok(())
}

/// Sets a setting, unless the target has its own.
async fn add_setting(run: Run<'_>, bucket: &Bucket, document: &Document) -> Result<()> {
    let Document { name, kind, text } = document;
    let resource = Resource::new(&bucket.name);
    let differs = |text: String| run.reporter.differs(Note::on_bucket(&bucket.name, text));
    if let Some(existing) = run.target.reader.setting(&resource, name).await?.filter(|found| !is_unset(found))
    {
        if existing != text.as_bytes() {
            differs(format!("the target has its own setting `{name}`, which stays"));
        }
        return Ok(());
    }
    // The other settings protect the data, so the step does not end without them.
    let is_optional = matches!(kind, SettingKind::Notifications | SettingKind::Policy);
    match run.target.put_document(&resource.subresource(name), text.clone()).await {
        Err(error) if is_optional && error.status().is_some() && !error.is_fatal() => {
            if !run.options.allows_incomplete {
                let advice = "to finish without it, add --allow-incomplete";
                return Err(Error::Refused(format!(
                    "cannot set `{name}` of bucket {}: {error}; {advice}",
                    bucket.name
                )));
            }
            let text = format!("the setting `{name}` is not copied: {error}");
            run.reporter.left_out(Note::on_bucket(&bucket.name, text));
            Ok(())
        }
        result => result.map_err(|error| error.about(format!("cannot set `{name}`"))),
    }
}
