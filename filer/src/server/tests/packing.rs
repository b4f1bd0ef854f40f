//! Tests of staging and packing with a real log and a mock volume.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use hay_cluster_client::writer::{BatchItem, Stored};
use hay_common::ids::{Cookie, CopyId, Epoch, VolumeId};
use hay_common::staged::StagedData;
use hay_metadata::files::PutStaged;
use hay_namespace::command::{Action, Administer, Change, ClientCommand};
use hay_namespace::schema::values::Quota;
use hay_real_postgres::Postgres as Server;
use parking_lot::Mutex;

use super::*;
use crate::limits::STAGE_BYTES_DEFAULT;
use crate::server::core::AddressedCommand;

/// A mock volume for the packer.
#[derive(Default)]
struct Volume {
    /// Needle data by key and cookie.
    needles: Mutex<BTreeMap<(u128, u32), Bytes>>,
    /// The replica count to report.
    replicas: usize,
    /// Number of calls to `replicas`.
    replicas_calls: AtomicUsize,
    /// If set, every store call fails with this message.
    problem: Mutex<Option<&'static str>>,
    /// A content that fails to be stored.
    failing_content: Mutex<Option<Bytes>>,
    /// Contents go to volume 3 until this holds it, and then to volume 4.
    avoided: Mutex<Option<VolumeId>>,
}

impl Volume {
    fn with_replicas(replicas: usize) -> Arc<Self> {
        Arc::new(Self { replicas, ..Self::default() })
    }

    fn data(&self) -> Vec<Bytes> {
        let mut data: Vec<Bytes> = self.needles.lock().values().cloned().collect();
        data.sort();
        data
    }
}

impl StoreNeedles for Volume {
    fn avoid(&self, volume: VolumeId) {
        *self.avoided.lock() = Some(volume);
    }

    fn replicas(&self) -> BoxFuture<'_, Result<usize, Failure>> {
        self.replicas_calls.fetch_add(1, Ordering::SeqCst);
        Box::pin(async { Ok(self.replicas) })
    }

    fn store(
        &self,
        contents: Vec<BatchItem>,
    ) -> BoxFuture<'_, Result<Vec<Result<Stored, Failure>>, Failure>> {
        Box::pin(async move {
            let unavailable = |reason: &str| Failure::new(ErrorCode::Unavailable, reason);
            if let Some(problem) = *self.problem.lock() {
                return Err(unavailable(problem));
            }
            let (mut needles, failing_content) = (self.needles.lock(), self.failing_content.lock().clone());
            let volume = VolumeId(if *self.avoided.lock() == Some(VolumeId(3)) { 4 } else { 3 });
            let store = |content: BatchItem| {
                if Some(&content.data) == failing_content.as_ref() {
                    return Err(unavailable("the needle already exists"));
                }
                let cookie = needles.len() as u32;
                needles.insert((content.key.0, cookie), content.data);
                Ok(Stored { volume, epoch: Epoch(1), cookie: Cookie(cookie), hedges: 0 })
            };
            Ok(contents.into_iter().map(store).collect())
        })
    }
}

fn pack(filer: &Filer, volume: &Arc<Volume>) {
    filer.pack(PackerConfig::new(volume.clone()));
}

fn bytes(n: u64) -> Bytes {
    Bytes::from(format!("content {n}"))
}

/// Returns a put of content `n` with staged bytes.
fn staged(path: &str, n: u64, data: StagedData) -> Action {
    let copy = CopyId::from_random(100 + u128::from(n));
    let codec = hay_common::model::Codec::PLAIN;
    Action::PutStaged(PutStaged { file: put(path, without_copy(n)), copy, codec, data, staged_bytes_max: 0 })
}

/// Commits `op` and returns its error code, if any, and the current staging limit.
async fn stage(filer: &Filer, sequence: u64, op: Action) -> (Option<String>, u32) {
    let request = v1::CommitBatchRequest { commands: vec![command(sequence, op)] };
    let reply = filer.commit_batch(Request::new(request)).await.unwrap().into_inner();
    (code(&reply.outcomes[0].failure).map(str::to_owned), reply.stage_bytes_max)
}

