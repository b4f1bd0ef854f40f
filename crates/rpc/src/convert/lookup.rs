//! Conversions of the types in `hay_metadata::lookup`.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_metadata::lookup::{ChunkRange, HintUse, ResolveItem, Resolved};

use super::{decode_all, decode_caller, encode_all, encode_optional, non_empty, optional, required};
use crate::v1;

/// Like [`super::text`], but fails with `invalid_path`.
fn decode_path(bytes: Bytes) -> Result<String, Failure> {
    String::from_utf8(bytes.into())
        .map_err(|_| Failure::new(ErrorCode::InvalidPath, "path is not valid UTF-8"))
}

impl From<HintUse> for v1::HintUse {
    fn from(hints: HintUse) -> Self {
        match hints {
            HintUse::Ignore => Self::Unspecified,
            HintUse::Accept => Self::Accept,
            HintUse::Stale => Self::Stale,
        }
    }
}

impl From<v1::HintUse> for HintUse {
    fn from(hints: v1::HintUse) -> Self {
        match hints {
            v1::HintUse::Unspecified => Self::Ignore,
            v1::HintUse::Accept => Self::Accept,
            v1::HintUse::Stale => Self::Stale,
        }
    }
}

impl From<ResolveItem> for v1::ResolveItem {
    fn from(item: ResolveItem) -> Self {
        Self {
            caller: Some(item.caller.into()),
            path: item.path.into(),
            offset: item.chunks.offset,
            chunks: item.chunks.count,
            suffix: item.chunks.suffix,
            tenant: item.tenant.unwrap_or_default(),
            hints: v1::HintUse::from(item.chunks.hints).into(),
        }
    }
}

impl TryFrom<v1::ResolveItem> for ResolveItem {
    type Error = Failure;

    fn try_from(item: v1::ResolveItem) -> Result<Self, Failure> {
        // An unknown value decodes as the default, which is always safe.
        let hints = item.hints().into();
        Ok(Self {
            caller: decode_caller(item.caller)?,
            path: decode_path(item.path)?,
            chunks: ChunkRange { offset: item.offset, suffix: item.suffix, count: item.chunks, hints },
            tenant: non_empty(item.tenant),
        })
    }
}

/// The tenant id is set if [`ResolveItem::tenant`] named a tenant other than the caller's.
impl From<Result<(Resolved, Option<TenantId>), Failure>> for v1::Resolved {
    fn from(result: Result<(Resolved, Option<TenantId>), Failure>) -> Self {
        match result {
            Ok((resolved, tree)) => Self {
                failure: None,
                entry: Some(resolved.entry.into()),
                chunks: encode_all(resolved.chunks),
                tree: encode_optional(tree),
            },
            Err(failure) => Self { failure: Some(failure.into()), ..Self::default() },
        }
    }
}

impl TryFrom<v1::Resolved> for (Resolved, Option<TenantId>) {
    type Error = Failure;

    fn try_from(item: v1::Resolved) -> Result<Self, Failure> {
        if let Some(failure) = item.failure {
            return Err(failure.into());
        }
        let entry = required("resolved.entry", item.entry)?.try_into()?;
        Ok((Resolved { entry, chunks: decode_all(item.chunks)? }, optional("resolved.tree", &item.tree)?))
    }
}
