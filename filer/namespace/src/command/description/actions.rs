//! The descriptions of all actions.

use hay_common::audit::Action as AuditAction;
use hay_metadata::action::Action;
use hay_metadata::caller::Idempotency;
use hay_metadata::files::{Delete, MakeDirectory, PutFile, PutStaged, Rename, UpdateMetadata};
use hay_metadata::leases::LeaseOp;
use hay_metadata::mirror_fences::{ChangeFence, FenceOp};
use hay_metadata::permissions::{PermissionChange, SetPermission};
use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
use hay_metadata::s3::{ObjectUpdate, S3Write};
use hay_metadata::shares::{Sharing, SharingChange};
use hay_metadata::tenants::{Administer, ChangeReply};
use hay_metadata::undo::{Address, Restore, Undo, UndoOp};
use hay_metadata::uploads::UploadOp;
use hay_permissions::Relation;

use super::terms::RequiredAccess::{AnywhereInTree, Manage, Read, RemoveOrReplace, Share, Write};
use super::terms::{Description, Exclusion, Handling, Needs, Paths, PolicyCheck, Record, Written};
use crate::command::denials::Attempt;
use crate::schema::values::Answer;

const ANY_EDITOR: Needs<'static> = Needs::One(AnywhereInTree(Relation::EDITOR));
const ANY_VIEWER: Needs<'static> = Needs::One(AnywhereInTree(Relation::VIEWER));

pub fn describe(action: &Action) -> Description<'_> {
    match action {
        Action::PutFile(file)
        | Action::PutStaged(PutStaged { file, .. })
        | Action::Append(file, _)
        | Action::AppendStaged(PutStaged { file, .. }, _) => put(file),
        // The operation checks the sources.
        Action::Compose(compose) => {
            let mut description = put(&compose.file);
            description.handling.is_copy =
                compose.sources.iter().any(|source| source.path != compose.file.path);
            description
        }
        Action::MakeDirectory(request) => make_directory(request),
        Action::UpdateMetadata(request) => update_metadata(request),
        Action::Delete(request) => delete(request, Written::Removal),
        Action::ContinueDelete(_, request) => delete(request, Written::ContinuedRemoval),
        Action::Rename(request) => rename(request),
        Action::AddReferences(_) | Action::AddCreditedReferences { .. } => add_chunks(ANY_EDITOR),
        // These clean up after a failed upload, whose own denial has been audited.
        Action::AbandonManifest { .. } | Action::Discard(_) => {
            Description { denial: None, ..abandon(ANY_EDITOR) }
        }
        Action::ReportDamaged { .. } => {
            let handling = Handling::new(|answer| *answer == Answer::Reported);
            let handling = Handling { grows: false, may_leave_manifest: false, ..handling };
            Description { changes_tree: false, ..transfer_step(ANY_VIEWER, handling) }
        }
        Action::Upload(op) => upload(op),
        Action::Lease(op) => lease(op),
        Action::Undo(step) => undo(step),
        Action::SetPermission(request) => set_permission(request),
        Action::Sharing(request) => sharing(request),
        Action::Presigned(event) => presigned(event),
        // A bucket's policy is applied to each of the token's requests, with that request's own path.
        Action::NarrowToken(event) => Description { policy: PolicyCheck::None, ..presigned(&event.grant) },
        Action::CreatePublicLink { event, idempotency, .. }
        | Action::CreateProtectedLink { event, idempotency, .. } => {
            url(event, Handling { idempotency: idempotency.as_ref(), ..Handling::new(is_done) })
        }
        Action::RevokePublicLink { idempotency, .. } => checked_by_operation(Handling {
            idempotency: idempotency.as_ref(),
            grows: false,
            ..Handling::new(is_done)
        }),
        Action::RecordSession(_) => checked_by_operation(Handling {
            grows: false,
            may_leave_manifest: false,
            ..Handling::new(is_done)
        }),
        Action::Review(_) => checked_by_operation(Handling { grows: false, ..Handling::new(is_done) }),
        Action::MirrorFence(request) => mirror_fence(request),
        Action::ReplaceCopy(_) => replace_copy(),
        Action::Administer(request) => administer(request),
        Action::S3(command) => s3(&command.op),
    }
}

fn is_done(answer: &Answer) -> bool {
    *answer == Answer::Done
}

/// Creates or replaces the entry at `path`.
fn write<'a>(path: &'a str, written: Written<'a>, handling: Handling<'a>) -> Description<'a> {
    Description {
        paths: Paths::Writes(path),
        needs: Needs::One(Write(path)),
        changes_tree: true,
        policy: PolicyCheck::Put(path),
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::Write(path, written),
        denial: Some((Attempt::WRITE, path)),
        handling,
    }
}

