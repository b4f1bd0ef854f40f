//! Counts what a PUT and a GET send to the database, with a proxy in front of its socket.

use std::sync::atomic::AtomicUsize;

use futures::future::join_all;
use hay_metadata::lookup::{ChunkRange, HintUse, ResolveItem};
use hay_metadata::s3;
use hay_namespace::query;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::*;
use crate::postgres::database::Postgres;

const SOCKET: &str = ".s.PGSQL.5432";

#[derive(Default)]
struct Traffic {
    round_trips: AtomicUsize,
    requests: AtomicUsize,
}

impl Traffic {
    /// Returns the round trips since the last call, and the requests in them that the server answered.
    fn take(&self) -> (usize, usize) {
        (self.round_trips.swap(0, Ordering::Relaxed), self.requests.swap(0, Ordering::Relaxed))
    }

    /// Counts one pipeline. A request ends with a `Sync` or `Query` message.
    fn count(&self, mut messages: &[u8]) {
        self.round_trips.fetch_add(1, Ordering::Relaxed);
        while let [tag, rest @ ..] = messages {
            self.requests.fetch_add(usize::from(b"SQ".contains(tag)), Ordering::Relaxed);
            messages = &rest[u32::from_be_bytes(*rest.first_chunk().unwrap()) as usize..];
        }
    }
}

/// Forwards one connection. The filer runs on the same thread, so each read returns one whole pipeline.
async fn forward(client: UnixStream, server: UnixStream, traffic: Arc<Traffic>) {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let (mut buffer, mut is_pooled) = (vec![0; 1 << 20], false);
    while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
        let sent = &buffer[..length];
        if is_pooled {
            traffic.count(sent);
        }
        // Health checks use a connection of their own, which lacks this setting.
        is_pooled |= String::from_utf8_lossy(sent).contains("SET statement_timeout");
        to_server.write_all(sent).await.unwrap();
    }
}

struct Fixture {
    filer: Arc<Postgres>,
    traffic: Arc<Traffic>,
    _proxy_dir: tempfile::TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let url = Server::shared().database();
        let (host, settings) = url.split_once(' ').unwrap();
        let socket = std::path::Path::new(host.trim_start_matches("host=")).join(SOCKET);
        let (proxy_dir, traffic) = (tempfile::tempdir().unwrap(), Arc::<Traffic>::default());
        let (listener, counted) =
            (UnixListener::bind(proxy_dir.path().join(SOCKET)).unwrap(), traffic.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, UnixStream::connect(&socket).await.unwrap(), counted.clone()));
            }
        });
        let address =
            Address::parse(&format!("host={} {settings}", proxy_dir.path().display()), None).unwrap();
        migrations::migrate(&address.connect().await.unwrap(), CLUSTER, false).await.unwrap();
        // The clock stands still, so that no remembered bucket expires during a count.
        let (clock, random) = (hay_common::clock::ManualClock::at(START_MS) as SharedClock, deps().1);
        let isolation = Isolation { is_citus: false };
        let filer =
            Postgres::with_pool(&address, Durability::Sync, "here:1", isolation, clock, random).unwrap();
        let activate = Proposal { wall_ms: START_MS, op: Op::ActivateVersion { version: STATE_VERSION } };
        for proposal in commands(0).into_iter().chain([activate]) {
            let request = [TenantProposal { proposal, tenant: None, bucket: None }].into();
            filer.apply(request, LockMode::Exclusive, None).await.unwrap();
        }
        Self { filer, traffic, _proxy_dir: proxy_dir }
    }

    /// Does what a filer does for a PUT of a new file: `Begin`, and then the commit.
    async fn put(&self, sequence: u64) {
        let (session, content) = (SessionId::from_random(9), without_copy(sequence));
        let (path, id) = (format!("d/{sequence}"), Some((session, sequence)));
        let request = put(&path, content);
        let predict =
            |rows: &mut Prediction<'_>| rows.check_put(Caller::from(&TOKEN), &path, Some(content), id);
        let check = move |rows: &dyn Rows| query::check_put(rows, &TOKEN, &request, Some(&content), id);
        assert!(!self.filer.lookup(predict, check).await.unwrap().needs_no_upload);
        let action = Action::PutFile(put(&path, with_copy(sequence, sequence.into())));
        let op = Op::Client(ClientCommand { token: TOKEN, session, sequence, action });
        let reply = self.filer.propose(Proposal { wall_ms: START_MS, op }).await.unwrap();
        assert!(matches!(reply, Reply::Client(Ok(Answer::Put { created: true, .. }))), "{reply:?}");
    }

    /// Returns the number of chunks that were located.
    async fn get(&self, number: u64, hints: HintUse) -> Result<usize, ErrorCode> {
        let (caller, chunks) =
            (Caller::from(&TOKEN), ChunkRange { count: 1, hints, ..ChunkRange::default() });
        let path = format!("d/{number}");
        let item = ResolveItem { caller, path: path.clone(), chunks, tenant: None };
        let resolve = move |rows: &dyn Rows| query::resolve(rows, caller, &path, chunks);
        let resolved = self.filer.lookup(|rows| rows.resolve(&item), resolve).await;
        resolved.map(|(_, chunks)| chunks.len()).map_err(|failure| failure.code)
    }

    /// Runs `work` once to prepare its statements, and returns the traffic of a second run.
    async fn count(&self, work: impl AsyncFn(u64)) -> (usize, usize) {
        work(0).await;
        self.traffic.take();
        work(1).await;
        self.traffic.take()
    }
}

