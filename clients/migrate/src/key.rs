//! Carries out the plan for one key.
//!
//! - A repeated write would add a version, so after an error the key is listed and planned again.
//! - Another client may write after the listing, so writes and deletes are conditional on the ETag.
//! - A listing may be incomplete, so a HEAD request confirms that an original is gone before its copy is deleted.
//!   Except in MinIO, the list of versions is also checked against the list of objects.

use hay_metadata::s3::{Tags, Versioning};
use hay_s3::documents::tags;

use crate::attributes::{Attributes, ETAG_CHANGES, describes};
use crate::error::{Error, Result};
use crate::options::Mode;
use crate::plan::{KeyState, Plan};
use crate::report::Note;
use crate::run::Run;
use crate::s3::{Listing, ListingKind, Resource};
use crate::settings::Bucket;
use crate::source::resource_of;
use crate::transfer;
use crate::version::{Mapping, NULL_ID, Version};

/// How much of an existing copy a pass compares with its original.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The time, the size and the ETag.
    Listing,
    /// Also the headers and tags, which can change without a trace in a listing.
    Attributes,
}

/// Updates the keys of one bucket.
#[derive(Clone, Copy)]
pub(crate) struct Updater<'u> {
    pub run: Run<'u>,
    pub bucket: &'u Bucket,
    pub depth: Depth,
    /// The target's versioning meanwhile.
    pub versioning: Versioning,
}

/// Describes a version that cannot be copied.
pub(crate) fn left_out_note(bucket: &str, state: &KeyState, version: &Version, cause: &str) -> Note {
    let text = match state.source.as_slice() {
        [_] => cause.to_owned(),
        [.., current] if current == version => format!("with its older versions, because {cause}"),
        _ => format!("version {}: {cause}", version.id),
    };
    Note::on_object(bucket, &state.key, text)
}

