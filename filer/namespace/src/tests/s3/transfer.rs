//! Tests of the steps that precede the commit of an object.

use hay_common::encryption::Encryption;
use hay_metadata::files::{AddReferences, Discard};
use hay_metadata::lookup::{IncomingBytes, OwnedContents};

use super::*;
use crate::model::encryption_suite::{key, sealed};

fn target(wants_encryption: bool) -> WriteTarget {
    WriteTarget { key: "new".into(), upload: None, wants_encryption }
}

fn chunk_ref(content: NewContent) -> ChunkRef {
    let NewContent::Chunk(chunk) = content else { panic!("{content:?}") };
    chunk
}

fn add_chunk(wants_encryption: bool, content: NewContent) -> S3Write {
    let (manifest, chunks) = (ManifestId::from_random(1), vec![chunk_ref(content)]);
    S3Write::AddChunks(
        target(wants_encryption),
        AddReferences { manifest, first_number: 0, first_offset: 0, chunks },
    )
}

fn check_write(s3: &S3World, token: TokenHash, wants_encryption: bool) -> Result<WriteCheck, S3Code> {
    let object = Some(Box::new(s3.new_object("new")));
    s3.read_as(
        token,
        BUCKET,
        S3Read::CheckWrite { target: target(wants_encryption), object, size: Some(101) },
    )
}

/// Whether content 1 need not be uploaded.
fn is_owned(s3: &S3World, token: TokenHash, wants_encryption: bool) -> Result<bool, S3Code> {
    let (hashes, incoming) =
        (vec![chunk(1).hash], IncomingBytes { bytes: 101, replaces: true, may_borrow: false });
    let op = S3Read::FindOwned { target: target(wants_encryption), hashes, incoming };
    s3.read_as(token, BUCKET, op).map(|found: OwnedContents| found.owned[0])
}

fn acl_for_all(permission: AclPermission) -> Setting {
    Setting::Acl(Acl(Some(vec![AclGrant { grantee: AclGrantee::AllUsers, permission }])))
}

fn set_quota(s3: &mut S3World, hard_bytes: u64) {
    let mut usage = crate::contents::quota::usage(&s3.world.rows, tenant()).unwrap();
    usage.quota.hard_bytes = Some(hard_bytes);
    s3.world.rows.insert(keys::usage(tenant()), usage.encode());
}

#[test]
fn every_step_needs_the_right_to_write_the_key() {
    let mut s3 = S3World::new();
    s3.set(acl_for_all(AclPermission::Read)).unwrap();
    assert_eq!(check_write(&s3, ANONYMOUS, false), Err(S3Code::AccessDenied));
    assert_eq!(is_owned(&s3, ANONYMOUS, false), Err(S3Code::AccessDenied));
    let discard = Discard { manifest: Some(ManifestId::from_random(1)), stored_bytes: 0, chunks: Vec::new() };
    let steps = [
        add_chunk(false, with_copy(1, 100)),
        S3Write::Discard(target(false), discard),
        S3Write::CreateSecret(target(true), key(1)),
    ];
    for step in &steps {
        assert_eq!(s3.write_as(ANONYMOUS, BUCKET, step.clone()), Err(S3Code::AccessDenied), "{step:?}");
    }
    s3.set(acl_for_all(AclPermission::Write)).unwrap();
    for step in [add_chunk(false, with_copy(2, 101))].iter().chain(&steps[1..]) {
        s3.write_as(ANONYMOUS, BUCKET, step.clone()).unwrap();
    }
}

#[test]
fn restricted_caller_does_not_learn_what_the_tenant_stores() {
    let mut s3 = S3World::new();
    s3.set(acl_for_all(AclPermission::Write)).unwrap();
    s3.put("old", with_copy(1, 100)).unwrap();
    assert_eq!([TOKEN, ANONYMOUS].map(|token| is_owned(&s3, token, false)), [Ok(true), Ok(false)]);
}

#[test]
fn encrypted_object_never_uses_a_plaintext_copy() {
    let mut s3 = S3World::new();
    s3.put("old", with_copy(1, 100)).unwrap();
    assert!(check_write(&s3, TOKEN, true).unwrap().needs_secret);
    s3.write(S3Write::CreateSecret(target(true), key(1))).unwrap();
    s3.write(S3Write::CreateSecret(target(true), key(2))).unwrap();
    assert_eq!(check_write(&s3, TOKEN, true).unwrap().required_encryption.unwrap().key, key(1));
    assert_eq!(check_write(&s3, TOKEN, false).unwrap().required_encryption, None);
    assert_eq!([false, true].map(|wants| is_owned(&s3, TOKEN, wants)), [Ok(true), Ok(false)]);
    assert_eq!(s3.write(add_chunk(true, without_copy(1))), Err(S3Code::SlowDown));

    s3.set(Setting::Encryption(true)).unwrap();
    assert!(s3.put("new", without_copy(1)).is_err());
    assert_eq!(s3.put("new", with_copy(2, 101)), Err(S3Code::SlowDown));
    assert_eq!(s3.world.put("bucket/native", with_copy(3, 102)), Err(ErrorCode::Overloaded));
    s3.world.put("elsewhere", with_copy(4, 103)).unwrap();
    assert!(s3.put("new", sealed(1, 104, Encryption::Tenant, 1)).unwrap().is_encrypted);
    assert_eq!(is_owned(&s3, TOKEN, true), Ok(true));
}

#[test]
fn quota_and_refused_bytes_stop_a_transfer_before_its_data() {
    let mut s3 = S3World::new();
    s3.set(acl_for_all(AclPermission::Write)).unwrap();
    let outcomes =
        |s3: &S3World| [check_write(s3, ANONYMOUS, false).err(), is_owned(s3, ANONYMOUS, false).err()];
    set_quota(&mut s3, 100);
    assert_eq!(outcomes(&s3), [Some(S3Code::QuotaExceeded); 2]);
    set_quota(&mut s3, 101);
    assert_eq!(outcomes(&s3), [None; 2]);
    let discard =
        Discard { manifest: None, stored_bytes: crate::limits::REFUSED_BYTES_MIN + 1, chunks: Vec::new() };
    s3.write_as(ANONYMOUS, BUCKET, S3Write::Discard(target(false), discard)).unwrap();
    assert_eq!(outcomes(&s3), [Some(S3Code::QuotaExceeded); 2]);
}