#[tokio::test]
async fn put_takes_three_round_trips_and_get_one() {
    let fixture = &Fixture::new().await;
    fixture.put(1).await;
    assert_eq!(fixture.count(async |run| fixture.put(2 + run).await).await, (3, 8));
    let sixteen_puts = async |run: u64| drop(join_all((0..16).map(|n| fixture.put(10 + 16 * run + n))).await);
    assert_eq!(fixture.count(sixteen_puts).await, (3, 8), "concurrent puts share their round trips");
    fixture.put(hay_common::limits::SESSION_WINDOW + 1).await;
    let late_put = async |run| fixture.put(hay_common::limits::SESSION_WINDOW + 2 + run).await;
    assert_eq!(fixture.count(late_put).await, (3, 10), "old replies are deleted in the commit's round trip");

    let get = async |number, hints| assert_eq!(fixture.get(number, hints).await, Ok(1));
    assert_eq!(fixture.count(async |run| get(2 + run, HintUse::Accept).await).await, (1, 1));
    let sixteen_gets = async |_| drop(join_all((10..26).map(|n| get(n, HintUse::Accept))).await);
    assert_eq!(fixture.count(sixteen_gets).await, (1, 1), "concurrent gets share their round trip");
    let staggered_gets = async |_| {
        let all_permits = fixture.filer.block_reads().await;
        let late = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            futures::join!(get(3, HintUse::Accept), async { drop(all_permits) })
        };
        futures::join!(get(2, HintUse::Accept), late);
    };
    assert_eq!(fixture.count(staggered_gets).await, (1, 1), "gets that wait for a connection share it");
    assert_eq!(fixture.count(async |run| get(2 + run, HintUse::Ignore).await).await, (3, 3));
    let missing = async |_| assert_eq!(fixture.get(9, HintUse::Accept).await, Err(ErrorCode::NotFound));
    assert_eq!(fixture.count(missing).await, (3, 3));
}

#[tokio::test]
async fn s3_commit_takes_two_round_trips_and_get_one() {
    fn request<Op>(op: Op) -> s3::BucketRequest<Op> {
        s3::BucketRequest { bucket: "photos".into(), context: s3::RequestContext::default(), op }
    }
    let fixture = &Fixture::new().await;
    let commit = async |sequence, action| {
        let op =
            Op::Client(ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action });
        let reply = fixture.filer.propose(Proposal { wall_ms: START_MS, op }).await.unwrap();
        assert!(matches!(reply, Reply::Client(Ok(_))), "{reply:?}");
    };
    commit(1, Action::PutFile(put("photos/d/first", NewContent::Empty))).await;
    let put_object = async |run: u64| {
        let object = s3::NewObject {
            key: format!("d/{run}"),
            settings: s3::ObjectSettings::default(),
            condition: s3::WriteCondition::default(),
            entry_id: hay_common::ids::EntryId::from_random(500 + u128::from(run)),
            directory_seed: 600,
        };
        let digests =
            s3::Digests { etag: s3::ETag { digest: [1; 16], parts: 0 }, checksum: None, nonce: None };
        let data = s3::ObjectData::Stored(with_copy(run, 100 + u128::from(run)));
        let op = s3::S3Write::PutObject(s3::PutObject { object, data, digests });
        commit(2 + run, Action::S3(Box::new(request(op)))).await;
    };
    assert_eq!(fixture.count(put_object).await.0, 2);
    let get_object = async |run| {
        let op = s3::S3Read::Object(s3::ObjectQuery {
            object: s3::ObjectRef { key: format!("d/{run}"), version: None },
            aspect: s3::ObjectAspect::Data,
            chunks: ChunkRange { count: 1, hints: HintUse::Accept, ..ChunkRange::default() },
            wants_parts: false,
        });
        let (query, bucket) = (request(op.clone()), fixture.filer.known_bucket(TOKEN, "photos").await);
        let look_up = move |rows: &dyn Rows| hay_namespace::s3::query(rows, &TOKEN, &query, &());
        fixture.filer.lookup(|rows| rows.s3_query(TOKEN, bucket.as_deref(), &op), look_up).await.unwrap();
    };
    assert_eq!(fixture.count(get_object).await, (1, 1));
}

#[tokio::test]
async fn exclusive_command_reads_predicted_rows_with_its_lock() {
    let fixture = Fixture::new().await;
    // The version is active already, so the command reads only the log time and writes nothing.
    let activate = async |_| {
        let proposal = Proposal { wall_ms: START_MS, op: Op::ActivateVersion { version: STATE_VERSION } };
        let request = [TenantProposal { proposal, tenant: None, bucket: None }].into();
        fixture.filer.apply(request, LockMode::Exclusive, None).await.unwrap();
    };
    assert_eq!(fixture.count(activate).await.0, 2);
}

#[tokio::test]
async fn lookup_of_a_known_token_sees_its_revocation() {
    let fixture = Fixture::new().await;
    fixture.put(1).await;
    assert_eq!(fixture.get(1, HintUse::Accept).await, Ok(1));
    let other = fixture.filer.pool.get().await.unwrap();
    other.execute("DELETE FROM metadata WHERE key = $1", &[&keys::token(&TOKEN)]).await.unwrap();
    assert_eq!(fixture.get(1, HintUse::Accept).await, Err(ErrorCode::Unauthenticated));
}
