//! Engine conformance tests for encryption: policy enforcement, and decryption keys before and after a tenant
//! is deleted.

use hay_common::encryption::{Encryption, Lock, Seal, WrappedKey};
use hay_common::ids::{DomainKeyId, NeedleKey, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;

use super::market::{Market, code, of, share_of, token};
use super::uploading::cut;
use super::*;
use crate::collect::{Cursor, condemned, needles};
use crate::encryption::query::{all_borrowed_from_the_gone, all_keys, of_cluster, sift};
use crate::encryption::{KeepKeys, Reopened, Rewrapped, SetEncryption};
use crate::reconcile::are_named;
use crate::schema::encryption::{
    DomainKeyRow, EncryptionRow, OpenerRow, SealedNeedleRow, all_borrowed, borrowed, domain_key,
    domain_key_in, encryption, opener, sealed_needle,
};
use crate::schema::uploads::Arrival;
use crate::shares::CreateShare;
use crate::uploads::{Arrived, BeginUpload, CompleteUpload, Seen, TakeChunks, Uploading};

const CHUNK: u32 = CHUNK_BYTES_MAX as u32;

pub fn key(n: u8) -> WrappedKey {
    let id = DomainKeyId::from_random(u128::from(n) << 70);
    WrappedKey { id, master: "old".to_owned(), secret: vec![n; 3] }
}

/// A copy encrypted with the secret `key(n)`.
fn sealed_copy(id: u128, encryption: Encryption, n: u8) -> Copy {
    let seal = Seal { key: key(n).id, needle: NeedleKey((u128::from(n) << 100) | (id / 100)) };
    Copy { codec: Codec::PLAIN.sealed(encryption, seal), ..copy(id) }
}

/// Content `n` with a new encrypted copy.
pub fn sealed(n: u64, (id, encryption, by): (u128, Encryption, u8)) -> NewContent {
    let new_copy = Some(sealed_copy(id, encryption, by));
    NewContent::Chunk(ChunkRef { chunk: chunk(n), new_copy })
}

/// Checks that every readable content has a key, that no unneeded key remains, and that every encrypted
/// needle is indexed.
pub fn audit_encryption(all: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let secret = |id| all.get(&domain_key(id)).map(|row| DomainKeyRow::decode(row).unwrap());
    let mut needles: BTreeSet<_> =
        all.range(keys::all(Family::SealedNeedle)).map(|(key, _)| key.clone()).collect();
    for (key, row) in rows_of::<CopyRow>(all, Family::Copy) {
        if let Some(seal) = row.copy.codec.seal() {
            let name = sealed_needle(seal.needle, row.copy.id);
            assert!(needles.remove(&name), "a needle that nothing names");
            let SealedNeedleRow { hash } = Row::decode(&all[&name]).unwrap();
            assert_eq!(hash, hash_in(&key, 1));
        }
    }
    assert!(needles.is_empty(), "names of needles that nobody has");
    let mut openers: BTreeSet<_> = all.range(keys::all(Family::Opener)).map(|(key, _)| key.clone()).collect();
    let mut lent: BTreeSet<_> = all.range(keys::all(Family::Borrowed)).map(|(key, _)| key.clone()).collect();
    for (place, own) in rows_of::<OwnRow>(all, Family::Own) {
        let (tenant, hash) = (tenant_in(&place), hash_in(&place, 17));
        let copy = CopyRow::decode(&all[&keys::copy(&hash, own.copy)]).unwrap().copy;
        let is_there = all.contains_key(&keys::tenant(tenant));
        match copy.codec.encryption() {
            Encryption::None => {}
            Encryption::Content => assert!(secret(copy.codec.seal().unwrap().key).is_some()),
            Encryption::Tenant => match all.get(&opener(tenant, &hash)) {
                None => {
                    let row = secret(copy.codec.seal().unwrap().key);
                    assert!(!is_there || row.unwrap().of == Some(tenant), "{hash} does not open any more");
                }
                Some(row) => {
                    openers.remove(&opener(tenant, &hash));
                    let by = OpenerRow::decode(row).unwrap().by;
                    let is_lent = lent.remove(&borrowed(by, tenant, &hash));
                    let row = secret(by);
                    assert!(!is_there || row.is_some(), "{hash} does not open any more");
                    assert!(row.is_none_or(|row| is_lent == (row.of != Some(tenant))), "{hash}");
                }
            },
        }
    }
    assert!(openers.is_empty() && lent.is_empty(), "what was lent was not given back");
    for (place, row) in rows_of::<DomainKeyRow>(all, Family::DomainKey) {
        let id = domain_key_in(&place).unwrap();
        let of = all.get(&encryption(row.of)).map(|row| EncryptionRow::decode(row).unwrap().key);
        assert_eq!(of == Some(Some(id)), !row.is_retired, "whose secret {id} is");
        let is_lent = all.range(all_borrowed(id)).next().is_some();
        assert!(is_lent || !row.is_retired, "a secret that nobody needs");
    }
    for (place, row) in rows_of::<TenantRow>(all, Family::Tenant) {
        assert_eq!(all.contains_key(&encryption(Some(tenant_in(&place)))), row.is_encrypted);
    }
}

impl Market<'_> {
    pub fn keep_so(
        &mut self,
        n: u8,
        path: &str,
        encryption: Option<Encryption>,
        key: Option<WrappedKey>,
    ) -> Result<Answer, ErrorCode> {
        let wanted = SetEncryption { tenant: of(n), path: path.to_owned(), encryption, key };
        self.administer(Change::Encryption(wanted))
    }

    pub fn try_put(&mut self, n: u8, path: &str, content: NewContent) -> Result<(), ErrorCode> {
        // Ids are never reused.
        let id = path.bytes().fold(u128::from(n), |id, byte| id.wrapping_mul(257) + u128::from(byte));
        let entry_id = EntryId::from_random(id);
        self.act(n, Action::PutFile(PutFile { entry_id, ..put(path, content) })).map(drop)
    }

    /// The copy of a file of tenant `n`, and the keys that decrypt it.
    fn opens(&self, n: u8, path: &str) -> (CopyId, Option<Lock>) {
        let wanted = WantedChunks { count: 9, ..WantedChunks::default() };
        let (_, chunks) =
            view(self.engine, |rows| code(query::resolve(rows, &token(n), path, wanted))).unwrap();
        (chunks[0].copy.id, chunks[0].lock.as_deref().cloned())
    }

    fn keep_keys(&mut self, done: KeepKeys) -> u64 {
        let Reply::Swept { done, more: false } = self.op(Op::KeepKeys(done)) else { panic!("another reply") };
        audit(self.engine);
        done
    }
}

