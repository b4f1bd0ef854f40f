//! Runs each pool of a gateway against heavy tenants, on a simulated clock. The tests of the codec's and the
//! passwords' pools are in their modules.

use hay_common::limits::{MIB, RPC_BULK_PART_BYTES};

use super::*;
use crate::admission::current_owner;
use crate::admission::testing::{LightWait, assert_pool_is_fair, runtime_clock};
use crate::limits::DOWNLOAD_PREFETCH_CHUNKS_MAX;
use crate::memory::downloads::DownloadMemory;
use crate::memory::gauge::BufferGauge;
use crate::transfer::download::cold::ColdReads;

#[tokio::test(start_paused = true)]
async fn requests_transfers_watchers_and_administration_are_shared_fairly() {
    let app = test_app();
    for limit in app.admission.limits() {
        assert_pool_is_fair(LightWait::Never, async || limit.take(current_owner(), 64).await.ok()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn memory_that_clients_can_keep_is_shared_fairly() {
    let app = test_app();
    assert_pool_is_fair(LightWait::Never, async || app.response_memory.reserve(MIB).ok()).await;
    assert_pool_is_fair(LightWait::Never, async || app.http2_backlog.try_take(current_owner(), 512).ok())
        .await;
    assert_pool_is_fair(LightWait::Never, async || app.reads.downloads.try_read_ahead(MIB)).await;
    let prefetch = async || app.reads.downloads.try_reserve_chunks(DOWNLOAD_PREFETCH_CHUNKS_MAX / 16);
    assert_pool_is_fair(LightWait::Never, prefetch).await;
    let zip_index = async || {
        let mut index = app.archives.new_index();
        index.reserve(MIB).ok().map(|()| index)
    };
    assert_pool_is_fair(LightWait::Never, zip_index).await;
}

#[tokio::test(start_paused = true)]
async fn transit_memory_is_shared_fairly() {
    let memory = DownloadMemory::new(2 * RPC_BULK_PART_BYTES, BufferGauge::default(), &runtime_clock());
    let _all_read_ahead = memory.try_read_ahead(RPC_BULK_PART_BYTES).unwrap();
    assert_pool_is_fair(LightWait::OneRelease, async || Some(memory.reserve(RPC_BULK_PART_BYTES).await))
        .await;
}

#[tokio::test(start_paused = true)]
async fn reads_from_a_cold_server_are_shared_fairly() {
    let services = FakeServices::default();
    services.0.lock().volume_tiers.insert(1, "cold");
    let replicas = app(&services).deps.master.locate(VolumeId(1)).await.unwrap();
    let reads = ColdReads::new(runtime_clock());
    assert_pool_is_fair(LightWait::OneRelease, async || reads.take(&replicas, 1).await).await;
}
