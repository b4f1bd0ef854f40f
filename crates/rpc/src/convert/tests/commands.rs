//! Round trips of commands and their outcomes through the wire format.

use hay_common::charging::Charging;
use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::identity::Identity;
use hay_common::ids::ContentHash;
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::staged::StagedData;
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::caller::{Caller, Idempotency, TokenHash};
use hay_metadata::files::*;
use hay_metadata::keys::{Access, EncryptedSecret, NewKey, NewSecret};
use hay_metadata::lookup::ResolveItem;
use hay_metadata::namespaces::{ChangeNamespace, NamespaceOp, NewMember, NewNamespace};
use hay_metadata::permissions::{Grantee, PermissionChange, Relation, SetPermission};
use hay_metadata::policies::{SetChunking, SetEncryption};
use hay_metadata::presigned::{PresignedEvent, PresignedMethod};
use hay_metadata::principals::{PrincipalChange, PrincipalKind, PrincipalRef, Role};
use hay_metadata::shares::*;
use hay_metadata::tenants::{Administer, Change, Quota};
use hay_metadata::uploads::*;

use super::id;
use crate::convert::to_postcard;
use crate::v1;

/// An id seed whose high and low halves differ, so that swapping them fails the round trip.
const SEED: u128 = 3 << 64 | 4;
const HASH: ContentHash = ContentHash([7; 32]);
const CHUNK: ChunkRef = ChunkRef { chunk: Chunk { hash: HASH, size: 3 }, new_copy: None };

fn command(action: Action) -> Command {
    Command {
        caller: Caller::new(TokenHash([1; 32]), Some(id(2))),
        session: id(3),
        sequence: 4,
        action,
        md5: Some([5; 16]),
    }
}

fn decode_postcard(bytes: &[u8]) -> Result<Action, ErrorCode> {
    let valid = v1::Command::from(command(Action::AbandonManifest { manifest: id(1) }));
    let message = v1::Command { action: bytes.to_vec().into(), ..valid };
    Command::try_from(message).map(|command| command.action).map_err(|failure| failure.code)
}

/// Also checks that a truncated or extended action is refused.
#[track_caller]
fn assert_round_trip(action: Action) {
    let bytes = to_postcard(&action);
    assert_eq!(decode_postcard(&bytes), Ok(action.clone()));
    for length in 0..bytes.len() {
        assert_eq!(decode_postcard(&bytes[..length]), Err(ErrorCode::InvalidArgument), "{length} bytes");
    }
    assert_eq!(decode_postcard(&[&bytes[..], &[0]].concat()), Err(ErrorCode::InvalidArgument));

    let command = command(action);
    let message = v1::Command::from(command.clone());
    assert_eq!(Command::try_from(message), Ok(command));
}

fn idempotency() -> Option<Idempotency> {
    Some(Idempotency { key: "key".into(), fingerprint: [5; 32] })
}

fn condition() -> Condition {
    Condition { if_match: vec![HASH], if_none_match_any: true, ..Condition::default() }
}

fn put(content: NewContent) -> PutFile {
    let attributes =
        Attributes { content_type: Some("text/plain".into()), user_metadata: vec![("a".into(), "b".into())] };
    let put = PutFile::new("a/b".into(), attributes, NewIds { entry: id(6), directories: SEED });
    PutFile { condition: condition(), content, idempotency: idempotency(), ..put }
}

