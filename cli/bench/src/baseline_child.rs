//! `hay bench-baseline`: the child process that [`Baseline`](crate::baseline::Baseline) starts.

use std::io::{self, BufRead, Write};
use std::path::PathBuf;
use std::time::Duration;

use hay_common::clock::Clock;
use hay_common::random::SystemRandom;
use serde::Serialize;
use tokio::net::TcpListener;

use super::baseline::Ready;
use super::content::Contents;
use super::sync::SyncBaseline;
use super::{grpc, http, large};
use crate::flags::{BaselineArgs, BaselineKind};

fn write_reply(value: &impl Serialize) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    serde_json::to_writer(&mut stdout, value)?;
    stdout.write_all(b"\n")?;
    stdout.flush()
}

/// The child's entry point: runs the baseline until stdin closes.
pub fn run_child(args: &BaselineArgs, clock: &dyn Clock) -> io::Result<()> {
    match args.kind {
        BaselineKind::Sync => run_sync(args, clock),
        BaselineKind::Http | BaselineKind::Grpc | BaselineKind::Large => run_server(args),
    }
}

fn directory(args: &BaselineArgs) -> PathBuf {
    args.dir.clone().unwrap_or_else(std::env::temp_dir)
}

fn run_sync(args: &BaselineArgs, clock: &dyn Clock) -> io::Result<()> {
    let directory = directory(args);
    let data = Contents::new(args.seed, args.size).compressible(args.compressible).object_bytes(0);
    let baseline =
        SyncBaseline::prepare(&directory, data, args.writers.get(), SystemRandom::shared()?.as_ref())?;
    write_reply(&Ready { address: None })?;
    for line in io::stdin().lock().lines() {
        let ms: u64 = line?.trim().parse().map_err(io::Error::other)?;
        write_reply(&baseline.run(Duration::from_millis(ms), clock)?)?;
    }
    Ok(())
}

fn run_server(args: &BaselineArgs) -> io::Result<()> {
    let mut runtime = match args.threads.get() {
        1 => tokio::runtime::Builder::new_current_thread(),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(threads);
            builder
        }
    };
    let runtime = runtime.enable_all().build()?;
    // Large files are generated on demand.
    let size = if args.kind == BaselineKind::Large { 0 } else { args.size };
    let object = Contents::new(args.seed, size).compressible(args.compressible).object_bytes(0);
    let (kind, seed, dir, random) = (args.kind, args.seed, directory(args), SystemRandom::shared()?);
    runtime.block_on(async move {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        write_reply(&Ready { address: Some(listener.local_addr()?) })?;
        let closed = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin().lock(), &mut io::sink()));
        let served = async {
            match kind {
                BaselineKind::Grpc => grpc::serve(listener, object).await,
                BaselineKind::Large => large::serve(listener, seed, dir, random).await,
                BaselineKind::Http | BaselineKind::Sync => http::serve(listener, object).await,
            }
        };
        tokio::select! {
            served = served => served,
            _ = closed => Ok(()),
        }
    })
}
