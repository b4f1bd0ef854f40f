//! Wire conversions for shares, imports and links between tenants.

use hay_common::error::Failure;
use hay_common::ids::{EntryId, ImportId, ShareId, TenantId};
use hay_namespace::command::Caller;
use hay_namespace::limits::{IMPORT_AT_ONCE_MAX, SHARE_WRONG_PASSWORDS_MAX};
use hay_namespace::links::CreateLink;
use hay_namespace::schema::shares::{Hidden, ShareRow, SharingAnswer};
use hay_namespace::shares::{CreateShare, ImportShared, Sharing, SharingChange};
use hay_proto::convert::{ConvertError, WireId, array, optional, required, text};
use hay_proto::v1::{self, sharing::Change};

use super::{inbound, permissions};
use crate::limits::IMPORTED_AT_ONCE;

/// Decodes a command that creates or revokes a share, imports one, or creates a link.
pub(super) fn sharing(wanted: v1::Sharing) -> Result<Sharing, Failure> {
    let change = match required("sharing.change", wanted.change)? {
        Change::Create(create) => SharingChange::Create(CreateShare {
            share: ShareId::from_wire("create_share.id", &create.id)?,
            path: text("create_share.path", create.path)?,
            reference: Hidden(array("create_share.reference_hash", &create.reference_hash)?),
            expires_ms: create.expires_ms,
            allowed: create.allowed_tenants,
            max_imports: create.max_imports,
            password: password("create_share.password_hash", &create.password_hash)?,
            keep: create.keep,
        }),
        Change::Revoke(share) => SharingChange::Revoke(ShareId::from_wire("sharing.revoke", &share)?),
        Change::Import(import) => SharingChange::Import(ImportShared {
            import: ImportId::from_wire("import_shared.id", &import.id)?,
            reference: Hidden(array("import_shared.reference_hash", &import.reference_hash)?),
            password: password("import_shared.password_hash", &import.password_hash)?,
            target: text("import_shared.target", import.target)?,
            at_once: IMPORT_AT_ONCE_MAX,
        }),
        Change::GoOn(import) => SharingChange::GoOn {
            import: ImportId::from_wire("sharing.go_on", &import)?,
            at_once: IMPORTED_AT_ONCE,
        },
        Change::Link(link) => SharingChange::Link(CreateLink {
            source_tree: TenantId::from_wire("create_link.source_tree", &link.source_tree)?,
            source: text("create_link.source", link.source)?,
            target: text("create_link.target", link.target)?,
            relation: permissions::relation(&link.relation)?,
            entry_id: EntryId::from_wire("create_link.entry_id", &link.entry_id)?,
            directory_seed: inbound::seed(link.directory_id_seed_high, link.directory_id_seed_low),
        }),
    };
    let idempotency = inbound::idempotency(wanted.idempotency_key, &wanted.idempotency_fingerprint)?;
    Ok(Sharing { change, idempotency })
}

fn password(field: &'static str, hash: &[u8]) -> Result<Option<Hidden>, ConvertError> {
    if hash.is_empty() { Ok(None) } else { array(field, hash).map(|hash| Some(Hidden(hash))) }
}

/// Encodes the result of a sharing command.
pub(super) fn outcome(answer: SharingAnswer) -> v1::Outcome {
    match answer {
        SharingAnswer::Made(id) => v1::Outcome { made: id.to_wire(), ..Default::default() },
        SharingAnswer::Revoked | SharingAnswer::WrongPassword(_) | SharingAnswer::Linked => {
            v1::Outcome::default()
        }
        SharingAnswer::Imported { import, sums, is_directory, more } => {
            let imported = v1::Imported {
                id: import.to_wire(),
                files: sums.files,
                directories: sums.directories,
                bytes: sums.bytes,
                left_out: sums.left_out,
                is_directory,
            };
            v1::Outcome { imported: Some(imported), more, ..Default::default() }
        }
    }
}

/// Decodes the caller, cursor and limit of a share listing.
pub(super) fn page(request: v1::ListSharesRequest) -> Result<(Caller, Option<ShareId>, usize), Failure> {
    let after = optional("list_shares.after", &request.after)?;
    Ok((inbound::caller(request.caller)?, after, request.limit as usize))
}

/// Encodes a page of shares.
pub(super) fn shares((shares, more): (Vec<(ShareId, ShareRow)>, bool)) -> v1::ListSharesReply {
    let share = |(id, row): (ShareId, ShareRow)| v1::Share {
        id: id.to_wire(),
        path: row.path.into(),
        created_ms: row.created_ms,
        expires_ms: row.expires_ms,
        allowed_tenants: row.allowed.into_iter().map(|allowed| allowed.name).collect(),
        max_imports: row.max_imports,
        imports: row.imports,
        has_password: row.password.is_some(),
        keep: row.keep,
        locked: row.wrong_passwords >= SHARE_WRONG_PASSWORDS_MAX,
    };
    v1::ListSharesReply { shares: shares.into_iter().map(share).collect(), more }
}
