//! Golden bytes of row keys.
//!
//! In the expected hex, `{T}` is the sample tenant id, `{M}` the sample id of any other kind, and `{h}` the
//! sample hash.

use crate::schema::tests::*;
use crate::schema::{keys, leaves, principals};

#[test]
fn golden_keys() {
    let hash = ContentHash([0xab; 32]);
    let h = "ab".repeat(32);
    let copy = sample_id(CopyId::from_random);
    let session = sample_id(SessionId::from_random);
    let principal = sample_id(PrincipalId::from_random);
    let ms = 0x0102_0304_0506;
    let time = "0000010203040506";
    for (key, expected) in [
        (keys::format(), "01".to_owned()),
        (keys::applied(), "02".to_owned()),
        (keys::log_time(), "03".to_owned()),
        (keys::counters(), "04".to_owned()),
        (keys::tenant(tenant()), format!("10{T}")),
        (keys::tenant_name("default"), "1164656661756c74".to_owned()),
        (keys::token(&TokenHash([0xab; 32])), format!("12{h}")),
        (keys::usage(tenant()), format!("13{T}")),
        (keys::tenant_key(tenant(), "ci"), format!("14{T}6369")),
        (keys::deleted_tenant(tenant()), format!("15{T}")),
        (keys::pending_renames(tenant()), format!("16{T}")),
        (keys::feed(tenant()), format!("17{T}")),
        (principals::principal(tenant(), principal), format!("18{T}{M}")),
        (principals::principal_name(tenant(), true, "a"), format!("19{T}0161")),
        (access_key(sample_id(KeyId::from_random)), format!("1a{M}")),
        (replaced_secret(&TokenHash([0xab; 32])), format!("bd{h}")),
        (imported_access_key(sample_id(KeyId::from_random)), format!("be{M}")),
        (initial_bucket("a"), "bf61".to_owned()),
        (principals::identity(tenant(), principal, &TokenHash([0xab; 32])), format!("1e{T}{M}{h}")),
        (keys::entry(tenant(), b""), format!("20{T}")),
        (keys::entry(tenant(), b"a/b"), format!("20{T}612f62")),
        (keys::content_ref(tenant(), &hash), format!("21{T}{h}")),
        (keys::copy(&hash, copy), format!("22{h}{M}")),
        (keys::copy_tenant(copy, tenant()), format!("23{M}{T}")),
        (keys::manifest(tenant(), manifest()), format!("24{T}{M}")),
        (keys::refs(tenant(), manifest(), 258), format!("25{T}{M}00000102")),
        (keys::manifest_expiry(ms, tenant(), manifest()), format!("26{time}{T}{M}")),
        (keys::drain_queue(ms, tenant(), manifest()), format!("27{time}{T}{M}")),
        (keys::delete_queue(ms, &hash, copy), format!("28{time}{h}{M}")),
        (keys::copies(&hash).start, format!("22{h}")),
        (keys::gc_counters(), "05".to_owned()),
        (keys::backup(sample_id(BackupId::from_random)), format!("06{M}")),
        (keys::restored(), "07".to_owned()),
        (keys::queue_start(), "09".to_owned()),
        (keys::staging(), "08".to_owned()),
        (keys::staged(258), "2d0000000000000102".to_owned()),
        (keys::pinned(ms, VolumeId(258), &hash, copy), format!("2c{time}00000102{h}{M}")),
        (keys::marked(VolumeId(258), &hash, copy), format!("2900000102{h}{M}")),
        (keys::change(tenant(), 258), format!("2a{T}0000000000000102")),
        (keys::change_expiry(ms, tenant()), format!("2b{time}{T}")),
        (keys::session(session), format!("30{M}")),
        (keys::session_expiry(ms, session), format!("31{time}{M}")),
        (keys::answer(session, 7), format!("32{M}0000000000000007")),
        (keys::idempotency(principal, "k"), format!("33{M}6b")),
        (keys::idempotency_expiry(ms, principal, "k"), format!("34{time}{M}6b")),
        (keys::audit_chain(denials_chain()), format!("40{T}01")),
        (keys::audit_record(denials_chain(), 258), format!("41{T}010000000000000102")),
        (keys::audit_expiry(ms, denials_chain()), format!("42{time}{T}01")),
        (upload().upload(), format!("80{T}{M}{M}")),
        (upload().expiry(ms), format!("81{time}{T}{M}{M}")),
        (upload().done(), format!("82{T}{M}{M}")),
        (leaves::leaf_dedup(tenant(), manifest()), format!("83{T}{M}")),
    ] {
        assert_eq!(hex(&key), expected);
    }
}