#[test]
fn file_commands_round_trip() {
    let manifest = NewContent::Manifest { id: id(8), root: HASH, chunk_count: 2, size: 9 };
    let source =
        SourceFile { tree: Some(id(9)), path: "s".into(), entry: id(10), hash: HASH, modified_ms: 11 };
    let delete =
        Delete { path: "d/".into(), condition: condition(), recursive: true, idempotency: idempotency() };
    for action in [
        Action::PutFile(put(NewContent::Empty)),
        Action::PutFile(put(manifest)),
        Action::PutStaged(PutStaged {
            file: put(NewContent::Chunk(CHUNK)),
            copy: id(12),
            codec: Codec::PLAIN,
            data: StagedData::new("abc".into()),
            staged_bytes_max: 0,
        }),
        Action::Compose(Compose { file: put(manifest), sources: vec![source] }),
        Action::AddReferences(AddReferences {
            manifest: id(8),
            first_number: 1,
            first_offset: 2,
            chunks: vec![CHUNK],
        }),
        Action::AbandonManifest { manifest: id(8) },
        Action::Discard(Discard { manifest: Some(id(8)), stored_bytes: 1, chunks: vec![CHUNK] }),
        Action::MakeDirectory(MakeDirectory {
            path: "d/".into(),
            entry_id: id(6),
            directory_seed: SEED,
            exist_ok: true,
            idempotency: idempotency(),
        }),
        Action::Delete(delete.clone()),
        Action::ContinueDelete(id(13), delete),
        Action::Rename(Rename {
            from: "a".into(),
            to: "b".into(),
            replace: true,
            condition: condition(),
            directory_seed: SEED,
            batch_size: 0,
            idempotency: idempotency(),
        }),
        Action::Presigned(PresignedEvent {
            id: 3,
            path: "a".into(),
            method: PresignedMethod::Upload,
            expires_ms: 5,
            is_use: false,
        }),
        Action::ReportDamaged { hash: HASH, copy: id(12) },
    ] {
        assert_round_trip(action);
    }
}

#[test]
fn administrative_changes_round_trip() {
    let (tenant, name) = (id(1), || "name".to_owned());
    let token = TokenHash([2; 32]);
    let secret = || NewSecret { id: id(3), token, encrypted: EncryptedSecret(vec![4]) };
    let principals = |change| Change::Principals { tenant, change };
    let identity = || Identity { issuer: "issuer".into(), subject: "subject".into() };
    let namespace = |op| Change::Namespace(ChangeNamespace { name: name(), op });
    let member = |relation| NewMember { tenant: "member".into(), relation };
    let quota = Quota { hard_bytes: Some(1), soft_bytes: Some(2), hard_objects: Some(3), soft_objects: None };
    for change in [
        Change::CreateTenant { name: name(), tenant, root: id(5) },
        Change::DeleteTenant { tenant },
        Change::SuspendTenant { tenant },
        Change::ResumeTenant { tenant },
        Change::RenameTenant { tenant, name: name() },
        Change::SetQuota { tenant, quota },
        Change::CreateKey { tenant, name: name(), principal: id(6), token, access: Access::Read },
        Change::MakeKey(NewKey {
            tenant,
            name: name(),
            user: Some("user".into()),
            principal: id(6),
            access: Access::Write,
            secret: secret(),
            ends_ms: Some(7),
        }),
        Change::RotateKey { tenant, name: name(), secret: secret(), overlap_ms: 8 },
        Change::RevokeKey { tenant, name: name() },
        principals(PrincipalChange::Create {
            id: id(6),
            name: name(),
            kind: PrincipalKind::User(Role::Manager),
        }),
        principals(PrincipalChange::Create { id: id(6), name: name(), kind: PrincipalKind::Group }),
        principals(PrincipalChange::Delete(PrincipalRef::Group(name()))),
        principals(PrincipalChange::SetRole { user: name(), role: Role::Member }),
        principals(PrincipalChange::AddMember { group: name(), member: PrincipalRef::User("user".into()) }),
        principals(PrincipalChange::RemoveMember {
            group: name(),
            member: PrincipalRef::User("user".into()),
        }),
        principals(PrincipalChange::AddIdentity { user: name(), identity: identity() }),
        principals(PrincipalChange::RemoveIdentity { user: name(), identity: identity() }),
        namespace(NamespaceOp::Create(NewNamespace {
            id: tenant,
            root: id(5),
            owner: Some("owner".into()),
            members: vec![member(None)],
            default: Relation::VIEWER,
            seed: SEED,
            key: None,
        })),
        namespace(NamespaceOp::Delete),
        namespace(NamespaceOp::AddMember { member: member(Some(Relation::EDITOR)), seed: SEED }),
        namespace(NamespaceOp::RemoveMember { member: "member".into() }),
        namespace(NamespaceOp::Join { seed: SEED }),
        namespace(NamespaceOp::Leave),
        Change::SetCharging { mode: Charging::Split },
        Change::Encryption(SetEncryption {
            tenant,
            path: "d/".into(),
            encryption: Some(Encryption::Tenant),
            key: None,
        }),
        Change::Chunking(SetChunking { tenant, path: "d/".into(), chunking: Some(Chunking::Content) }),
    ] {
        assert_round_trip(Action::Administer(Administer { change, idempotency: idempotency() }));
    }
}