fn with(key: WrappedKey) -> Option<Lock> {
    Some(Lock { key, content_key: Vec::new() })
}

/// Runs the encryption conformance tests on an engine.
pub fn tenants_encrypt(engine: &mut dyn Engine) {
    let mut market = Market::open(engine, 5);
    needles_go_after_their_secret(&mut market);
    a_tenants_contents_come_sealed(&mut market);
    directories_differ(&mut market);
    what_began_before_is_secret_or_refused(&mut market);
    equal_contents_share_a_copy(&mut market);
    a_tenant_ends_with_its_secret(&mut market);
}

/// Nothing else is encrypted yet, so no secret at all remains once the tenant is deleted.
fn needles_go_after_their_secret(market: &mut Market<'_>) {
    market.keep_so(5, "", Some(Encryption::Tenant), Some(key(5))).unwrap();
    market.try_put(5, "gone", sealed(51, (5100, Encryption::Tenant, 5))).unwrap();
    market.administer(Change::DeleteTenant { tenant: of(5) }).unwrap();
    market.sweep();
    let (condemned, _) = view(market.engine, |rows| condemned(rows, &Cursor::start(), 9).unwrap()).unwrap();
    let names = view(market.engine, |rows| needles(rows, condemned.clone()).unwrap());
    let needle = sealed_copy(5100, Encryption::Tenant, 5).codec.seal().unwrap().needle;
    assert_eq!(names.into_iter().map(|(_, name)| name).collect::<Vec<_>>(), [needle]);
}

