//! Golden bytes. These encodings exist on users' disks and must not change.

use hay_common::audit::{Action as Deed, Chain, Denied, Head, Outcome, Sealed, Stream};
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::identity::Identity;
use hay_common::ids::{
    BackupId, ContentHash, Cookie, CopyId, EntryId, ImportId, KeyId, ManifestId, PrincipalId, SessionId,
    ShareId, TenantId, UploadId, VolumeId,
};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::staged::StagedData;
use hay_permissions::Relation;
use hay_simulated_disk::{damage, each_seed};
use proptest::prelude::*;

use super::charging::{Day, Found};
use super::keys::{self, Family};
use super::leaves::{self, FoldingRow, LeafRow, Part};
use super::links::LeadsTo;
use super::people;
use super::shares::{self, *};
use super::tenants::access_key;
use super::uploads::{Arrival, Place, UploadDoneRow, UploadRow};
use super::values::*;
use crate::audit::{Attempt, Denial, DenialGroup, DenialLog, GuestRead, ReadBy, Target};
use crate::command::*;
use crate::compose::{Compose, Original};
use crate::links::CreateLink;
use crate::model::put;
use crate::people::{Named, PeopleChange};
use crate::refused::Discard;
use crate::shares::{Sharing, SharingChange};
use crate::staging::{Packed, PutStaged};
use crate::tenants::{NewKey, NewSecret};
use crate::uploads::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

const T: &str = "11111111111141119111111111111111";
const M: &str = "2222222222224222a222222222222222";

fn tenant() -> TenantId {
    TenantId::from_random(0x1111_1111_1111_1111_1111_1111_1111_1111)
}

fn denials() -> Chain {
    Chain { tenant: tenant(), stream: Stream::Denials }
}

fn manifest() -> ManifestId {
    ManifestId::from_random(0x2222_2222_2222_2222_2222_2222_2222_2222)
}

fn bits<T>(from: impl Fn(u128) -> T) -> T {
    from(0x2222_2222_2222_2222_2222_2222_2222_2222)
}

fn upload() -> Place {
    Place { tenant: tenant(), principal: bits(PrincipalId::from_random), id: bits(UploadId::from_random) }
}

#[test]
fn golden_keys() {
    let hash = ContentHash([0xab; 32]);
    let h = "ab".repeat(32);
    let copy = bits(CopyId::from_random);
    let session = bits(SessionId::from_random);
    let principal = bits(PrincipalId::from_random);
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
        (keys::moves(tenant()), format!("16{T}")),
        (keys::feed(tenant()), format!("17{T}")),
        (people::principal(tenant(), principal), format!("18{T}{M}")),
        (people::principal_name(tenant(), true, "a"), format!("19{T}0161")),
        (access_key(bits(KeyId::from_random)), format!("1a{M}")),
        (people::identity(tenant(), principal, &TokenHash([0xab; 32])), format!("1e{T}{M}{h}")),
        (keys::entry(tenant(), b""), format!("20{T}")),
        (keys::entry(tenant(), b"a/b"), format!("20{T}612f62")),
        (keys::own(tenant(), &hash), format!("21{T}{h}")),
        (keys::copy(&hash, copy), format!("22{h}{M}")),
        (keys::holder(copy, tenant()), format!("23{M}{T}")),
        (keys::manifest(tenant(), manifest()), format!("24{T}{M}")),
        (keys::refs(tenant(), manifest(), 258), format!("25{T}{M}00000102")),
        (keys::manifest_expiry(ms, tenant(), manifest()), format!("26{time}{T}{M}")),
        (keys::drain_queue(ms, tenant(), manifest()), format!("27{time}{T}{M}")),
        (keys::delete_queue(ms, &hash, copy), format!("28{time}{h}{M}")),
        (keys::copies(&hash).start, format!("22{h}")),
        (keys::collected(), "05".to_owned()),
        (keys::backup(bits(BackupId::from_random)), format!("06{M}")),
        (keys::restored(), "07".to_owned()),
        (keys::queue_begin(), "09".to_owned()),
        (keys::staging(), "08".to_owned()),
        (keys::staged(258), "2d0000000000000102".to_owned()),
        (keys::pinned(ms, VolumeId(258), &hash, copy), format!("2c{time}00000102{h}{M}")),
        (keys::condemned(VolumeId(258), &hash, copy), format!("2900000102{h}{M}")),
        (keys::change(tenant(), 258), format!("2a{T}0000000000000102")),
        (keys::change_expiry(ms, tenant()), format!("2b{time}{T}")),
        (keys::session(session), format!("30{M}")),
        (keys::session_expiry(ms, session), format!("31{time}{M}")),
        (keys::answer(session, 7), format!("32{M}0000000000000007")),
        (keys::idempotency(principal, "k"), format!("33{M}6b")),
        (keys::idempotency_expiry(ms, principal, "k"), format!("34{time}{M}6b")),
        (keys::audit_chain(denials()), format!("40{T}01")),
        (keys::audit_record(denials(), 258), format!("41{T}010000000000000102")),
        (keys::audit_expiry(ms, denials()), format!("42{time}{T}01")),
        (upload().upload(), format!("80{T}{M}{M}")),
        (upload().expiry(ms), format!("81{time}{T}{M}{M}")),
        (upload().done(), format!("82{T}{M}{M}")),
        (leaves::folding(tenant(), manifest()), format!("83{T}{M}")),
    ] {
        assert_eq!(hex(&key), expected);
    }
}