#[test]
fn permission_and_sharing_commands_round_trip() {
    let grant = PermissionChange::Grant { relation: Relation::OWNER, expires_ms: Some(1) };
    for (to, change) in [
        (Grantee::Everybody, grant),
        (Grantee::Tenant { name: "tenant".into() }, PermissionChange::Revoke { relation: None }),
        (Grantee::Key { tenant: "tenant".into(), principal: id(1) }, grant),
        (
            Grantee::Named(PrincipalRef::User("user".into())),
            PermissionChange::Revoke { relation: Some(Relation::VIEWER) },
        ),
    ] {
        assert_round_trip(Action::SetPermission(SetPermission {
            path: "a".into(),
            to,
            change,
            idempotency: idempotency(),
        }));
    }
    let (reference, password) = (SecretHash([2; 32]), Some(SecretHash([3; 32])));
    for change in [
        SharingChange::Create(CreateShare {
            share: id(4),
            path: "a".into(),
            reference,
            expires_ms: Some(5),
            allowed: vec!["tenant".into()],
            max_imports: Some(6),
            password,
            keep: true,
        }),
        SharingChange::Revoke(id(4)),
        SharingChange::Import(ImportShared {
            import: id(7),
            reference,
            password,
            target: "b".into(),
            batch_size: 0,
        }),
        SharingChange::ContinueImport { import: id(7), batch_size: 0 },
        SharingChange::Link(CreateLink {
            source_tree: id(8),
            source: "a".into(),
            target: "b".into(),
            relation: Relation::EDITOR,
            entry_id: id(9),
            directory_seed: SEED,
        }),
    ] {
        assert_round_trip(Action::Sharing(Sharing { change, idempotency: idempotency() }));
    }
}

#[test]
fn upload_commands_round_trip() {
    let (upload, progress) = (id(1), UploadProgress { chunks: 2, bytes: 3, replaced: 4 });
    let begin = |mode| {
        UploadOp::Begin(BeginUpload {
            upload,
            file: put(NewContent::Empty),
            size: Some(5),
            mode,
            digest: Some([6; 32]),
            client_metadata: "note".into(),
            ttl_ms: 7,
        })
    };
    let add = |chunks| UploadOp::AddChunks(AddChunks { upload, offset: 8, expected_bytes: Some(9), chunks });
    for op in [
        begin(UploadMode::Sequential),
        begin(UploadMode::Pieces { bytes: 10 }),
        add(ChunkSource::Inline(vec![CHUNK])),
        add(ChunkSource::Manifest(id(11))),
        UploadOp::SetSize { upload, size: 12 },
        UploadOp::Complete(CompleteUpload { upload, path: "a".into(), progress, root: HASH }),
        UploadOp::Abort { upload, started_by: Some(id(13)) },
        UploadOp::Join(JoinUploads {
            upload,
            file: put(NewContent::Empty),
            client_metadata: "note".into(),
            parts: vec![ConcatPart { upload: id(14), progress }],
            root: HASH,
        }),
        UploadOp::CompleteRechunked(CompleteRechunked {
            upload,
            path: "a".into(),
            progress,
            content: NewContent::Chunk(CHUNK),
            client_metadata: "note".into(),
        }),
    ] {
        assert_round_trip(Action::Upload(op));
    }
}

