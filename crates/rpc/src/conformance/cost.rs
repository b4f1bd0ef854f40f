//! Measures the cost of a small call on a multiplexed stream and on its own stream. Results are printed, not
//! asserted:
//!
//! `HAY_ROUNDS=9 cargo test --release -p hay-rpc --lib measure_small_call_cost -- --nocapture`

use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::clock::SystemClock;
use hay_common::ids::ClusterId;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::fixture::{Cluster, Streams, listen};
use super::volume::FakeService;
use crate::credential::ClusterKey;
use crate::transport::{self, Channels};
use crate::v1::{AppendBatchRequest, AppendItem, ReadBatchRequest, ReadItem};
use crate::{Credentials, DynVolume, Guard, Layer, Layered, Payload, Role, Rpc, remote_volume, serve_volume};

const KEY: Bytes = Bytes::from_static(b"a needle of 4 KiB");

/// Simulates group commit: a separate thread releases all waiting calls at once.
struct GroupCommit(Option<mpsc::Sender<oneshot::Sender<()>>>);

impl GroupCommit {
    fn new() -> Self {
        let (sender, waiting) = mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || {
            while let Ok(first) = waiting.recv() {
                std::thread::sleep(Duration::from_micros(100));
                [first]
                    .into_iter()
                    .chain(waiting.try_iter())
                    .for_each(|one| one.send(()).unwrap_or_default());
            }
        });
        Self(Some(sender))
    }
}

impl Layer for GroupCommit {
    async fn around<Q, R, F, Fut>(&self, _: Rpc, request: Request<Q>, next: F) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        if let Some(group) = &self.0 {
            let (sender, done) = oneshot::channel();
            group.send(sender).unwrap();
            done.await.unwrap();
        }
        next(request).await
    }
}

/// Calls per second, and the CPU time of client and server together per call.
struct Cost {
    per_s: f64,
    cpu_us: f64,
}

/// A server and its client, each on its own runtime.
struct ClientAndServer {
    client: Runtime,
    volume: DynVolume,
}

impl ClientAndServer {
    fn new(threads: usize, is_multiplexed: bool, batches_replies: bool) -> Self {
        let runtime = || match threads {
            0 => Builder::new_current_thread().enable_all().build().unwrap(),
            _ => Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap(),
        };
        let (server, client) = (runtime(), runtime());
        let key = Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap());
        let clock = SystemClock::shared();
        let guard = Arc::new(Guard::new(&key, clock.clone()));
        let layer = if batches_replies { GroupCommit::new() } else { GroupCommit(None) };
        let core = Arc::new(Layered { inner: Arc::new(FakeService::default()), layer });
        let (incoming, address) = server.block_on(listen());
        let served = async move {
            let router = transport::server().add_service(serve_volume(core, guard));
            router.serve_with_incoming(incoming).await.unwrap();
        };
        std::thread::spawn(move || server.block_on(served));
        let credentials = Credentials::new(key, Cluster::peer(Role::Gateway), clock);
        let entered = client.enter();
        let inner = remote_volume(Channels::lazy(&address).unwrap(), credentials);
        let volume: DynVolume = Arc::new(Layered { inner, layer: Streams { is_multiplexed } });
        client.block_on(async {
            let item = AppendItem { key: KEY, data: vec![7; 4096].into(), ..AppendItem::default() };
            let append = AppendBatchRequest { items: vec![item], ..AppendBatchRequest::default() };
            volume.append_batch(Request::new(append)).await.unwrap();
        });
        drop(entered);
        Self { client, volume }
    }

    fn run(&self, callers: usize, calls: usize) -> Cost {
        let clock = SystemClock::shared();
        let cpu = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        let (cpu_before, started) = (cpu(), clock.monotonic());
        self.client.block_on(async {
            let caller = |_| {
                let volume = self.volume.clone();
                tokio::spawn(async move {
                    for _ in 0..calls / callers {
                        let items = vec![ReadItem { key: KEY, ..ReadItem::default() }];
                        let reply =
                            volume.read_batch(Request::new(ReadBatchRequest { items })).await.unwrap();
                        assert_eq!(reply.into_inner().results[0].data.len(), 4096);
                    }
                })
            };
            join_all((0..callers).map(caller)).await.into_iter().for_each(|done| done.unwrap());
        });
        let (elapsed, cpu) = (clock.monotonic() - started, cpu() - cpu_before);
        Cost { per_s: calls as f64 / elapsed.as_secs_f64(), cpu_us: cpu.as_secs_f64() * 1e6 / calls as f64 }
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[test]
fn measure_small_call_cost() {
    let rounds: Option<usize> = std::env::var("HAY_ROUNDS").ok().map(|text| text.parse().unwrap());
    let calls = if rounds.is_some() { 20_000 } else { 160 };
    println!("4 KiB replies over loopback; CPU time of client and server; medians of interleaved rounds");
    for (threads, kind) in [(1, "one worker thread each"), (2, "two workers each"), (0, "current-thread")] {
        for (callers, batches_replies) in [(16, false), (1, false), (16, true)] {
            let pairs = [true, false]
                .map(|is_multiplexed| ClientAndServer::new(threads, is_multiplexed, batches_replies));
            let calls = if callers == 1 { calls / 8 } else { calls };
            let costs =
                (0..rounds.unwrap_or(1)).map(|_| pairs.each_ref().map(|pair| pair.run(callers, calls)));
            let costs: Vec<_> = costs.collect();
            let median_of =
                |at: usize, metric: fn(&Cost) -> f64| median(costs.iter().map(|c| metric(&c[at])).collect());
            let (shared, own_stream) = (median_of(0, |c| c.cpu_us), median_of(1, |c| c.cpu_us));
            println!(
                "{kind}, {callers} callers, {}: multiplexed {:.0}/s {shared:.1} µs, own streams {:.0}/s {own_stream:.1} µs, saved {:.0} %",
                if batches_replies { "batched replies" } else { "immediate replies" },
                median_of(0, |c| c.per_s),
                median_of(1, |c| c.per_s),
                100.0 * (1.0 - shared / own_stream),
            );
        }
    }
}
