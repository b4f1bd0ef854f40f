//! Golden bytes of the rows and commands of individual features, such as shares, uploads and backups.
//!
//! In the expected hex, `{T}` is the sample tenant id, `{M}` the sample id of any other kind, and `{h}` the
//! sample hash. `check` asserts a value's encoding and that it decodes again.

use hay_metadata::caller::Connection;
use hay_metadata::uploads::OtherUploadId;

use crate::schema::tests::events::check_bytes;
use crate::schema::tests::*;
use crate::schema::{leaves, shares};

#[test]
fn golden_shares() {
    let (id, share, h) = (sample_id(EntryId::from_random), sample_id(ShareId::from_random), "ab".repeat(32));
    let row = ShareRow {
        path: "a".into(),
        entry: id,
        reference: SecretHash([0xab; 32]),
        created_ms: 5,
        expires_ms: Some(300),
        allowed: vec![Allowed { name: "b".into(), tenant: Some(tenant()) }],
        max_imports: Some(2),
        imports: 1,
        password: None,
        wrong_passwords: 3,
        keep: true,
        last_change: None,
    };
    let numbered = ShareRow { last_change: Some(300), ..row.clone() };
    check(numbered, &format!("02016110{M}{h}0501ac020101620110{T}010201000301ac02"));
    check(row, &format!("01016110{M}{h}0501ac020101620110{T}010201000301"));
    check(ReferenceRow { tenant: tenant(), share }, &format!("0110{T}10{M}"));
    let totals = ImportTotals { files: 1, directories: 2, bytes: 300, skipped: 4 };
    let row = ImportRow {
        owner: tenant(),
        share,
        from: "a/".into(),
        to: "b/".into(),
        is_revocable: true,
        started_ms: 5,
        next: Some(b"c".to_vec()),
        part: Some((manifest(), manifest())),
        ids: 300,
        totals,
    };
    check(row, &format!("0110{T}10{M}02612f02622f01050101630110{M}10{M}ac020102ac0204"));
    let entry = EntryRow { attributes: vec![Attribute::Imported(share)], ..sample_entry() };
    check(entry, &format!("0110{M}000002{h}ac0280d095ffbc31010510{M}"));
    check(Answer::Sharing(SharingAnswer::Created(share)), &format!("010a0010{M}"));
    check(Answer::Sharing(SharingAnswer::Revoked), "010a01");
    check(Answer::Sharing(SharingAnswer::WrongPassword(3)), "010a0203");
    let imported = SharingAnswer::Imported {
        import: sample_id(ImportId::from_random),
        totals,
        is_directory: true,
        more: false,
    };
    check(Answer::Sharing(imported), &format!("010a0310{M}0102ac02040100"));
    assert_eq!(shares::share_in(&shares::share(tenant(), share)), Some(share));
    assert!(shares::shares(tenant()).contains(&shares::share(tenant(), share)));
    assert_eq!(hex(&shares::revoked_share(share)), format!("62{M}"));
    assert_eq!(hex(&shares::reference(&SecretHash([0xab; 32]))), format!("61{h}"));
}

#[test]
fn golden_leaves() {
    check(LeafDedupRow { next: 300 }, "01ac02");
    let h = "ab".repeat(32);
    let chunks = vec![Chunk { hash: ContentHash([0xab; 32]), size: 300 }];
    check(Part::Chunks(RefsRow { offset: 300, chunks }), &format!("01ac0201{h}ac02"));
    let leaf = leaves::leaf_id(&ContentHash([0xab; 32]));
    let row = LeafRow { offset: 300, leaf, chunks: 1024, bytes: 300 };
    let id = "abababababab8bababababababababab";
    check(Part::Leaf(row), &format!("02ac0210{id}8008ac02"));
    assert!(RefsRow::decode(&row.encode()).is_err(), "a reader of chunk rows must reject a leaf row");
    assert_eq!((leaves::is_leaf(leaf), leaves::is_leaf(manifest())), (true, false));
    let key = leaves::leaf_dedup(tenant(), manifest());
    assert_eq!(leaves::parse_leaf_dedup(&key), Some((tenant(), manifest())));
    let dedup_leaf = Op::DedupLeaf { tenant: tenant(), manifest: manifest() };
    check(Proposal { wall_ms: 5, op: dedup_leaf }, &format!("01051c10{T}10{M}"));
}

