//! Tests of server-side copies.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `sealed` builds an encrypted content.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy.

use hay_common::encryption::Encryption;

use super::*;
use crate::model::compose_suite::{check_compose, copy_of};
use crate::model::encryption_suite::{key, sealed};
use crate::model::multi_tenant::{MultiTenant, token};

#[test]
fn compose_conformance() {
    check_compose(&mut MemoryRows::new());
}

/// A published file does not record how its chunks are encrypted, so a copy into an encrypted directory must
/// check each chunk.
#[test]
fn plaintext_is_not_copied_into_encrypted_directory() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put_large(1, "plain/large", &[1, 2]);
    driver.put(1, "plain/small", with_copy(3, 3_003));
    driver.put(1, "secret/x", NewContent::Empty);
    driver.set_encryption(1, "secret/", Some(Encryption::Content), Some(key(1))).unwrap();
    let copy_file = |driver: &mut MultiTenant<'_>, from: &str| {
        let file = PutFile { entry_id: EntryId::from_random(0x5000), ..put("secret/y", NewContent::Empty) };
        let compose = view(driver.engine, |rows| copy_of(rows, token(1), from, file.clone()));
        driver.act(1, Action::Compose(compose)).map(drop)
    };
    for from in ["plain/large", "plain/small"] {
        assert_eq!(copy_file(&mut driver, from), Err(ErrorCode::CopyGone), "{from}");
    }
    // From now on the tenant's copy of the content is encrypted.
    driver.try_put(1, "secret/z", sealed(3, 300, Encryption::Content, 1)).unwrap();
    assert_eq!(copy_file(&mut driver, "plain/small"), Ok(()));
}
