//! Filer calls for encryption and chunking policies, and for key maintenance.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use hay_proto::convert::{ConvertError, WireId, chunking, encryption, required, text};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, encryption_request, keep_keys_request};
use tonic::Request;

use super::filer::caller;
use crate::filer::{
    Borrowed, Caller, ChunkedDirectory, ClusterEncryption, EncryptedDirectory, EncryptedTree, KeysDone,
    KeysFound, KeysWanted, Reopened, TreeChunking, TreeEncryption,
};

async fn ask(
    filer: &DynFiler,
    from: Caller,
    ask: encryption_request::Ask,
) -> Result<v1::EncryptionReply, Failure> {
    let request = v1::EncryptionRequest { caller: caller(from), ask: Some(ask) };
    let reply = filer.encryption(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner())
}

pub(crate) async fn of_tree(filer: &DynFiler, from: Caller, path: String) -> Result<TreeEncryption, Failure> {
    let mut reply = ask(filer, from, encryption_request::Ask::Path(path.into())).await?;
    Ok(TreeEncryption {
        encryption: encryption("encryption.encryption", &reply.encryption)?,
        said_of: reply.said_of.map(|path| text("encryption.said_of", path)).transpose()?,
        tree: tree(required("encryption.trees", reply.trees.pop())?)?,
    })
}

pub(crate) async fn chunking_of_tree(
    filer: &DynFiler,
    from: Caller,
    path: String,
) -> Result<TreeChunking, Failure> {
    let reply = ask(filer, from, encryption_request::Ask::Chunking(path.into())).await?;
    let found = required("encryption.chunking", reply.chunking)?;
    let directory = |said: v1::ChunkedDirectory| -> Result<ChunkedDirectory, ConvertError> {
        Ok(ChunkedDirectory {
            path: text("chunked_directory.path", said.path)?,
            chunking: chunking("chunked_directory.chunking", &said.chunking)?,
            set_ms: said.set_ms,
        })
    };
    Ok(TreeChunking {
        chunking: chunking("chunking_at_path.chunking", &found.chunking)?,
        said_of: found.said_of.map(|path| text("chunking_at_path.said_of", path)).transpose()?,
        directories: found.directories.into_iter().map(directory).collect::<Result<_, _>>()?,
    })
}

pub(crate) async fn of_cluster(filer: &DynFiler, from: Caller) -> Result<ClusterEncryption, Failure> {
    let reply = ask(filer, from, encryption_request::Ask::Cluster(v1::Empty {})).await?;
    Ok(ClusterEncryption {
        trees: reply.trees.into_iter().map(tree).collect::<Result<_, _>>()?,
        more: reply.more,
        masters: reply.masters.into_iter().map(|used| (used.master, used.secrets)).collect(),
        retired: reply.retired,
    })
}

fn tree(tree: v1::EncryptedTree) -> Result<EncryptedTree, ConvertError> {
    let directory = |said: v1::EncryptedDirectory| -> Result<EncryptedDirectory, ConvertError> {
        Ok(EncryptedDirectory {
            path: text("encrypted_directory.path", said.path)?,
            encryption: encryption("encrypted_directory.encryption", &said.encryption)?,
            set_ms: said.set_ms,
        })
    };
    Ok(EncryptedTree {
        tenant: TenantId::from_wire("encrypted_tree.tenant", &tree.tenant)?,
        name: tree.name,
        directories: tree.directories.into_iter().map(directory).collect::<Result<_, _>>()?,
    })
}

pub(crate) async fn keep_keys(
    filer: &DynFiler,
    done: KeysDone,
    wanted: KeysWanted,
) -> Result<KeysFound, Failure> {
    let reopened = |one: Reopened| v1::Reopened {
        tenant: one.tenant.to_wire(),
        hash: one.hash.to_wire(),
        copy: one.copy.to_wire(),
        from: one.from.to_wire(),
        by: one.by.to_wire(),
        content_key: one.content_key.into(),
    };
    let made = done.made.into_iter();
    let rewrapped = done.rewrapped.into_iter();
    let request = v1::KeepKeysRequest {
        made: made.map(|(of, key)| v1::TenantKey { tenant: of.to_wire(), key: Some(key.into()) }).collect(),
        reopened: done.reopened.into_iter().map(reopened).collect(),
        rewrapped: rewrapped.map(|(before, key)| v1::Rewrapped { before, key: Some(key.into()) }).collect(),
        ask: match wanted {
            KeysWanted::Nothing => None,
            KeysWanted::All(after) => Some(keep_keys_request::Ask::KeysAfter(after.into())),
            KeysWanted::Borrowed(after) => Some(keep_keys_request::Ask::BorrowedAfter(after.into())),
        },
    };
    let reply = filer.keep_keys(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::KeepKeysReply { keys, borrowed: found, next } = reply.into_inner();
    Ok(KeysFound {
        keys: keys.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()?,
        borrowed: found.into_iter().map(borrowed).collect::<Result<_, _>>()?,
        next: (!next.is_empty()).then(|| next.into()),
    })
}

fn borrowed(one: v1::Borrowed) -> Result<Borrowed, ConvertError> {
    Ok(Borrowed {
        tenant: TenantId::from_wire("borrowed.tenant", &one.tenant)?,
        hash: ContentHash::from_wire("borrowed.hash", &one.hash)?,
        copy: CopyId::from_wire("borrowed.copy", &one.copy)?,
        sealed_with: DomainKeyId::from_wire("borrowed.sealed_with", &one.sealed_with)?,
        lock: required("borrowed.lock", one.lock)?.try_into()?,
        own: one.own.map(TryInto::try_into).transpose()?,
    })
}
