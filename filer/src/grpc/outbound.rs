//! Converts the filer's own types to wire messages.

use hay_client::filer::{ContentsChecked, Merging, Reconciling, Unread, VolumeChecked};
use hay_common::audit::Action as Deed;
use hay_common::error::Failure;
use hay_common::model::EntryInfo;
use hay_namespace::audit::Attempt;
use hay_namespace::collect::Garbage;
use hay_namespace::command::{Action, Caller, PutFile};
use hay_namespace::compose::Compose;
use hay_namespace::query::WhoIs;
use hay_namespace::schema::values::{Answer, CollectedRow, Content, EntryRow, Role, StagingRow};
use hay_namespace::shares::{Sharing, SharingChange};
use hay_namespace::staging::PutStaged;
use hay_namespace::uploads::{BeginUpload, JoinUploads, Uploading};
use hay_proto::convert::WireId;
use hay_proto::v1;

use super::shares;
use crate::server::core::{Resolved, Sent};
use crate::server::{Collecting, Stage};

/// The request fields needed to build a command's reply. The stored reply omits what the command itself
/// contains.
pub(super) enum Asked {
    /// A put, with its path and attributes.
    Put { path: String, content_type: Option<String>, user_metadata: Vec<(String, String)> },
    /// The creation of a directory.
    Directory { path: String },
    /// Another command whose denial is audited, with its path if it has one.
    Other { attempt: Attempt, path: String },
    /// A command that only cleans up, for example after a denial that is already counted.
    Nothing,
}

impl Asked {
    pub fn of(action: &Action) -> Self {
        let other = |attempt, path: &str| Self::Other { attempt, path: path.to_owned() };
        match action {
            Action::PutFile(put)
            | Action::PutStaged(PutStaged { file: put, .. })
            | Action::Compose(Compose { file: put, .. }) => Self::put(put),
            Action::Upload(
                Uploading::Begin(BeginUpload { file, .. }) | Uploading::Join(JoinUploads { file, .. }),
            ) => Self::put(file),
            // The file's other attributes were given when the upload began.
            Action::Upload(Uploading::Complete(complete)) => {
                Self::Put { path: complete.path.clone(), content_type: None, user_metadata: Vec::new() }
            }
            Action::Upload(Uploading::CompleteCut(complete)) => {
                Self::Put { path: complete.path.clone(), content_type: None, user_metadata: Vec::new() }
            }
            Action::MakeDirectory(make) => Self::Directory { path: make.path.clone() },
            Action::Sharing(Sharing { change, .. }) => match change {
                SharingChange::Import(import) => other(Attempt::Action(Deed::ImportShare), &import.target),
                SharingChange::Link(link) => other(Attempt::Action(Deed::CreateLink), &link.target),
                SharingChange::Create(share) => other(Attempt::ADMINISTER, &share.path),
                SharingChange::Revoke(_) => other(Attempt::ADMINISTER, ""),
                SharingChange::GoOn { .. } => other(Attempt::WRITE, ""),
            },
            Action::Delete(delete) | Action::DeleteRest(_, delete) => other(Attempt::Delete, &delete.path),
            Action::Rename(rename) => other(Attempt::WRITE, &rename.from),
            Action::Permit(permit) => other(Attempt::ADMINISTER, &permit.path),
            Action::Administer(_) => other(Attempt::ADMINISTER, ""),
            Action::AddReferences(_) | Action::ReportDamaged { .. } | Action::Upload(_) => {
                other(Attempt::WRITE, "")
            }
            Action::AbandonManifest { .. } | Action::Discard(_) => Self::Nothing,
        }
    }

    /// Like `of`, but also returns the caller.
    pub fn of_whom(sent: &Sent) -> (Option<Caller>, Self) {
        (Some(Caller { token: sent.command.token, tree: sent.tree }), Self::of(&sent.command.action))
    }

    /// Returns the attempt and path to record in the audit log if the command is denied.
    pub fn attempt(&self) -> Option<(Attempt, &str)> {
        match self {
            Self::Put { path, .. } | Self::Directory { path } => Some((Attempt::WRITE, path)),
            Self::Other { attempt, path } => Some((*attempt, path)),
            Self::Nothing => None,
        }
    }

    pub fn put(put: &PutFile) -> Self {
        Self::Put {
            path: put.path.clone(),
            content_type: put.content_type.clone(),
            user_metadata: put.user_metadata.clone(),
        }
    }
}