#[test]
fn outcomes_round_trip() {
    let import = ImportProgress {
        id: id(1),
        files: 2,
        directories: 3,
        bytes: 4,
        skipped: 5,
        is_directory: true,
        more: true,
    };
    for result in [
        Ok(Outcome { id: Some([6; 16]), replaced: true, ..Outcome::default() }),
        Ok(Outcome { removed: 7, more: true, directory: Some(id(8)), ..Outcome::default() }),
        Ok(Outcome { import: Some(import), more: true, ..Outcome::default() }),
        Err(Failure::new(ErrorCode::NotFound, "not found")),
    ] {
        assert_eq!(Outcome::try_from(v1::Outcome::from(result.clone())), result);
    }
}

#[test]
fn malformed_commands_are_rejected() {
    let valid = v1::Command::from(command(Action::PutFile(put(NewContent::Empty))));
    let code = |command: v1::Command| Command::try_from(command).unwrap_err().code;
    assert_eq!(code(v1::Command { caller: None, ..valid.clone() }), ErrorCode::InvalidArgument);
    assert_eq!(
        code(v1::Command { session: vec![1; 15].into(), ..valid.clone() }),
        ErrorCode::InvalidArgument
    );
    assert_eq!(code(v1::Command { md5: vec![1; 15].into(), ..valid.clone() }), ErrorCode::InvalidArgument);
    let other_group = valid.caller.clone().map(|caller| v1::Caller { group: 1, ..caller });
    assert_eq!(code(v1::Command { caller: other_group, ..valid.clone() }), ErrorCode::InvalidArgument);
    assert_eq!(code(v1::Command { action: Default::default(), ..valid }), ErrorCode::InvalidArgument);
}

#[test]
fn malformed_caller_is_refused() {
    let valid = v1::Caller::from(Caller::new(TokenHash([1; 32]), Some(id(2))));
    assert!(Caller::try_from(valid.clone()).is_ok());
    for caller in [
        v1::Caller { token_hash: Default::default(), ..valid.clone() },
        v1::Caller { token_hash: vec![1; 31].into(), ..valid.clone() },
        v1::Caller { tree: vec![1; 17].into(), ..valid.clone() },
        v1::Caller { peer: vec![1; 5].into(), ..valid },
    ] {
        let code = Caller::try_from(caller.clone()).unwrap_err().code;
        assert_eq!(code, ErrorCode::InvalidArgument, "{caller:?}");
    }
}

#[test]
fn malformed_begin_is_refused() {
    let valid = v1::BeginRequest::from(BeginPut {
        caller: Caller::new(TokenHash([1; 32]), None),
        put: put(NewContent::Empty),
        content: None,
        size: None,
        ticket: Some((id(3), 4)),
        md5: Some([5; 16]),
    });
    assert!(BeginPut::try_from(valid.clone()).is_ok());
    for request in [
        v1::BeginRequest { caller: None, ..valid.clone() },
        v1::BeginRequest { put: Default::default(), ..valid.clone() },
        v1::BeginRequest { session: vec![1; 15].into(), ..valid.clone() },
        v1::BeginRequest { md5: vec![1; 15].into(), ..valid },
    ] {
        let code = BeginPut::try_from(request.clone()).err().map(|failure| failure.code);
        assert_eq!(code, Some(ErrorCode::InvalidArgument), "{request:?}");
    }
}

#[test]
fn lookup_needs_a_caller_and_a_path_in_utf8() {
    let caller = Some(Caller::new(TokenHash([1; 32]), None).into());
    let valid = v1::ResolveItem { caller, path: "a".into(), ..Default::default() };
    let refusal = |item| ResolveItem::try_from(item).err().map(|failure: Failure| failure.code);
    assert_eq!(refusal(valid.clone()), None);
    assert_eq!(refusal(v1::ResolveItem { caller: None, ..valid.clone() }), Some(ErrorCode::InvalidArgument));
    assert_eq!(refusal(v1::ResolveItem { path: vec![0xff].into(), ..valid }), Some(ErrorCode::InvalidPath));
}