#[test]
fn golden_uploads() {
    let (id, h) = (sample_id(UploadId::from_random), "ab".repeat(32));
    let file = PutFile {
        path: "a".into(),
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: sample_id(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Empty,
        idempotency: None,
        labels: None,
    };
    let sample_file = format!("0161 00000000 00 00 10{M} ac02 00 00");
    let row = UploadRow {
        file: file.clone(),
        size: Some(300),
        mode: UploadMode::Pieces { bytes: 300 },
        digest: None,
        client_metadata: "n".into(),
        started_ms: 5,
        ttl_ms: 6,
        expires_ms: 7,
        replaced: 2,
        counted: Default::default(),
    };
    let fields = format!("{sample_file} 01ac02 00ac02 00 016e 05 06 07 02");
    check(row.clone(), &format!("01 {fields}").replace(' ', ""));
    let counted = crate::schema::tenants::UploadUsage { uploads: 1, metadata_bytes: 300 };
    check(UploadRow { counted, ..row }, &format!("02 {fields} 01ac02").replace(' ', ""));
    let (answer, content_type) = (Answer::Upload { id }, Some("t".to_owned()));
    let done =
        UploadDoneRow { answer, path: "a".into(), content_type, client_metadata: "n".into(), expires_ms: 7 };
    check(done, &format!("01 0c10{M} 0161 010174 016e 07").replace(' ', ""));
    let (token, session) = (TokenHash([0xab; 32]), sample_id(SessionId::from_random));
    let progress = UploadProgress { chunks: 2, bytes: 300, replaced: 3 };
    let root = ContentHash([0xab; 32]);
    let begin = BeginUpload {
        upload: id,
        file: file.clone(),
        size: Some(300),
        mode: UploadMode::Sequential,
        digest: None,
        client_metadata: String::new(),
        ttl_ms: 6,
    };
    let chunks = ChunkSource::Manifest(manifest());
    let add_chunks = AddChunks { upload: id, offset: 300, expected_bytes: Some(5), chunks };
    let complete = CompleteUpload { upload: id, path: "a".into(), progress, root };
    let content = NewContent::Manifest { id: manifest(), root, chunk_count: 5, size: 300 };
    let rechunked =
        CompleteRechunked { upload: id, path: "a".into(), progress, content, client_metadata: "n".into() };
    let parts = vec![ConcatPart { upload: id, progress }];
    let join = JoinUploads { upload: id, file, client_metadata: String::new(), parts, root };
    let references =
        AddReferences { manifest: manifest(), first_number: 2, first_offset: 3, chunks: Vec::new() };
    for (request, expected) in [
        (UploadOp::Begin(begin), format!("00 10{M} {sample_file} 01ac02 01 00 00 06")),
        (UploadOp::AddChunks(add_chunks), format!("01 10{M} ac02 0105 01 10{M}")),
        (UploadOp::SetSize { upload: id, size: 300 }, format!("02 10{M} ac02")),
        (UploadOp::Complete(complete), format!("03 10{M} 0161 02ac0203 {h}")),
        (UploadOp::Abort { upload: id, started_by: None }, format!("04 10{M} 00")),
        (UploadOp::Join(join), format!("05 10{M} {sample_file} 00 01 10{M}02ac0203 {h}")),
        (UploadOp::CompleteRechunked(rechunked), format!("06 10{M} 0161 02ac0203 02 10{M} {h} 05 ac02 016e")),
        (UploadOp::Forget { upload: id }, format!("07 10{M}")),
        (UploadOp::AddReferences { upload: id, request: references }, format!("08 10{M} 10{M} 02 03 00")),
        (UploadOp::AbortOther(OtherUploadId::Multipart(vec![7])), "09 00 0107".to_owned()),
        (UploadOp::AbortOther(OtherUploadId::Request(manifest())), format!("09 01 10{M}")),
    ] {
        let command = ClientCommand { token, session, sequence: 7, action: Action::Upload(request) };
        let expected = format!("010500{h}10{M}07 0b {expected}").replace(' ', "");
        check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
    }
}

#[test]
fn golden_discard() {
    let (token, session) = (TokenHash([0xab; 32]), sample_id(SessionId::from_random));
    let discard = Discard { manifest: Some(manifest()), stored_bytes: 300, chunks: Vec::new() };
    let command = ClientCommand { token, session, sequence: 7, action: Action::Discard(discard) };
    let expected = format!("010500{}10{M}070d0110{M}ac0200", "ab".repeat(32));
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
}

#[test]
fn golden_presigned() {
    use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
    let (token, session) = (TokenHash([0xab; 32]), sample_id(SessionId::from_random));
    let method = PresignedMethod::Upload;
    let event = PresignedEvent { id: 3, path: "a".into(), method, expires_ms: 300, is_use: false };
    let command = ClientCommand { token, session, sequence: 7, action: Action::Presigned(event) };
    let expected = format!("010500{}10{M}071003016101ac0200", "ab".repeat(32));
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
}

#[test]
fn golden_narrow_token() {
    use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
    use hay_metadata::scope::{Scope, ScopeAccess, TokenEvent};
    let (method, access) = (PresignedMethod::Upload, ScopeAccess::Create);
    let grant = PresignedEvent { id: 3, path: "a".into(), method, expires_ms: 300, is_use: false };
    let action = Action::NarrowToken(TokenEvent { grant, access, file_bytes_max: 9 });
    assert_eq!(hex(&postcard::to_vec(&action).unwrap()), "1e03016101ac02000209");
    // Stored uploads have the id that derives from the scope.
    let scope = Scope::new(TenantId::from_slice(&[1; 16]).unwrap(), "a", access, 9);
    let op = Op::Scoped(scope, Box::new(Op::Tick));
    check(Proposal { wall_ms: 5, op }, "0105368b595430a7548668d109e8b0c8e00cbc01020902");
    let uploader = scope.uploader(PrincipalId::from_slice(&[2; 16]).unwrap());
    assert_eq!(hex(uploader.as_bytes()), "2abcfd122bf4458eaa074ff34d1de275");
}

#[test]
fn golden_compose() {
    let (entry, h) = (sample_id(EntryId::from_random), "ab".repeat(32));
    let file = PutFile { entry_id: entry, directory_seed: 300, ..put("a", NewContent::Empty) };
    let sources = vec![SourceFile {
        tree: None,
        path: "a".into(),
        entry,
        hash: ContentHash([0xab; 32]),
        modified_ms: 5,
    }];
    let (token, session) = (TokenHash([0xab; 32]), sample_id(SessionId::from_random));
    let extension =
        Box::new(Extension { source: sources[0].clone(), kept_chunks: 300, manifest: manifest() });
    let data = StagedData::new(Vec::new().into());
    let copy = sample_id(CopyId::from_random);
    let staged = PutStaged { file: file.clone(), copy, codec: Codec::PLAIN, data, staged_bytes_max: 300 };
    let append = Action::Append(file.clone(), extension.clone());
    let action = Action::Compose(Compose { file, sources });
    let command = ClientCommand { token, session, sequence: 7, action };
    let sample_file = format!("0161 00000000 00 00 10{M} ac02 00 00");
    let expected = format!("010500{h}10{M}07 0c {sample_file} 01 00 0161 10{M} {h} 05").replace(' ', "");
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected);
    let sample_extension = format!("00 0161 10{M} {h} 05 ac02 10{M}");
    check_bytes(&append, &format!("1c {sample_file} {sample_extension}"));
    let expected = format!("1d {sample_file} 10{M} 00 0000 ac02 {sample_extension}");
    check_bytes(&Action::AppendStaged(staged, extension), &expected);
}

