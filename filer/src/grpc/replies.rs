//! Builds replies from query results that contain stored rows. A reply shows only the part of a row that a caller
//! may see.

use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::model::Principal;
use hay_metadata::backups::Backup;
use hay_metadata::caller::Whoami;
use hay_metadata::feed::{FeedChange, FeedPage};
use hay_metadata::files::Attributes;
use hay_metadata::namespaces::{Member, Namespace};
use hay_metadata::policies::{DirectoryPolicy, EffectiveChunking, EffectiveEncryption, TreeEncryption};
use hay_metadata::principals::{PrincipalKind, PrincipalRef, PrincipalSummary, Role};
use hay_metadata::shares::Share;
use hay_metadata::status::{GarbageStatus, StagingStatus};
use hay_metadata::tenants::{Tenant, Usage};
use hay_metadata::uploads::{Upload, UploadProgress, UploadResult, UploadStatus};
use hay_metadata::usage::{ChargingState, SharedContent};
use hay_namespace::backup::RetainedBackup;
use hay_namespace::charging::shared;
use hay_namespace::feed::query::{ChangesPage, FeedRecord};
use hay_namespace::gc::Garbage;
use hay_namespace::limits::SHARE_WRONG_PASSWORDS_MAX;
use hay_namespace::query::TokenInfo;
use hay_namespace::schema::charging::ChargingRow;
use hay_namespace::schema::principals::{IdentityRow, PrincipalRow};
use hay_namespace::schema::shared_namespaces::MemberRow;
use hay_namespace::schema::values::{Answer, StagingRow, TreeChange, UsageRow};
use hay_namespace::shared_namespaces::query::NamespaceInfo;
use hay_namespace::shares::query::ListedShare;
use hay_namespace::tenants::query::TenantInfo;
use hay_namespace::uploads::query::{self as upload_query, UploadState};

use super::commands::ReplyContext;
use crate::server::state::backup_export::{BackupExport, ExportState};
use crate::server::{GcStatus, Staging};

/// Converts the items of a page, and keeps its cursor or `more` flag.
pub(super) fn page<T, U, Next>(page: (Vec<T>, Next), convert: impl FnMut(T) -> U) -> (Vec<U>, Next) {
    let (items, next) = page;
    (items.into_iter().map(convert).collect(), next)
}

pub(super) fn whoami(info: TokenInfo) -> Whoami {
    let row = info.principal;
    Whoami {
        principal: Principal { id: row.principal, tenant: row.tenant, administrator: row.administrator },
        tenant_name: info.tenant_name,
        user: info.user,
        is_manager: row.user == Some(Role::Manager),
        is_provisioner: row.provisioner,
        access: Some(row.access),
    }
}

pub(super) fn usage(tenant: TenantId, name: String, row: &UsageRow) -> Usage {
    Usage {
        tenant,
        name,
        logical_bytes: row.logical_bytes,
        uploading_bytes: row.uploading_bytes,
        distinct_bytes: row.distinct_bytes(),
        quota: row.quota,
        files: row.files,
        directories: row.directories,
    }
}

pub(super) fn tenant(info: TenantInfo) -> Tenant {
    Tenant {
        usage: usage(info.id, info.name, &info.usage),
        created_ms: info.created_ms,
        deleted_ms: info.deleted_ms,
        suspended_ms: info.suspended_ms,
        provisioning: info.provisioning,
        mounts: info.mounts,
    }
}

pub(super) fn principal(
    id: PrincipalId,
    row: PrincipalRow,
    identities: Vec<IdentityRow>,
) -> PrincipalSummary {
    PrincipalSummary {
        id,
        is_manager: row.kind == PrincipalKind::User(Role::Manager),
        is_disabled: row.is_disabled,
        created_ms: row.created_ms,
        name: if row.is_group() { PrincipalRef::Group(row.name) } else { PrincipalRef::User(row.name) },
        identities: identities.into_iter().map(|row| (row.identity, row.created_ms)).collect(),
    }
}

pub(super) fn namespace(info: NamespaceInfo) -> Namespace {
    let member = |(tenant, row): (String, MemberRow)| Member {
        tenant,
        permission: row.relation.to_string(),
        has_joined: row.has_joined,
        since_ms: row.since_ms,
    };
    Namespace {
        usage: usage(info.row.id, info.name, &info.usage),
        created_ms: info.created_ms,
        default_permission: info.row.default.to_string(),
        own: info.own.map(|row| member((String::new(), row))),
        members: info.members.into_iter().map(member).collect(),
    }
}

pub(super) fn share(share: ListedShare) -> Share {
    let ListedShare { id, row, is_available } = share;
    Share {
        id,
        path: row.path,
        created_ms: row.created_ms,
        expires_ms: row.expires_ms,
        allowed_tenants: row.allowed.into_iter().map(|allowed| allowed.name).collect(),
        max_imports: row.max_imports,
        imports: row.imports,
        has_password: row.password.is_some(),
        keep: row.keep,
        locked: row.wrong_passwords >= SHARE_WRONG_PASSWORDS_MAX,
        is_missing: !is_available,
    }
}