#[test]
fn rechunked_upload_without_content_is_refused() {
    let complete = Action::Upload(UploadOp::CompleteRechunked(CompleteRechunked {
        upload: id(1),
        path: "a".into(),
        progress: UploadProgress { chunks: 2, bytes: 3, replaced: 4 },
        content: NewContent::Empty,
        client_metadata: String::new(),
    }));
    assert_eq!(decode_postcard(&to_postcard(&complete)), Err(ErrorCode::InvalidArgument));
}

#[test]
fn postcard_commands_are_validated() {
    let change = Change::RenameTenant { tenant: id(1), name: "a".into() };
    let valid = to_postcard(&Action::Administer(Administer { change, idempotency: None }));
    // Two variant numbers and the id come first. The name and the absent idempotency key follow.
    let (head, tail) = valid.split_at(valid.len() - 3);
    assert_eq!(tail, [1, b'a', 0]);
    assert_eq!(decode_postcard(&[head, &[1, 0xff, 0]].concat()), Err(ErrorCode::InvalidArgument));
    let huge_name = [head, &to_postcard(&(1_u64 << 60))].concat();
    assert_eq!(decode_postcard(&huge_name), Err(ErrorCode::InvalidArgument));

    let valid = to_postcard(&Action::Discard(Discard { manifest: None, stored_bytes: 0, chunks: vec![] }));
    let huge_list = [&valid[..valid.len() - 1], &to_postcard(&(1_u64 << 60))].concat();
    assert_eq!(decode_postcard(&huge_list), Err(ErrorCode::InvalidArgument));

    let begin = |mode| {
        Action::Upload(UploadOp::Begin(BeginUpload {
            upload: id(1),
            file: put(NewContent::Empty),
            size: None,
            mode,
            digest: None,
            client_metadata: String::new(),
            ttl_ms: 1,
        }))
    };
    // Pieces of no bytes do not reach the state machine.
    let empty_pieces = to_postcard(&begin(UploadMode::Pieces { bytes: 0 }));
    assert_eq!(decode_postcard(&empty_pieces), Ok(begin(UploadMode::Sequential)));
}

#[test]
fn postcard_command_of_newer_release_is_retryable() {
    assert_eq!(decode_postcard(&[127]), Err(ErrorCode::Overloaded));
    let change = Change::SuspendTenant { tenant: id(1) };
    let administer = to_postcard(&Action::Administer(Administer { change, idempotency: None }))[0];
    assert_eq!(decode_postcard(&[administer, 127]), Err(ErrorCode::Overloaded));

    let change = PermissionChange::Grant { relation: Relation(99), expires_ms: None };
    let set = SetPermission { path: "a".into(), to: Grantee::Everybody, change, idempotency: None };
    assert_eq!(decode_postcard(&to_postcard(&Action::SetPermission(set))), Err(ErrorCode::Overloaded));
}

#[test]
fn reference_to_a_staged_copy_without_its_bytes_is_dropped() {
    let location = Location::Staged { group: 0, number: 1 };
    let copy = Copy { id: id(1), location, codec: Codec::PLAIN, stored_bytes: 3, state: CopyState::Live };
    let actions = |chunk| {
        let add = AddReferences { manifest: id(1), first_number: 0, first_offset: 0, chunks: vec![chunk] };
        let discard = Discard { manifest: None, stored_bytes: 0, chunks: vec![chunk] };
        [Action::PutFile(put(NewContent::Chunk(chunk))), Action::AddReferences(add), Action::Discard(discard)]
    };
    let received =
        actions(ChunkRef { new_copy: Some(copy), ..CHUNK }).map(|sent| decode_postcard(&to_postcard(&sent)));
    assert_eq!(received, actions(CHUNK).map(Ok));
}
