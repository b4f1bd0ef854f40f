//! The grid of photos, and the browser's Back button in a preview.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::files::PNG;
use super::{assert_no_browser_errors, go_back, sign_in, submit};
use crate::harness::{Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

/// The largest file that gets a thumbnail.
const PHOTO_BYTES_MAX: usize = 16 << 20;
/// Returns the names of the photos that were read, and `presign` for each presigned URL.
const READS: &str =
    "const names = performance.getEntriesByType('resource').map(({ name }) => name.split('/').pop());
    return names.filter((name) => /png$|presign/.test(name)).sort().join()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_photos_as_a_grid_and_goes_back_to_it() {
    let _permit = cluster_permit().await;
    let server = shared_server();
    let api = tenant("console-photos");
    for name in ["a", "b", "c", "z"] {
        api.put(&format!("trip/{name}.png"), STANDARD.decode(PNG).unwrap()).await.ok();
    }
    api.put("trip/a-large.png", vec![0_u8; PHOTO_BYTES_MAX + 1]).await.ok();
    // These push the last photo far out of view.
    for n in 0..30 {
        api.put(&format!("trip/empty-{n}.png"), "").await.ok();
    }
    let browser = Browser::start().await;
    browser.open(&server.url()).await;
    sign_in(&browser, &api).await;
    browser.set_width(390).await;
    browser.run("performance.clearResourceTimings()").await;
    browser.press("trip").await;
    shows_thumbnails(&browser, 3).await;
    assert_eq!(browser.run(READS).await, "a.png,b.png,c.png");

    browser.press("List").await;
    browser.shows_in("table", &["a.png"]).await;
    browser.press("Grid").await;
    shows_thumbnails(&browser, 3).await;
    browser.press("Select z.png").await;
    shows_thumbnails(&browser, 4).await;
    assert_eq!(browser.run(READS).await, "a.png,b.png,c.png,z.png", "each photo is read once");

    browser.fill("Search by name", "b.").await;
    browser.shows("1 match").await;
    browser.press("b.png").await;
    browser.shows_in("dialog h2", &["b.png"]).await;
    go_back(&browser).await;
    browser.shows("1 match").await;

    // A closed preview leaves no step in the history.
    browser.press("b.png").await;
    submit(&browser, "Close").await;
    browser.until("return history.state === null").await;
    go_back(&browser).await;
    browser.shows_in("h1", &["Files"]).await;
    assert_no_browser_errors(&browser).await;
}

async fn shows_thumbnails(browser: &Browser, count: usize) {
    browser.until(&format!("return document.querySelectorAll('.thumbnail img').length === {count}")).await;
}