fn a_tenants_contents_come_sealed(market: &mut Market<'_>) {
    let tenants = Some(Encryption::Tenant);
    market.put(1, "before", with_copy(1, 100));
    assert_eq!(market.keep_so(1, "", tenants, None), Err(ErrorCode::KeyUnavailable));
    assert_eq!(market.keep_so(1, "nowhere/", tenants, Some(key(1))), Err(ErrorCode::NotFound));
    let wanted = SetEncryption { tenant: of(1), path: String::new(), encryption: None, key: None };
    let change = Administer { change: Change::Encryption(wanted), idempotency: None };
    assert_eq!(market.act(1, Action::Administer(change)), Err(ErrorCode::Forbidden));
    assert_eq!(market.keep_so(1, "", tenants, Some(key(1))), Ok(Answer::Done));
    assert_eq!(market.keep_so(1, "", tenants, Some(key(9))), Ok(Answer::Done), "it has a secret");

    // Plaintext writes are now refused, and existing plaintext copies cannot be used for deduplication.
    assert_eq!(market.opens(1, "before"), (copy(100).id, None));
    assert_eq!(market.try_put(1, "plain", with_copy(2, 200)), Err(ErrorCode::Overloaded));
    let weaker = sealed(2, (201, Encryption::Content, 1));
    assert_eq!(market.try_put(1, "weaker", weaker), Err(ErrorCode::Overloaded));
    let anothers = sealed(2, (202, Encryption::Tenant, 9));
    assert_eq!(market.try_put(1, "anothers", anothers), Err(ErrorCode::Overloaded), "nobody could open it");
    assert_eq!(market.try_put(1, "again", without_copy(1)), Err(ErrorCode::CopyGone));
    let staged_plainly = Action::PutStaged(staged("staged", 3, 300));
    assert_eq!(market.act(1, staged_plainly), Err(ErrorCode::CopyGone));
    let found = |market: &Market<'_>, path: Option<&str>| {
        let asked = vec![(chunk(1).hash, true), (chunk(2).hash, false)];
        let caller = Caller::from(&token(1));
        let (owned, seal) =
            view(market.engine, |rows| code(sift(rows, caller, path, asked.clone()))).unwrap();
        (owned, seal.map(|seal| (seal.encryption, seal.key.id)))
    };
    let wanted = Some((Encryption::Tenant, key(1).id));
    assert_eq!(found(market, Some("again")), (vec![false, false], wanted));

    // The tenant's row switches to the encrypted copy, for existing files too.
    market.try_put(1, "again", sealed(1, (101, Encryption::Tenant, 1))).unwrap();
    for path in ["before", "again"] {
        assert_eq!(market.opens(1, path), (copy(101).id, with(key(1))), "{path}");
    }
    assert_eq!(found(market, None), (vec![true, false], wanted));
    let PutStaged { file, data, staged_bytes_max, .. } = staged("staged", 3, 300);
    let Copy { id, codec, .. } = sealed_copy(300, Encryption::Tenant, 1);
    market.act(1, Action::PutStaged(PutStaged { file, copy: id, codec, data, staged_bytes_max })).unwrap();
    assert_eq!(market.opens(1, "staged"), (id, with(key(1))));
    market.act(1, delete("staged", false)).unwrap();
}

fn directories_differ(market: &mut Market<'_>) {
    market.put(1, "d/pub/e", NewContent::Empty);
    market.keep_so(1, "d/pub/", Some(Encryption::None), None).unwrap();
    market.try_put(1, "d/pub/open", with_copy(11, 1100)).unwrap();
    assert_eq!(market.try_put(1, "d/secret", with_copy(12, 1200)), Err(ErrorCode::Overloaded));
    let rename = |from: &str, to: &str| {
        Action::Rename(Rename {
            from: from.to_owned(),
            to: to.to_owned(),
            replace: true,
            condition: Condition::default(),
            directory_seed: 0x9000,
            at_once: 1,
            idempotency: None,
        })
    };
    // A policy follows a rename of its directory or of an ancestor. A new directory at the old path has no
    // policy.
    market.act(1, rename("d/", "moved/")).unwrap();
    market.try_put(1, "moved/pub/more", with_copy(13, 1300)).unwrap();
    market.sweep();
    while let Reply::Swept { more: true, .. } = market.op(Op::Carry { tenant: of(1), entries: 10 }) {}
    assert_eq!(market.try_put(1, "d/pub/x", with_copy(14, 1400)), Err(ErrorCode::Overloaded));
    market.act(1, delete("moved/", true)).unwrap();
    assert_eq!(market.try_put(1, "moved/pub/x", with_copy(14, 1401)), Err(ErrorCode::Overloaded));
    let said = |market: &Market<'_>| {
        let found = view(market.engine, |rows| code(of_cluster(rows, &TOKEN))).unwrap();
        found.trees.into_iter().map(|tree| (tree.name, tree.directories.len())).collect::<Vec<_>>()
    };
    assert_eq!(said(market), [("t1".to_owned(), 1)]);
}