#[test]
fn golden_links() {
    let id = sample_id(EntryId::from_random);
    let link_target = StoredTarget { tenant: tenant(), path: "a/".into(), entry: id };
    let attributes = vec![Attribute::StoredTarget(link_target), Attribute::ReadOnly];
    let entry = EntryRow { content: Content::Link, attributes, ..sample_entry() };
    check(entry, &format!("0110{M}00000480d095ffbc31020610{T}02612f10{M}07"));
    let change = TreeChange::Linked { id, path: "a".into() };
    check(
        ChangeRow { ms: 5, change, actor: None, event: None, has_timed_cursor: false, client_address: None },
        &format!("01050410{M}0161"),
    );
    let change = TreeChange::Mounted { id, path: "a".into() };
    check(
        ChangeRow { ms: 5, change, actor: None, event: None, has_timed_cursor: false, client_address: None },
        &format!("01050510{M}0161"),
    );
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
    let (token, session) = (TokenHash([0xab; 32]), sample_id(SessionId::from_random));
    let command = ClientCommand { token, session, sequence: 7, action: Action::Sharing(sharing) };
    let expected = format!("010500{}10{M}07 0a 04 10{T} 0161 0162 05 10{M} ac02 00", "ab".repeat(32));
    check(Proposal { wall_ms: 5, op: Op::Client(command) }, &expected.replace(' ', ""));
}

