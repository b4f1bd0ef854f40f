//! Tests of server-side copies and appends.
//!
//! Test content `n` has 100 + `n` bytes. Driver methods take the number of the acting tenant, or its token,
//! first. `sealed` builds an encrypted content.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy.

use hay_common::encryption::Encryption;
use hay_metadata::files::Extension;

use super::*;
use crate::model::compose_suite::{check_compose, copy_of};
use crate::model::encryption_suite::{key, sealed};
use crate::model::multi_tenant::{MultiTenant, token};

#[test]
fn compose_conformance() {
    check_compose(&mut MemoryRows::new());
}

/// Builds the command that keeps the first `kept_chunks` of a file, and adds `last`.
fn append_to(driver: &MultiTenant<'_>, path: &str, kept_chunks: u32, last: NewContent) -> Action {
    let source = view(driver.engine, |rows| copy_of(rows, token(1), path, put(path, last))).sources.remove(0);
    let manifest = ManifestId::from_random(u128::from(kept_chunks) << 70);
    Action::Append(put(path, last), Box::new(Extension { source, kept_chunks, manifest }))
}

#[test]
fn append_references_each_chunk_once_and_needs_the_current_file() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "log", with_copy(1, 3_001));
    let stale = append_to(&driver, "log", 1, with_copy(9, 3_009));
    for kept_chunks in 1..=3 {
        let last = with_copy(u64::from(kept_chunks) + 1, u128::from(kept_chunks) + 3_001);
        let append = append_to(&driver, "log", kept_chunks, last);
        driver.act(1, append).unwrap();
        assert_eq!(driver.counters().references, u64::from(kept_chunks) + 1);
    }
    assert_eq!(driver.act(1, stale), Err(ErrorCode::SourceChanged));
    for kept_chunks in [0, 5] {
        let beyond = append_to(&driver, "log", kept_chunks, without_copy(1));
        assert_eq!(driver.act(1, beyond), Err(ErrorCode::InvalidArgument));
    }
    driver.sweep();
    assert_eq!(driver.chunk_copy_ids(1, "log").unwrap().len(), 4);
}

/// The gateway commits an append of several chunks in this form, so that an abort cannot leave a hole in the file.
#[test]
fn append_without_a_last_chunk_needs_its_manifest() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "log", with_copy(1, 3_001));
    let append = append_to(&driver, "log", 1, NewContent::Empty);
    assert_eq!(driver.act(1, append), Err(ErrorCode::CopyGone));
}

#[test]
fn append_keeps_no_plaintext_in_encrypted_directory() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put_large(1, "secret/old", &[1, 2]);
    driver.set_encryption(1, "secret/", Some(Encryption::Content), Some(key(1))).unwrap();
    driver.put(1, "secret/new", sealed(3, 300, Encryption::Content, 1));
    let append = append_to(&driver, "secret/old", 2, without_copy(3));
    assert_eq!(driver.act(1, append), Err(ErrorCode::CopyGone));
    let append = append_to(&driver, "secret/new", 1, without_copy(1));
    assert_eq!(driver.act(1, append), Err(ErrorCode::Overloaded));
    let append = append_to(&driver, "secret/new", 1, without_copy(3));
    driver.act(1, append).unwrap();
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