pub(super) fn upload(upload: upload_query::Upload) -> Upload {
    let upload_query::Upload { id, started_by, row, chunks, bytes } = upload;
    Upload {
        id,
        path: row.file.path,
        attributes: Attributes { content_type: row.file.content_type, user_metadata: row.file.user_metadata },
        size: row.size,
        piece_bytes: row.mode.piece_bytes(),
        digest: row.digest,
        client_metadata: row.client_metadata,
        started_ms: row.started_ms,
        expires_ms: row.expires_ms,
        progress: UploadProgress { chunks, bytes, replaced: row.replaced },
        started_by,
    }
}

pub(super) fn upload_status(state: UploadState) -> Result<UploadStatus, Failure> {
    let row = match state {
        UploadState::Open(open) => return Ok(UploadStatus::Open(upload(*open))),
        UploadState::Done(row) => *row,
    };
    let result = match row.answer {
        Answer::Upload { id } => UploadResult::Joined(id),
        answer => {
            let attributes = Attributes { content_type: row.content_type, user_metadata: Vec::new() };
            UploadResult::Put(ReplyContext::for_put(row.path, attributes).put_result(answer)?)
        }
    };
    Ok(UploadStatus::Done { result, client_metadata: row.client_metadata, expires_ms: row.expires_ms })
}

pub(super) fn feed_page(page: ChangesPage, retention_ms: u64) -> FeedPage {
    FeedPage {
        changes: page.changes.into_iter().filter_map(feed_change).collect(),
        private_ttl_ms: page.is_private.then_some(retention_ms),
        next: page.next,
        more: page.more,
        withheld: page.withheld,
    }
}

fn feed_change(FeedRecord { cursor, row, actor }: FeedRecord) -> Option<FeedChange> {
    let change = row.change;
    Some(FeedChange {
        cursor,
        ms: row.ms,
        kind: change.kind()?,
        id: change.id(),
        path: change.path().to_owned(),
        from: change.old_path().map(str::to_owned),
        file: change.file().map(|file| (file.hash, file.size)),
        is_mount: matches!(change, TreeChange::Mounted { .. }),
        actor,
    })
}

pub(super) fn encryption(
    policy: Option<DirectoryPolicy<Encryption>>,
    tree: TreeEncryption,
) -> EffectiveEncryption {
    let (set_on, mode) = policy.map(|policy| (policy.path, policy.value)).unzip();
    EffectiveEncryption { encryption: mode.unwrap_or_default(), set_on, tree }
}

pub(super) fn chunking(
    policy: Option<DirectoryPolicy<Chunking>>,
    directories: Vec<DirectoryPolicy<Chunking>>,
) -> EffectiveChunking {
    let (set_on, mode) = policy.map(|policy| (policy.path, policy.value)).unzip();
    EffectiveChunking { chunking: mode.unwrap_or_default(), set_on, directories }
}

pub(super) fn charging(row: &ChargingRow) -> ChargingState {
    ChargingState {
        mode: row.mode,
        effective_mode: row.effective_mode,
        since_ms: Some(row.effective_since_ms).filter(|ms| *ms > 0),
        is_computing: row.cursor.is_some(),
    }
}

pub(super) fn shared_content(content: shared::SharedContent) -> SharedContent {
    SharedContent {
        hash: content.hash,
        size: content.row.size,
        tenant: content.other,
        share_type: content.row.share_type.name().to_owned(),
        since_ms: content.row.since_ms,
    }
}

/// `export` is the export that this filer holds, which may be another backup's.
pub(super) fn backup(
    backup: &RetainedBackup,
    export: Option<&BackupExport>,
    in_volumes: bool,
    now_ms: u64,
) -> Backup {
    let state = export.filter(|export| export.id == backup.id).map(|export| &export.state);
    Backup {
        id: backup.id,
        taken_ms: backup.row.taken_ms,
        remaining_ms: backup.row.expires_ms.map(|ms| ms.saturating_sub(now_ms)),
        is_source: backup.is_source,
        export: match state {
            Some(ExportState::Ready(file)) => Some((file.bytes, file.digest)),
            _ => None,
        },
        is_exporting: state == Some(&ExportState::Exporting),
        problem: match state {
            Some(ExportState::Failed(reason)) => reason.clone(),
            _ => String::new(),
        },
        in_volumes,
    }
}

pub(super) fn garbage(garbage: Garbage, collector: &GcStatus) -> GarbageStatus {
    let counters = garbage.collected;
    GarbageStatus {
        grace_ms: collector.gc_grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX)),
        oldest_ms: garbage.oldest_ms,
        marked: counters.marked,
        marked_bytes: counters.marked_bytes,
        collected: counters.collected,
        collected_bytes: counters.collected_bytes,
        blocked: collector.blocked,
        problem: collector.problem.clone(),
    }
}

pub(super) fn staging(row: StagingRow, staging: &Staging) -> StagingStatus {
    StagingStatus {
        bytes_max: staging.bytes_max(),
        contents: row.contents,
        bytes: row.bytes,
        problem: staging.problem(),
    }
}
