//! Golden bytes. These encodings exist on users' disks and must not change.
//!
//! In the expected hex, `{T}` is the sample tenant id, `{M}` the sample id of any other kind, and `{h}` the
//! sample hash. `check` asserts a value's encoding and that it decodes again.

use hay_common::audit::{Action as AuditAction, Chain, ChainedRecord, Denied, Head, Outcome, Stream};
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{
    BackupId, ContentHash, Cookie, CopyId, EntryId, ImportId, KeyId, ManifestId, PrincipalId, SessionId,
    ShareId, TenantId, UploadId, VolumeId,
};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::staged::StagedData;
use hay_metadata::files::{Compose, Discard, Extension, PutStaged, SourceFile};
use hay_metadata::keys::{NewKey, NewSecret};
use hay_metadata::principals::{PrincipalChange, PrincipalRef};
use hay_metadata::shares::{CreateLink, Sharing, SharingChange};
use hay_permissions::Relation;
use hay_simulated_disk::{damage, each_seed};
use proptest::prelude::*;

use crate::command::denials::{Attempt, Denial, DenialGroup, DenialLog, Target};
use crate::command::*;
use crate::command::{AuditedRead, CrossTenantRead, Packed, ScanPosition};
use crate::features::uploads::*;
use crate::model::put;
use crate::schema::charging::{DailyUsage, PartialCharge};
use crate::schema::hints::{FilePath, HintScanRow, LocationHint, hint_scan};
use crate::schema::keys::Family;
use crate::schema::leaves::{LeafDedupRow, LeafRow, Part};
use crate::schema::links::StoredTarget;
use crate::schema::shares::*;
use crate::schema::tenants::access_key;
use crate::schema::uploads::{UploadDoneRow, UploadKey, UploadMode, UploadRow};
use crate::schema::values::*;

mod audited;
mod commands;
mod events;
mod features;
mod invoices;
mod key_layouts;
mod leases;
mod mirror_fences;
mod offsite;
mod provisioning;
mod public_links;
mod quotas_and_key_policies;
mod renames_and_weights;
mod review;
mod rows;
mod s3_buckets;
mod saved;
mod sign_in;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// The id from `tenant`, in hex.
const T: &str = "11111111111141119111111111111111";
/// The id from `sample_id` and `manifest`, in hex.
const M: &str = "2222222222224222a222222222222222";

fn tenant() -> TenantId {
    TenantId::from_random(0x1111_1111_1111_1111_1111_1111_1111_1111)
}

fn denials_chain() -> Chain {
    Chain { tenant: tenant(), stream: Stream::Denials }
}

fn manifest() -> ManifestId {
    ManifestId::from_random(0x2222_2222_2222_2222_2222_2222_2222_2222)
}

fn sample_id<T>(from: impl Fn(u128) -> T) -> T {
    from(0x2222_2222_2222_2222_2222_2222_2222_2222)
}

fn upload() -> UploadKey {
    UploadKey {
        tenant: tenant(),
        principal: sample_id(PrincipalId::from_random),
        id: sample_id(UploadId::from_random),
    }
}

fn sample_copy() -> Copy {
    Copy {
        id: sample_id(CopyId::from_random),
        location: Location::Volume { volume: VolumeId(3), cookie: Cookie(0xdead_beef) },
        codec: Codec::PLAIN,
        stored_bytes: 300,
        state: CopyState::Live,
    }
}

fn sample_entry() -> EntryRow {
    EntryRow {
        id: sample_id(EntryId::from_random),
        version: None,
        delete_marker: false,
        content: Content::Chunk(Chunk { hash: ContentHash([0xab; 32]), size: 300 }),
        modified_ms: 1_700_000_000_000,
        attributes: vec![
            Attribute::ContentType("text/plain".into()),
            Attribute::UserMetadata(vec![("k".into(), "v".into())]),
            Attribute::EntityTag { protocol: "s3".into(), value: "e".into() },
            Attribute::Checksum { algorithm: "crc32c".into(), digest: vec![1, 2, 3, 4] },
        ],
    }
}

fn check<R: Row + PartialEq + std::fmt::Debug>(row: R, expected: &str) {
    let bytes = row.encode();
    assert_eq!(hex(&bytes), expected, "{}", R::NAME);
    assert_eq!(R::decode(&bytes).unwrap(), row);
    for cut in 0..bytes.len() {
        assert!(R::decode(&bytes[..cut]).is_err(), "{} cut at {cut}", R::NAME);
    }
    let mut newer = bytes.clone();
    newer[0] = R::VERSION + 1;
    let error = DecodeRowError::NewerVersion { row: R::NAME, found: R::VERSION + 1, known: R::VERSION };
    assert_eq!(R::decode(&newer), Err(error));
    let mut longer = bytes.clone();
    longer.push(0);
    assert!(R::decode(&longer).is_err(), "{} with trailing bytes", R::NAME);
    each_seed(200, |choices| {
        let mut damaged = bytes.clone();
        damage(&mut damaged, choices);
        if let Ok(row) = R::decode(&damaged) {
            assert_eq!(R::decode(&row.encode()), Ok(row), "{} of {}", R::NAME, hex(&damaged));
        }
    });
}
