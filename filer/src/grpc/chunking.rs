//! Wire conversions for chunking policies.

use hay_common::chunking::Chunking;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_namespace::chunking::{ChunkingAtPath, SetChunking};
use hay_namespace::schema::said::Said;
use hay_proto::convert::{WireId, chunking, text};
use hay_proto::v1;

/// Decodes a request to set a directory's chunking policy.
pub(super) fn set(wanted: v1::SetChunking) -> Result<SetChunking, Failure> {
    let named = Some(wanted.chunking).filter(|name| !name.is_empty());
    Ok(SetChunking {
        tenant: TenantId::from_wire("set_chunking.tenant", &wanted.tenant)?,
        path: text("set_chunking.path", wanted.path)?,
        chunking: named.map(|name| chunking("set_chunking.chunking", &name)).transpose()?,
    })
}

/// Encodes the policy in effect at a path, and all chunking policies of the tree.
pub(super) fn at_path((said, all): ChunkingAtPath) -> v1::EncryptionReply {
    let directory = |said: Said<Chunking>| v1::ChunkedDirectory {
        path: said.path.into(),
        chunking: said.how.to_string(),
        set_ms: said.set_ms,
    };
    let chunking = v1::ChunkingAtPath {
        chunking: said.as_ref().map(|said| said.how).unwrap_or_default().to_string(),
        said_of: said.map(|said| said.path.into()),
        directories: all.into_iter().map(directory).collect(),
    };
    v1::EncryptionReply { chunking: Some(chunking), ..Default::default() }
}
