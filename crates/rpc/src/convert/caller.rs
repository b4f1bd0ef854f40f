//! Conversions of the types in `hay_metadata::caller`.

use std::net::IpAddr;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_metadata::caller::{Caller, Connection, TokenHash};
use hay_metadata::leases::WriteOptions;

use super::encoded::{from_optional_postcard, from_postcard, to_optional_postcard, to_postcard};
use super::{ConvertError, WireId, array, encode_optional, optional, required};
use crate::v1;

/// The filers' Raft group. There is only one.
const GROUP: u32 = 0;

impl From<Caller> for v1::Caller {
    fn from(caller: Caller) -> Self {
        let peer = match caller.connection.map(|connection| connection.peer) {
            Some(IpAddr::V4(address)) => Bytes::copy_from_slice(&address.octets()),
            Some(IpAddr::V6(address)) => Bytes::copy_from_slice(&address.octets()),
            None => Bytes::new(),
        };
        let is_tls = caller.connection.is_some_and(|connection| connection.is_tls);
        Self {
            token_hash: caller.token.to_wire(),
            group: GROUP,
            tree: encode_optional(caller.tree),
            peer,
            is_tls,
            is_link: caller.is_link,
            write_options: caller.options.as_ref().map(to_postcard).unwrap_or_default(),
            mirror_run: caller.options.and_then(|options| options.mirror_run),
            scope: to_optional_postcard(caller.scope.as_ref()),
        }
    }
}

impl TryFrom<v1::Caller> for Caller {
    type Error = Failure;

    fn try_from(caller: v1::Caller) -> Result<Self, Failure> {
        if caller.group != GROUP {
            let text = format!("filer group {} does not exist; the only group is {GROUP}", caller.group);
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        let peer = match caller.peer.len() {
            0 => None,
            4 => Some(IpAddr::from(array::<4>("caller.peer", &caller.peer)?)),
            _ => Some(IpAddr::from(array::<16>("caller.peer", &caller.peer)?)),
        };
        let options: Option<WriteOptions> = (!caller.write_options.is_empty())
            .then(|| from_postcard("caller.write_options", &caller.write_options))
            .transpose()?;
        Ok(Self {
            connection: peer.map(|peer| Connection { peer, is_tls: caller.is_tls }),
            options: options.map(|options| WriteOptions { mirror_run: caller.mirror_run, ..options }),
            is_link: caller.is_link,
            scope: from_optional_postcard("caller.scope", &caller.scope)?,
            tree: optional("caller.tree", &caller.tree)?,
            token: TokenHash::from_wire("caller.token_hash", &caller.token_hash)?,
        })
    }
}

/// Decodes the required `caller` field of a request.
pub fn decode_caller(caller: Option<v1::Caller>) -> Result<Caller, Failure> {
    required("caller", caller)?.try_into()
}

impl WireId for TokenHash {
    fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError> {
        array(field, bytes).map(Self)
    }

    fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}
