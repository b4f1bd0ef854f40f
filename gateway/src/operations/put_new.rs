//! A write that never replaces an entry. If its name is taken, the file gets another, such as `scan (2).pdf`.
//!
//! Each commit requires that its path is free, so concurrent writes cannot overwrite each other. The loser of a race
//! commits the bytes that it has already received under the next name.
//!
//! Upload links of folders use this. Storing under a temporary name and renaming would show that name in the change
//! feed and in a bucket's versions.
//!
//! The filer collects the new copy of a refused single-chunk file, so the gateway appends that chunk again from memory.
//!
//! If none of six names is free, or after two lost races, the gateway takes a random number below 10¹², which a visitor
//! cannot occupy beforehand.

use std::sync::Arc;

use futures::future::join_all;
use hay_cluster_client::filer::s3::ObjectData;
use hay_cluster_client::filer::{
    Action, Attributes, Condition, NewContent, PresignedEvent, Put, Session, Ticket,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{FILE_BYTES_MAX, PATH_BYTES_MAX, SEGMENT_BYTES_MAX};
use hay_common::model::Chunk;
use parking_lot::Mutex;

use super::copy::Destination;
use super::put::PutParams;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::write::{ComputedDigests, FileWrite, LargePlan, Policy, SmallPlan};

/// The highest sequential number in a name. Beyond it the number is random, so nobody can take every candidate.
/// Each check takes a number of the filer session's window, which allows for about eight per request.
const SEQUENTIAL_MAX: u64 = 6;
/// After this many lost races, a write tries only random numbers, for which no other write competes.
const SEQUENTIAL_RACES_MAX: u32 = 2;
/// A write fails this often only if a link has replaced its folder, so that every name seems to be taken.
const RACES_MAX: u32 = 6;
/// Random numbers have at most 12 digits.
const RANDOM_NUMBERS: u64 = 1_000_000_000_000;
/// The length of ` (N)` with such a number.
const SUFFIX_BYTES_MAX: usize = 15;

/// The upload of one file through a folder's upload link.
pub(crate) struct NewFile {
    app: Arc<App>,
    caller: Authenticated,
    /// A use of the link, with the folder's path.
    link: PresignedEvent,
    name: String,
    attributes: Attributes,
    attempt: Mutex<Attempt>,
}

#[derive(Clone, Default)]
struct Attempt {
    /// `None` while the write needs a name.
    params: Option<PutParams>,
    lost_races: u32,
}

impl NewFile {
    /// Chooses a free name and audits the upload under it.
    ///
    /// # Errors
    /// Returns `invalid_argument` for an invalid name, or the filer's refusal to write in the folder.
    pub(crate) async fn begin(
        app: &Arc<App>,
        caller: Authenticated,
        link: PresignedEvent,
        name: &str,
        attributes: Attributes,
    ) -> Result<Self, Failure> {
        check_name(name, name_bytes_max(&link.path))?;
        let attempt = Mutex::default();
        let file = Self { app: Arc::clone(app), caller, link, name: name.to_owned(), attributes, attempt };
        file.params().await?;
        Ok(file)
    }

    /// Returns the write under its current name, which is chosen first if there is none.
    async fn params(&self) -> Result<PutParams, Failure> {
        loop {
            let Attempt { params, lost_races } = self.attempt.lock().clone();
            if let Some(params) = params {
                return Ok(params);
            }
            match Box::pin(self.choose_name(lost_races)).await {
                Ok(params) => self.attempt.lock().params = Some(params),
                Err(failure) => self.give_up_name(failure)?,
            }
        }
    }

    /// Checks all candidates at once, so that the time does not reveal how many are taken.
    async fn choose_name(&self, lost_races: u32) -> Result<PutParams, Failure> {
        let deps = &self.app.deps;
        let count = if lost_races < SEQUENTIAL_RACES_MAX { SEQUENTIAL_MAX } else { 0 };
        let session = deps.filer.session().await?;
        let checks = join_all((1..=count).map(|number| self.check_free(&session, number))).await;
        let free = checks.into_iter().find(|checked| !checked.as_ref().is_err_and(is_collision));
        let params = free.unwrap_or_else(|| Ok(self.candidate(deps.random.u64() % RANDOM_NUMBERS)))?;
        let event = PresignedEvent { path: params.path().to_owned(), ..self.link.clone() };
        deps.filer.commit(token(&self.caller), Action::Presigned(event)).await?;
        Ok(params)
    }

    async fn check_free(&self, session: &Arc<Session>, number: u64) -> Result<PutParams, Failure> {
        let mut params = self.candidate(number);
        params.begin(&self.app.writes, session, None).await?;
        Ok(params)
    }

    fn candidate(&self, number: u64) -> PutParams {
        let folder = &self.link.path;
        let destination = Destination {
            caller: self.caller,
            path: format!("{folder}{}", numbered(&self.name, number, name_bytes_max(folder))),
            condition: Condition { if_none_match_any: true, ..Condition::default() },
            idempotency_key: None,
        };
        PutParams::new(&self.app, destination, self.attributes.clone())
    }

    /// Prepares an attempt under another name if `failure` reports a collision. Otherwise returns it.
    fn give_up_name(&self, failure: Failure) -> Result<(), Failure> {
        if !is_collision(&failure) {
            return Err(failure);
        }
        let mut attempt = self.attempt.lock();
        *attempt = Attempt { params: None, lost_races: attempt.lost_races + 1 };
        if attempt.lost_races >= RACES_MAX {
            return Err(Failure::new(ErrorCode::Forbidden, "the folder's path now leads through a link"));
        }
        Ok(())
    }
}

impl FileWrite for NewFile {
    type Reply = Put;
    type Digests = ComputedDigests;
    type Uploader = Authenticated;
    const BYTES_MAX: u64 = FILE_BYTES_MAX;
    const NEEDS_MD5: bool = true;

    fn caller(&self) -> &Authenticated {
        &self.caller
    }

    fn uploader(&self) -> (Authenticated, Option<String>) {
        (self.caller, self.attempt.lock().params.as_ref().map(|params| params.path().to_owned()))
    }

    /// [`NewFile::begin`] has verified the caller.
    async fn verify(&mut self, _: &WritePath, _: Option<u64>) -> Result<(), Failure> {
        Ok(())
    }

    fn known_policy(&self, writes: &WritePath) -> Policy {
        Policy { encryption: None, stage_bytes_max: writes.deps.filer.stage_bytes_max() }
    }

    async fn plan_small(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        chunk: Chunk,
        digests: &ComputedDigests,
        was_refused: bool,
    ) -> Result<SmallPlan<Put>, Failure> {
        loop {
            let ticket = ticket.next_in_session();
            let params = self.params().await?;
            match Box::pin(params.plan_small(writes, &ticket, chunk, digests, was_refused)).await {
                Err(failure) => self.give_up_name(failure)?,
                planned => return planned,
            }
        }
    }

    async fn plan_large(
        &mut self,
        writes: &WritePath,
        session: &Arc<Session>,
        length: Option<u64>,
    ) -> Result<LargePlan, Failure> {
        loop {
            let mut params = self.params().await?;
            match Box::pin(params.plan_large(writes, session, length)).await {
                Err(failure) => self.give_up_name(failure)?,
                planned => return planned,
            }
        }
    }

    fn digests(&self, computed: ComputedDigests) -> Result<ComputedDigests, Failure> {
        Ok(computed)
    }

    async fn commit(
        &self,
        writes: &WritePath,
        ticket: &Ticket,
        hash: ContentHash,
        data: ObjectData,
        digests: &ComputedDigests,
    ) -> Result<Put, Failure> {
        let has_new_copy =
            matches!(&data, ObjectData::Stored(NewContent::Chunk(chunk)) if chunk.new_copy.is_some());
        let mut ticket = ticket.clone();
        loop {
            let params = self.params().await?;
            match Box::pin(params.commit(writes, &ticket, hash, data.clone(), digests)).await {
                Err(failure) => self.give_up_name(failure)?,
                committed => return committed,
            }
            if has_new_copy {
                // If no name can be had, the next copy must not be appended, or it would be an orphan.
                self.params().await?;
                return Err(Failure::new(ErrorCode::AlreadyExists, "another write has taken the name"));
            }
            ticket = ticket.next_in_session();
        }
    }

    fn needs_another_copy(failure: &Failure) -> bool {
        failure.code == ErrorCode::AlreadyExists
    }

    fn has_manifest(put: &Put, manifest: ManifestId) -> bool {
        PutParams::has_manifest(put, manifest)
    }
}

/// Whether a file, a directory or a link has the name.
fn is_collision(failure: &Failure) -> bool {
    use ErrorCode::{AlreadyExists, IsDirectory, IsLink, PreconditionFailed};
    matches!(failure.code, PreconditionFailed | AlreadyExists | IsDirectory | IsLink)
}

fn name_bytes_max(folder: &str) -> usize {
    SEGMENT_BYTES_MAX.min(PATH_BYTES_MAX.saturating_sub(folder.len()))
}

/// Accepts one path segment. The result does not depend on what the folder holds.
fn check_name(name: &str, bytes_max: usize) -> Result<(), Failure> {
    let is_special = matches!(name, "." | "..") || name.starts_with("tenant:");
    let text = if name.is_empty() {
        "this link needs the file's name; append `&entry=NAME` to its URL".to_owned()
    } else if is_special || name.contains(|c: char| c == '/' || c.is_control()) {
        "a file's name cannot be `.` or `..`, start with `tenant:`, or contain a slash or a control character; \
         rename the file"
            .to_owned()
    } else if bytes_max < SUFFIX_BYTES_MAX {
        "the path of this link's folder is too long for files in it; tell the link's sender".to_owned()
    } else if name.len() > bytes_max {
        format!("the file's name has {} bytes, and the limit is {bytes_max}; shorten it", name.len())
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorCode::InvalidArgument, text))
}

/// Returns `name` itself for 1. Otherwise inserts the number before the extension, and shortens the rest to fit.
fn numbered(name: &str, number: u64, bytes_max: usize) -> String {
    if number == 1 {
        return name.to_owned();
    }
    let suffix = format!(" ({number})");
    let free_bytes = bytes_max.saturating_sub(suffix.len());
    let dot = name.rfind(".tar.").or(name.rfind('.'));
    let dot = dot.filter(|at| *at > 0 && name.len() - at < free_bytes);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let (stem, _) = stem.split_at(stem.floor_char_boundary(free_bytes - extension.len()));
    format!("{stem}{suffix}{extension}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_precedes_the_extension_and_fits() {
        for (name, expected) in [
            ("scan.pdf", "scan (2).pdf"),
            ("a.tar.gz", "a (2).tar.gz"),
            (".profile", ".profile (2)"),
            ("äääääää.x", "ääää (2).x"),
            ("a.bcdefghijklmn", "a.bcdefghij (2)"),
        ] {
            assert_eq!(numbered(name, 2, 15), expected);
        }
        assert_eq!(numbered("scan.pdf", RANDOM_NUMBERS - 1, SUFFIX_BYTES_MAX).len(), SUFFIX_BYTES_MAX);
    }
}