/// Covers multi-chunk files of which some chunks arrived before the policy was set.
fn what_began_before_is_secret_or_refused(market: &mut Market<'_>) {
    let chunks = cut(41, 2 * u64::from(CHUNK));
    let plain = |nth: usize| ChunkRef { chunk: chunks[nth], new_copy: Some(copy(4100 + nth as u128)) };
    let secret = |nth: usize| {
        let new_copy = Some(sealed_copy(4200 + nth as u128, Encryption::Tenant, 4));
        ChunkRef { chunk: chunks[nth], new_copy }
    };
    market.put(4, "late/e", NewContent::Empty);
    let [large, wholly, upload] = [0x41, 0x42, 0x43];
    let add = |market: &mut Market<'_>, manifest, nth: usize, chunk| {
        let (manifest, first_offset) = (ManifestId::from_random(manifest), nth as u64 * u64::from(CHUNK));
        let add = AddReferences { manifest, first_number: nth as u32, first_offset, chunks: vec![chunk] };
        market.act(4, Action::AddReferences(add)).unwrap();
    };
    let go_on = |market: &mut Market<'_>, change| market.act(4, Action::Upload(change));
    let take = |nth: usize, chunk| {
        let offset = nth as u64 * u64::from(CHUNK);
        let chunks = Arrived::Here(vec![chunk]);
        Uploading::Take(TakeChunks {
            upload: UploadId::from_random(upload),
            offset,
            behind: Some(offset),
            chunks,
        })
    };
    let begin = BeginUpload {
        upload: UploadId::from_random(upload),
        file: put("late/upload", NewContent::Empty),
        size: None,
        arrival: Arrival::InOrder,
        digest: None,
        note: String::new(),
        life_ms: 60_000,
    };
    go_on(market, Uploading::Begin(begin)).unwrap();
    go_on(market, take(0, plain(0))).unwrap();
    add(market, large, 0, plain(0));
    market.keep_so(4, "late/", Some(Encryption::Tenant), Some(key(4))).unwrap();
    go_on(market, take(1, secret(1))).unwrap();
    add(market, large, 1, secret(1));
    let file = |id| {
        let (id, root) = (ManifestId::from_random(id), ContentHash([9; 32]));
        NewContent::Manifest { id, root, chunk_count: 2, size: 2 * u64::from(CHUNK) }
    };
    assert_eq!(market.try_put(4, "late/large", file(large)), Err(ErrorCode::Overloaded));
    market.try_put(4, "early", file(large)).unwrap();
    let complete = Uploading::Complete(CompleteUpload {
        upload: UploadId::from_random(upload),
        path: "late/upload".into(),
        seen: Seen { chunks: 2, bytes: 2 * u64::from(CHUNK), replaced: 0 },
        root: ContentHash([9; 32]),
    });
    assert_eq!(go_on(market, complete), Err(ErrorCode::UploadIncomplete));
    let abort = Uploading::Abort { upload: UploadId::from_random(upload), begun_by: None };
    go_on(market, abort).unwrap();
    // When the file is resent, all of it is encrypted.
    (0..2).for_each(|nth| add(market, wholly, nth, secret(nth)));
    market.try_put(4, "late/large", file(wholly)).unwrap();
}

fn equal_contents_share_a_copy(market: &mut Market<'_>) {
    let contents = Some(Encryption::Content);
    market.keep_so(2, "", contents, Some(key(5))).unwrap();
    market.keep_so(3, "", contents, Some(key(6))).unwrap();
    // Both tenants use the cluster's secret, so their ciphertexts are equal.
    market.try_put(2, "same", sealed(21, (2100, Encryption::Content, 5))).unwrap();
    assert_eq!(
        market.try_put(3, "same", sealed(21, (2109, Encryption::Content, 6))),
        Err(ErrorCode::Overloaded)
    );
    market.try_put(3, "same", sealed(21, (2101, Encryption::Content, 5))).unwrap();
    market.put(4, "plain", with_copy(21, 2102));
    let [second, third, plain] = [2100, 2101, 2102].map(|id| copy(id).id);
    let join = |market: &mut Market<'_>, winner, loser| {
        market.op(Op::Merge(Merge { hash: chunk(21).hash, winner, loser, max: 9 }))
    };
    let nothing = Reply::Swept { done: 0, more: false };
    assert_eq!(join(market, plain, second), nothing, "it would be in the clear");
    assert_eq!(join(market, second, plain), nothing);
    assert_eq!(join(market, second, third), Reply::Swept { done: 1, more: false });
    for n in [2, 3] {
        assert_eq!(market.opens(n, "same"), (second, with(key(5))));
    }
    let Location::Volume { volume, cookie } = copy(2100).location else { panic!("staged") };
    let needle = sealed_copy(2100, Encryption::Content, 5).codec.needle_key(&chunk(21).hash);
    let names = [(needle, cookie), (chunk(21).hash.needle_key(), cookie)];
    let named = view(market.engine, |rows| are_named(rows, volume, &names).unwrap());
    assert_eq!(named, [true, false], "fsck must not take it for a stray");
}