async fn wait_for_staging(
    filer: &Filer,
    description: &str,
    condition: impl Fn(&v1::StagingReport) -> bool,
) -> v1::StagingReport {
    let mut last = status(filer).await.staging.unwrap();
    for _ in 0..2_000 {
        if condition(&last) {
            return last;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
        last = status(filer).await.staging.unwrap();
    }
    panic!("{description}: {last:?}");
}

/// Returns a file's staged bytes, or as the error its needle's cookie if it has been packed.
async fn staged_bytes_or_cookie(filer: &Filer, path: &str) -> Result<Bytes, u32> {
    let chunk = resolve(filer, path).await.chunks.remove(0);
    match chunk.copy.unwrap().location.unwrap().kind.unwrap() {
        v1::location::Kind::Staged(_) | v1::location::Kind::Offsite(_) => Ok(chunk.staged.unwrap().data),
        v1::location::Kind::Volume(location) => {
            assert_eq!(chunk.staged, None);
            Err(location.cookie)
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_contents_are_staged_and_then_packed() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let data = |n| StagedData::new(bytes(n));
    // Without a packer, staging is off, and the tenant does not own the content.
    let copy_gone = Some("copy_gone".to_owned());
    assert_eq!(stage(&filer, 1, staged("f1", 1, data(1))).await, (copy_gone.clone(), 0));

    let volume = Volume::with_replicas(1);
    *volume.problem.lock() = Some("all disks are full");
    pack(&filer, &volume);
    wait_for_staging(&filer, "staging is enabled", |staging| staging.bytes_max == STAGE_BYTES_DEFAULT).await;
    for n in 1..=3 {
        let accepted = stage(&filer, n, staged(&format!("f{n}"), n, data(n))).await;
        assert_eq!(accepted, (None, STAGE_BYTES_DEFAULT));
        assert_eq!(staged_bytes_or_cookie(&filer, &format!("f{n}")).await, Ok(bytes(n)));
    }
    // Bytes that are too large or arrived corrupt are kept out of the log.
    let large = StagedData::new(vec![0; STAGE_BYTES_DEFAULT as usize + 1].into());
    assert_eq!(stage(&filer, 4, staged("f4", 4, large)).await.0, copy_gone);
    let broken = StagedData::received(bytes(4), 1);
    assert_eq!(stage(&filer, 4, staged("f4", 4, broken.clone())).await.0, copy_gone);
    assert_eq!(
        stage(&filer, 4, staged("again", 1, broken)).await.0,
        None,
        "the tenant already has this content"
    );
    let blocked =
        wait_for_staging(&filer, "the packer reports its problem", |staging| !staging.problem.is_empty())
            .await;
    assert_eq!((blocked.contents, blocked.bytes, blocked.problem.as_str()), (3, 27, "all disks are full"));
    filer.shutdown().await.unwrap();
    drop(filer);

    // The contents survive a restart and are packed, except for one that fails at first.
    let filer = start(config(dir.path())).await;
    assert_eq!(staged_bytes_or_cookie(&filer, "f2").await, Ok(bytes(2)));
    *volume.problem.lock() = None;
    *volume.failing_content.lock() = Some(bytes(2));
    pack(&filer, &volume);
    let one_left = wait_for_staging(&filer, "one content is still staged", |staging| {
        staging.contents == 1 && !staging.problem.is_empty()
    })
    .await;
    assert_eq!((one_left.bytes, volume.data()), (9, vec![bytes(1), bytes(3)]));
    hints::assert_hinted(&filer, "f1").await;
    assert_eq!(staged_bytes_or_cookie(&filer, "f2").await, Ok(bytes(2)));
    *volume.failing_content.lock() = None;
    wait_for_staging(&filer, "no content is staged", |staging| {
        staging.contents == 0 && staging.problem.is_empty()
    })
    .await;
    for n in 1..=3 {
        let cookie = staged_bytes_or_cookie(&filer, &format!("f{n}")).await.unwrap_err();
        let key = model::chunk(n).hash.needle_key();
        assert_eq!(volume.needles.lock()[&(key.0, cookie)], bytes(n));
    }
    assert_eq!(volume.data().len(), 3, "each is stored once");
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staging_is_off_if_less_durable_than_a_volume() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    let volume = Volume::with_replicas(2);
    pack(&filer, &volume);
    // The second call shows that the first step has finished.
    while volume.replicas_calls.load(Ordering::SeqCst) < 2 {
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let refused = stage(&filer, 1, staged("f", 1, StagedData::new(bytes(1)))).await;
    assert_eq!(refused, (Some("copy_gone".to_owned()), 0));
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_put_writes_no_bytes_to_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    pack(&filer, &Volume::with_replicas(1));
    wait_for_staging(&filer, "staging is enabled", |staging| staging.bytes_max > 0).await;
    assert_eq!(stage(&filer, 1, staged("d/existing", 1, StagedData::new(bytes(1)))).await.0, None);
    let tenant = filer.core.whoami(TOKEN, &WHOAMI).await.unwrap().principal.tenant;
    let quota = Quota { hard_bytes: Some(310), ..Quota::default() };
    let limit = Administer { change: Change::SetQuota { tenant, quota }, idempotency: None };
    let (session, action) = (SessionId::from_random(9), Action::Administer(limit));
    let command = ClientCommand { token: TOKEN, session, sequence: 2, action };
    filer
        .core
        .commit(AddressedCommand {
            command,
            tree: None,
            details: Default::default(),
            options: None,
            is_link: false,
            scope: None,
        })
        .await
        .unwrap();

    let large = |path: &str, n| staged(path, n, StagedData::new(vec![7; 5_000].into()));
    let only_new = |path: &str, n| {
        let Action::PutStaged(mut put) = large(path, n) else { panic!("expected a put") };
        put.file.condition.if_none_match_any = true;
        Action::PutStaged(put)
    };
    let unknown_caller = v1::Caller { token_hash: Bytes::from_static(&[1; 32]), ..caller().unwrap() };
    let before = filer.group_status().counters.log_bytes;
    for (caller, op, refused) in [
        (Some(unknown_caller), large("f", 2), "unauthenticated"),
        (caller(), only_new("d/existing", 2), "precondition_failed"),
        // The tenant uses 101 bytes, and this content has 210.
        (caller(), large("d/e/f", 110), "quota_exceeded"),
    ] {
        let outcomes = commit(&filer, vec![v1::Command { caller, ..super::command(3, op) }]).await;
        assert_eq!(code(&outcomes[0].failure), Some(refused));
    }
    let written = filer.group_status().counters.log_bytes - before;
    assert!(written < 5_000, "{written} bytes went into the log");
    // A put that exactly fits is admitted, and so is its retry.
    for _ in 0..2 {
        assert_eq!(stage(&filer, 4, only_new("d/e/f", 109)).await.0, None);
    }
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staged_contents_are_packed_after_a_move_to_postgres() {
    let dir = tempfile::tempdir().unwrap();
    let database = Address::parse(&Server::shared().database(), None).unwrap();
    let (config, disk) = (config(dir.path()), RealDisk::shared());
    let filer = start(config.clone()).await;
    open_session(&filer).await;
    let volume = Volume::with_replicas(1);
    *volume.problem.lock() = Some("not yet");
    pack(&filer, &volume);
    wait_for_staging(&filer, "staging is enabled", |staging| staging.bytes_max > 0).await;
    for n in 1..=3 {
        let put = staged(&format!("f{n}"), n, StagedData::new(bytes(n)));
        assert_eq!(stage(&filer, n, put).await.0, None);
    }
    filer.shutdown().await.unwrap();
    drop(filer);
    into_postgres(&config, disk, &database, Arc::new(|_| ())).await.unwrap();

    let filer = conversion::start_on_postgres(config, &database).await;
    assert_eq!(staged_bytes_or_cookie(&filer, "f1").await, Ok(bytes(1)));
    *volume.problem.lock() = None;
    pack(&filer, &volume);
    let packed = wait_for_staging(&filer, "all are packed", |staging| staging.contents == 0).await;
    assert_eq!((packed.bytes, packed.bytes_max, volume.data().len()), (0, 0, 3));
    assert!(staged_bytes_or_cookie(&filer, "f1").await.is_err());
    filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packer_leaves_a_fenced_volume() {
    let dir = tempfile::tempdir().unwrap();
    let filer = start(config(dir.path())).await;
    open_session(&filer).await;
    filer.core.raise_version().await.unwrap();
    let fence = hay_namespace::command::LossChange::Fence { volume: VolumeId(3) };
    filer.core.record_losses(&[fence]).await.unwrap();
    pack(&filer, &Volume::with_replicas(1));
    wait_for_staging(&filer, "staging is enabled", |staging| staging.bytes_max > 0).await;
    assert_eq!(stage(&filer, 1, staged("f1", 1, StagedData::new(bytes(1)))).await.0, None);
    wait_for_staging(&filer, "the content is packed", |staging| staging.contents == 0).await;
    let location = resolve(&filer, "f1").await.chunks.remove(0).copy.unwrap().location.unwrap().kind;
    assert!(matches!(&location, Some(v1::location::Kind::Volume(at)) if at.volume == 4), "{location:?}");
    filer.shutdown().await.unwrap();
}