#[test]
fn keys_read_back() {
    assert_eq!(keys::entry_path(&keys::entry(tenant(), b"a/b")), b"a/b");
    assert_eq!(keys::refs_first(&keys::refs(tenant(), manifest(), 77)), Some(77));
    assert_eq!(
        [upload().upload(), upload().expiry(7), upload().done()].map(|key| Place::in_key(&key)),
        [Some(upload()); 3]
    );
    assert_eq!(
        keys::timed_manifest(&keys::drain_queue(5, tenant(), manifest())),
        Some((tenant(), manifest()))
    );
    let (hash, copy) = (ContentHash([0xab; 32]), bits(CopyId::from_random));
    let queued = keys::delete_queue(5, &hash, copy);
    assert_eq!((keys::queued_copy(&queued), keys::timed(&queued)), (Some((hash, copy)), Some(5)));
    assert_eq!(keys::copy_in(&keys::copy(&hash, copy)), Some((hash, copy)));
    assert_eq!(keys::holding_tenant(&keys::holder(copy, tenant())), Some(tenant()));
    let condemned = keys::condemned(VolumeId(7), &hash, copy);
    assert_eq!(keys::condemned_copy(&condemned), Some((VolumeId(7), hash, copy)));
    assert!(keys::condemned_in(VolumeId(7)).contains(&condemned));
    assert!(!keys::condemned_in(VolumeId(6)).contains(&condemned));
    assert_eq!(keys::unpinned(&keys::pinned(5, VolumeId(7), &hash, copy)), Some(condemned));
    let backup = bits(BackupId::from_random);
    assert_eq!(keys::backup_in(&keys::backup(backup)), Some(backup));
    assert_eq!(keys::change_number(&keys::change(tenant(), 77)), Some(77));
    assert_eq!(keys::staged_number(&keys::staged(77)), Some(77));
    assert_eq!(keys::audit_number(&keys::audit_record(denials(), 77)), Some(77));
    assert_eq!(keys::chain_in(&keys::audit_chain(denials())), Some(denials()));
    assert_eq!(keys::chain_in(&keys::audit_expiry(5, denials())), Some(denials()));
    assert!(keys::audit_chains(tenant()).contains(&keys::audit_chain(denials())));
    assert_eq!(keys::expiring_changes(&keys::change_expiry(5, tenant())), Some(tenant()));
    assert_eq!(keys::tenant_key_name(&keys::tenant_key(tenant(), "ci")), b"ci");
    assert_eq!(keys::tenant_in(&keys::deleted_tenant(tenant())), Some(tenant()));
    assert_eq!(keys::manifest_in(&keys::manifest(tenant(), manifest())), Some(manifest()));
    let session = bits(SessionId::from_random);
    assert_eq!(keys::expiring_session(&keys::session_expiry(5, session)), Some(session));
    let principal = bits(PrincipalId::from_random);
    let expiry = keys::idempotency_expiry(5, principal, "key");
    assert_eq!(keys::expiring_idempotency(&expiry), Some(keys::idempotency(principal, "key")));
    assert_eq!(keys::under(vec![1, 0xff, 0xff]), vec![1, 0xff, 0xff]..vec![2]);
    assert_eq!(keys::until(Family::DrainQueue, 5).end, keys::until(Family::DrainQueue, 5).end);
    assert!(keys::until(Family::DrainQueue, 5).contains(&keys::drain_queue(5, tenant(), manifest())));
    assert!(!keys::until(Family::DrainQueue, 5).contains(&keys::drain_queue(6, tenant(), manifest())));
    assert!((keys::since(Family::DrainQueue, 5)..).contains(&keys::drain_queue(5, tenant(), manifest())));
    assert!(!(keys::since(Family::DrainQueue, 5)..).contains(&keys::drain_queue(4, tenant(), manifest())));
}

fn a_copy() -> Copy {
    Copy {
        id: bits(CopyId::from_random),
        location: Location::Volume { volume: VolumeId(3), cookie: Cookie(0xdead_beef) },
        codec: Codec::PLAIN,
        stored_bytes: 300,
        state: CopyState::Live,
    }
}

