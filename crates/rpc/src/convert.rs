//! Conversions between the generated messages and the domain types of `hay_common` and `hay_metadata`.
//! Both directions of a conversion are in the same file.
//!
//! Incoming messages are validated here, once: id lengths, required fields and enum values. Errors name the
//! field.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, Cookie, CopyId, EntryId, Epoch, ManifestId, NeedleKey, VolumeId};
use hay_common::model;
use hay_common::offsite::{ObjectId, Placement};
use hay_common::staged::StagedData;

use crate::v1;

mod action;
mod call;
mod caller;
mod cluster;
mod encoded;
mod encryption;
mod erasure;
mod files;
mod jobs;
mod lookup;
mod maintenance;
mod s3;
mod status;
mod tiers;

pub use caller::decode_caller;
pub use encoded::{decode_reply, decode_request, encode_named, from_postcard, to_postcard};
pub use encryption::{codec, encryption};
pub use maintenance::replica_count;
pub use tiers::job_action;

/// An invalid field in an incoming message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// A bytes field has the wrong length.
    #[error("{field} has {actual} bytes instead of {expected}")]
    Length { field: &'static str, expected: usize, actual: usize },
    #[error("{field} is missing")]
    Missing { field: &'static str },
    /// A value that this version does not know, or that is out of range.
    #[error("{field} has the unknown value {value}")]
    Unknown { field: &'static str, value: u64 },
    /// A name that this version does not know.
    #[error("{field} has an unknown name; the sender may be newer")]
    UnknownName { field: &'static str },
    #[error("{field} is not UTF-8")]
    NotUtf8 { field: &'static str },
}

impl From<ConvertError> for Failure {
    fn from(error: ConvertError) -> Self {
        Failure::new(ErrorCode::InvalidArgument, error.to_string())
    }
}

impl From<ConvertError> for tonic::Status {
    fn from(error: ConvertError) -> Self {
        crate::to_status(error.into())
    }
}

/// Converts `field` to an array of exactly `N` bytes.
pub fn array<const N: usize>(field: &'static str, bytes: &[u8]) -> Result<[u8; N], ConvertError> {
    bytes.try_into().map_err(|_| ConvertError::Length { field, expected: N, actual: bytes.len() })
}

/// Unwraps a required message field.
pub fn required<T>(field: &'static str, value: Option<T>) -> Result<T, ConvertError> {
    value.ok_or(ConvertError::Missing { field })
}

/// An id that is sent as a bytes field of 16 or 32 bytes.
pub trait WireId: Sized {
    /// Parses the id. `field` names it in errors.
    fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError>;
    /// Encodes the id for a bytes field.
    fn to_wire(&self) -> Bytes;
}

macro_rules! uuid_wire {
    ($($name:ty),* $(,)?) => {$(
        impl WireId for $name {
            fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError> {
                Self::from_slice(bytes).ok_or(ConvertError::Length { field, expected: 16, actual: bytes.len() })
            }

            fn to_wire(&self) -> Bytes {
                Bytes::copy_from_slice(self.as_bytes())
            }
        }
    )*};
}

uuid_wire!(
    EntryId,
    ManifestId,
    CopyId,
    hay_common::ids::TenantId,
    hay_common::ids::PrincipalId,
    hay_common::ids::SessionId,
    hay_common::ids::ClusterId,
    hay_common::ids::NodeId,
    hay_common::ids::Incarnation,
    hay_common::ids::BackupId,
    hay_common::ids::ShareId,
    hay_common::ids::ImportId,
    hay_common::ids::KeyId,
    hay_common::ids::UploadId,
    hay_common::ids::DomainKeyId,
);

impl WireId for ContentHash {
    fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError> {
        array(field, bytes).map(Self)
    }

    fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}

/// 16 bytes, big endian.
impl WireId for NeedleKey {
    fn from_wire(field: &'static str, bytes: &[u8]) -> Result<Self, ConvertError> {
        array(field, bytes).map(|bytes| Self(u128::from_be_bytes(bytes)))
    }

    fn to_wire(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }
}

impl From<model::Location> for v1::Location {
    fn from(location: model::Location) -> Self {
        use v1::location::Kind;
        let kind = match location {
            model::Location::Volume { volume, cookie } => {
                Kind::Volume(v1::VolumeLocation { volume: volume.0, cookie: cookie.0 })
            }
            model::Location::Staged { group, number } => Kind::Staged(v1::StagedLocation { group, number }),
            model::Location::Offsite(Placement { object: ObjectId { point, nonce }, offset }) => {
                Kind::Offsite(v1::OffsiteLocation { point, nonce: Bytes::copy_from_slice(&nonce), offset })
            }
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::Location> for model::Location {
    type Error = ConvertError;

    fn try_from(location: v1::Location) -> Result<Self, ConvertError> {
        use v1::location::Kind;
        Ok(match required("location.kind", location.kind)? {
            Kind::Volume(v) => Self::Volume { volume: VolumeId(v.volume), cookie: Cookie(v.cookie) },
            Kind::Staged(s) => Self::Staged { group: s.group, number: s.number },
            Kind::Offsite(v1::OffsiteLocation { point, nonce, offset }) => {
                let nonce = array("location.nonce", &nonce)?;
                Self::Offsite(Placement { object: ObjectId { point, nonce }, offset })
            }
        })
    }
}

impl From<model::Copy> for v1::Copy {
    fn from(copy: model::Copy) -> Self {
        Self {
            id: copy.id.to_wire(),
            location: Some(copy.location.into()),
            codec: copy.codec.number().into(),
            encryption_params: copy.codec.encryption_params().map(Into::into),
            stored_bytes: copy.stored_bytes,
            pending_deletion: copy.state == model::CopyState::PendingDeletion,
            damaged: !matches!(copy.state, model::CopyState::Live | model::CopyState::PendingDeletion),
            abandoned: copy.state == model::CopyState::Abandoned,
        }
    }
}

impl TryFrom<v1::Copy> for model::Copy {
    type Error = ConvertError;

    fn try_from(copy: v1::Copy) -> Result<Self, ConvertError> {
        Ok(Self {
            id: CopyId::from_wire("copy.id", &copy.id)?,
            location: required("copy.location", copy.location)?.try_into()?,
            codec: codec("copy.codec", copy.codec, copy.encryption_params)?,
            stored_bytes: copy.stored_bytes,
            state: match (copy.pending_deletion, copy.damaged) {
                (true, _) => model::CopyState::PendingDeletion,
                (false, true) if copy.abandoned => model::CopyState::Abandoned,
                (false, true) => model::CopyState::Damaged,
                (false, false) => model::CopyState::Live,
            },
        })
    }
}

impl From<model::Chunk> for v1::Chunk {
    fn from(chunk: model::Chunk) -> Self {
        Self { hash: chunk.hash.to_wire(), size: chunk.size }
    }
}

impl TryFrom<v1::Chunk> for model::Chunk {
    type Error = ConvertError;

    fn try_from(chunk: v1::Chunk) -> Result<Self, ConvertError> {
        Ok(Self { hash: ContentHash::from_wire("chunk.hash", &chunk.hash)?, size: chunk.size })
    }
}

impl From<StagedData> for v1::StagedData {
    fn from(staged: StagedData) -> Self {
        let (data, crc32c) = staged.into_parts();
        Self { data, crc32c }
    }
}

impl From<v1::StagedData> for StagedData {
    fn from(staged: v1::StagedData) -> Self {
        Self::received(staged.data, staged.crc32c)
    }
}

impl From<model::LocatedChunk> for v1::LocatedChunk {
    fn from(located: model::LocatedChunk) -> Self {
        Self {
            number: located.number,
            offset: located.offset,
            chunk: Some(located.chunk.into()),
            copy: Some(located.copy.into()),
            staged: located.staged.map(Into::into),
            key_material: located.key_material.map(|material| (*material).into()),
        }
    }
}

impl TryFrom<v1::LocatedChunk> for model::LocatedChunk {
    type Error = ConvertError;

    fn try_from(located: v1::LocatedChunk) -> Result<Self, ConvertError> {
        Ok(Self {
            number: located.number,
            offset: located.offset,
            chunk: required("located_chunk.chunk", located.chunk)?.try_into()?,
            copy: required("located_chunk.copy", located.copy)?.try_into()?,
            staged: located.staged.map(Into::into),
            key_material: located
                .key_material
                .map(|material| material.try_into().map(Box::new))
                .transpose()?,
        })
    }
}

impl From<model::EntryKind> for v1::EntryKind {
    fn from(kind: model::EntryKind) -> Self {
        match kind {
            model::EntryKind::File => Self::File,
            model::EntryKind::Directory => Self::Directory,
            model::EntryKind::Symlink => Self::Symlink,
            model::EntryKind::Mount => Self::Mount,
        }
    }
}

fn unknown(field: &'static str, value: i32) -> ConvertError {
    // A negative enum value is reported as its unsigned 32-bit representation.
    ConvertError::Unknown { field, value: value as u32 as u64 }
}

/// Parses an `EntryKind` enum field.
pub fn entry_kind(field: &'static str, value: i32) -> Result<model::EntryKind, ConvertError> {
    match v1::EntryKind::try_from(value) {
        Ok(v1::EntryKind::File) => Ok(model::EntryKind::File),
        Ok(v1::EntryKind::Directory) => Ok(model::EntryKind::Directory),
        Ok(v1::EntryKind::Symlink) => Ok(model::EntryKind::Symlink),
        Ok(v1::EntryKind::Mount) => Ok(model::EntryKind::Mount),
        Ok(v1::EntryKind::Unspecified) | Err(_) => Err(unknown(field, value)),
    }
}

impl From<model::SizeClass> for v1::SizeClass {
    fn from(class: model::SizeClass) -> Self {
        match class {
            model::SizeClass::Small => Self::Small,
            model::SizeClass::Large => Self::Large,
        }
    }
}

/// Parses a `SizeClass` enum field.
pub fn size_class(field: &'static str, value: i32) -> Result<model::SizeClass, ConvertError> {
    match v1::SizeClass::try_from(value) {
        Ok(v1::SizeClass::Small) => Ok(model::SizeClass::Small),
        Ok(v1::SizeClass::Large) => Ok(model::SizeClass::Large),
        Ok(v1::SizeClass::Unspecified) | Err(_) => Err(unknown(field, value)),
    }
}

impl From<model::VolumeState> for v1::VolumeState {
    fn from(state: model::VolumeState) -> Self {
        match state {
            model::VolumeState::Creating => Self::Creating,
            model::VolumeState::Writable => Self::Writable,
            model::VolumeState::Sealed => Self::Sealed,
        }
    }
}

/// Parses a `VolumeState` enum field.
pub fn volume_state(field: &'static str, value: i32) -> Result<model::VolumeState, ConvertError> {
    match v1::VolumeState::try_from(value) {
        Ok(v1::VolumeState::Creating) => Ok(model::VolumeState::Creating),
        Ok(v1::VolumeState::Writable) => Ok(model::VolumeState::Writable),
        Ok(v1::VolumeState::Sealed) => Ok(model::VolumeState::Sealed),
        Ok(v1::VolumeState::Unspecified) | Err(_) => Err(unknown(field, value)),
    }
}

impl From<model::LinkTarget> for v1::LinkTarget {
    fn from(link: model::LinkTarget) -> Self {
        Self { tenant: link.tenant.to_wire(), tenant_name: link.tenant_name, path: link.path.into() }
    }
}

impl TryFrom<v1::LinkTarget> for model::LinkTarget {
    type Error = ConvertError;

    fn try_from(link: v1::LinkTarget) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: WireId::from_wire("link_target.tenant", &link.tenant)?,
            tenant_name: link.tenant_name,
            path: text("link_target.path", link.path)?,
        })
    }
}

impl From<model::EntryInfo> for v1::Entry {
    fn from(entry: model::EntryInfo) -> Self {
        Self {
            id: entry.id.to_wire(),
            path: Bytes::from(entry.path.into_bytes()),
            kind: v1::EntryKind::from(entry.kind).into(),
            size: entry.size,
            content_hash: entry.content_hash.map(|hash| hash.to_wire()).unwrap_or_default(),
            modified_ms: entry.modified_ms,
            content_type: entry.content_type,
            user_metadata: name_values(entry.user_metadata),
            manifest: entry.manifest.map(|id| id.to_wire()).unwrap_or_default(),
            chunk_count: entry.chunk_count,
            link: entry.link.map(|link| (*link).into()),
            md5: encode_optional_array(entry.md5),
            is_ciphertext: entry.is_ciphertext,
            is_irrevocable: entry.is_irrevocable,
        }
    }
}

impl TryFrom<v1::Entry> for model::EntryInfo {
    type Error = ConvertError;

    fn try_from(entry: v1::Entry) -> Result<Self, ConvertError> {
        Ok(Self {
            id: EntryId::from_wire("entry.id", &entry.id)?,
            path: text("entry.path", entry.path)?,
            kind: entry_kind("entry.kind", entry.kind)?,
            size: entry.size,
            content_hash: optional("entry.content_hash", &entry.content_hash)?,
            modified_ms: entry.modified_ms,
            content_type: entry.content_type,
            user_metadata: pairs(entry.user_metadata),
            manifest: optional("entry.manifest", &entry.manifest)?,
            chunk_count: entry.chunk_count,
            link: entry.link.map(|link| link.try_into().map(Box::new)).transpose()?,
            md5: optional_array("entry.md5", &entry.md5)?,
            is_ciphertext: entry.is_ciphertext,
            is_irrevocable: entry.is_irrevocable,
        })
    }
}

/// Parses an optional id. An empty field means `None`.
pub fn optional<T: WireId>(field: &'static str, bytes: &[u8]) -> Result<Option<T>, ConvertError> {
    if bytes.is_empty() { Ok(None) } else { T::from_wire(field, bytes).map(Some) }
}

/// Encodes an optional id. `None` becomes an empty field.
pub fn encode_optional(id: Option<impl WireId>) -> Bytes {
    id.map(|id| id.to_wire()).unwrap_or_default()
}

/// Like [`array`], but an empty field means `None`.
fn optional_array<const N: usize>(
    field: &'static str,
    bytes: &[u8],
) -> Result<Option<[u8; N]>, ConvertError> {
    if bytes.is_empty() { Ok(None) } else { array(field, bytes).map(Some) }
}

fn encode_optional_array<const N: usize>(bytes: Option<[u8; N]>) -> Bytes {
    bytes.map(|bytes| Bytes::copy_from_slice(&bytes)).unwrap_or_default()
}

/// Maps an empty string or cursor to `None`.
fn non_empty<T: AsRef<[u8]>>(value: T) -> Option<T> {
    Some(value).filter(|value| !value.as_ref().is_empty())
}

fn encode_all<T: Into<M>, M>(items: Vec<T>) -> Vec<M> {
    items.into_iter().map(Into::into).collect()
}

fn decode_all<M, T: TryFrom<M>>(messages: Vec<M>) -> Result<Vec<T>, T::Error> {
    messages.into_iter().map(T::try_from).collect()
}

/// Parses a bytes field as UTF-8.
pub fn text(field: &'static str, bytes: Bytes) -> Result<String, ConvertError> {
    String::from_utf8(bytes.into()).map_err(|_| ConvertError::NotUtf8 { field })
}

/// Converts name-value pairs to messages.
pub fn name_values(pairs: Vec<(String, String)>) -> Vec<v1::NameValue> {
    pairs.into_iter().map(|(name, value)| v1::NameValue { name, value }).collect()
}

/// Converts messages to name-value pairs.
pub fn pairs(values: Vec<v1::NameValue>) -> Vec<(String, String)> {
    values.into_iter().map(|v| (v.name, v.value)).collect()
}

impl From<model::LeasedVolume> for v1::LeasedVolume {
    fn from(leased: model::LeasedVolume) -> Self {
        Self {
            volume: leased.volume.0,
            epoch: leased.epoch.0,
            class: v1::SizeClass::from(leased.class).into(),
            replicas: leased.replicas,
        }
    }
}

impl TryFrom<v1::LeasedVolume> for model::LeasedVolume {
    type Error = ConvertError;

    fn try_from(leased: v1::LeasedVolume) -> Result<Self, ConvertError> {
        Ok(Self {
            volume: VolumeId(leased.volume),
            epoch: Epoch(leased.epoch),
            class: size_class("leased_volume.class", leased.class)?,
            replicas: leased.replicas,
        })
    }
}

impl From<Failure> for v1::Failure {
    fn from(failure: Failure) -> Self {
        Self { code: failure.code.as_str().to_owned(), message: failure.message }
    }
}

/// An unknown code from a newer version becomes `internal`, since the caller cannot know how to handle it.
impl From<v1::Failure> for Failure {
    fn from(failure: v1::Failure) -> Self {
        Failure::new(ErrorCode::parse(&failure.code).unwrap_or(ErrorCode::Internal), failure.message)
    }
}

#[cfg(test)]
mod tests;