/// Encodes a command's result.
pub(super) fn outcome(asked: Asked, result: Result<Answer, Failure>) -> v1::Outcome {
    let answer = match result {
        Ok(answer) => answer,
        Err(failure) => return v1::Outcome { failure: Some(failure.into()), ..Default::default() },
    };
    match (answer, asked) {
        (
            Answer::Put { id, created, content, modified_ms },
            Asked::Put { path, content_type, user_metadata },
        ) => {
            let row = EntryRow { content, ..EntryRow::directory(id, modified_ms) };
            let info = EntryInfo { content_type, user_metadata, ..row.into_info(path) };
            v1::Outcome { entry: Some(info.into()), created, ..Default::default() }
        }
        (Answer::Directory { id, created, modified_ms }, Asked::Directory { path }) => {
            let row = EntryRow { content: Content::Directory, ..EntryRow::directory(id, modified_ms) };
            v1::Outcome { entry: Some(row.into_info(path).into()), created, ..Default::default() }
        }
        (Answer::Tenant { id }, _) => v1::Outcome { made: id.to_wire(), ..Default::default() },
        (Answer::Key { id }, _) => v1::Outcome { made: id.to_wire(), ..Default::default() },
        (Answer::Secret { id }, _) => v1::Outcome { made: id.to_wire(), ..Default::default() },
        (Answer::Upload { id }, _) => v1::Outcome { made: id.to_wire(), ..Default::default() },
        (Answer::Sharing(answer), _) => shares::outcome(answer),
        (Answer::Renamed { replaced, .. }, _) => v1::Outcome { replaced, ..Default::default() },
        (Answer::Deleted { removed, more }, _) => v1::Outcome { removed, more, ..Default::default() },
        (Answer::DeletedSome(directory, removed), _) => {
            v1::Outcome { removed, more: true, directory: directory.to_wire(), ..Default::default() }
        }
        (
            Answer::Added
            | Answer::Abandoned
            | Answer::Reported
            | Answer::Refused(_)
            | Answer::Done
            | Answer::Put { .. }
            | Answer::Directory { .. },
            _,
        ) => v1::Outcome::default(),
    }
}

/// Encodes a resolved entry and its chunks.
pub(super) fn resolved(resolved: Resolved) -> v1::Resolved {
    match resolved {
        Ok((entry, chunks, tree)) => v1::Resolved {
            failure: None,
            entry: Some(entry.into()),
            chunks: chunks.into_iter().map(Into::into).collect(),
            tree: tree.map(|tree| tree.to_wire()).unwrap_or_default(),
        },
        Err(failure) => v1::Resolved { failure: Some(failure.into()), ..Default::default() },
    }
}

/// Encodes the identity of a token's holder.
pub(super) fn whoami(who: WhoIs) -> v1::WhoamiReply {
    v1::WhoamiReply {
        principal: who.principal.principal.to_wire(),
        tenant: who.principal.tenant.to_wire(),
        tenant_name: who.tenant_name,
        administrator: who.principal.administrator,
        user: who.user.unwrap_or_default(),
        manager: who.principal.user == Some(Role::Manager),
    }
}

/// Encodes the garbage collector's backlog and status.
pub(super) fn garbage(garbage: Garbage, collecting: &Collecting) -> v1::GarbageReport {
    let CollectedRow { condemned, condemned_bytes, gone, gone_bytes } = garbage.collected;
    v1::GarbageReport {
        grace_ms: collecting.gc_grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX)),
        oldest_ms: garbage.oldest_ms,
        condemned,
        condemned_bytes,
        gone,
        gone_bytes,
        hindered: collecting.hindered,
        problem: collecting.problem.clone(),
    }
}

/// Encodes the status of the deduplication job.
pub(super) fn merger(merging: Merging) -> v1::MergerReport {
    let Merging { running, looked, joined, joined_bytes, ended_ms, problem } = merging;
    v1::MergerReport { running, looked, joined, joined_bytes, ended_ms, problem }
}

/// Encodes the totals of consistency checks between volumes and metadata.
pub(super) fn reconciler(reconciling: Reconciling) -> v1::ReconcilerReport {
    let Reconciling { needles, strays, removed, copies, lost, last_ms } = reconciling;
    v1::ReconcilerReport { needles, strays, removed, copies, lost, last_ms }
}

/// Encodes the amount of staged content and the packer's status.
pub(super) fn staging(staging: StagingRow, stage: &Stage) -> v1::StagingReport {
    v1::StagingReport {
        bytes_max: stage.bytes_max(),
        contents: staging.contents,
        bytes: staging.bytes,
        problem: stage.problem(),
    }
}

/// Encodes the result of checking one page of a volume against the metadata.
pub(super) fn volume_checked(checked: VolumeChecked) -> v1::CheckVolumeReply {
    v1::CheckVolumeReply {
        needles: checked.needles,
        strays: checked.strays,
        stray_bytes: checked.stray_bytes,
        young: checked.young,
        removed: checked.removed,
        next: checked.next.unwrap_or_default(),
        problem: checked.problem,
    }
}

/// Encodes the result of checking that contents are readable.
pub(super) fn contents_checked(checked: ContentsChecked) -> v1::CheckContentsReply {
    let unread = |copy: Unread| v1::LostCopy {
        hash: copy.hash.to_wire(),
        volume: copy.volume.0,
        lost: copy.lost,
        problem: copy.problem,
    };
    v1::CheckContentsReply {
        copies: checked.copies,
        unread: checked.unread.into_iter().map(unread).collect(),
        next: checked.next.map(|hash| hash.to_wire()).unwrap_or_default(),
    }
}
