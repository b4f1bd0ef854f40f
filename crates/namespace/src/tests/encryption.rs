use std::collections::BTreeSet;

use hay_common::encryption::Encryption;

use super::*;
use crate::encryption::check::missing;
use crate::encryption::query::{coming, openers};
use crate::model::encrypted::{key, sealed, tenants_encrypt};
use crate::model::market::{Market, of, share_of, token};
use crate::rows::{Order, Rows, keys_of};
use crate::schema::encryption::{all_borrowed, domain_key, opener, sealed_needle};
use crate::schema::keys::Family;

#[test]
fn tenants_encrypt_their_contents() {
    tenants_encrypt(&mut MemoryRows::new());
}

/// The missing encryption metadata of all copies.
fn problems(rows: &MemoryRows) -> Vec<(ContentHash, String)> {
    let mut found = Vec::new();
    for key in keys_of(rows, &keys::all(Family::Copy), Order::Forward, 99).unwrap() {
        let (hash, _) = keys::copy_in(&key).unwrap();
        let copy = CopyRow::decode(&rows[&key]).unwrap().copy;
        found.extend(missing(rows, &hash, &copy).unwrap().map(|problem| (hash, problem)));
    }
    found
}

#[test]
fn contents_whose_secret_is_gone_are_named() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.keep_so(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    market.keep_so(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    market.try_put(1, "theirs/a", sealed(1, (100, Encryption::Tenant, 1))).unwrap();
    market.try_put(1, "own", sealed(2, (200, Encryption::Tenant, 1))).unwrap();
    market.try_put(2, "all", sealed(3, (300, Encryption::Content, 2))).unwrap();
    market.put(3, "plain", with_copy(4, 400));
    market.share(1, share_of("theirs/", 1)).unwrap();
    market.import(3, 1, "got").unwrap();
    assert_eq!(problems(&rows), []);

    let without = |gone: Vec<u8>| {
        let mut left = rows.clone();
        assert!(left.remove(&gone).is_some());
        problems(&left).into_iter().map(|(hash, _)| hash).collect::<BTreeSet<_>>()
    };
    let [theirs, own, all] = [1, 2, 3].map(|n| chunk(n).hash);
    assert_eq!(without(domain_key(key(1).id)), [theirs, own].into());
    assert_eq!(without(domain_key(key(2).id)), [all].into());
    assert_eq!(without(opener(of(3), &theirs)), [theirs].into(), "who has imported it can't open it");
    let lent = keys_of(&rows, &all_borrowed(key(1).id), Order::Forward, 9).unwrap();
    assert_eq!(without(lent[0].clone()), [theirs].into(), "the secret would go with its tenant");
    let seal = CopyRow::decode(&rows[&keys::copy(&own, copy(200).id)]).unwrap().copy.codec.seal().unwrap();
    assert_eq!(without(sealed_needle(seal.needle, copy(200).id)), [own].into());
}

/// A gateway must verify that it can decrypt a copy before deduplicating against it, even with another
/// tenant's secret.
#[test]
fn the_secrets_of_what_would_be_counted_on_are_known_before() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.keep_so(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    market.keep_so(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    market.try_put(1, "gift", sealed(1, (100, Encryption::Tenant, 1))).unwrap();
    market.try_put(2, "all", sealed(2, (200, Encryption::Content, 2))).unwrap();
    market.put(3, "plain", with_copy(3, 300));
    market.share(1, share_of("gift", 1)).unwrap();
    market.import(3, 1, "got").unwrap();
    let taken_by = |n: u8| {
        let hashes = [1, 2, 3].map(|n| chunk(n).hash);
        openers(&rows, Caller::from(&token(n)), hashes).unwrap()
    };
    // Cross-tenant deduplication may use other tenants' copies, except those encrypted with a tenant's own
    // secret.
    assert_eq!(taken_by(1), [key(1), key(2)]);
    assert_eq!(taken_by(2), [key(2)]);
    assert_eq!(taken_by(3), [key(1), key(2)], "it has imported the first");
}

/// An imported content is encrypted with another tenant's secret. If it must be uploaded again, it is not
/// stored as plaintext.
#[test]
fn imported_contents_never_step_back_to_the_clear() {
    let mut rows = MemoryRows::new();
    let mut market = Market::open(&mut rows, 3);
    market.keep_so(1, "", Some(Encryption::Tenant), Some(key(1))).unwrap();
    market.keep_so(2, "", Some(Encryption::Content), Some(key(2))).unwrap();
    market.try_put(1, "gift", sealed(1, (100, Encryption::Tenant, 1))).unwrap();
    market.share(1, share_of("gift", 1)).unwrap();
    market.import(3, 1, "got").unwrap();
    let asked = |rows: &dyn Rows| {
        let Chunk { hash, size } = chunk(1);
        let (_, seal) = coming(rows, of(3), Some("again"), Some((&hash, size))).unwrap();
        seal.map(|seal| (seal.encryption, seal.key.id))
    };
    assert_eq!(asked(&rows), Some((Encryption::Content, key(2).id)));
}