#[test]
fn golden_changes() {
    let (id, h) = (sample_id(EntryId::from_random), "ab".repeat(32));
    let file = FileSummary { hash: ContentHash([0xab; 32]), size: 300 };
    check(FeedRow { last: 300, expired: 7, ..FeedRow::default() }, "01ac0207");
    let linked = crate::schema::values::LinkedUntil { expiry_ms: 5, return_ms: 6 };
    check(FeedRow { last: 300, expired: 7, linked, ..FeedRow::default() }, "02ac02070506");
    let row = |change| ChangeRow {
        ms: 5,
        change,
        actor: None,
        event: None,
        has_timed_cursor: false,
        client_address: None,
    };
    let (a, b) = (|| "a".to_owned(), || "b/".to_owned());
    let put = TreeChange::Put { id, path: a(), created: true, file };
    check(row(put), &format!("01050010{M}016101{h}ac02"));
    check(row(TreeChange::DirectoryUpdated { id, path: b() }), &format!("01050710{M}02622f"));
    check(row(TreeChange::DirectoryCreated { id, path: b() }), &format!("01050110{M}02622f"));
    check(row(TreeChange::Removed { id, path: a() }), &format!("01050210{M}0161"));
    let removed = row(TreeChange::ObjectOnly { id, path: a() });
    let event = Some(ObjectEvent::marker_created(hay_metadata::s3::VersionId::Id(7)));
    let principal = sample_id(PrincipalId::from_random);
    for (actor, bytes) in [
        (Actor::System, "00".to_owned()),
        (Actor::Lifecycle, "01".to_owned()),
        (Actor::Anonymous, "02".to_owned()),
        (Actor::Local(principal), format!("0310{M}")),
        (Actor::Foreign(tenant(), principal), format!("0410{T}10{M}")),
        (Actor::Link(tenant(), principal), format!("0510{T}10{M}")),
    ] {
        check(
            ChangeRow { actor: Some(actor), event, ..removed.clone() },
            &format!("02050610{M}016101{bytes}010501010700"),
        );
    }
    let timed = ChangeRow { actor: Some(Actor::System), has_timed_cursor: true, ..removed.clone() };
    let addressed = ChangeRow { client_address: Some([10, 0, 0, 7].into()), ..timed.clone() };
    check(addressed, &format!("04050610{M}0161010000000a000007"));
    check(timed, &format!("03050610{M}0161010000"));
    let mut without_actor = removed.encode();
    without_actor[0] = 2;
    without_actor.extend([0, 0]);
    assert_eq!(ChangeRow::decode(&without_actor), Err(DecodeRowError::Damaged { row: "change" }));
    check(LastRenameRow { number: 300 }, "01ac02");
    let file = Some(file);
    check(
        row(TreeChange::Renamed { id, from: b(), path: a(), file: None }),
        &format!("01050310{M}02622f016100"),
    );
    check(
        row(TreeChange::Renamed { id, from: a(), path: a(), file }),
        &format!("01050310{M}0161016101{h}ac02"),
    );
    check(Proposal { wall_ms: 5, op: Op::ExpireChanges { kept_ms: 300, max: 2 } }, "01050cac0202");
}