fn an_entry() -> EntryRow {
    EntryRow {
        id: bits(EntryId::from_random),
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
    assert!(R::decode(&longer).is_err(), "{} with something behind it", R::NAME);
    each_seed(200, |choices| {
        let mut damaged = bytes.clone();
        damage(&mut damaged, choices);
        if let Ok(row) = R::decode(&damaged) {
            assert_eq!(R::decode(&row.encode()), Ok(row), "{} of {}", R::NAME, hex(&damaged));
        }
    });
}

#[test]
fn golden_values() {
    let h = "ab".repeat(32);
    check(FormatRow { version: 1 }, "0101");
    check(LogTimeRow { ms: 1_700_000_000_000, version: 3 }, "0280d095ffbc3103");
    // The version 1 encoding.
    assert_eq!(LogTimeRow::decode(&[1, 0xac, 2]).unwrap(), LogTimeRow { ms: 300, version: 1 });
    assert!(LogTimeRow::decode(&[1]).is_err());
    let row =
        TenantRow { moving: true, path_bytes_max: 300, path_depth_max: 3, ..TenantRow::new("default", 5) };
    check(row, "020764656661756c740501ac0203");
    check(
        TenantRow { suspended_ms: Some(300), ..TenantRow::new("a", 5) },
        "03016105000000 01ac02".replace(' ', "").as_str(),
    );
    check(
        TenantRow { is_encrypted: true, ..TenantRow::new("a", 5) },
        "04016105000000 00 01".replace(' ', "").as_str(),
    );
    // The version 1 encoding.
    let old = TenantRow::decode(b"\x01\x07default\x05").unwrap();
    assert_eq!(old, TenantRow { path_bytes_max: 1024, path_depth_max: 128, ..TenantRow::new("default", 5) });
    assert!(TenantRow::decode(b"\x01\x07default").is_err());
    let moving = Move { from: "a/".into(), to: "b/".into(), next: b"c".to_vec() };
    check(MovesRow { moves: vec![moving] }, "0101 02612f 02622f 0163".replace(' ', "").as_str());
    check(TenantNameRow { tenant: tenant() }, &format!("0110{T}"));
    let row = TokenRow::new(bits(PrincipalId::from_random), tenant(), Access::Write);
    check(TokenRow { administrator: true, ..row }, &format!("0110{M}10{T}0101"));
    check(TokenRow { is_suspended: true, ..row }, &format!("0210{M}10{T}0001000001"));
    let row = TokenRow { access: Access::Read, user: Some(Role::Manager), ends_ms: Some(300), ..row };
    check(row, &format!("0210{M}10{T}0000010101ac0200"));
    let row = PrincipalRow { name: "a".into(), created_ms: 300, sort: Sort::User(Role::Member) };
    check(row, "010161ac020000");
    check(PrincipalRow { name: "a".into(), created_ms: 5, sort: Sort::Group }, "0101610501");
    check(PrincipalNameRow { principal: bits(PrincipalId::from_random) }, &format!("0110{M}"));
    let identity = Identity { issuer: "i".into(), subject: "s".into() };
    let row = people::IdentityRow { user: bits(PrincipalId::from_random), identity, created_ms: 300 };
    check(row, &format!("0110{M}01690173ac02"));
    let quota = Quota { hard_bytes: Some(300), soft_objects: Some(1), ..Quota::default() };
    let row =
        UsageRow { logical_bytes: 300, files: 2, directories: 1, uploading_bytes: 4, quota, meter: None };
    check(row, "02ac020201040 1ac020000 0101".replace(' ', "").as_str());
    let day = Day { stored: 300, ..Day::default() };
    let meter =
        Meter { day, paid: Some(7), found: Some(Found { round: 2, bytes: 6 }), round: 1, ..Meter::since(5) };
    let expected = "03ac02020104 01ac020000 0101 01 05 ac020000000000 0107 01 010206";
    check(UsageRow { meter: Some(meter), ..row }, expected.replace(' ', "").as_str());
    // The version 1 encoding.
    let old = UsageRow { logical_bytes: 300, files: 2, directories: 1, ..UsageRow::default() };
    assert_eq!(UsageRow::decode(&[1, 0xac, 2, 2, 1]).unwrap(), old);
    assert!(UsageRow::decode(&[1, 0xac, 2, 2]).is_err());
    let row = KeyRow {
        token: TokenHash([0xab; 32]),
        principal: bits(PrincipalId::from_random),
        administrator: false,
        access: Access::Read,
        created_ms: 5,
        id: None,
        ends_ms: None,
        before: Vec::new(),
    };
    check(row.clone(), &format!("01{h}10{M}000005"));
    let id = Some(bits(KeyId::from_random));
    let before = vec![OldSecret { token: TokenHash([0xab; 32]), id, ends_ms: 300 }];
    let row = KeyRow { id, ends_ms: Some(7), before, ..row };
    check(row, &format!("02{h}10{M}0000050110{M}010701{h}0110{M}ac02"));
    let sealed = Sealed(vec![1, 2]);
    check(AccessKeyRow { token: TokenHash([0xab; 32]), sealed }, &format!("01{h}020102"));
    check(Answer::Secret { id: bits(KeyId::from_random) }, &format!("010b10{M}"));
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
    check(CopyRow { copy: a_copy(), key: None }, &format!("0110{M}0003effdb6f50d00ac020000"));
    for (state, number) in [(CopyState::Condemned, "01"), (CopyState::Damaged, "02")] {
        let row = CopyRow { copy: Copy { state, ..a_copy() }, key: None };
        check(row, &format!("0110{M}0003effdb6f50d00ac02{number}00"));
    }
    check(
        an_entry(),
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
    check(ManifestRow { kept: Encryption::Tenant, ..draining }, "03020002");
    let came_by = Some(bits(ShareId::from_random));
    check(ManifestRow { came_by, ..draining }, &format!("02020110{M}"));
    check(
        RefsRow { offset: 300, chunks: vec![Chunk { hash: ContentHash([0xab; 32]), size: 300 }] },
        &format!("01ac0201{h}ac02"),
    );
    check(SessionRow { expires_ms: 5, highest: 300, used_ms: 4 }, "0205ac0204");
    // The version 1 encoding.
    let old = SessionRow::decode(&[1, 0x80, 0xb8, 0x99, 0x29, 0xac, 0x02]).unwrap();
    assert_eq!(old, SessionRow { expires_ms: 86_400_000, highest: 300, used_ms: 0 });
    assert!(SessionRow::decode(&[1, 5]).is_err());
    check(Mark, "01");
    check(CollectedRow { condemned: 1, condemned_bytes: 300, gone: 2, gone_bytes: 500 }, "0101ac0202f403");
    check(QueueBeginRow { key: vec![0x28, 5] }, "01022805");
    check(CondemnedRow { cookie: Cookie(0xdead_beef), since_ms: 5 }, "01effdb6f50d05");
    check(Answer::Added, "0101");
    check(Answer::Reported, "0105");
    check(Answer::Tenant { id: tenant() }, &format!("010610{T}"));
    check(Answer::Key { id: bits(PrincipalId::from_random) }, &format!("010710{M}"));
    check(Answer::Done, "0108");
    check(Answer::Renamed { id: bits(EntryId::from_random), replaced: true }, &format!("010910{M}01"));
    check(Answer::Deleted { removed: 300, more: true }, "0104ac0201");
    check(Answer::Refused(ErrorCode::QuotaExceeded), "010d0e");
    check(Answer::DeletedSome(bits(EntryId::from_random), 300), &format!("010e10{M}ac02"));
    let answer = Answer::Put {
        id: bits(EntryId::from_random),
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
fn golden_shares() {
    let (id, share, h) = (bits(EntryId::from_random), bits(ShareId::from_random), "ab".repeat(32));
    let row = ShareRow {
        path: "a".into(),
        entry: id,
        reference: Hidden([0xab; 32]),
        created_ms: 5,
        expires_ms: Some(300),
        allowed: vec![Allowed { name: "b".into(), tenant: Some(tenant()) }],
        max_imports: Some(2),
        imports: 1,
        password: None,
        wrong_passwords: 3,
        keep: true,
    };
    check(row, &format!("01016110{M}{h}0501ac020101620110{T}010201000301"));
    check(ReferenceRow { tenant: tenant(), share }, &format!("0110{T}10{M}"));
    let sums = ImportSums { files: 1, directories: 2, bytes: 300, left_out: 4 };
    let row = ImportRow {
        owner: tenant(),
        share,
        from: "a/".into(),
        to: "b/".into(),
        can_withdraw: true,
        begun_ms: 5,
        next: Some(b"c".to_vec()),
        part: Some((manifest(), manifest())),
        ids: 300,
        sums,
    };
    check(row, &format!("0110{T}10{M}02612f02622f01050101630110{M}10{M}ac020102ac0204"));
    let entry = EntryRow { attributes: vec![Attribute::Imported(share)], ..an_entry() };
    check(entry, &format!("0110{M}000002{h}ac0280d095ffbc31010510{M}"));
    check(Answer::Sharing(SharingAnswer::Made(share)), &format!("010a0010{M}"));
    check(Answer::Sharing(SharingAnswer::Revoked), "010a01");
    check(Answer::Sharing(SharingAnswer::WrongPassword(3)), "010a0203");
    let came = SharingAnswer::Imported {
        import: bits(ImportId::from_random),
        sums,
        is_directory: true,
        more: false,
    };
    check(Answer::Sharing(came), &format!("010a0310{M}0102ac02040100"));
    assert_eq!(shares::share_in(&shares::share(tenant(), share)), Some(share));
    assert!(shares::shares(tenant()).contains(&shares::share(tenant(), share)));
    assert_eq!(hex(&shares::withdrawn(share)), format!("62{M}"));
    assert_eq!(hex(&shares::reference(&Hidden([0xab; 32]))), format!("61{h}"));
}

#[test]
fn golden_leaves() {
    check(FoldingRow { next: 300 }, "01ac02");
    let h = "ab".repeat(32);
    let chunks = vec![Chunk { hash: ContentHash([0xab; 32]), size: 300 }];
    check(Part::Chunks(RefsRow { offset: 300, chunks }), &format!("01ac0201{h}ac02"));
    let leaf = leaves::leaf_id(&ContentHash([0xab; 32]));
    let row = LeafRow { offset: 300, leaf, chunks: 1024, bytes: 300 };
    let id = "abababababab8bababababababababab";
    check(Part::Leaf(row), &format!("02ac0210{id}8008ac02"));
    assert!(RefsRow::decode(&row.encode()).is_err(), "who knows chunks only reads nothing else");
    assert_eq!((leaves::is_leaf(leaf), leaves::is_leaf(manifest())), (true, false));
    let key = leaves::folding(tenant(), manifest());
    assert_eq!(leaves::folded_next(&key), Some((tenant(), manifest())));
    let fold = Op::Fold { tenant: tenant(), manifest: manifest() };
    check(Proposal { wall_ms: 5, op: fold }, &format!("01051c10{T}10{M}"));
}

#[test]
fn golden_uploads() {
    let (id, h) = (bits(UploadId::from_random), "ab".repeat(32));
    let file = PutFile {
        path: "a".into(),
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: bits(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Empty,
        idempotency: None,
    };
    let a_file = format!("0161 00000000 00 00 10{M} ac02 00 00");
    let row = UploadRow {
        file: file.clone(),
        size: Some(300),
        arrival: Arrival::Pieces { bytes: 300 },
        digest: None,
        note: "n".into(),
        begun_ms: 5,
        life_ms: 6,
        expires_ms: 7,
        replaced: 2,
    };
    check(row, &format!("01 {a_file} 01ac02 00ac02 00 016e 05 06 07 02").replace(' ', ""));
    let (answer, content_type) = (Answer::Upload { id }, Some("t".to_owned()));
    let done = UploadDoneRow { answer, path: "a".into(), content_type, note: "n".into(), expires_ms: 7 };
    check(done, &format!("01 0c10{M} 0161 010174 016e 07").replace(' ', ""));
    let (token, session) = (TokenHash([0xab; 32]), bits(SessionId::from_random));
    let seen = Seen { chunks: 2, bytes: 300, replaced: 3 };
    let root = ContentHash([0xab; 32]);
    let begin = BeginUpload {
        upload: id,
        file: file.clone(),
        size: Some(300),
        arrival: Arrival::InOrder,
        digest: None,
        note: String::new(),
        life_ms: 6,
    };
    let chunks = Arrived::Gathered(manifest());
    let take = TakeChunks { upload: id, offset: 300, behind: Some(5), chunks };
    let complete = CompleteUpload { upload: id, path: "a".into(), seen, root };
    let content = NewContent::Manifest { id: manifest(), root, chunk_count: 5, size: 300 };
    let cut = CompleteCut { upload: id, path: "a".into(), seen, content, note: "n".into() };
    let parts = vec![JoinedPart { upload: id, seen }];
    let join = JoinUploads { upload: id, file, note: String::new(), parts, root };
    for (wanted, expected) in [
        (Uploading::Begin(begin), format!("00 10{M} {a_file} 01ac02 01 00 00 06")),
        (Uploading::Take(take), format!("01 10{M} ac02 0105 01 10{M}")),
        (Uploading::SetSize { upload: id, size: 300 }, format!("02 10{M} ac02")),
        (Uploading::Complete(complete), format!("03 10{M} 0161 02ac0203 {h}")),
        (Uploading::Abort { upload: id, begun_by: None }, format!("04 10{M} 00")),
        (Uploading::Join(join), format!("05 10{M} {a_file} 00 01 10{M}02ac0203 {h}")),
        (Uploading::CompleteCut(cut), format!("06 10{M} 0161 02ac0203 02 10{M} {h} 05 ac02 016e")),
    ] {
        let command = ClientCommand { token, session, sequence: 7, action: Action::Upload(wanted) };
        let expected = format!("010500{h}10{M}07 0b {expected}").replace(' ', "");
        check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
    }
}

#[test]
fn golden_what_comes_to_nothing() {
    let (token, session) = (TokenHash([0xab; 32]), bits(SessionId::from_random));
    let discard = Discard { manifest: Some(manifest()), stored_bytes: 300, chunks: Vec::new() };
    let command = ClientCommand { token, session, sequence: 7, action: Action::Discard(discard) };
    let expected = format!("010500{}10{M}070d0110{M}ac0200", "ab".repeat(32));
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
}

#[test]
fn golden_files_made_of_others() {
    let (entry, h) = (bits(EntryId::from_random), "ab".repeat(32));
    let file = PutFile { entry_id: entry, directory_seed: 300, ..put("a", NewContent::Empty) };
    let of =
        vec![Original { tree: None, path: "a".into(), entry, hash: ContentHash([0xab; 32]), modified_ms: 5 }];
    let (token, session) = (TokenHash([0xab; 32]), bits(SessionId::from_random));
    let action = Action::Compose(Compose { file, of });
    let command = ClientCommand { token, session, sequence: 7, action };
    let a_file = format!("0161 00000000 00 00 10{M} ac02 00 00");
    let expected = format!("010500{h}10{M}07 0c {a_file} 01 00 0161 10{M} {h} 05").replace(' ', "");
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
}

#[test]
fn golden_links() {
    let id = bits(EntryId::from_random);
    let leads_to = LeadsTo { tenant: tenant(), path: "a/".into(), entry: id };
    let attributes = vec![Attribute::LeadsTo(leads_to), Attribute::ForReading];
    let entry = EntryRow { content: Content::Link, attributes, ..an_entry() };
    check(entry, &format!("0110{M}00000480d095ffbc31020610{T}02612f10{M}07"));
    let change = TreeChange::Linked { id, path: "a".into() };
    check(ChangeRow { ms: 5, change }, &format!("01050410{M}0161"));
    let change = TreeChange::Mounted { id, path: "a".into() };
    check(ChangeRow { ms: 5, change }, &format!("01050510{M}0161"));
    check(Answer::Sharing(SharingAnswer::Linked), "010a04");
    let link = CreateLink {
        source_tree: tenant(),
        source: "a".into(),
        target: "b".into(),
        relation: Relation::VIEWER,
        entry_id: id,
        directory_seed: 300,
    };
    let sharing = Sharing { change: SharingChange::Link(link), idempotency: None };
    let (token, session) = (TokenHash([0xab; 32]), bits(SessionId::from_random));
    let command = ClientCommand { token, session, sequence: 7, action: Action::Sharing(sharing) };
    let expected = format!("010500{}10{M}07 0a 04 10{T} 0161 0162 05 10{M} ac02 00", "ab".repeat(32));
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected.replace(' ', ""));
}

#[test]
fn golden_changes() {
    let (id, h) = (bits(EntryId::from_random), "ab".repeat(32));
    let file = FileSummary { hash: ContentHash([0xab; 32]), size: 300 };
    check(FeedRow { last: 300, gone: 7 }, "01ac0207");
    let row = |change| ChangeRow { ms: 5, change };
    let (a, b) = (|| "a".to_owned(), || "b/".to_owned());
    let put = TreeChange::Put { id, path: a(), created: true, file };
    check(row(put), &format!("01050010{M}016101{h}ac02"));
    check(row(TreeChange::Made { id, path: b() }), &format!("01050110{M}02622f"));
    check(row(TreeChange::Removed { id, path: a() }), &format!("01050210{M}0161"));
    let file = Some(file);
    check(
        row(TreeChange::Renamed { id, from: b(), path: a(), file: None }),
        &format!("01050310{M}02622f016100"),
    );
    check(
        row(TreeChange::Renamed { id, from: a(), path: a(), file }),
        &format!("01050310{M}0161016101{h}ac02"),
    );
    check(Proposal { wall_ms: 5, op: Op::ForgetChanges { kept_ms: 300, max: 2 } }, "01050cac0202");
}

#[test]
fn golden_audit_log() {
    let (h, hash) = ("ab".repeat(32), [0xab; 32]);
    let (head, dropped) = (Head { number: 300, hash }, Head { number: 7, hash });
    check(AuditChainRow { head, dropped, last_ms: 5, oldest_ms: 2 }, &format!("01ac02{h}07{h}0502"));
    let sealed = Sealed { before: hash, hash, record: vec![1, 2] };
    check(AuditRow { ms: 5, sealed }, &format!("0105{h}{h}020102"));
    let of = |op| Proposal { wall_ms: 5, op };
    let token = TokenHash(hash);
    let audited = Audited { by: token, request: Some(300), op: Box::new(Op::Tick) };
    check(of(Op::Audited(audited)), &format!("010514{h}01ac0202"));
    let denied = Denied {
        who: Some(token),
        action: Deed::Read,
        outcome: Outcome::Forbidden,
        count: 300,
        object: "a".to_owned(),
    };
    let note = Op::NoteDenials { denied: vec![denied], kept_max: 7 };
    check(of(note), &format!("0105150101{h}0802ac02016107"));
    for (log, bytes) in [
        (DenialLog::Caller(Target::Own), "0000".to_owned()),
        (DenialLog::Caller(Target::Named("b".to_owned())), "00010162".to_owned()),
        (DenialLog::Caller(Target::Opened(tenant())), format!("000210{T}")),
        (DenialLog::Caller(Target::Various), "0003".to_owned()),
        (DenialLog::Owner(tenant()), format!("0110{T}")),
    ] {
        for (attempt, tried) in [(Attempt::READ, "0008"), (Attempt::Delete, "01")] {
            let group =
                DenialGroup { log: log.clone(), who: Some(token), attempt, outcome: Outcome::Forbidden };
            let denials = vec![Denial { group, count: 300, path: "a".to_owned() }];
            let expected = format!("01051d01{bytes}01{h}{tried}02ac02016107");
            check(of(Op::RecordDenials { denials, kept_max: 7 }), &expected);
        }
    }
    check(of(Op::ForgetAudit { kept_ms: 300, max: 2 }), "010516ac0202");
    let read =
        Op::NoteRead(GuestRead { tree: tenant(), path: "a".into(), entry: bits(EntryId::from_random) });
    check(of(read), &format!("01051710{T}016110{M}"));
    let read = ReadBy { by: token, request: Some(300), path: "a".into(), entry: bits(EntryId::from_random) };
    let reads = Op::NoteReads { tree: tenant(), reads: vec![read] };
    check(of(reads), &format!("01051810{T}01{h}01ac02016110{M}"));
}

#[test]
fn golden_backups() {
    let id = bits(BackupId::from_random);
    check(BackupRow { since_ms: 5, taken_ms: 300, expires_ms: Some(7) }, "0105ac020107");
    check(BackupRow { since_ms: 5, taken_ms: 300, expires_ms: None }, "0105ac0200");
    check(RestoredRow { backup: id, incarnation: 300 }, &format!("0110{M}ac02"));
    check(Proposal { wall_ms: 5, op: Op::BeginBackup { id, keep_ms: 300 } }, &format!("01050d10{M}ac02"));
    check(Proposal { wall_ms: 5, op: Op::ReleaseBackup { id } }, &format!("01050e10{M}"));
    check(Proposal { wall_ms: 5, op: Op::Unpin { max: 300 } }, "01050fac02");
    let part = Op::StoreBackupPart { id, number: 300, copy: a_copy() };
    check(Proposal { wall_ms: 5, op: part }, &format!("01051210{M}ac0210{M}0003effdb6f50d00ac0200"));
}

#[test]
fn golden_staged_contents() {
    let (h, id) = ("ab".repeat(32), bits(CopyId::from_random));
    let (hash, data) = (ContentHash([0xab; 32]), StagedData::received("xy".into(), 300));
    check(StagingRow { next: 300, contents: 2, bytes: 500 }, "01ac0202f403");
    let codec = Codec::ZSTD;
    check(StagedRow { hash, copy: id, codec, data: data.clone() }, &format!("01{h}10{M}01027879ac02"));
    let location = Location::Staged { group: 0, number: 300 };
    let row = CopyRow { copy: Copy { location, ..a_copy() }, key: None };
    check(row, &format!("0110{M}0100ac0200ac020000"));
    let file = PutFile {
        path: "a".into(),
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: bits(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Chunk(ChunkRef { chunk: Chunk { hash, size: 300 }, new_copy: None }),
        idempotency: None,
    };
    let put = PutStaged { file, copy: id, codec, data, staged_bytes_max: 300 };
    let command = ClientCommand {
        token: TokenHash([0xab; 32]),
        session: bits(SessionId::from_random),
        sequence: 7,
        action: Action::PutStaged(put),
    };
    let file = format!("0161 00000000 00 00 10{M} ac02 01{h}ac0200 00");
    check(
        Proposal { wall_ms: 5, op: Op::Client(command) },
        &format!("010500{h}10{M}07 08 {file} 10{M} 01 027879ac02 ac02").replace(' ', ""),
    );
    let packed = vec![Packed { hash, number: 300, copy: a_copy(), spare: id }];
    check(
        Proposal { wall_ms: 5, op: Op::Pack { packed } },
        &format!("010513 01 {h}ac02 10{M}0003effdb6f50d00ac0200 10{M}").replace(' ', ""),
    );
}

#[test]
fn there_is_room_at_once_for_a_content_and_what_brings_it() {
    let (hash, copy, codec) = (ContentHash([0xab; 32]), bits(CopyId::from_random), Codec::PLAIN);
    let data = StagedData::new(vec![7; 4096].into());
    let row = StagedRow { hash, copy, codec, data: data.clone() };
    let put = PutStaged { file: put("a", NewContent::Empty), copy, codec, data, staged_bytes_max: 300 };
    let command = ClientCommand {
        token: TokenHash([0xab; 32]),
        session: bits(SessionId::from_random),
        sequence: 7,
        action: Action::PutStaged(put),
    };
    let proposal = Proposal { wall_ms: 5, op: Op::Client(command) };
    let (stored, sent) = (row.encode(), proposal.encode());
    // The capacity would double if the checksum after the data had made the buffer grow.
    assert!(stored.capacity() < 5_000 && sent.capacity() < 5_000);
    assert_eq!((StagedRow::decode(&stored), Proposal::decode(&sent)), (Ok(row), Ok(proposal)));
}

#[test]
fn golden_commands() {
    let client = |action| {
        let command = ClientCommand {
            token: TokenHash([0xab; 32]),
            session: bits(SessionId::from_random),
            sequence: 7,
            action,
        };
        Proposal { wall_ms: 5, op: Op::Client(command) }
    };
    let h = "ab".repeat(32);
    let head = format!("010500{h}10{M}07");
    let wanted =
        ChunkRef { chunk: Chunk { hash: ContentHash([0xab; 32]), size: 300 }, new_copy: Some(a_copy()) };
    let chunk = format!("{h}ac020110{M}0003effdb6f50d00ac0200");
    let put = PutFile {
        path: "a/b".into(),
        condition: Condition { if_none_match_any: true, ..Condition::default() },
        content_type: Some("t".into()),
        user_metadata: vec![("k".into(), "v".into())],
        entry_id: bits(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Chunk(wanted),
        idempotency: Some(Idempotency { key: "i".into(), fingerprint: [0xab; 32] }),
    };
    check(
        client(Action::PutFile(put)),
        &format!("{head}0003612f6200000001010174010 16b017610{M}ac0201{chunk}010169{h}").replace(' ', ""),
    );
    let add =
        AddReferences { manifest: manifest(), first_number: 64, first_offset: 300, chunks: vec![wanted] };
    check(client(Action::AddReferences(add)), &format!("{head}0110{M}40ac0201{chunk}"));
    check(client(Action::AbandonManifest { manifest: manifest() }), &format!("{head}0210{M}"));
    let make = MakeDirectory {
        path: "a/".into(),
        entry_id: bits(EntryId::from_random),
        directory_seed: 300,
        exist_ok: true,
        idempotency: None,
    };
    check(client(Action::MakeDirectory(make)), &format!("{head}0302612f10{M}ac020100"));
    let delete =
        Delete { path: "a".into(), condition: Condition::default(), recursive: true, idempotency: None };
    check(client(Action::Delete(delete.clone())), &format!("{head}040161000000000100"));
    let rest = Action::DeleteRest(bits(EntryId::from_random), delete);
    check(client(rest), &format!("{head}0e10{M}0161000000000100"));
    let report = Action::ReportDamaged { hash: ContentHash([0xab; 32]), copy: bits(CopyId::from_random) };
    check(client(report), &format!("{head}05{h}10{M}"));
    let administer = |change| client(Action::Administer(Administer { change, idempotency: None }));
    let root = bits(EntryId::from_random);
    let create = Change::CreateTenant { name: "a".into(), tenant: tenant(), root };
    check(administer(create), &format!("{head}0600016110{T}10{M}00"));
    check(administer(Change::DeleteTenant { tenant: tenant() }), &format!("{head}060110{T}00"));
    let create_key = Change::CreateKey {
        tenant: tenant(),
        name: "k".into(),
        principal: bits(PrincipalId::from_random),
        token: TokenHash([0xab; 32]),
        access: Access::Write,
    };
    check(administer(create_key), &format!("{head}060210{T}016b10{M}{h}0100"));
    let revoke = Change::RevokeKey { tenant: tenant(), name: "k".into() };
    check(administer(revoke), &format!("{head}060310{T}016b00"));
    let people = |change| administer(Change::People { tenant: tenant(), change });
    let id = bits(PrincipalId::from_random);
    let create = PeopleChange::Create { id, name: "a".into(), sort: Sort::Group };
    check(people(create), &format!("{head}060510{T}0010{M}01610100"));
    check(people(PeopleChange::Delete(Named::User("a".into()))), &format!("{head}060510{T}0100016100"));
    let set = PeopleChange::SetRole { user: "a".into(), role: Role::Manager };
    check(people(set), &format!("{head}060510{T}0201610100"));
    let (group, member) = ("g".to_owned(), Named::Group("a".into()));
    check(people(PeopleChange::AddMember { group, member }), &format!("{head}060510{T}03016701016100"));
    let (group, member) = ("g".to_owned(), Named::User("a".into()));
    check(people(PeopleChange::RemoveMember { group, member }), &format!("{head}060510{T}04016700016100"));
    let called = || ("a".to_owned(), Identity { issuer: "i".into(), subject: "s".into() });
    let (user, identity) = called();
    check(people(PeopleChange::AddIdentity { user, identity }), &format!("{head}060510{T}0501610169017300"));
    let (user, identity) = called();
    check(
        people(PeopleChange::RemoveIdentity { user, identity }),
        &format!("{head}060510{T}0601610169017300"),
    );
    let secret = || {
        let (id, token) = (bits(KeyId::from_random), TokenHash([0xab; 32]));
        NewSecret { id, token, sealed: Sealed(vec![1, 2]) }
    };
    let key = NewKey {
        tenant: tenant(),
        name: "k".into(),
        user: Some("a".into()),
        principal: id,
        access: Access::Write,
        secret: secret(),
        ends_ms: Some(300),
    };
    let make = format!("{head}060610{T}016b01016110{M}0110{M}{h}02010201ac0200");
    check(administer(Change::MakeKey(key)), &make);
    let rotate = Change::RotateKey { tenant: tenant(), name: "k".into(), secret: secret(), overlap_ms: 300 };
    check(administer(rotate), &format!("{head}060710{T}016b10{M}{h}020102ac0200"));
    check(administer(Change::SuspendTenant { tenant: tenant() }), &format!("{head}060810{T}00"));
    check(administer(Change::ResumeTenant { tenant: tenant() }), &format!("{head}060910{T}00"));
    let rename = Change::RenameTenant { tenant: tenant(), name: "b".into() };
    check(administer(rename), &format!("{head}060a10{T}016200"));
    let rename = Rename {
        from: "a".into(),
        to: "b".into(),
        replace: true,
        condition: Condition::default(),
        directory_seed: 300,
        at_once: 1000,
        idempotency: None,
    };
    check(
        client(Action::Rename(rename)),
        &format!("{head}07 0161 0162 01 00000000 ac02 e807 00").replace(' ', ""),
    );
    let carry = Op::Carry { tenant: tenant(), entries: 300 };
    check(Proposal { wall_ms: 5, op: carry }, &format!("01050b10{T}ac02"));
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    check(
        administer(Change::SetQuota { tenant: tenant(), quota }),
        &format!("{head}060410{T}01ac0200000000"),
    );
    let Op::Client(command) = client(Action::AbandonManifest { manifest: manifest() }).op else { panic!() };
    let elsewhere = Proposal { wall_ms: 5, op: Op::ClientIn { tree: tenant(), command } };
    check(elsewhere, &format!("010509 10{T}{h}10{M}070210{M}").replace(' ', ""));
    check(Proposal { wall_ms: 5, op: Op::ClearTenants }, "01050a");
    check(Proposal { wall_ms: 5, op: Op::AgreeOn { version: 2 } }, "01051102");
    let sessions = vec![bits(SessionId::from_random)];
    check(Proposal { wall_ms: 5, op: Op::OpenSessions { sessions } }, &format!("0105010110{M}"));
    check(Proposal { wall_ms: 5, op: Op::Tick }, "010502");
    check(Proposal { wall_ms: 5, op: Op::Drain }, "010503");
    check(Proposal { wall_ms: 5, op: Op::Expire }, "010504");
    check(Proposal { wall_ms: 5, op: Op::Condemn { grace_ms: 300, max: 2 } }, "010506ac0202");
    let copy = CondemnedCopy {
        hash: ContentHash([0xab; 32]),
        copy: bits(CopyId::from_random),
        volume: VolumeId(3),
        cookie: Cookie(0xdead_beef),
    };
    let forget = Op::Forget { copies: vec![copy] };
    let (winner, loser) = (bits(CopyId::from_random), bits(CopyId::from_random));
    let merge = Merge { hash: ContentHash([0xab; 32]), winner, loser, max: 3 };
    check(Proposal { wall_ms: 5, op: Op::Merge(merge) }, &format!("010508{h}10{M}10{M}03"));
    check(Proposal { wall_ms: 5, op: forget }, &format!("01050701{h}10{M}03effdb6f50d"));
}

/// Filers of one group, and a filer that replays its own log, produce the same rows only with the same
/// limits. A limit that must vary has to travel in the command, as in `Condemn`.
#[test]
fn what_commands_are_bounded_by_belongs_to_the_format() {
    use hay_common::limits::*;

    use crate::limits::*;
    let at_once = [DELETE_BATCH_MAX, RENAME_AT_ONCE_MAX, RENAME_CHECKED_MAX, RENAMES_UNDER_WAY_MAX];
    assert_eq!(at_once, [500, 1_000, 10_000, 16]);
    assert_eq!(RENAME_AT_ONCE_BYTES, 512 << 10);
    assert_eq!([SHARES_PER_TENANT_MAX, SHARE_TENANTS_MAX, IMPORTS_KEPT_MAX], [10_000, 64, 16]);
    assert_eq!(SHARES_BYTES_MAX, 4 << 20);
    assert_eq!([SHARE_WRONG_PASSWORDS_MAX, IMPORT_AT_ONCE_MAX], [10, 1_000]);
    assert_eq!(USAGE_DAYS_ENDED_MAX, 400);
    assert_eq!([KEYS_PER_TENANT_MAX, DRAIN_BATCH_MAX, EXPIRE_BATCH_MAX], [1_000, 1_024, 1_024]);
    assert_eq!([USERS_PER_TENANT_MAX, GROUPS_PER_TENANT_MAX, KEY_SECRETS_BEFORE_MAX], [10_000, 1_000, 4]);
    assert_eq!([IDENTITY_BYTES_MAX, IDENTITIES_PER_USER_MAX, IDENTITIES_PER_TENANT_MAX], [255, 8, 5_000]);
    assert_eq!((SESSION_WINDOW, SESSIONS_MAX, SESSIONS_PER_GRANT_MAX), (4_096, 4_096, 16));
    let times =
        [SESSION_IDLE_MIN, LOG_TIME_JUMP_MAX, LOG_TIME_LEAD_MAX, SESSION_TTL, MANIFEST_TTL, IDEMPOTENCY_KEPT];
    assert_eq!(times.map(|time| time.as_secs()), [3_600, 60, 604_800, 86_400, 86_400, 600]);
    assert_eq!(
        [PATH_BYTES_MAX, PATH_DEPTH_MAX, SEGMENT_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX],
        [1_024, 128, 255, 128]
    );
    assert_eq!([CHUNK_BYTES_MAX, REFS_PER_ROW_MAX, FILE_CHUNKS_MAX as usize], [8 << 20, 64, 1 << 20]);
    assert_eq!(MANIFEST_FANOUT, 1_024);
    assert_eq!((FILE_BYTES_MAX, TENANT_BYTES_MAX), (8 << 40, (1 << 63) - 1));
    assert_eq!([USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX, CONTENT_TYPE_BYTES_MAX], [8_192, 64, 255]);
    let permissions =
        [PERMISSION_DEPTH_MAX, PERMISSION_BREADTH_MAX, PERMISSION_READS_MAX, GRANTS_PER_ENTRY_MAX as u32];
    assert_eq!(permissions, [160, 1_000, 10_000, 1_000]);
    assert_eq!(
        [UPLOAD_PIECE_BYTES_MIN, UPLOAD_PIECE_BYTES_MAX, UPLOAD_NOTE_BYTES_MAX],
        [256 << 10, 64 << 20, 8_192]
    );
    assert_eq!([UPLOADS_PER_PRINCIPAL_MAX, UPLOAD_PARTS_MAX, UPLOAD_JOINED_ROWS_MAX], [1_000, 256, 2_048]);
    let times = [UPLOAD_LIFE_MAX, UPLOAD_RENEWED_AFTER, UPLOAD_ANSWER_KEPT];
    assert_eq!(times.map(|time| time.as_secs()), [2_592_000, 3_600, 86_400]);
    assert_eq!([AUDIT_PERMISSIONS_KEPT_MAX, AUDIT_SHARES_KEPT_MAX, AUDIT_GUESTS_KEPT_MAX], [100_000; 3]);
    assert_eq!((REFUSED_COUNTED.as_secs(), REFUSED_BYTES_MIN), (3_600, 256 << 20));
}

#[test]
fn the_hash_of_nothing() {
    assert_eq!(EMPTY_HASH, hay_common::manifest::content_hash(&[]));
}

proptest! {
    #[test]
    fn no_bytes_make_a_decoder_panic(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let _ = (EntryRow::decode(&bytes), RefsRow::decode(&bytes), Proposal::decode(&bytes), Reply::decode(&bytes));
        let _ = (keys::refs_first(&bytes), keys::timed_manifest(&bytes), keys::expiring_session(&bytes));
        let _ = (keys::entry_path(&bytes), keys::expiring_idempotency(&bytes), keys::is_hot(&bytes));
    }
}
