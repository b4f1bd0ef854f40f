//! Conversions of the types in `hay_metadata::keys`.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::keys::{Access, EncryptedSecret, KeyInfo, KeyQuery, NewKey, NewSecret};

use super::tenants::{decode_name_page, encode_name_page};
use super::{
    ConvertError, Paged, WireId, decode_all, decode_caller, encode_all, encode_optional, non_empty, optional,
    required,
};
use crate::v1;

pub(super) fn decode_access(read_only: bool) -> Access {
    if read_only { Access::Read } else { Access::Write }
}

/// Returns the fields `token_hash` and `secret`.
pub(super) fn encode_secret(secret: NewSecret) -> (Bytes, Option<v1::KeySecret>) {
    (
        secret.token.to_wire(),
        Some(v1::KeySecret { id: secret.id.to_wire(), encrypted: secret.encrypted.0.into() }),
    )
}

pub(super) fn decode_secret(token_hash: &[u8], secret: v1::KeySecret) -> Result<NewSecret, ConvertError> {
    Ok(NewSecret {
        id: KeyId::from_wire("key_secret.id", &secret.id)?,
        token: TokenHash::from_wire("key.token_hash", token_hash)?,
        encrypted: EncryptedSecret(secret.encrypted.into()),
    })
}

impl From<NewKey> for v1::CreateKey {
    fn from(key: NewKey) -> Self {
        let (token_hash, secret) = encode_secret(key.secret);
        Self {
            tenant: key.tenant.to_wire(),
            name: key.name,
            principal: key.principal.to_wire(),
            token_hash,
            read_only: key.access == Access::Read,
            user: key.user.unwrap_or_default(),
            secret,
            expires_ms: key.ends_ms,
        }
    }
}

impl TryFrom<v1::CreateKey> for NewKey {
    type Error = ConvertError;

    fn try_from(key: v1::CreateKey) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("create_key.tenant", &key.tenant)?,
            name: key.name,
            user: non_empty(key.user),
            principal: PrincipalId::from_wire("create_key.principal", &key.principal)?,
            access: decode_access(key.read_only),
            secret: decode_secret(&key.token_hash, required("create_key.secret", key.secret)?)?,
            ends_ms: key.expires_ms,
        })
    }
}

impl v1::ListKeysRequest {
    pub fn new(caller: Caller, query: KeyQuery) -> Self {
        Self {
            caller: Some(caller.into()),
            tenant: query.tenant.to_wire(),
            page: Some(encode_name_page(query.after, query.limit)),
        }
    }
}

impl TryFrom<v1::ListKeysRequest> for (Caller, KeyQuery) {
    type Error = Failure;

    fn try_from(request: v1::ListKeysRequest) -> Result<Self, Failure> {
        let (after, limit) = decode_name_page(request.page.unwrap_or_default())?;
        let tenant = TenantId::from_wire("list_keys.tenant", &request.tenant)?;
        Ok((decode_caller(request.caller)?, KeyQuery { tenant, after, limit }))
    }
}

impl From<Paged<KeyInfo, bool>> for v1::ListKeysReply {
    fn from(Paged { items, next: more }: Paged<KeyInfo, bool>) -> Self {
        Self { keys: encode_all(items), more }
    }
}

impl TryFrom<v1::ListKeysReply> for (Vec<KeyInfo>, bool) {
    type Error = ConvertError;

    fn try_from(reply: v1::ListKeysReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.keys)?, reply.more))
    }
}

impl From<KeyInfo> for v1::KeyReport {
    fn from(key: KeyInfo) -> Self {
        let previous = |(id, expires_ms): (Option<KeyId>, u64)| v1::ReplacedSecret {
            access_key_id: encode_optional(id),
            expires_ms,
        };
        Self {
            name: key.name,
            principal: key.principal.to_wire(),
            administrator: key.administrator,
            read_only: key.access == Access::Read,
            created_ms: key.created_ms,
            user: key.user.unwrap_or_default(),
            access_key_id: encode_optional(key.id),
            expires_ms: key.ends_ms,
            replaced: key.previous.into_iter().map(previous).collect(),
            imported_id: key.imported_id,
        }
    }
}

impl TryFrom<v1::KeyReport> for KeyInfo {
    type Error = ConvertError;

    fn try_from(key: v1::KeyReport) -> Result<Self, ConvertError> {
        let previous = |secret: &v1::ReplacedSecret| {
            optional("replaced_secret.access_key_id", &secret.access_key_id).map(|id| (id, secret.expires_ms))
        };
        Ok(Self {
            name: key.name,
            principal: PrincipalId::from_wire("key.principal", &key.principal)?,
            administrator: key.administrator,
            access: decode_access(key.read_only),
            created_ms: key.created_ms,
            user: non_empty(key.user),
            id: optional("key.access_key_id", &key.access_key_id)?,
            ends_ms: key.expires_ms,
            previous: key.replaced.iter().map(previous).collect::<Result<_, _>>()?,
            imported_id: key.imported_id,
        })
    }
}