#[test]
fn golden_audit_log() {
    let (h, hash) = ("ab".repeat(32), [0xab; 32]);
    let (head, dropped) = (Head { number: 300, hash }, Head { number: 7, hash });
    check(AuditChainRow { head, dropped, last_ms: 5, oldest_ms: 2 }, &format!("01ac02{h}07{h}0502"));
    let chained = ChainedRecord { before: hash, hash, record: vec![1, 2] };
    check(AuditRow { ms: 5, chained }, &format!("0105{h}{h}020102"));
    let proposal_of = |op| Proposal { wall_ms: 5, op };
    let token = TokenHash(hash);
    let audited = Audited { token, request: Some(300), op: Box::new(Op::Tick) };
    check(proposal_of(Op::Audited(audited)), &format!("010514{h}01ac0202"));
    let denied = Denied {
        who: Some(token),
        action: AuditAction::Read,
        outcome: Outcome::Forbidden,
        count: 300,
        object: "a".to_owned(),
    };
    let record = Op::RecordLegacyDenials { denied: vec![denied], kept_max: 7 };
    check(proposal_of(record), &format!("0105150101{h}0802ac02016107"));
    for (log, bytes) in [
        (DenialLog::Caller(Target::Own), "0000".to_owned()),
        (DenialLog::Caller(Target::Named("b".to_owned())), "00010162".to_owned()),
        (DenialLog::Caller(Target::Opened(tenant())), format!("000210{T}")),
        (DenialLog::Caller(Target::Various), "0003".to_owned()),
        (DenialLog::Owner(tenant()), format!("0110{T}")),
    ] {
        for (attempt, attempt_hex) in [(Attempt::READ, "0008"), (Attempt::Delete, "01")] {
            let group =
                DenialGroup { log: log.clone(), token: Some(token), attempt, outcome: Outcome::Forbidden };
            let denials = vec![Denial { group, count: 300, path: "a".to_owned() }];
            let expected = format!("01051d01{bytes}01{h}{attempt_hex}02ac02016107");
            check(proposal_of(Op::RecordDenials { denials, kept_max: 7 }), &expected);
        }
    }
    check(proposal_of(Op::ExpireAudit { kept_ms: 300, max: 2 }), "010516ac0202");
    let read = Op::RecordRead(CrossTenantRead {
        tree: tenant(),
        path: "a".into(),
        entry: sample_id(EntryId::from_random),
    });
    check(proposal_of(read), &format!("01051710{T}016110{M}"));
    let read =
        AuditedRead { token, request: Some(300), path: "a".into(), entry: sample_id(EntryId::from_random) };
    let reads = Op::RecordReads { tree: tenant(), reads: vec![read] };
    check(proposal_of(reads), &format!("01051810{T}01{h}01ac02016110{M}"));
}

#[test]
fn golden_backups() {
    let id = sample_id(BackupId::from_random);
    check(BackupRow { since_ms: 5, taken_ms: 300, expires_ms: Some(7) }, "0105ac020107");
    check(BackupRow { since_ms: 5, taken_ms: 300, expires_ms: None }, "0105ac0200");
    check(RestoredRow { backup: id, incarnation: 300 }, &format!("0110{M}ac02"));
    check(Proposal { wall_ms: 5, op: Op::BeginBackup { id, keep_ms: 300 } }, &format!("01050d10{M}ac02"));
    check(Proposal { wall_ms: 5, op: Op::ReleaseBackup { id } }, &format!("01050e10{M}"));
    check(Proposal { wall_ms: 5, op: Op::Unpin { max: 300 } }, "01050fac02");
    let part = Op::StoreBackupPart { id, number: 300, copy: sample_copy() };
    check(Proposal { wall_ms: 5, op: part }, &format!("01051210{M}ac0210{M}0003effdb6f50d00ac0200"));
}

