//! Conversions of the types in `hay_metadata::lookup`.

use hay_common::error::Failure;
use hay_common::ids::{ManifestId, TenantId};
use hay_common::model::LocatedChunk;
use hay_metadata::caller::Caller;
use hay_metadata::lookup::{
    ChunkRange, HintUse, IncomingBytes, ListQuery, ManifestQuery, OwnedContents, OwnedQuery, Page,
    ResolveItem, Resolved,
};

use super::files::{decode_hashes, decode_path, encode_hashes};
use super::{
    ConvertError, WireId, decode_all, decode_caller, encode_all, encode_limit, encode_optional, non_empty,
    optional, required,
};
use crate::v1;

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

impl v1::ReadManifestRequest {
    pub fn new(caller: Caller, query: ManifestQuery) -> Self {
        let ManifestQuery { manifest, first_number, count } = query;
        Self { caller: Some(caller.into()), manifest: manifest.to_wire(), first_number, count }
    }
}

impl TryFrom<v1::ReadManifestRequest> for (Caller, ManifestQuery) {
    type Error = Failure;

    fn try_from(request: v1::ReadManifestRequest) -> Result<Self, Failure> {
        let v1::ReadManifestRequest { caller, manifest, first_number, count } = request;
        let caller = decode_caller(caller)?;
        let manifest = ManifestId::from_wire("read_manifest.manifest", &manifest)?;
        Ok((caller, ManifestQuery { manifest, first_number, count }))
    }
}

impl From<Vec<LocatedChunk>> for v1::ReadManifestReply {
    fn from(chunks: Vec<LocatedChunk>) -> Self {
        Self { chunks: encode_all(chunks) }
    }
}

impl TryFrom<v1::ReadManifestReply> for Vec<LocatedChunk> {
    type Error = ConvertError;

    fn try_from(reply: v1::ReadManifestReply) -> Result<Self, ConvertError> {
        decode_all(reply.chunks)
    }
}

impl v1::ListRequest {
    pub fn new(caller: Caller, query: ListQuery) -> Self {
        Self {
            caller: Some(caller.into()),
            directory: query.directory.into(),
            prefix: query.prefix.into(),
            recursive: query.recursive,
            limit: encode_limit(query.limit),
            after: query.after.into(),
        }
    }
}

impl TryFrom<v1::ListRequest> for (Caller, ListQuery) {
    type Error = Failure;

    fn try_from(request: v1::ListRequest) -> Result<Self, Failure> {
        let query = ListQuery {
            directory: decode_path(request.directory)?,
            prefix: decode_path(request.prefix)?,
            recursive: request.recursive,
            limit: request.limit as usize,
            after: decode_path(request.after)?,
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<Page> for v1::ListReply {
    fn from(page: Page) -> Self {
        Self { entries: encode_all(page.entries), more: page.more }
    }
}

impl TryFrom<v1::ListReply> for Page {
    type Error = ConvertError;

    fn try_from(reply: v1::ListReply) -> Result<Self, ConvertError> {
        Ok(Self { entries: decode_all(reply.entries)?, more: reply.more })
    }
}

impl v1::FindOwnRequest {
    pub fn new(caller: Caller, query: OwnedQuery) -> Self {
        Self {
            caller: Some(caller.into()),
            hashes: encode_hashes(&query.hashes),
            path: query.path.unwrap_or_default().into(),
            incoming: query
                .incoming
                .map(|IncomingBytes { bytes, replaces }| v1::IncomingBytes { bytes, replaces }),
        }
    }
}

impl TryFrom<v1::FindOwnRequest> for (Caller, OwnedQuery) {
    type Error = Failure;

    fn try_from(request: v1::FindOwnRequest) -> Result<Self, Failure> {
        let query = OwnedQuery {
            path: non_empty(decode_path(request.path)?),
            hashes: decode_hashes("find_own.hashes", &request.hashes)?,
            incoming: request
                .incoming
                .map(|v1::IncomingBytes { bytes, replaces }| IncomingBytes { bytes, replaces }),
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<OwnedContents> for v1::FindOwnReply {
    fn from(contents: OwnedContents) -> Self {
        Self {
            owned: contents.owned,
            required_encryption: contents.required_encryption.map(Into::into),
            required_secrets: encode_all(contents.required_secrets),
            copies: encode_all(contents.copies),
        }
    }
}

impl TryFrom<v1::FindOwnReply> for OwnedContents {
    type Error = ConvertError;

    fn try_from(reply: v1::FindOwnReply) -> Result<Self, ConvertError> {
        Ok(Self {
            owned: reply.owned,
            required_encryption: reply.required_encryption.map(TryInto::try_into).transpose()?,
            required_secrets: decode_all(reply.required_secrets)?,
            copies: decode_all(reply.copies)?,
        })
    }
}