fn a_tenant_ends_with_its_secret(market: &mut Market<'_>) {
    market.try_put(1, "give/it", sealed(31, (3100, Encryption::Tenant, 1))).unwrap();
    market.try_put(1, "keep/it", sealed(32, (3200, Encryption::Tenant, 1))).unwrap();
    market.share(1, CreateShare { keep: true, ..share_of("give/", 1) }).unwrap();
    for n in [2, 3] {
        market.import(n, 1, "got").unwrap();
        assert_eq!(market.opens(n, "got/it"), (copy(3100).id, with(key(1))), "no byte moves");
    }
    // An importer can share the content onward.
    market.share(3, CreateShare { keep: true, ..share_of("got/", 2) }).unwrap();

    market.administer(Change::DeleteTenant { tenant: of(1) }).unwrap();
    market.sweep();
    market.engine.restart(true);
    assert_eq!(market.opens(2, "got/it"), (copy(3100).id, with(key(1))));
    let left = |market: &Market<'_>| {
        let (found, next) = view(market.engine, |rows| all_borrowed_from_the_gone(rows, &[]).unwrap());
        assert_eq!(next, None);
        found
    };
    let found = left(market);
    assert_eq!(found.iter().map(|one| one.tenant).collect::<BTreeSet<_>>(), [of(2), of(3)].into());
    // Gateways rewrap the content key with the importers' own secrets.
    let reopen = |n: u8, by: u8| Reopened {
        tenant: of(n),
        hash: chunk(31).hash,
        copy: copy(3100).id,
        from: key(1).id,
        by: key(by).id,
        content_key: vec![n],
    };
    let nothing = KeepKeys { made: Vec::new(), reopened: Vec::new(), rewrapped: Vec::new() };
    let early = KeepKeys { reopened: vec![reopen(2, 7)], ..nothing.clone() };
    assert_eq!(market.keep_keys(early), 0, "there is no such secret");
    let elsewhere = Reopened { copy: copy(9).id, ..reopen(2, 7) };
    let done =
        KeepKeys { made: vec![(of(2), key(7))], reopened: vec![elsewhere, reopen(2, 7)], ..nothing.clone() };
    assert_eq!(market.keep_keys(done.clone()), 2);
    assert_eq!(market.keep_keys(done), 0, "it is done");
    assert_eq!(market.opens(2, "got/it").1, Some(Lock { key: key(7), content_key: vec![2] }));
    assert_eq!(left(market).len(), 1);
    let known = |market: &Market<'_>| {
        let (keys, next) = view(market.engine, |rows| all_keys(rows, &[]).unwrap());
        assert_eq!(next, None);
        keys.into_iter().map(|key| (key.id, key.master)).collect::<BTreeMap<_, _>>()
    };
    assert!(known(market).contains_key(&key(1).id), "somebody reads with it");
    let done = KeepKeys { made: vec![(of(3), key(8))], reopened: vec![reopen(3, 8)], ..nothing.clone() };
    assert_eq!(market.keep_keys(done), 2);
    // Contents that only the deleted tenant had can no longer be decrypted.
    assert!(!known(market).contains_key(&key(1).id) && left(market).is_empty());

    // A tenant that imports from an importer uses that importer's secret, which stays as long as it is
    // needed.
    market.import(4, 2, "third").unwrap();
    let as_third = Some(Lock { key: key(8), content_key: vec![3] });
    assert_eq!(market.opens(4, "third/it").1, as_third);
    market.administer(Change::DeleteTenant { tenant: of(3) }).unwrap();
    market.sweep();
    assert_eq!(market.opens(4, "third/it").1, as_third);
    market.act(4, delete("third/", true)).unwrap();
    assert!(!known(market).contains_key(&key(8).id), "the last one has let go");

    // Rotate the master key.
    let new = WrappedKey { master: "new".to_owned(), secret: vec![1], ..key(7) };
    let rewrap = |before: &str| Rewrapped { before: before.to_owned(), key: new.clone() };
    let done = KeepKeys { rewrapped: vec![rewrap("other")], ..nothing.clone() };
    assert_eq!(market.keep_keys(done), 0);
    assert_eq!(market.keep_keys(KeepKeys { rewrapped: vec![rewrap("old")], ..nothing }), 1);
    assert_eq!(market.opens(2, "got/it").1, Some(Lock { key: new, content_key: vec![2] }));
    market.act(2, delete("got/", true)).unwrap();
    market.sweep();
    market.counters();
}
