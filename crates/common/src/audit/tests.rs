use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const CHAIN: Chain = Chain { tenant: TenantId(Uuid::from_bytes([7; 16])), stream: Stream::Admin };

fn event(object: &str) -> Event {
    Event {
        principal: Some(PrincipalId(Uuid::from_bytes([8; 16]))),
        action: Action::CreateKey,
        object: object.to_owned(),
        entry: None,
        detail: "may write".to_owned(),
        outcome: Outcome::Done,
        count: 1,
        request: Some(0xfe),
        other: Some(TenantId(Uuid::from_bytes([9; 16]))),
    }
}

/// Builds a chain of `records` records. Also returns its head before the first record and after each one.
fn chain(records: usize) -> (Vec<ChainedRecord>, Vec<Head>) {
    let mut heads = vec![Head::empty_chain(CHAIN)];
    let mut head = heads[0];
    let append = |n: usize| {
        let chained = head.append(CHAIN, 1_000 + n as u64, event(&format!("key {n}")));
        heads.push(head);
        chained
    };
    ((0..records).map(append).collect(), heads)
}

/// Verifies a chain whose records up to `heads[0]` have expired.
fn verify(records: &[ChainedRecord], heads: &[Head]) -> Result<(), Fault> {
    let mut verifier = Verifier::after(CHAIN, heads[0]);
    for chained in records {
        verifier.verify_next(chained);
    }
    verifier.end(*heads.last().unwrap())
}

/// Relinks the records, as an attacker would to hide a change.
fn relink(records: &mut [ChainedRecord], mut head: Head) -> Head {
    for chained in records {
        let record = Record::decode(&chained.record).unwrap();
        *chained = head.append(CHAIN, record.ms, record.event);
    }
    head
}

#[test]
fn golden_record_bytes() {
    let mut head = Head::empty_chain(CHAIN);
    assert_eq!(head.to_string(), "0:08522a323f546ada0f6c7156397c9073a86fde37fc4d3cb1d8950aca5fab9604");
    let chained = head.append(CHAIN, 1_700_000_000_000, event("laptop"));
    let bytes = "011007070707070707070707070707070707000180d095ffbc3101100808080808080808080808080808080802066c6170746f70\
                 00096d6179207772697465000101fe01011009090909090909090909090909090909";
    assert_eq!(hex::encode(&chained.record), bytes);
    let text = "1:97c2009747bdd0884bbc0e1affff88b6c10508c1ca3489ea41a9891a93142c7c";
    assert_eq!((head.to_string().as_str(), text.parse()), (text, Ok(head)));
    let record = Record::decode(&chained.record).unwrap();
    assert_eq!((record.number, record.event), (1, event("laptop")));
    for length in 0..chained.record.len() {
        assert!(Record::decode(&chained.record[..length]).is_err(), "truncated to {length} bytes");
    }
    assert_eq!(Record::decode(&[2, 0]), Err(DecodeRecordError::NewerVersion(2)));
    for bad in ["", "1", "1:", "1:97c2", "x:97c2009747bdd0884bbc0e1affff88b6c10508c1ca3489ea41a9891a93142c7c"]
    {
        assert_eq!(bad.parse::<Head>(), Err(ParseHeadError), "{bad:?}");
    }
}

#[test]
fn enum_names_and_numbers_are_stable() {
    let actions = [
        (Action::CreateTenant, "create_tenant"),
        (Action::DeleteTenant, "delete_tenant"),
        (Action::CreateKey, "create_key"),
        (Action::RevokeKey, "revoke_key"),
        (Action::SetQuota, "set_quota"),
        (Action::BeginBackup, "begin_backup"),
        (Action::ReleaseBackup, "release_backup"),
        (Action::Administer, "administer"),
        (Action::Read, "read"),
        (Action::Write, "write"),
        (Action::CreateShare, "create_share"),
        (Action::RevokeShare, "revoke_share"),
        (Action::ImportShare, "import_share"),
        (Action::GrantPermission, "grant_permission"),
        (Action::RevokePermission, "revoke_permission"),
        (Action::CreateLink, "create_link"),
        (Action::CreateUser, "create_user"),
        (Action::DeleteUser, "delete_user"),
        (Action::SetRole, "set_role"),
        (Action::CreateGroup, "create_group"),
        (Action::DeleteGroup, "delete_group"),
        (Action::AddMember, "add_member"),
        (Action::RemoveMember, "remove_member"),
        (Action::RotateKey, "rotate_key"),
        (Action::SuspendTenant, "suspend_tenant"),
        (Action::ResumeTenant, "resume_tenant"),
        (Action::RenameTenant, "rename_tenant"),
        (Action::AddIdentity, "add_identity"),
        (Action::RemoveIdentity, "remove_identity"),
        (Action::SetCharging, "set_charging"),
        (Action::CreateNamespace, "create_namespace"),
        (Action::DeleteNamespace, "delete_namespace"),
        (Action::JoinNamespace, "join_namespace"),
        (Action::LeaveNamespace, "leave_namespace"),
        (Action::SetEncryption, "set_encryption"),
        (Action::SetChunking, "set_chunking"),
        (Action::ConfigureBucket, "configure_bucket"),
        (Action::ConfigureObject, "configure_object"),
        (Action::SetTrash, "set_trash"),
        (Action::EmptyTrash, "empty_trash"),
        (Action::CreateSnapshot, "create_snapshot"),
        (Action::DeleteSnapshot, "delete_snapshot"),
        (Action::Restore, "restore"),
        (Action::ConfigureEvents, "configure_events"),
        (Action::SetProvisioner, "set_provisioner"),
    ];
    for (number, (action, _)) in actions.into_iter().enumerate() {
        assert_eq!(postcard::to_vec(&action), Ok(vec![number as u8]));
    }
    for (number, outcome) in [Outcome::Done, Outcome::Unauthenticated, Outcome::Forbidden].iter().enumerate()
    {
        assert_eq!(postcard::to_vec(outcome), Ok(vec![number as u8]));
    }
    for stream in Stream::ALL {
        assert_eq!(postcard::to_vec(&stream), Ok(vec![stream as u8]));
        assert_eq!(Stream::of(stream as u8), Some(stream));
    }
    assert_eq!(Stream::of(6), None);
}