#[test]
fn keys_round_trip() {
    assert_eq!(keys::entry_path(&keys::entry(tenant(), b"a/b")), b"a/b");
    assert_eq!(keys::refs_first(&keys::refs(tenant(), manifest(), 77)), Some(77));
    assert_eq!(
        [upload().upload(), upload().expiry(7), upload().done()].map(|key| UploadKey::in_key(&key)),
        [Some(upload()); 3]
    );
    assert_eq!(
        keys::timed_manifest(&keys::drain_queue(5, tenant(), manifest())),
        Some((tenant(), manifest()))
    );
    let (hash, copy) = (ContentHash([0xab; 32]), sample_id(CopyId::from_random));
    let queued = keys::delete_queue(5, &hash, copy);
    assert_eq!((keys::queued_copy(&queued), keys::time_in(&queued)), (Some((hash, copy)), Some(5)));
    assert_eq!(keys::copy_in(&keys::copy(&hash, copy)), Some((hash, copy)));
    assert_eq!(keys::holder_tenant(&keys::copy_tenant(copy, tenant())), Some(tenant()));
    let marked = keys::marked(VolumeId(7), &hash, copy);
    assert_eq!(keys::parse_marked(&marked), Some((VolumeId(7), hash, copy)));
    assert!(keys::marked_in(VolumeId(7)).contains(&marked));
    assert!(!keys::marked_in(VolumeId(6)).contains(&marked));
    assert_eq!(keys::unpinned(&keys::pinned(5, VolumeId(7), &hash, copy)), Some(marked));
    let backup = sample_id(BackupId::from_random);
    assert_eq!(keys::backup_in(&keys::backup(backup)), Some(backup));
    assert_eq!(keys::change_number(&keys::change(tenant(), 77)), Some(77));
    assert_eq!(keys::staged_number(&keys::staged(77)), Some(77));
    assert_eq!(keys::audit_number(&keys::audit_record(denials_chain(), 77)), Some(77));
    assert_eq!(keys::chain_in(&keys::audit_chain(denials_chain())), Some(denials_chain()));
    assert_eq!(keys::chain_in(&keys::audit_expiry(5, denials_chain())), Some(denials_chain()));
    assert!(keys::audit_chains(tenant()).contains(&keys::audit_chain(denials_chain())));
    assert_eq!(keys::expiring_changes(&keys::change_expiry(5, tenant())), Some(tenant()));
    assert_eq!(keys::tenant_key_name(&keys::tenant_key(tenant(), "ci")), b"ci");
    assert_eq!(keys::tenant_in(&keys::deleted_tenant(tenant())), Some(tenant()));
    assert_eq!(keys::manifest_in(&keys::manifest(tenant(), manifest())), Some(manifest()));
    let session = sample_id(SessionId::from_random);
    assert_eq!(keys::expiring_session(&keys::session_expiry(5, session)), Some(session));
    let principal = sample_id(PrincipalId::from_random);
    let expiry = keys::idempotency_expiry(5, principal, "key");
    assert_eq!(keys::expiring_idempotency(&expiry), Some(keys::idempotency(principal, "key")));
    assert_eq!(keys::under(vec![1, 0xff, 0xff]), vec![1, 0xff, 0xff]..vec![2]);
    assert_eq!(keys::until(Family::DrainQueue, 5).end, keys::since(Family::DrainQueue, 6));
    assert!(keys::until(Family::DrainQueue, 5).contains(&keys::drain_queue(5, tenant(), manifest())));
    assert!(!keys::until(Family::DrainQueue, 5).contains(&keys::drain_queue(6, tenant(), manifest())));
    assert!((keys::since(Family::DrainQueue, 5)..).contains(&keys::drain_queue(5, tenant(), manifest())));
    assert!(!(keys::since(Family::DrainQueue, 5)..).contains(&keys::drain_queue(4, tenant(), manifest())));
}
