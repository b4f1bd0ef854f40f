//! Golden bytes of the core rows, and decoder robustness.
//!
//! In the expected hex, `{T}` is the sample tenant id, `{M}` the sample id of any other kind, and `{h}` the
//! sample hash. `check` asserts a value's encoding and that it decodes again.

use crate::schema::tenants::{RateLimits, UploadUsage};
use crate::schema::tests::*;
use crate::schema::{keys, principals};

#[test]
fn golden_values() {
    let h = "ab".repeat(32);
    check(FormatRow { version: 1 }, "0101");
    check(LogTimeRow::new(1_700_000_000_000, 3), "0280d095ffbc3103");
    // The version 1 encoding.
    assert_eq!(LogTimeRow::decode(&[1, 0xac, 2]).unwrap(), LogTimeRow::new(300, 1));
    assert!(LogTimeRow::decode(&[1]).is_err());
    let row = TenantRow {
        has_pending_renames: true,
        path_bytes_max: 300,
        path_depth_max: 3,
        ..TenantRow::new("default", 5)
    };
    check(row, "020764656661756c740501ac0203");
    check(
        TenantRow { suspended_ms: Some(300), ..TenantRow::new("a", 5) },
        "03016105000000 01ac02".replace(' ', "").as_str(),
    );
    check(
        TenantRow { is_encrypted: true, ..TenantRow::new("a", 5) },
        "04016105000000 00 01".replace(' ', "").as_str(),
    );
    let limits =
        RateLimits { requests_per_s: Some(9), read_bytes_per_s: None, write_bytes_per_s: Some(1_024) };
    check(
        TenantRow { limits, ..TenantRow::new("a", 5) },
        "07016105000000 00 00 00 00 00 0109 00 018008".replace(' ', "").as_str(),
    );
    // The version 1 encoding.
    let old = TenantRow::decode(b"\x01\x07default\x05").unwrap();
    assert_eq!(old, TenantRow { path_bytes_max: 1024, path_depth_max: 128, ..TenantRow::new("default", 5) });
    assert!(TenantRow::decode(b"\x01\x07default").is_err());
    let rename = PendingRename { from: "a/".into(), to: "b/".into(), next: b"c".to_vec() };
    check(PendingRenamesRow { moves: vec![rename] }, "0101 02612f 02622f 0163".replace(' ', "").as_str());
    check(TenantNameRow { tenant: tenant() }, &format!("0110{T}"));
    let row = TokenRow::new(sample_id(PrincipalId::from_random), tenant(), Access::Write);
    check(TokenRow { administrator: true, ..row }, &format!("0110{M}10{T}0101"));
    check(TokenRow { is_key_disabled: true, ..row }, &format!("0410{M}10{T}0001000000000001"));
    check(TokenRow { is_suspended: true, ..row }, &format!("0210{M}10{T}0001000001"));
    let row = TokenRow { access: Access::Read, user: Some(Role::Manager), ends_ms: Some(300), ..row };
    check(row, &format!("0210{M}10{T}0000010101ac0200"));
    let row = PrincipalRow {
        name: "a".into(),
        created_ms: 300,
        kind: PrincipalKind::User(Role::Member),
        is_disabled: false,
        is_confined: false,
    };
    check(row.clone(), "010161ac020000");
    check(PrincipalRow { is_disabled: true, ..row.clone() }, "020161ac02000001");
    check(PrincipalRow { is_confined: true, ..row.clone() }, "030161ac0200000001");
    check(PrincipalRow { created_ms: 5, kind: PrincipalKind::Group, ..row }, "0101610501");
    check(PrincipalNameRow { principal: sample_id(PrincipalId::from_random) }, &format!("0110{M}"));
    let identity = Identity { issuer: "i".into(), subject: "s".into() };
    let row =
        principals::IdentityRow { user: sample_id(PrincipalId::from_random), identity, created_ms: 300 };
    check(row, &format!("0110{M}01690173ac02"));
    let quota = Quota { hard_bytes: Some(300), soft_objects: Some(1), ..Quota::default() };
    let row = UsageRow {
        logical_bytes: 300,
        files: 2,
        directories: 1,
        uploading_bytes: 4,
        quota,
        ..UsageRow::default()
    };
    check(row, "02ac020201040 1ac020000 0101".replace(' ', "").as_str());
    let day = DailyUsage { stored: 300, ..DailyUsage::default() };
    let meter = Meter {
        day,
        chargeable_bytes: Some(7),
        pending: Some(PartialCharge { round: 2, bytes: 6 }),
        round: 1,
        ..Meter::since(5)
    };
    let expected = "03ac02020104 01ac020000 0101 01 05 ac020000000000 0107 01 010206";
    check(UsageRow { meter: Some(meter), ..row }, expected.replace(' ', "").as_str());
    let open = UploadUsage { uploads: 2, metadata_bytes: 300 };
    check(UsageRow { open, ..row }, "04ac02020104 01ac020000 0101 00 02ac02".replace(' ', "").as_str());
    check(crate::schema::uploads::DuplicatesRow(300), "01ac02");
    let distinct = Some(DistinctUsage { bytes: 300, next: None });
    check(
        UsageRow { distinct, duplicate_bytes: 3, ..row },
        "05ac02020104 01ac020000 0101 00 0000 01ac0200 03".replace(' ', "").as_str(),
    );
    check(
        UsageRow { distinct, duplicate_bytes: 3, exempt_bytes: 7, ..row },
        "06ac02020104 01ac020000 0101 00 0000 01ac0200 03 07".replace(' ', "").as_str(),
    );
    // The version 1 encoding.
    let old = UsageRow { logical_bytes: 300, files: 2, directories: 1, ..UsageRow::default() };
    assert_eq!(UsageRow::decode(&[1, 0xac, 2, 2, 1]).unwrap(), old);
    assert!(UsageRow::decode(&[1, 0xac, 2, 2]).is_err());
    let row = KeyRow {
        token: TokenHash([0xab; 32]),
        principal: sample_id(PrincipalId::from_random),
        administrator: false,
        access: Access::Read,
        created_ms: 5,
        id: None,
        ends_ms: None,
        previous: Vec::new(),
        is_disabled: false,
        last_used_ms: None,
        policy: None,
    };
    check(row.clone(), &format!("01{h}10{M}000005"));
    let used = KeyRow { is_disabled: true, last_used_ms: Some(300), ..row.clone() };
    check(used, &format!("03{h}10{M}0000050000000101ac02"));
    let id = Some(sample_id(KeyId::from_random));
    check(KeyRow { policy: id, ..row.clone() }, &format!("04{h}10{M}00000500000000000110{M}"));
    let old_secrets = vec![OldSecret { token: TokenHash([0xab; 32]), id, ends_ms: 300 }];
    let row = KeyRow { id, ends_ms: Some(7), previous: old_secrets, ..row };
    check(row, &format!("02{h}10{M}0000050110{M}010701{h}0110{M}ac02"));
    let encrypted = EncryptedSecret(vec![1, 2]);
    check(AccessKeyRow { token: TokenHash([0xab; 32]), encrypted }, &format!("01{h}020102"));
    check(UsedNameRow { name: "a".into() }, "010161");
    check(Answer::Secret { id: sample_id(KeyId::from_random) }, &format!("010b10{M}"));
    check(DeletedTenantRow { name: "a".into(), created_ms: 5, deleted_ms: 300 }, "01016105ac02");
    check(
        Counters {
            contents_owned: 1,
            references: 2,
            copies: 3,
            copy_bytes: 300,
            delete_queue: 5,
            manifests_unpublished: 6,
            manifests_published: 7,
            manifests_draining: 8,
            sessions: 9,
        },
        "01010203ac020506070809",
    );
    check(CopyRow::new(sample_copy()), &format!("0110{M}0003effdb6f50d00ac020000"));
    for (state, number) in [(CopyState::PendingDeletion, "01"), (CopyState::Damaged, "02")] {
        let row = CopyRow::new(Copy { state, ..sample_copy() });
        check(row, &format!("0110{M}0003effdb6f50d00ac02{number}00"));
    }
    check(
        sample_entry(),
        "01102222222222224222a222222222222222000002\
         ababababababababababababababababababababababababababababababababac0280d095ffbc31\
         04000a746578742f706c61696e0101016b017602027333016503066372633332630401020304",
    );
    check(
        ManifestRow::new(ManifestState::Unpublished { expires_ms: 5, chunks: 2, bytes: 300 }),
        "01000502ac02",
    );
    check(
        ManifestRow::new(ManifestState::Published {
            entries: 1,
            root: ContentHash([0xab; 32]),
            chunk_count: 2,
            size: 300,
        }),
        &format!("010101{h}02ac02"),
    );
    let draining = ManifestRow::new(ManifestState::Draining);
    check(draining, "0102");
    check(ManifestRow { min_encryption: Encryption::Tenant, ..draining }, "03020002");
    let source_share = Some(sample_id(ShareId::from_random));
    check(ManifestRow { source_share, ..draining }, &format!("02020110{M}"));
    check(
        RefsRow { offset: 300, chunks: vec![Chunk { hash: ContentHash([0xab; 32]), size: 300 }] },
        &format!("01ac0201{h}ac02"),
    );
    check(SessionRow { expires_ms: 5, highest: 300, used_ms: 4 }, "0205ac0204");
    // The version 1 encoding.
    let old = SessionRow::decode(&[1, 0x80, 0xb8, 0x99, 0x29, 0xac, 0x02]).unwrap();
    assert_eq!(old, SessionRow { expires_ms: 86_400_000, highest: 300, used_ms: 0 });
    assert!(SessionRow::decode(&[1, 5]).is_err());
    check(EmptyValue, "01");
    check(
        GcCountersRow { marked: 1, marked_bytes: 300, collected: 2, collected_bytes: 500 },
        "0101ac0202f403",
    );
    check(QueueStartRow { key: vec![0x28, 5] }, "01022805");
    check(MarkedRow { cookie: Cookie(0xdead_beef), since_ms: 5 }, "01effdb6f50d05");
    check(Answer::Added, "0101");
    check(Answer::Reported, "0105");
    check(Answer::Tenant { id: tenant() }, &format!("010610{T}"));
    check(Answer::Key { id: sample_id(PrincipalId::from_random) }, &format!("010710{M}"));
    check(Answer::Done, "0108");
    check(Answer::Renamed { id: sample_id(EntryId::from_random), replaced: true }, &format!("010910{M}01"));
    check(Answer::Deleted { removed: 300, more: true }, "0104ac0201");
    check(Answer::Refused(ErrorCode::QuotaExceeded), "010d0e");
    check(Answer::PartlyDeleted(sample_id(EntryId::from_random), 300), &format!("010e10{M}ac02"));
    let answer = Answer::Put {
        id: sample_id(EntryId::from_random),
        created: true,
        content: Content::Manifest {
            id: manifest(),
            root: ContentHash([0xab; 32]),
            chunk_count: 2,
            size: 300,
        },
        modified_ms: 5,
    };
    check(answer, &format!("010010{M}010310{M}{h}02ac0205"));
    check(
        IdempotencyRow { fingerprint: [0xab; 32], expires_ms: 5, answer: Answer::Abandoned },
        &format!("01{h}0502"),
    );
}

#[test]
fn empty_hash_matches_sha256() {
    assert_eq!(EMPTY_HASH, hay_common::manifest::content_hash(&[]));
}

proptest! {
    #[test]
    fn decoders_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let _ = (EntryRow::decode(&bytes), RefsRow::decode(&bytes), Proposal::decode(&bytes), Reply::decode(&bytes));
        let _ = (keys::refs_first(&bytes), keys::timed_manifest(&bytes), keys::expiring_session(&bytes));
        let _ = (keys::entry_path(&bytes), keys::expiring_idempotency(&bytes), keys::is_hot(&bytes));
    }
}
