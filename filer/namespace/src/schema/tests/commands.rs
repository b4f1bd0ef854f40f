//! Golden bytes of log commands, and the limits that are part of the format.
//!
//! In the expected hex, `{T}` is the sample tenant id, `{M}` the sample id of any other kind, and `{h}` the
//! sample hash. `check` asserts a value's encoding and that it decodes again.

use super::*;

#[test]
fn golden_commands() {
    let client = |action| {
        let command = ClientCommand {
            token: TokenHash([0xab; 32]),
            session: sample_id(SessionId::from_random),
            sequence: 7,
            action,
        };
        Proposal { wall_ms: 5, op: Op::Client(command) }
    };
    let h = "ab".repeat(32);
    let head = format!("010500{h}10{M}07");
    let request =
        ChunkRef { chunk: Chunk { hash: ContentHash([0xab; 32]), size: 300 }, new_copy: Some(sample_copy()) };
    let chunk = format!("{h}ac020110{M}0003effdb6f50d00ac0200");
    let put = PutFile {
        path: "a/b".into(),
        condition: Condition { if_none_match_any: true, ..Condition::default() },
        content_type: Some("t".into()),
        user_metadata: vec![("k".into(), "v".into())],
        entry_id: sample_id(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Chunk(request),
        idempotency: Some(Idempotency { key: "i".into(), fingerprint: [0xab; 32] }),
        labels: None,
    };
    check(
        client(Action::PutFile(put)),
        &format!("{head}0003612f6200000001010174010 16b017610{M}ac0201{chunk}010169{h}").replace(' ', ""),
    );
    let add =
        AddReferences { manifest: manifest(), first_number: 64, first_offset: 300, chunks: vec![request] };
    let credited = Action::AddCreditedReferences { request: add.clone(), credit_bytes: 5 };
    check(client(credited), &format!("{head}1a10{M}40ac0201{chunk}05"));
    check(client(Action::AddReferences(add)), &format!("{head}0110{M}40ac0201{chunk}"));
    check(client(Action::ReplaceCopy(request)), &format!("{head}19{chunk}"));
    check(client(Action::AbandonManifest { manifest: manifest() }), &format!("{head}0210{M}"));
    let update = hay_metadata::files::UpdateMetadata {
        path: "a".into(),
        set: vec![("b".into(), "c".into())],
        remove: vec!["d".into()],
        condition: Default::default(),
        seed: 5,
        idempotency: None,
    };
    check(client(Action::UpdateMetadata(update)), &format!("{head}1201610101620163010164000000000500"));
    let make = MakeDirectory {
        path: "a/".into(),
        entry_id: sample_id(EntryId::from_random),
        directory_seed: 300,
        exist_ok: true,
        idempotency: None,
    };
    check(client(Action::MakeDirectory(make)), &format!("{head}0302612f10{M}ac020100"));
    let delete =
        Delete { path: "a".into(), condition: Condition::default(), recursive: true, idempotency: None };
    check(client(Action::Delete(delete.clone())), &format!("{head}040161000000000100"));
    let continue_delete = Action::ContinueDelete(sample_id(EntryId::from_random), delete);
    check(client(continue_delete), &format!("{head}0e10{M}0161000000000100"));
    let report =
        Action::ReportDamaged { hash: ContentHash([0xab; 32]), copy: sample_id(CopyId::from_random) };
    check(client(report), &format!("{head}05{h}10{M}"));
    let administer = |change| client(Action::Administer(Administer { change, idempotency: None }));
    let root = sample_id(EntryId::from_random);
    let create = Change::CreateTenant { name: "a".into(), tenant: tenant(), root };
    check(administer(create), &format!("{head}0600016110{T}10{M}00"));
    check(administer(Change::DeleteTenant { tenant: tenant() }), &format!("{head}060110{T}00"));
    let create_key = Change::CreateKey {
        tenant: tenant(),
        name: "k".into(),
        principal: sample_id(PrincipalId::from_random),
        token: TokenHash([0xab; 32]),
        access: Access::Write,
    };
    check(administer(create_key), &format!("{head}060210{T}016b10{M}{h}0100"));
    let revoke = Change::RevokeKey { tenant: tenant(), name: "k".into() };
    check(administer(revoke), &format!("{head}060310{T}016b00"));
    let principal_change = |change| administer(Change::Principals { tenant: tenant(), change });
    let id = sample_id(PrincipalId::from_random);
    let create = PrincipalChange::Create { id, name: "a".into(), kind: PrincipalKind::Group };
    check(principal_change(create), &format!("{head}060510{T}0010{M}01610100"));
    check(
        principal_change(PrincipalChange::Delete(PrincipalRef::User("a".into()))),
        &format!("{head}060510{T}0100016100"),
    );
    let set = PrincipalChange::SetRole { user: "a".into(), role: Role::Manager };
    check(principal_change(set), &format!("{head}060510{T}0201610100"));
    let (group, member) = ("g".to_owned(), PrincipalRef::Group("a".into()));
    check(
        principal_change(PrincipalChange::AddMember { group, member }),
        &format!("{head}060510{T}03016701016100"),
    );
    let (group, member) = ("g".to_owned(), PrincipalRef::User("a".into()));
    check(
        principal_change(PrincipalChange::RemoveMember { group, member }),
        &format!("{head}060510{T}04016700016100"),
    );
    let user_and_identity = || ("a".to_owned(), Identity { issuer: "i".into(), subject: "s".into() });
    let (user, identity) = user_and_identity();
    check(
        principal_change(PrincipalChange::AddIdentity { user, identity }),
        &format!("{head}060510{T}0501610169017300"),
    );
    let (user, identity) = user_and_identity();
    check(
        principal_change(PrincipalChange::RemoveIdentity { user, identity }),
        &format!("{head}060510{T}0601610169017300"),
    );
    let secret = || {
        let (id, token) = (sample_id(KeyId::from_random), TokenHash([0xab; 32]));
        NewSecret { id, token, encrypted: EncryptedSecret(vec![1, 2]) }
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
    check(administer(Change::MakeKey(key.clone())), &make);
    let import = administer(Change::ImportKey { key, access_key_id: "b".into() });
    check(import, &format!("{head}060f10{T}016b01016110{M}0110{M}{h}02010201ac02016200"));
    let bucket = Change::CreateInitialBucket { name: "b".into(), entry_id: sample_id(EntryId::from_random) };
    check(administer(bucket), &format!("{head}0610016210{M}00"));
    let rotate = Change::RotateKey { tenant: tenant(), name: "k".into(), secret: secret(), overlap_ms: 300 };
    check(administer(rotate), &format!("{head}060710{T}016b10{M}{h}020102ac0200"));
    let user = Some("a".into());
    let replace = Change::ReplaceSecret { tenant: tenant(), name: "k".into(), user, secret: secret() };
    check(administer(replace), &format!("{head}061510{T}016b01016110{M}{h}02010200"));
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
        batch_size: 1000,
        idempotency: None,
    };
    check(
        client(Action::Rename(rename)),
        &format!("{head}07 0161 0162 01 00000000 ac02 e807 00").replace(' ', ""),
    );
    let move_entries = Op::MoveEntries { tenant: tenant(), entries: 300 };
    check(Proposal { wall_ms: 5, op: move_entries }, &format!("01050b10{T}ac02"));
    let quota = Quota { hard_bytes: Some(300), ..Quota::default() };
    check(
        administer(Change::SetQuota { tenant: tenant(), quota }),
        &format!("{head}060410{T}01ac0200000000"),
    );
    check(
        administer(Change::SetQuotaCount { tenant: tenant(), is_distinct: true }),
        &format!("{head}061410{T}0100"),
    );
    let limits = crate::schema::tenants::RateLimits { read_bytes_per_s: Some(1_024), ..Default::default() };
    check(
        administer(Change::SetRateLimits { tenant: tenant(), limits }),
        &format!("{head}0612 10{T} 00 018008 00 00").replace(' ', ""),
    );
    let Op::Client(command) = client(Action::AbandonManifest { manifest: manifest() }).op else { panic!() };
    let in_other_tree = Proposal { wall_ms: 5, op: Op::ClientInTree { tree: tenant(), command } };
    check(in_other_tree, &format!("010509 10{T}{h}10{M}070210{M}").replace(' ', ""));
    check(Proposal { wall_ms: 5, op: Op::ClearTenants }, "01050a");
    check(Proposal { wall_ms: 5, op: Op::ActivateVersion { version: 2 } }, "01051102");
    let sessions = vec![sample_id(SessionId::from_random)];
    check(Proposal { wall_ms: 5, op: Op::OpenSessions { sessions } }, &format!("0105010110{M}"));
    check(Proposal { wall_ms: 5, op: Op::Tick }, "010502");
    check(Proposal { wall_ms: 5, op: Op::Drain }, "010503");
    check(Proposal { wall_ms: 5, op: Op::Expire }, "010504");
    check(Proposal { wall_ms: 5, op: Op::MarkGarbage { grace_ms: 300, max: 2 } }, "010506ac0202");
    let copy = MarkedCopy {
        hash: ContentHash([0xab; 32]),
        copy: sample_id(CopyId::from_random),
        volume: VolumeId(3),
        cookie: Cookie(0xdead_beef),
    };
    let remove_copies = Op::RemoveCopies { copies: vec![copy] };
    let (winner, loser) = (sample_id(CopyId::from_random), sample_id(CopyId::from_random));
    let merge = Merge { hash: ContentHash([0xab; 32]), winner, loser, max: 3 };
    check(Proposal { wall_ms: 5, op: Op::Merge(merge) }, &format!("010508{h}10{M}10{M}03"));
    check(Proposal { wall_ms: 5, op: remove_copies }, &format!("01050701{h}10{M}03effdb6f50d"));
}

#[test]
fn job_commands_and_rows_are_fixed() {
    use crate::schema::jobs::{self, CursorRow, Partition};
    let (hash, copy, h) = (ContentHash([0xab; 32]), sample_id(CopyId::from_random), "ab".repeat(32));
    let (partition, cursor) = (Partition::of_content(&hash), CursorRow { next: vec![7], within: vec![8] });
    check(cursor.clone(), "0101070108");
    check(crate::schema::values::SpareRow { tenant: tenant() }, &format!("0110{T}"));
    assert_eq!(jobs::cursor(0x22, partition), [0x0b, 0x22, 0x0a]);
    assert_eq!(jobs::merge_queue(&hash, copy), [&[0x2e][..], &hash.0, copy.as_bytes()].concat());
    for (op, bytes) in [
        (Op::ExpireFeed { tenant: tenant(), kept_ms: 3, max: 2 }, format!("2710{T}0302")),
        (Op::UpdateMergeQueue { copies: vec![(hash, copy)], is_queued: true }, format!("2801{h}10{M}01")),
        (Op::SaveCursor { family: 0x22, partition, cursor }, "29220a01070108".to_owned()),
        (Op::ReencryptSecrets(Vec::new()), "2a00".to_owned()),
        (
            Op::Reinstate { tenant: tenant(), hash, spare: copy, current: copy },
            format!("3210{T}{h}10{M}10{M}"),
        ),
    ] {
        check(Proposal { wall_ms: 5, op }, &format!("0105{bytes}"));
    }
}

/// Filers of one group, and a filer that replays its own log, produce the same rows only with the same
/// limits. A limit that must vary has to travel in the command, as in `MarkGarbage`.
#[test]
fn command_limits_are_fixed() {
    use hay_common::limits::*;

    use crate::limits::*;
    let batch_size = [DELETE_BATCH_MAX, RENAME_BATCH_ENTRIES_MAX, RENAME_CHECKED_MAX, PENDING_RENAMES_MAX];
    assert_eq!(batch_size, [500, 1_000, 10_000, 16]);
    assert_eq!(RENAME_BATCH_BYTES_MAX, 512 << 10);
    assert_eq!([SHARES_PER_TENANT_MAX, SHARE_TENANTS_MAX, IMPORTS_KEPT_MAX], [10_000, 64, 16]);
    assert_eq!(SHARES_BYTES_MAX, 4 << 20);
    assert_eq!([SHARE_WRONG_PASSWORDS_MAX, IMPORT_BATCH_MAX], [10, 1_000]);
    assert_eq!(USAGE_DAYS_CLOSED_MAX, 400);
    assert_eq!([KEYS_PER_TENANT_MAX, DRAIN_BATCH_MAX, EXPIRE_BATCH_MAX], [1_000, 1_024, 1_024]);
    assert_eq!([USERS_PER_TENANT_MAX, GROUPS_PER_TENANT_MAX, KEY_PREVIOUS_SECRETS_MAX], [10_000, 1_000, 4]);
    assert_eq!([IDENTITY_BYTES_MAX, IDENTITIES_PER_USER_MAX, IDENTITIES_PER_TENANT_MAX], [255, 8, 5_000]);
    assert_eq!((SESSION_WINDOW, SESSIONS_MAX, SESSIONS_PER_GRANT_MAX), (4_096, 4_096, 16));
    let times = [
        SESSION_IDLE_MIN,
        LOG_TIME_JUMP_MAX,
        LOG_TIME_LEAD_MAX,
        SESSION_TTL,
        MANIFEST_TTL,
        IDEMPOTENCY_KEY_TTL,
        TIMESTAMP_LEAD_MAX,
    ];
    assert_eq!(times.map(|time| time.as_secs()), [3_600, 60, 604_800, 86_400, 86_400, 600, 31_622_400]);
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
        [UPLOAD_PIECE_BYTES_MIN, UPLOAD_PIECE_BYTES_MAX, UPLOAD_METADATA_BYTES_MAX],
        [256 << 10, 64 << 20, 8_192]
    );
    assert_eq!([UPLOADS_PER_PRINCIPAL_MAX, UPLOAD_PARTS_MAX, UPLOAD_JOINED_ROWS_MAX], [1_000, 256, 2_048]);
    let times = [UPLOAD_TTL_MAX, UPLOAD_RENEWAL_MIN, UPLOAD_RESULT_RETENTION];
    assert_eq!(times.map(|time| time.as_secs()), [2_592_000, 3_600, 86_400]);
    assert_eq!(
        [AUDIT_PERMISSIONS_KEPT_MAX, AUDIT_SHARES_KEPT_MAX, AUDIT_CROSS_TENANT_KEPT_MAX],
        [100_000; 3]
    );
    assert_eq!((REFUSED_BYTES_WINDOW.as_secs(), REFUSED_BYTES_MIN), (3_600, 256 << 20));
    assert_eq!([REPLACING_UPLOADS_MAX, UPLOAD_METADATA_FREE_BYTES, UPLOAD_ITEM_BYTES], [32, 256 << 10, 256]);
    assert_eq!([RATE_LIMIT_REQUESTS_PER_S, RATE_LIMIT_BYTES_PER_S], [1..=10_000_000, 1_024..=(1 << 40)]);
}

#[test]
fn conversion_commands_are_fixed() {
    use hay_metadata::conversion::{ConversionStep, Pending, Residue, ResidueSite};
    let chunk = ChunkRef { chunk: Chunk { hash: ContentHash([0xab; 32]), size: 3 }, new_copy: None };
    let pending = Pending { tenant: tenant(), name: vec![7], change: 2 };
    let residue = Residue { site: ResidueSite::Metadata, since_ms: 4, copies: 6 };
    for (step, bytes) in [
        (ConversionStep::Replace { tenant: tenant(), chunk }, format!("0010{T}{}0300", "ab".repeat(32))),
        (ConversionStep::Encrypted(pending), format!("0110{T}010702")),
        (ConversionStep::Compacted(residue), "02010406".to_owned()),
    ] {
        check(Proposal { wall_ms: 5, op: Op::Conversion(step) }, &format!("010534{bytes}"));
    }
}