#[test]
fn golden_staged_contents() {
    let (h, id) = ("ab".repeat(32), sample_id(CopyId::from_random));
    let (hash, data) = (ContentHash([0xab; 32]), StagedData::received("xy".into(), 300));
    check(StagingRow { next: 300, contents: 2, bytes: 500 }, "01ac0202f403");
    let codec = Codec::ZSTD;
    check(
        StagedRow { hash, copy: id, codec, data: data.clone(), file: None },
        &format!("01{h}10{M}01027879ac02"),
    );
    let location = Location::Staged { group: 0, number: 300 };
    let row = CopyRow::new(Copy { location, ..sample_copy() });
    check(row, &format!("0110{M}0100ac0200ac020000"));
    let file = PutFile {
        path: "a".into(),
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: sample_id(EntryId::from_random),
        directory_seed: 300,
        content: NewContent::Chunk(ChunkRef { chunk: Chunk { hash, size: 300 }, new_copy: None }),
        idempotency: None,
        labels: None,
    };
    let put = PutStaged { file, copy: id, codec, data, staged_bytes_max: 300 };
    let command = ClientCommand {
        token: TokenHash([0xab; 32]),
        session: sample_id(SessionId::from_random),
        sequence: 7,
        action: Action::PutStaged(put),
    };
    let file = format!("0161 00000000 00 00 10{M} ac02 01{h}ac0200 00");
    check(
        Proposal { wall_ms: 5, op: Op::Client(command) },
        &format!("010500{h}10{M}07 08 {file} 10{M} 01 027879ac02 ac02").replace(' ', ""),
    );
    let packed = vec![Packed { hash, number: 300, copy: sample_copy(), fallback_copy_id: id }];
    check(
        Proposal { wall_ms: 5, op: Op::Pack { packed } },
        &format!("010513 01 {h}ac02 10{M}0003effdb6f50d00ac0200 10{M}").replace(' ', ""),
    );
}