fn publish_file<'a>(path: &'a str, idempotency: Option<&'a Idempotency>) -> Description<'a> {
    let handling = Handling { idempotency, ..Handling::new(|answer| matches!(answer, Answer::Put { .. })) };
    write(path, Written::File, handling)
}

fn put(file: &PutFile) -> Description<'_> {
    publish_file(&file.path, file.idempotency.as_ref())
}

fn make_directory(request: &MakeDirectory) -> Description<'_> {
    let handling = Handling {
        idempotency: request.idempotency.as_ref(),
        may_leave_manifest: false,
        ..Handling::new(|answer| matches!(answer, Answer::Directory { .. }))
    };
    write(&request.path, Written::Directory, handling)
}

fn update_metadata(request: &UpdateMetadata) -> Description<'_> {
    let handling =
        Handling { idempotency: request.idempotency.as_ref(), is_copy: true, ..Handling::new(is_done) };
    Description { paths: Paths::Edits(&request.path), ..write(&request.path, Written::Metadata, handling) }
}

fn delete<'a>(request: &'a Delete, written: Written<'a>) -> Description<'a> {
    let path = request.path.as_str();
    Description {
        paths: Paths::Edits(path),
        needs: Needs::One(RemoveOrReplace(path)),
        changes_tree: true,
        policy: PolicyCheck::Delete(request),
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::Write(path, written),
        denial: Some((Attempt::Delete, path)),
        handling: Handling {
            idempotency: request.idempotency.as_ref(),
            grows: false,
            is_bulk_step: written == Written::ContinuedRemoval || (request.recursive && path.ends_with('/')),
            ..Handling::new(|answer| matches!(answer, Answer::Deleted { .. } | Answer::PartlyDeleted(..)))
        },
    }
}

fn rename(request: &Rename) -> Description<'_> {
    let Rename { from, to, idempotency, .. } = request;
    Description {
        paths: Paths::Moves { from, to },
        needs: Needs::Both(RemoveOrReplace(from), RemoveOrReplace(to)),
        changes_tree: true,
        policy: PolicyCheck::Move { from, to },
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::Write(from, Written::Move { to }),
        denial: Some((Attempt::WRITE, from)),
        handling: Handling {
            idempotency: idempotency.as_ref(),
            is_bulk_step: from.ends_with('/'),
            is_copy: true,
            ..Handling::new(|answer| matches!(answer, Answer::Renamed { .. }))
        },
    }
}

/// A step of an upload or a download that has no path. An upload is recorded only when it becomes a file.
fn transfer_step<'a>(needs: Needs<'a>, handling: Handling<'a>) -> Description<'a> {
    Description {
        paths: Paths::None,
        needs,
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::None,
        denial: Some((Attempt::WRITE, "")),
        handling,
    }
}

fn add_chunks(needs: Needs<'_>) -> Description<'_> {
    transfer_step(
        needs,
        Handling { may_leave_manifest: false, ..Handling::new(|answer| *answer == Answer::Added) },
    )
}

fn abandon(needs: Needs<'_>) -> Description<'_> {
    transfer_step(needs, Handling { grows: false, ..Handling::new(|answer| *answer == Answer::Abandoned) })
}

fn upload(op: &UploadOp) -> Description<'_> {
    let handling = Handling::new(|answer| matches!(answer, Answer::Upload { .. }));
    match op {
        UploadOp::Begin(begin) => {
            let PutFile { path, idempotency, .. } = &begin.file;
            // A part for later concatenation has no path yet.
            let needs = if path.is_empty() { ANY_EDITOR } else { Needs::One(Write(path)) };
            let handling =
                Handling { idempotency: idempotency.as_ref(), may_leave_manifest: false, ..handling };
            Description {
                paths: Paths::Creates(path),
                policy: PolicyCheck::Put(path),
                denial: Some((Attempt::WRITE, path)),
                ..transfer_step(needs, handling)
            }
        }
        UploadOp::AddChunks(addition) => add_chunks(Needs::UploadTarget(addition.upload)),
        UploadOp::AddReferences { upload, .. } => add_chunks(Needs::UploadTarget(*upload)),
        UploadOp::SetSize { .. } => transfer_step(ANY_EDITOR, handling),
        UploadOp::Complete(complete) => publish_file(&complete.path, None),
        UploadOp::CompleteRechunked(complete) => publish_file(&complete.path, None),
        UploadOp::Join(join) => publish_file(&join.file.path, None),
        UploadOp::Abort { started_by: Some(_), .. } | UploadOp::AbortOther(_) => abandon(Needs::One(Manage)),
        UploadOp::Abort { started_by: None, .. } | UploadOp::Forget { .. } => abandon(ANY_EDITOR),
    }
}

fn lease(op: &LeaseOp) -> Description<'_> {
    let path = op.path();
    let is_write = op.needs_write_access();
    let (access, policy, attempt) = if is_write {
        (Write(path), PolicyCheck::Put(path), Attempt::WRITE)
    } else if op.is_release() {
        (Read(path), PolicyCheck::None, Attempt::READ)
    } else {
        (Read(path), PolicyCheck::Read(path), Attempt::READ)
    };
    // A full disk must not end the leases that exist.
    let (needs, grows) = match op {
        LeaseOp::SetLocks(set) => (Needs::One(access), set.sequence == 0),
        LeaseOp::Hold { .. } => (Needs::One(access), !Address::has_prefix(path)),
        LeaseOp::Settle { .. } => (Needs::One(access), true),
        LeaseOp::CloseHandle { .. } => (Needs::CheckedByOperation, false),
    };
    Description {
        paths: Paths::Refers(path),
        needs,
        changes_tree: is_write,
        policy,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::None,
        denial: Some((attempt, path)),
        handling: Handling {
            grows,
            may_leave_manifest: false,
            ..Handling::new(|answer| matches!(answer, Answer::Lease(_)))
        },
    }
}

