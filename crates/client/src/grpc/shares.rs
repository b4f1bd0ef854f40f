//! Filer calls for shares, imports and links.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{ImportId, ShareId, TenantId};
use hay_proto::convert::{ConvertError, WireId, required, text};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, command::Op, permissions_request::Ask, sharing::Change};
use tonic::Request;

use super::filer::{caller, halves, idempotency};
use super::permissions::ask;
use crate::filer::{Caller, Idempotency, Imported, NewImport, NewLink, NewShare, Share};

fn hash(hash: &[u8; 32]) -> Bytes {
    Bytes::copy_from_slice(hash)
}

fn op(change: Change, once: Option<Idempotency>) -> Op {
    let (idempotency_key, idempotency_fingerprint) = idempotency(once);
    Op::Sharing(v1::Sharing { change: Some(change), idempotency_key, idempotency_fingerprint })
}

pub(crate) fn create_op(share: NewShare, once: Option<Idempotency>) -> Op {
    let create = v1::CreateShare {
        id: share.id.to_wire(),
        path: share.path.into(),
        reference_hash: hash(&share.reference_hash),
        expires_ms: share.expires_ms,
        allowed_tenants: share.allowed_tenants,
        max_imports: share.max_imports,
        password_hash: share.password_hash.as_ref().map(hash).unwrap_or_default(),
        keep: share.keep,
    };
    op(Change::Create(create), once)
}

pub(crate) fn revoke_op(share: ShareId, once: Option<Idempotency>) -> Op {
    op(Change::Revoke(share.to_wire()), once)
}

pub(crate) fn import_op(import: NewImport, once: Option<Idempotency>) -> Op {
    let import = v1::ImportShared {
        id: import.id.to_wire(),
        reference_hash: hash(&import.reference_hash),
        password_hash: import.password_hash.as_ref().map(hash).unwrap_or_default(),
        target: import.target.into(),
    };
    op(Change::Import(import), once)
}

pub(crate) fn go_on_op(import: ImportId) -> Op {
    op(Change::GoOn(import.to_wire()), None)
}

pub(crate) fn link_op(link: NewLink, once: Option<Idempotency>) -> Op {
    let (high, low) = halves(link.ids);
    let link = v1::CreateLink {
        source_tree: link.source_tree.to_wire(),
        source: link.source.into(),
        target: link.target.into(),
        relation: link.relation,
        entry_id: link.ids.entry.to_wire(),
        directory_id_seed_high: high,
        directory_id_seed_low: low,
    };
    op(Change::Link(link), once)
}

pub(crate) async fn follow(
    filer: &DynFiler,
    from: Caller,
    path: &str,
) -> Result<(TenantId, String), Failure> {
    let reply = ask(filer, from, Ask::Follow(path.to_owned().into())).await?;
    Ok((TenantId::from_wire("permissions.tree", &reply.tree)?, text("permissions.path", reply.path)?))
}

/// Extracts an import's progress from a command's outcome.
pub(crate) fn imported(outcome: v1::Outcome) -> Result<Imported, Failure> {
    let imported = required("outcome.imported", outcome.imported)?;
    Ok(Imported {
        id: ImportId::from_wire("imported.id", &imported.id)?,
        files: imported.files,
        directories: imported.directories,
        bytes: imported.bytes,
        left_out: imported.left_out,
        is_directory: imported.is_directory,
        more: outcome.more,
    })
}

pub(crate) async fn shares(
    filer: &DynFiler,
    from: Caller,
    after: Option<ShareId>,
    limit: u32,
) -> Result<(Vec<Share>, bool), Failure> {
    let after = after.map(|id| id.to_wire()).unwrap_or_default();
    let request = v1::ListSharesRequest { caller: caller(from), after, limit };
    let reply = filer.list_shares(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::ListSharesReply { shares, more } = reply.into_inner();
    Ok((shares.into_iter().map(share).collect::<Result<_, _>>()?, more))
}

fn share(share: v1::Share) -> Result<Share, ConvertError> {
    Ok(Share {
        id: ShareId::from_wire("share.id", &share.id)?,
        path: text("share.path", share.path)?,
        created_ms: share.created_ms,
        expires_ms: share.expires_ms,
        allowed_tenants: share.allowed_tenants,
        max_imports: share.max_imports,
        imports: share.imports,
        has_password: share.has_password,
        keep: share.keep,
        locked: share.locked,
    })
}
