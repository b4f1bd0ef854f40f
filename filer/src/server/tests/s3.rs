//! Tests of what the filer does around S3 queries and commands.

use futures::future::join_all;
use hay_cluster_client::FilerClient;
use hay_common::ids::{CopyId, EntryId};
use hay_common::model::Codec;
use hay_metadata::s3::*;
use hay_namespace::command::NewContent;
use hay_real_postgres::Postgres as Server;

use super::group::eventually;
use super::*;

pub(super) fn client(filer: &Arc<Filer>, seed: u64) -> FilerClient {
    FilerClient::new(filer.clone(), SystemClock::shared(), SeededRandom::shared(seed))
}

fn request<Op>(op: Op) -> BucketRequest<Op> {
    BucketRequest { bucket: "photos".into(), context: RequestContext::default(), op }
}

pub(super) fn create_bucket() -> S3Command {
    let (entry_id, acl) = (EntryId::from_random(77), Acl::default());
    request(S3Write::CreateBucket(CreateBucket {
        entry_id,
        acl,
        ownership: None,
        tags: Vec::new(),
        has_lock: false,
    }))
}

/// A put that succeeds only if `key` is new.
fn put_new(key: &str, number: u64, data: ObjectData) -> S3Command {
    let object = NewObject {
        key: key.into(),
        settings: ObjectSettings::default(),
        condition: WriteCondition { if_none_match: Some(ETagMatch::Any), ..WriteCondition::default() },
        entry_id: EntryId::from_random(u128::from(number) + 100),
        directory_seed: u128::from(number) << 32,
    };
    let digests = Digests { etag: ETag { digest: [1; 16], parts: 0 }, checksum: None, nonce: None };
    request(S3Write::PutObject(PutObject { object, data, digests }))
}

fn staged(number: u64) -> ObjectData {
    let (chunk, copy) = (model::chunk(number), CopyId::from_random(number.into()));
    let data = model::data(chunk);
    ObjectData::Staged(StagedChunk { chunk, copy, codec: Codec::PLAIN, data, staged_bytes_max: 0 })
}

/// Whether any file below `dir` contains `bytes`.
fn holds(dir: &Path, bytes: &[u8]) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
        true => holds(&path, bytes),
        false => std::fs::read(path).unwrap().windows(bytes.len()).any(|window| window == bytes),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staged_bytes_enter_the_log_only_if_they_may_be_stored() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    filer.core.raise_version().await.unwrap();
    filer.core.staging.set_limit(8192);
    let client = client(&filer, 2);
    client.s3_commit(TOKEN, create_bucket()).await.unwrap();
    let session = client.session().await.unwrap();
    let ticket = session.ticket();
    let first = client.s3_commit_with(TOKEN, &ticket, put_new("a", 1, staged(1))).await.unwrap();
    let retry = client.s3_commit_with(TOKEN, &ticket, put_new("a", 1, staged(1))).await;
    assert_eq!(retry, Ok(first), "a retry gets the stored reply, although its precondition now fails");

    let refusal = async |token, command| client.s3_commit(token, command).await.unwrap_err().code;
    assert_eq!(refusal(TOKEN, put_new("a", 2, staged(2))).await, ErrorCode::PreconditionFailed);
    assert_eq!(
        refusal(crate::TokenHash([3; 32]), put_new("b", 3, staged(3))).await,
        ErrorCode::Unauthenticated
    );
    client.s3_commit(TOKEN, request(S3Write::SetBucket(Setting::Encryption(true)))).await.unwrap();
    assert_eq!(refusal(TOKEN, put_new("b", 4, staged(4))).await, ErrorCode::CopyGone);
    assert_eq!(
        refusal(TOKEN, put_new("b", 5, staged(1))).await,
        ErrorCode::CopyGone,
        "a plaintext copy is no use"
    );
    assert_eq!(filer.core.staging.bytes_max(), 8192, "these refusals leave staging on");
    filer.shutdown().await.unwrap();

    let log = dir.path().join("filer/raft");
    let is_logged = |number| holds(&log, &model::data(model::chunk(number)).into_parts().0);
    assert_eq!([1, 2, 3, 4].map(is_logged), [true, false, false, false]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditional_puts_are_atomic_across_filers_on_postgres() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let database = Address::parse(&Server::shared().database(), None).unwrap();
    let mut filers = Vec::new();
    for (seed, dir) in (40..).zip(&dirs) {
        let (disk, clock, random) = (RealDisk::shared(), SystemClock::shared(), SeededRandom::shared(seed));
        let deps = FilerDeps { disk, clock, random };
        filers.push(Filer::on_postgres(config(dir.path()), deps, database.clone()).await.unwrap());
    }
    filers[0].bootstrap("default", TOKEN).await.unwrap();
    let clients = [client(&filers[0], 2), client(&filers[1], 3)];
    eventually("the S3 API is available", async || clients[0].s3_commit(TOKEN, create_bucket()).await.ok())
        .await;
    for round in 0..5 {
        let key = format!("log/{round}");
        let puts = (0..8).map(|n| {
            let data = ObjectData::Stored(NewContent::Empty);
            clients[n as usize % 2].s3_commit(TOKEN, put_new(&key, 1 + 8 * round + n, data))
        });
        let refusals: Vec<_> =
            join_all(puts).await.into_iter().filter_map(Result::err).map(|f| f.code).collect();
        assert_eq!(refusals, [ErrorCode::PreconditionFailed; 7]);
    }
    for filer in filers {
        filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lifecycle_pass_continues_from_its_stored_cursor() {
    use hay_jobs::{Job, Next};
    use hay_namespace::schema::jobs::{CursorRow, Partition};
    use hay_namespace::schema::keys::{self, Family};

    let dir = tempfile::tempdir().unwrap();
    let filer = start(FilerConfig { applies_lifecycle: false, ..config(dir.path()) }).await;
    let (client, tenant) = (client(&filer, 2), filer.bootstrap("default", TOKEN).await.unwrap().tenant);
    let expiration = Some(Expiration::Date(86_400_000));
    let rule = LifecycleRule { id: "all".into(), is_enabled: true, expiration, ..LifecycleRule::default() };
    let put = |key, number| put_new(key, number, ObjectData::Stored(NewContent::Empty));
    for command in [
        create_bucket(),
        put("a", 1),
        put("b", 2),
        request(S3Write::SetBucket(Setting::Lifecycle(vec![rule]))),
    ] {
        client.s3_commit(TOKEN, command).await.unwrap();
    }
    let (family, partition) = (Family::BucketLifecycle as u8, Partition::of_tenant(tenant));
    let next = [&[family][..], tenant.as_bytes(), EntryId::from_random(77).as_bytes()].concat();
    let cursor = CursorRow { next, within: keys::entry(tenant, b"photos/b") };
    filer.core.propose(hay_namespace::command::Op::SaveCursor { family, partition, cursor }).await.unwrap();
    for files_left in [1, 0] {
        let mut job = jobs::lifecycle::Lifecycle::new(filer.core.clone(), Duration::from_secs(1));
        while !matches!(job.run(&hay_jobs::Progress::new("test")).await.unwrap(), Next::Idle(_)) {}
        assert_eq!(filer.core.totals().await.unwrap().tenants[0].2.files, files_left);
    }
    filer.shutdown().await.unwrap();
}