fn undo(step: &Undo) -> Description<'_> {
    // With `ANY_VIEWER`, the operation checks its paths, which it may first have to look up.
    let (needs, attempt, denied_path) = match &step.op {
        UndoOp::SetTrash { .. } | UndoOp::EmptyTrash { .. } => (Needs::One(Manage), Attempt::ADMINISTER, ""),
        UndoOp::CreateSnapshot { path, .. } => (ANY_VIEWER, Attempt::ADMINISTER, path.as_str()),
        UndoOp::DeleteSnapshot { .. } => (ANY_VIEWER, Attempt::ADMINISTER, ""),
        UndoOp::Restore(Restore { path, to, .. }) => {
            (ANY_VIEWER, Attempt::WRITE, to.as_deref().or(path.as_deref()).unwrap_or_default())
        }
        // The refusal does not say which of the paths was denied.
        UndoOp::Copy(_) => (ANY_VIEWER, Attempt::WRITE, ""),
    };
    Description {
        paths: Paths::None,
        needs,
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: Some((attempt, denied_path)),
        handling: Handling {
            idempotency: step.idempotency.as_ref(),
            grows: matches!(step.op, UndoOp::CreateSnapshot { .. } | UndoOp::Restore(_) | UndoOp::Copy(_)),
            is_bulk_step: !matches!(step.op, UndoOp::SetTrash { .. }),
            is_copy: true,
            ..Handling::new(|answer| matches!(answer, Answer::Undo(_)))
        },
    }
}

fn set_permission(request: &SetPermission) -> Description<'_> {
    Description {
        paths: Paths::Refers(&request.path),
        needs: Needs::Delegation(request),
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: Some((Attempt::ADMINISTER, &request.path)),
        handling: Handling {
            idempotency: request.idempotency.as_ref(),
            grows: !matches!(request.change, PermissionChange::Revoke { .. }),
            ..Handling::new(is_done)
        },
    }
}

fn sharing(request: &Sharing) -> Description<'_> {
    let handling = Handling {
        idempotency: request.idempotency.as_ref(),
        is_copy: true,
        ..Handling::new(|answer| matches!(answer, Answer::Sharing(_)))
    };
    // Only the tenant itself decides what is shared from its tree or imported into it.
    let by_tenant = |attempt, denied_path| Description {
        paths: Paths::None,
        needs: Needs::FullAccess,
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: Some((attempt, denied_path)),
        handling,
    };
    match &request.change {
        SharingChange::Create(share) => Description {
            paths: Paths::Refers(&share.path),
            policy: PolicyCheck::Share(&share.path),
            ..by_tenant(Attempt::ADMINISTER, share.path.as_str())
        },
        SharingChange::Revoke(_) => Description {
            exclusion: Exclusion::UnlessDistributed,
            // Revocation must work even on a full disk.
            handling: Handling { grows: false, ..handling },
            ..by_tenant(Attempt::ADMINISTER, "")
        },
        SharingChange::Import(import) => Description {
            paths: Paths::Creates(&import.target),
            handling: Handling { is_bulk_step: true, ..handling },
            ..by_tenant(Attempt::Action(AuditAction::ImportShare), import.target.as_str())
        },
        SharingChange::ContinueImport { .. } => Description {
            handling: Handling { is_bulk_step: true, ..handling },
            ..by_tenant(Attempt::WRITE, "")
        },
        SharingChange::Link(link) => Description {
            paths: Paths::Creates(&link.target),
            needs: Needs::One(Write(&link.target)),
            policy: PolicyCheck::Put(&link.target),
            ..by_tenant(Attempt::Action(AuditAction::CreateLink), link.target.as_str())
        },
    }
}