impl Updater<'_> {
    /// Leaves the key's mappings in `state`, also after an error.
    pub async fn update(&self, state: &mut KeyState) -> Result<()> {
        let mut failures = 0;
        let mut is_checked = false;
        loop {
            if state.has_foreign_version() {
                self.report_foreign(state);
                return Ok(());
            }
            if !is_checked {
                self.check_unlisted(state).await?;
                is_checked = true;
            }
            match self.attempt(state).await {
                Ok(()) => return Ok(()),
                // A version has been left out, so the plan is outdated.
                Err(Error::NotCopyable(_)) => {}
                Err(error) => self.run.environment.back_off(error, &mut failures).await?,
            }
            // The failed request may have taken effect.
            let mut listing =
                Listing::new(&self.run.target.reader, ListingKind::Versions, &self.bucket.name, &state.key);
            state.target = listing.take(&state.key).await?;
        }
    }

    fn report_foreign(&self, state: &KeyState) {
        let reporter = self.run.reporter;
        if !state.mappings.is_empty() {
            let text = "the target has a version that the migration did not write; delete that version to have the key copied";
            reporter.left_out(Note::on_object(&self.bucket.name, &state.key, text));
        } else if self.bucket.has_object_lock() {
            // After a loss of the version map, this can be the copy of a locked object that the source hides.
            let text = "only the target lists it, so it gets no lock; lock it yourself or delete it";
            reporter.left_out(Note::on_object(&self.bucket.name, &state.key, text));
        } else {
            reporter.object_differs(&self.bucket.name, &state.key, "only the target has it, and it stays");
        }
    }

    /// Keeps an incomplete listing from deleting copies.
    async fn check_unlisted(&self, state: &KeyState) -> Result<()> {
        // A store may answer for any folder that has objects.
        if state.key.ends_with('/') {
            return Ok(());
        }
        for version in state.unlisted().into_iter().filter(|version| !version.is_delete_marker()) {
            let Some(response) = self.run.source.find(self.bucket, &state.key, version).await? else {
                continue;
            };
            // While there are writers, another object under this key was probably created after the listing.
            if !describes(&response, version) && self.run.options.mode != Mode::Finish {
                return Err(Error::SourceChanged);
            }
            let cause =
                "the source has the object, but no longer lists it; its copy stays, and may be outdated";
            return Err(Error::NotCopyable(cause.to_owned()));
        }
        Ok(())
    }

    async fn attempt(&self, state: &mut KeyState) -> Result<()> {
        let Run { target, reporter, .. } = self.run;
        let mut plan = self.plan(state).await?;
        let object = Resource::object(&self.bucket.name, &state.key);
        for version in &plan.remove {
            target.remove(&object, version).await?;
            reporter.report.lock().counts.removed_versions += 1;
        }
        for original in plan.copy {
            let current = plan.keep.last().map(|(_, copy)| copy);
            let result = transfer::copy(self.run, self.bucket, &state.key, &original, current).await;
            let copy = self.leave_out_on_refusal(state, &original, result)?;
            let counts = &mut reporter.report.lock().counts;
            counts.copied_versions += 1;
            counts.copied_bytes += copy.size;
            state.mappings.push(Mapping { source: original.clone(), target: Some(copy.clone()) });
            plan.keep.push((original, copy));
        }
        state.mappings.clear();
        for (source, copy) in plan.keep {
            if source.etag != copy.etag {
                reporter.object_differs(&self.bucket.name, &state.key, ETAG_CHANGES);
            }
            state.mappings.push(Mapping { source, target: Some(copy) });
        }
        Ok(())
    }

    async fn plan(&self, state: &mut KeyState) -> Result<Plan> {
        // Versions that cannot be copied are found first. Each pass would otherwise copy their neighbours again.
        for original in state.plan().copy.iter().rev() {
            if state.source.len() <= 1 {
                break;
            }
            let result = self.run.source.examine(self.bucket, &state.key, original).await;
            match self.leave_out_on_refusal(state, original, result) {
                Ok(_) | Err(Error::NotCopyable(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let mut plan = state.plan();
        if self.depth == Depth::Attributes {
            self.compare_attributes(state, &mut plan).await?;
        }
        match (self.bucket.versioning, self.versioning, plan.copy.as_slice()) {
            (Versioning::Suspended, Versioning::Enabled, _) => {
                drop(plan.copy.pop_if(|version| version.id == NULL_ID))
            }
            (Versioning::Suspended, _, copies) if copies.iter().any(|version| version.id != NULL_ID) => {
                return Err(Error::SourceChanged);
            }
            _ => {}
        }
        Ok(plan)
    }

    fn leave_out_on_refusal<T>(
        &self,
        state: &mut KeyState,
        version: &Version,
        result: Result<T>,
    ) -> Result<T> {
        if let Err(Error::NotCopyable(cause)) = &result {
            self.run.reporter.left_out(left_out_note(&self.bucket.name, state, version, cause));
            state.leave_out(version);
        }
        result
    }

    async fn compare_attributes(&self, state: &mut KeyState, plan: &mut Plan) -> Result<()> {
        for (index, (original, copy)) in plan.keep.iter().enumerate() {
            let result = self.refresh(&state.key, original, copy).await;
            if !self.leave_out_on_refusal(state, original, result)? {
                plan.copy_again_from(index);
                break;
            }
        }
        Ok(())
    }

    /// Updates a copy's tags. Returns `false` if other attributes differ.
    async fn refresh(&self, key: &str, original: &Version, copy: &Version) -> Result<bool> {
        if original.is_delete_marker() {
            return Ok(true);
        }
        let Run { source, target, reporter, .. } = self.run;
        let object = Resource::object(&self.bucket.name, key).version(&copy.id);
        let (wanted, response) =
            futures::try_join!(source.attributes(self.bucket, key, original), target.reader.head(&object))?;
        let has_tags = response.contains_key("x-amz-tagging-count");
        let found = Attributes::parse(
            &response,
            if has_tags { target.reader.tags(&object).await? } else { Tags::new() },
        )?;
        if !wanted.are_kept_by(&found) {
            return Ok(false);
        }
        if wanted.tags != found.tags {
            target.put_document(&object.subresource("tagging"), tags::write(&wanted.tags)).await?;
            reporter.report.lock().counts.retagged_versions += 1;
        }
        if source.is_in_doubt(&resource_of(self.bucket, key, original), &wanted, copy).await? {
            reporter.unverified(&self.bucket.name, key, &original.id);
        }
        for text in wanted.differences {
            reporter.object_differs(&self.bucket.name, key, text);
        }
        Ok(true)
    }
}
