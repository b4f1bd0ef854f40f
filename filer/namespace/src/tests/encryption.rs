//! Tests of encryption metadata.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `sealed` builds an encrypted content.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `share_of(path, share_number)`
//! describes a share, and `driver.import(tenant, share_number, target)` imports it.

use std::collections::BTreeSet;

use hay_common::encryption::Encryption;

use super::*;
use crate::contents::encryption::check::missing_metadata;
use crate::contents::encryption::query::prepare_write;
use crate::contents::reuse::copies_and_secrets;
use crate::model::encryption_suite::{check_encryption, key, sealed};
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id, token};
use crate::rows::{Order, Rows, collect_keys};
use crate::schema::encryption::{domain_key, encrypted_needle, imported_key, secret_dependencies};
use crate::schema::keys::Family;

#[test]
fn encryption_conformance() {
    check_encryption(&mut MemoryRows::new());
}

/// The missing encryption metadata of all copies.
fn problems(rows: &MemoryRows) -> Vec<(ContentHash, String)> {
    let mut found = Vec::new();
    for key in collect_keys(rows, &keys::all(Family::Copy), Order::Forward, 99).unwrap() {
        let (hash, _) = keys::copy_in(&key).unwrap();
        let copy = CopyRow::decode(&rows[&key]).unwrap().copy;
        found.extend(missing_metadata(rows, &hash, &copy).unwrap().map(|problem| (hash, problem)));
    }
    found
}

#[test]
fn check_reports_missing_secrets() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.set_encryption(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.set_encryption(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    driver.try_put(1, "theirs/a", sealed(1, 100, Encryption::Tenant, 1)).unwrap();
    driver.try_put(1, "own", sealed(2, 200, Encryption::Tenant, 1)).unwrap();
    driver.try_put(2, "all", sealed(3, 300, Encryption::Content, 2)).unwrap();
    driver.put(3, "plain", with_copy(4, 400));
    driver.share(1, share_of("theirs/", 1)).unwrap();
    driver.import(3, 1, "got").unwrap();
    assert_eq!(problems(&rows), []);

    let unreadable_without = |removed: Vec<u8>| {
        let mut remaining_rows = rows.clone();
        assert!(remaining_rows.remove(&removed).is_some());
        problems(&remaining_rows).into_iter().map(|(hash, _)| hash).collect::<BTreeSet<_>>()
    };
    let [shared_hash, private_hash, content_encrypted_hash] = [1, 2, 3].map(|content| chunk(content).hash);
    assert_eq!(unreadable_without(domain_key(key(1).id)), [shared_hash, private_hash].into());
    assert_eq!(unreadable_without(domain_key(key(2).id)), [content_encrypted_hash].into());
    assert_eq!(
        unreadable_without(imported_key(tenant_id(3), &shared_hash)),
        [shared_hash].into(),
        "the importer cannot decrypt it"
    );
    let dependency_rows = collect_keys(&rows, &secret_dependencies(key(1).id), Order::Forward, 9).unwrap();
    assert_eq!(
        unreadable_without(dependency_rows[0].clone()),
        [shared_hash].into(),
        "the secret would be destroyed with its tenant"
    );
    let params = CopyRow::decode(&rows[&keys::copy(&private_hash, copy(200).id)])
        .unwrap()
        .copy
        .codec
        .encryption_params()
        .unwrap();
    assert_eq!(unreadable_without(encrypted_needle(params.needle, copy(200).id)), [private_hash].into());
}

/// A gateway must verify that it can decrypt a copy before deduplicating against it, even with another
/// tenant's secret.
#[test]
fn required_secrets_cover_deduplicated_copies() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.set_encryption(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.set_encryption(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    driver.try_put(1, "gift", sealed(1, 100, Encryption::Tenant, 1)).unwrap();
    driver.try_put(2, "all", sealed(2, 200, Encryption::Content, 2)).unwrap();
    driver.put(3, "plain", with_copy(3, 300));
    driver.share(1, share_of("gift", 1)).unwrap();
    driver.import(3, 1, "got").unwrap();
    let secrets_for = |tenant: u8| {
        let hashes = [1, 2, 3].map(|content| chunk(content).hash);
        copies_and_secrets(&rows, Caller::from(&token(tenant)), hashes).unwrap().1
    };
    // Cross-tenant deduplication may use other tenants' copies, except those encrypted with a tenant's own
    // secret.
    assert_eq!(secrets_for(1), [key(1), key(2)]);
    assert_eq!(secrets_for(2), [key(2)]);
    assert_eq!(secrets_for(3), [key(1), key(2)], "tenant 3 has imported content 1");
}

/// An imported content is encrypted with another tenant's secret. If it must be uploaded again, it is not
/// stored as plaintext.
#[test]
fn imported_content_is_never_reuploaded_as_plaintext() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.set_encryption(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.set_encryption(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    driver.try_put(1, "gift", sealed(1, 100, Encryption::Tenant, 1)).unwrap();
    driver.share(1, share_of("gift", 1)).unwrap();
    driver.import(3, 1, "got").unwrap();
    let upload_encryption = |rows: &dyn Rows| {
        let Chunk { hash, size } = chunk(1);
        let (_, params) = prepare_write(rows, tenant_id(3), Some("again"), Some((&hash, size))).unwrap();
        params.map(|params| (params.encryption, params.key.id))
    };
    assert_eq!(upload_encryption(&rows), Some((Encryption::Tenant, key(1).id)));
}

#[test]
fn importer_without_a_secret_replaces_its_copy_under_the_owners() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 3);
    driver.set_encryption(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    driver.try_put(1, "gift", sealed(1, 100, Encryption::Tenant, 1)).unwrap();
    driver.share(1, share_of("gift", 1)).unwrap();
    driver.import(3, 1, "got").unwrap();
    driver.try_put(3, "again", sealed(1, 101, Encryption::Tenant, 1)).unwrap();
    driver.put(3, "plain", with_copy(1, 102));
    assert!(driver.try_put(3, "other", sealed(2, 200, Encryption::Tenant, 1)).is_err());
    let (copies, secrets) = copies_and_secrets(&rows, Caller::from(&token(3)), [chunk(1).hash]).unwrap();
    assert_eq!((copies[0].id, secrets[0].id), (copy(101).id, key(1).id));
    assert_eq!(problems(&rows), []);
    assert_eq!(collect_keys(&rows, &secret_dependencies(key(1).id), Order::Forward, 9).unwrap().len(), 1);
}