/// A presigned URL or a public link needs the access that it gives.
fn url<'a>(event: &'a PresignedEvent, handling: Handling<'a>) -> Description<'a> {
    let path = event.path.as_str();
    let (access, attempt) = match event.method {
        PresignedMethod::Download => (Read(path), Attempt::READ),
        PresignedMethod::Upload => (Write(path), Attempt::WRITE),
    };
    Description {
        paths: Paths::Refers(path),
        needs: Needs::One(access),
        changes_tree: event.method == PresignedMethod::Upload,
        policy: PolicyCheck::for_url(event),
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: Some((attempt, path)),
        handling,
    }
}

fn presigned(event: &PresignedEvent) -> Description<'_> {
    // Downloads must work even on a full disk.
    let handling = Handling { grows: !event.is_use, may_leave_manifest: false, ..Handling::new(is_done) };
    let mut description = url(event, handling);
    if event.is_use && event.path.ends_with('/') {
        description.policy = PolicyCheck::UseOfDirectoryUrl(event);
    }
    description
}

/// Changes a link, a session or a lease. Only the operation can find out whose it is.
fn checked_by_operation(handling: Handling<'_>) -> Description<'_> {
    Description {
        paths: Paths::None,
        needs: Needs::CheckedByOperation,
        changes_tree: false,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: Some((Attempt::ADMINISTER, "")),
        handling,
    }
}

fn mirror_fence(request: &ChangeFence) -> Description<'_> {
    let path = request.path.as_str();
    Description {
        paths: Paths::Refers(path),
        needs: match request.op {
            FenceOp::Set { .. } => Needs::One(Share(path)),
            FenceOp::Claim { .. } => Needs::One(Write(path)),
        },
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Always,
        record: Record::ByOperation,
        denial: Some((Attempt::ADMINISTER, path)),
        // A failover must work even on a full disk.
        handling: Handling { grows: false, ..Handling::new(is_done) },
    }
}

/// The operation also requires an administrator.
fn replace_copy() -> Description<'static> {
    Description {
        paths: Paths::None,
        needs: Needs::FullAccess,
        changes_tree: true,
        policy: PolicyCheck::None,
        is_fenced: true,
        exclusion: Exclusion::Never,
        record: Record::None,
        denial: Some((Attempt::ADMINISTER, "")),
        handling: Handling { may_leave_manifest: false, ..Handling::new(is_done) },
    }
}

/// The operation requires an administrator, except for the changes that it opens to a tenant.
fn administer(request: &Administer) -> Description<'_> {
    let effect = request.change.effect();
    let is_answer: fn(&Answer) -> bool = match effect.reply {
        ChangeReply::Done => is_done,
        ChangeReply::Tenant => |answer| matches!(answer, Answer::Tenant { .. }),
        ChangeReply::Principal => |answer| matches!(answer, Answer::Key { .. }),
        ChangeReply::Secret => |answer| matches!(answer, Answer::Secret { .. }),
    };
    Description {
        paths: Paths::None,
        needs: Needs::FullAccess,
        changes_tree: false,
        policy: PolicyCheck::None,
        // Mounts of shared namespaces belong to the target's store. No mirror copies them.
        is_fenced: false,
        exclusion: Exclusion::Always,
        record: Record::ByOperation,
        denial: Some((Attempt::ADMINISTER, "")),
        handling: Handling {
            idempotency: request.idempotency.as_ref(),
            grows: effect.grows,
            ..Handling::new(is_answer)
        },
    }
}

/// An S3 command is authorised and audited where its bucket is known. `needs` applies only to one that names a tree,
/// which is refused anyway.
fn s3(op: &S3Write) -> Description<'_> {
    // ACLs and object locks belong to the target's store. No mirror copies them.
    let is_local_setting = matches!(
        op,
        S3Write::UpdateObject(
            _,
            ObjectUpdate::Acl(_) | ObjectUpdate::Retention { .. } | ObjectUpdate::LegalHold(_)
        )
    );
    Description {
        paths: Paths::None,
        needs: Needs::FullAccess,
        changes_tree: !matches!(op, S3Write::ReportDamaged(..)),
        policy: PolicyCheck::None,
        is_fenced: !is_local_setting,
        exclusion: Exclusion::Never,
        record: Record::ByOperation,
        denial: None,
        handling: Handling { grows: op.grows(), ..Handling::new(|answer| matches!(answer, Answer::S3(_))) },
    }
}