#[test]
fn staged_content_encodes_without_reallocation() {
    let (hash, copy, codec) = (ContentHash([0xab; 32]), sample_id(CopyId::from_random), Codec::PLAIN);
    let data = StagedData::new(vec![7; 4096].into());
    let file = Some(FilePath { tenant: tenant(), path: "a".into() });
    let row = StagedRow { hash, copy, codec, data: data.clone(), file };
    let put = PutStaged { file: put("a", NewContent::Empty), copy, codec, data, staged_bytes_max: 300 };
    let command = ClientCommand {
        token: TokenHash([0xab; 32]),
        session: sample_id(SessionId::from_random),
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
fn golden_location_hints() {
    let (h, id, hash) = ("ab".repeat(32), sample_id(CopyId::from_random), ContentHash([0xab; 32]));
    let mut entry = EntryRow { modified_ms: 5, attributes: Vec::new(), ..sample_entry() };
    entry.set_hint(LocationHint::of(&crate::model::chunk(1), &sample_copy()));
    assert_eq!(entry.hinted_copy(), Some(sample_copy()));
    check(entry, &format!("01 10{M} 00 00 02{h}ac02 05 01 08{M}03deadbeef00ac02").replace(' ', ""));
    assert_eq!(hex(&hint_scan()), "0a");
    check(HintScanRow { next: vec![0x20, 7] }, "01022007");

    let file = Some(FilePath { tenant: tenant(), path: "a".into() });
    let data = StagedData::received("xy".into(), 300);
    let row = StagedRow { hash, copy: id, codec: Codec::ZSTD, data, file: file.clone() };
    check(row, &format!("02{h}10{M}01027879ac02 01 10{T}0161").replace(' ', ""));
    let packed = vec![(Packed { hash, number: 300, copy: sample_copy(), fallback_copy_id: id }, file)];
    check(
        Proposal { wall_ms: 5, op: Op::PackFiles { packed } },
        &format!("01051e 01 {h}ac02 10{M}0003effdb6f50d00ac0200 10{M} 01 10{T}0161").replace(' ', ""),
    );
    for (scan, expected) in [
        (None, "00"),
        (Some(ScanPosition::At(vec![0x20])), "01000120"),
        (Some(ScanPosition::Finished), "0101"),
    ] {
        let op = Op::RefreshHints { tenant: tenant(), paths: vec!["a".into()], scan };
        check(Proposal { wall_ms: 5, op }, &format!("01051f10{T}010161{expected}"));
    }
}

#[test]
fn golden_lifecycle() {
    use crate::command::{Expired, Expiry};

    let upload = Expired::Upload("c".into(), sample_id(UploadId::from_random));
    let items = vec![Expired::Current("a".into()), Expired::History("b".into(), 7), upload];
    let expiry =
        Expiry { tenant: tenant(), bucket: sample_id(EntryId::from_random), day_ms: 300, seed: 9, items };
    check(
        Proposal { wall_ms: 5, op: Op::Lifecycle(expiry) },
        &format!("01052010{T}10{M}ac0209030001610101620702016310{M}"),
    );
}

#[test]
fn golden_losses() {
    use hay_common::ids::VolumeId;
    use hay_common::model::CopyState;
    use hay_metadata::losses::{Abandonment, Extent, VolumeLoss};

    use crate::command::LossChange;

    let (volume, hash, copy) = (VolumeId(7), ContentHash([0xab; 32]), sample_id(CopyId::from_random));
    assert_eq!(hex(&crate::schema::losses::volume_loss(volume)), "a000000007");
    let row = VolumeLoss {
        extent: Extent::Missing,
        reason: "r".into(),
        fault: Some(5),
        is_only_outage: false,
        is_audited: true,
        unreadable: 3,
        abandoned: 4,
        abandonment: Abandonment::Complete,
    };
    check(row, "0102017201050001030402");
    let changes = vec![
        LossChange::Volume { volume, before: None, after: None },
        LossChange::Copy { hash, copy, state: CopyState::Unreadable },
        LossChange::Copy { hash, copy, state: CopyState::Abandoned },
        LossChange::Found { hash, copy },
        LossChange::Abandon { volume },
    ];
    let h = "ab".repeat(32);
    let expected = format!("010521050007000001{h}10{M}0301{h}10{M}0402{h}10{M}0307");
    check(Proposal { wall_ms: 5, op: Op::RecordLosses(changes) }, &expected);
}

#[test]
fn golden_fences() {
    use hay_common::ids::VolumeId;
    use hay_metadata::losses::LossRequest;

    use crate::command::LossChange;

    let volume = VolumeId(7);
    assert_eq!(hex(&crate::schema::losses::volume_fence(volume)), "a100000007");
    let changes = vec![LossChange::Fence { volume }, LossChange::Unfence { volume }];
    check(Proposal { wall_ms: 5, op: Op::RecordLosses(changes) }, "0105210204070507");
    let requests = [LossRequest::Fence(volume), LossRequest::Fenced(vec![volume])];
    assert_eq!(requests.map(|request| hex(&postcard::to_vec(&request).unwrap())), ["0307", "040107"]);
}

#[test]
fn golden_command_with_details() {
    let connection = Some(Connection { peer: [10, 0, 0, 7].into(), is_tls: true });
    let op = Op::Detailed(crate::command::Details { md5: Some([0xcd; 16]), connection }, Box::new(Op::Tick));
    check(Proposal { wall_ms: 5, op }, &format!("01052201{}01000a0000070102", "cd".repeat(16)));
}
