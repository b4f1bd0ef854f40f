//! Tests of downloads whose clients are slow but never stall, on a simulated clock.

use hay_common::limits::{MIB, RPC_BULK_PART_BYTES};
use http_body_util::BodyExt;

use super::compressed::{located, source, text};
use super::*;
use crate::admission::testing::{admission_of, as_tenant, in_request, runtime_clock};
use crate::admission::{Admission, Meter, RequestKind};
use crate::limits::COLD_READS_MAX;
use crate::memory::gauge::BufferGauge;
use crate::message::activity::Activity;
use crate::message::reply::ReplyBody;

pub(super) const SLOW_BYTES_PER_S: f64 = 200_000.0;

/// Returns the response to a download, as a connection gets it.
pub(super) async fn respond(download: Download, length: usize, tenant: u128) -> ReplyBody {
    let admission: Arc<Admission> = admission_of(tenant, RequestKind::Read);
    let stream = in_request(Arc::clone(&admission), download.start()).await.unwrap();
    let mut body = ReplyBody::sized(length as u64, stream);
    body.send_to_client(
        Activity::new(BufferGauge::default(), ManualClock::at(0)).begin(),
        Some(Meter::for_response(admission)),
    );
    body
}

/// Passes each piece to `check` after holding it for as long as it takes to send at this rate.
pub(super) async fn consume(mut body: ReplyBody, bytes_per_s: f64, mut check: impl FnMut(&Bytes)) {
    while let Some(frame) = body.frame().await {
        let piece = frame.unwrap().into_data().unwrap();
        if bytes_per_s.is_finite() {
            tokio::time::sleep(Duration::from_secs_f64(piece.len() as f64 / bytes_per_s)).await;
        }
        check(&piece);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_downloads_hold_no_shared_memory_and_delay_no_fast_one() {
    const SLOW_CLIENTS: usize = 200;
    for heavy_tenants in [1, 2] {
        let services = FakeServices::default();
        let app = app(&services);
        let chunks = large_chunks(&services);
        let download = || Download {
            reads: Arc::clone(&app.reads),
            caller: caller(),
            source: source(),
            plan: Plan::new(0, 32 << 20, chunks.clone()),
        };
        let mut slow = tokio::task::JoinSet::new();
        for n in 0..SLOW_CLIENTS {
            let body = respond(download(), 32 * MIB, 1 + n as u128 % heavy_tenants).await;
            slow.spawn(consume(body, SLOW_BYTES_PER_S, |_| {}));
        }
        // The first parts of some are still being sent after one second, and all have been after twenty.
        for seconds in [1, 20] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            for tenant in [1, 9] {
                let (clock, mut pieces) = (runtime_clock(), 0);
                consume(respond(download(), 32 * MIB, tenant).await, f64::INFINITY, |_| pieces += 1).await;
                assert_eq!(
                    clock.monotonic(),
                    Duration::ZERO,
                    "tenant {tenant} waited on the simulated clock"
                );
                assert!(seconds == 1 || pieces == 32, "tenant {tenant} got {pieces} pieces");
            }
        }
        assert!(app.buffers.held() <= (SLOW_CLIENTS * DOWNLOAD_PIECE_BYTES) as u64, "{}", app.buffers.held());
        assert_eq!(Arc::strong_count(&services.0.lock().open_reads), 1, "no stream is open");
        assert_eq!(slow.len(), SLOW_CLIENTS);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_client_gets_every_byte_of_a_range_of_compressed_chunks() {
    let services = FakeServices::default();
    let app = app(&services);
    let bytes = text(3 * MIB);
    upload(&app, &bytes, bytes.len(), None).await.unwrap();
    let chunks = located(services.0.lock().manifests.values().next().unwrap().clone());
    assert!(chunks.iter().all(|located| located.copy.codec == Codec::ZSTD));
    let (start, end) = (12_345, bytes.len() - 777);
    let plan = Plan::new(start as u64, end as u64, chunks);
    let body = respond(
        Download { reads: Arc::clone(&app.reads), caller: caller(), source: source(), plan },
        end - start,
        1,
    )
    .await;
    let mut pieces = Vec::new();
    consume(body, SLOW_BYTES_PER_S, |piece| pieces.push(piece.to_vec())).await;
    assert!(pieces.concat() == bytes[start..end]);
    assert!(pieces[1..].iter().all(|piece| piece.len() <= DOWNLOAD_PIECE_BYTES));
}

#[tokio::test(start_paused = true)]
async fn slow_client_of_the_cold_tier_reads_whole_parts_while_memory_is_spare() {
    let services = FakeServices::default();
    services.0.lock().volume_tiers.insert(1, "cold");
    let app = app(&services);
    let mut sizes = Vec::new();
    let body = respond(download(&app, &services), 32 * MIB, 1).await;
    consume(body, SLOW_BYTES_PER_S, |piece| sizes.push(piece.len())).await;
    assert_eq!(sizes, [RPC_BULK_PART_BYTES; 32]);
}

#[tokio::test]
async fn cold_read_does_not_wait_for_the_backlog_of_two_other_tenants() {
    let services = FakeServices::default();
    services.0.lock().volume_tiers.insert(1, "cold");
    let app = app(&services);
    let (cold, hot) = (app.deps.master.locate(VolumeId(1)).await, app.deps.master.locate(VolumeId(2)).await);
    let (cold, hot) = (cold.unwrap(), hot.unwrap());
    let turn = |tenant| Box::pin(as_tenant(tenant, app.reads.cold_reads.take(&cold, 1)));
    let mut held: Vec<_> = (0..COLD_READS_MAX as u128).map(|n| turn(n % 2).now_or_never().unwrap()).collect();
    let mut waiting: Vec<_> = [0, 1, 0, 1, 9].map(turn).into();
    assert!(waiting.iter_mut().all(|turn| turn.now_or_never().is_none()));
    assert!(app.reads.cold_reads.take(&hot, 1).now_or_never().is_some(), "other tiers do not wait");
    held.pop();
    assert!(waiting.pop().unwrap().now_or_never().is_some());
}