proptest! {
    #[test]
    fn untouched_chain_verifies_from_any_start(n in 0..20usize, from: Index) {
        let (records, heads) = chain(n);
        let from = from.index(heads.len());
        prop_assert_eq!(verify(&records[from..], &heads[from..]), Ok(()));
        // Another tenant's chain is not accepted in its place.
        if n > 0 {
            let other = Chain { tenant: CLUSTER, ..CHAIN };
            let mut verifier = Verifier::after(other, Head::empty_chain(other));
            verifier.verify_next(&records[0]);
            prop_assert_eq!(verifier.end(heads[1]), Err(Fault::Changed(1)));
        }
    }

    #[test]
    fn any_flipped_bit_is_detected(n in 1..20usize, at: Index, byte: Index, bit in 0..8u8) {
        let (mut records, heads) = chain(n);
        let at = at.index(n);
        let ChainedRecord { before, hash, record } = &mut records[at];
        let all = before.iter_mut().chain(hash).chain(record);
        let mut all: Vec<&mut u8> = all.collect();
        let byte = byte.index(all.len());
        *all[byte] ^= 1 << bit;
        prop_assert_eq!(verify(&records, &heads), Err(Fault::Changed(at as u64 + 1)));
    }

    #[test]
    fn rewritten_record_is_detected(n in 1..20usize, at: Index) {
        let (mut records, heads) = chain(n);
        let at = at.index(n);
        let mut previous_head = heads[at];
        records[at] = previous_head.append(CHAIN, 5, event("forged"));
        prop_assert_eq!(verify(&records, &heads), Err(Fault::Changed(at as u64 + 1)));
    }

    #[test]
    fn removed_records_are_detected(n in 1..20usize, from: Index, count: Index) {
        let (mut records, heads) = chain(n);
        let from = from.index(n);
        let count = 1 + count.index(n - from);
        records.drain(from..from + count);
        let first = from as u64 + 1;
        let fault = if from + count == n { Fault::CutOff(first) } else { Fault::Removed(first) };
        prop_assert_eq!(verify(&records, &heads), Err(fault));
    }

    #[test]
    fn reordered_records_are_detected(n in 2..20usize, first_index: Index, other: Index) {
        let (mut records, heads) = chain(n);
        let (first_index, other) = (first_index.index(n), other.index(n));
        prop_assume!(first_index != other);
        records.swap(first_index, other);
        prop_assert_eq!(verify(&records, &heads), Err(Fault::Reordered(first_index.min(other) as u64 + 1)));
    }

    /// A head saved elsewhere exposes a rewrite of all later records and of the chain's own head.
    #[test]
    fn saved_head_exposes_a_full_rewrite(n in 1..20usize, at: Index, saved: Index) {
        let (mut records, heads) = chain(n);
        let at = at.index(n);
        let saved = heads[at + 1 + saved.index(n - at)];
        let missing_head = |records: &[ChainedRecord], last: Head| {
            assert_eq!(verify(records, &[heads[0], last]), Ok(()));
            let mut expected = SavedHeads::new([saved]);
            for chained in records {
                let number = Record::decode(&chained.record).unwrap().number;
                expected.mark_found(&Head { number, hash: chained.hash });
            }
            expected.missing().next()
        };
        prop_assert_eq!(missing_head(&records, heads[n]), None);
        prop_assert_eq!(missing_head(&records[..at], heads[at]), Some(saved), "truncated before the saved head");
        let mut changed = Record::decode(&records[at].record).unwrap();
        changed.event.object.push('x');
        records[at].record = changed.encode();
        let last = relink(&mut records[at..], heads[at]);
        prop_assert_eq!(missing_head(&records, last), Some(saved));
    }
}
