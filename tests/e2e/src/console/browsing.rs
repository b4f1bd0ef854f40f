//! A large folder, and the console and a link's photos on a phone.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, stream};
use serde_json::Value;

use super::files::{PNG, drop_on_folder};
use super::{assert_no_browser_errors, choose_action, go_back, run, sign_in, submit};
use crate::harness::{Api, Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

/// More than the console sorts, so it loads one page at a time.
const LARGE_FOLDER_FILES: usize = 5_300;
const PHONE_WIDTH: u32 = 390;
const DESKTOP_WIDTH: u32 = 1360;

/// Makes each `DELETE` wait until the test calls `release()`, and counts them in `held`.
const HOLD_DELETES: &str = "const { promise, resolve } = Promise.withResolvers();
    const send = window.fetch;
    Object.assign(window, { held: 0, release: resolve });
    window.fetch = async (url, options) => {
        if (options?.method === 'DELETE') {
            window.held++;
            await promise;
        }
        return send(url, options);
    }";
/// Whether the selection bar is in the window, and the upload panel covers no part of it.
const IS_BAR_CLEAR: &str = "const bar = document.querySelector('.selection-bar').getBoundingClientRect();
    const panel = document.querySelector('.upload-panel').getBoundingClientRect();
    return bar.top >= 0 && bar.bottom <= innerHeight && (bar.bottom <= panel.top || bar.right <= panel.left)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_keeps_selections_and_searches_and_fits_a_phone() {
    let _permit = cluster_permit().await;
    let server = shared_server();
    let (url, api) = (server.url(), tenant("console-browsing"));
    let put = async |n| _ = api.put(&format!("large/file-{n:04}"), "").await.ok();
    stream::iter(0..LARGE_FOLDER_FILES).for_each_concurrent(32, put).await;
    for n in 8..12 {
        api.put(&format!("album/{}", photo(n)), STANDARD.decode(PNG).unwrap()).await.ok();
    }
    api.put("album/notes.txt", [b"\xff ", "Grüße".as_bytes()].concat()).await.ok();
    let browser = Browser::start().await;
    browser.open(&url).await;
    sign_in(&browser, &api).await;

    check_selection_after_an_upload(&browser).await;
    check_upload_panel(&browser).await;
    check_closed_batch(&browser, &api).await;
    check_search_after_back(&browser, &url).await;
    check_invalid_byte(&browser).await;
    check_photos(&browser).await;
    check_photos_of_a_link(&browser, &url, &api).await;
    assert_no_browser_errors(&browser).await;
}

fn photo(number: u32) -> String {
    format!("Summer holiday on the island of Crete IMG_20260714_{number}.png")
}

async fn check_selection_after_an_upload(browser: &Browser) {
    browser.press("large").await;
    browser.shows("too large to sort").await;
    browser.press("Next page").await;
    browser.press("Select file-0150").await;
    browser.press("Previous page").await;
    browser.shows_in("table", &["file-0099"]).await;
    browser.press("Select all on this page").await;
    browser.shows_in(".selection-bar", &["101 selected", "1 on other pages"]).await;

    // The new file pushes the last selected one to the second page.
    let dir = tempfile::tempdir().unwrap();
    let added = dir.path().join("added");
    std::fs::write(&added, "new").unwrap();
    drop_on_folder(browser, &added).await;
    browser.shows_in("table", &["added"]).await;
    browser.shows("1 file uploaded").await;
    browser.shows_in(".selection-bar", &["101 selected", "2 on other pages"]).await;
}

async fn check_upload_panel(browser: &Browser) {
    for width in [PHONE_WIDTH, 1024, DESKTOP_WIDTH] {
        browser.set_width(width).await;
        browser.until(IS_BAR_CLEAR).await;
    }
    browser.press("Close uploads").await;
}

async fn check_closed_batch(browser: &Browser, api: &Api) {
    browser.run(HOLD_DELETES).await;
    browser.press("Delete").await;
    browser.shows_in("dialog", &["Delete 101 items"]).await;
    browser.press("Delete").await;
    browser.until("return window.held === 4").await;
    submit(browser, "Close").await;
    // The message is shown only briefly, so the page records it.
    let record = "const toasts = document.querySelector('.toasts');
        new MutationObserver(() => (window.reported ||= toasts.textContent))
            .observe(toasts, { childList: true, subtree: true });
        window.release()";
    browser.run(record).await;
    let reported = browser.until("return window.reported").await;
    assert_eq!(reported, "Deleted 4 of 101 items. Closing the dialog stopped the rest.");
    browser.shows_in(".selection-bar", &["97 selected"]).await;
    api.get("large/file-0002").await.refused(404, "not_found");
    api.get("large/file-0003").await.ok();

    // An entry that is really gone still leaves the selection.
    choose_action(browser, "file-0003", "Delete").await;
    submit(browser, "Delete").await;
    browser.shows_in(".selection-bar", &["96 selected"]).await;
}

async fn check_search_after_back(browser: &Browser, url: &str) {
    const NAME: &str = "a?b=c&d #1 100%+";
    browser.open(&format!("{url}/ui/#/files/")).await;
    browser.shows_in("h1", &["Files"]).await;
    browser.press("New folder").await;
    browser.fill("Name", NAME).await;
    submit(browser, "Create").await;
    browser.fill("Search by name", NAME).await;
    browser.shows("1 match").await;
    browser.press(NAME).await;
    browser.shows_in("h1", &[NAME]).await;
    assert_eq!(browser.value_of("Search by name").await, "");

    go_back(browser).await;
    browser.shows("1 match").await;
    assert_eq!(browser.value_of("Search by name").await, NAME);
    browser.fill("Search by name", "").await;
}

async fn check_invalid_byte(browser: &Browser) {
    browser.press("album").await;
    browser.press("notes.txt").await;
    browser.shows_in("dialog pre", &["\u{fffd} Grüße"]).await;
    go_back(browser).await;
}

/// Asserts that the elements that match `selector` show the names of `count` photos in full.
async fn assert_whole_names(browser: &Browser, selector: &str, count: usize) {
    let script = format!(
        "const names = [...document.querySelectorAll('{selector}')].filter((name) => name.innerText.endsWith('.png'));
        return names.filter((name) => name.scrollWidth <= name.clientWidth).length"
    );
    assert_eq!(browser.run(&script).await, count, "{selector}");
}

async fn check_photos(browser: &Browser) {
    browser.set_width(PHONE_WIDTH).await;
    browser.shows_in(".tiles", &[&photo(8)]).await;
    assert_whole_names(browser, ".tiles .name", 4).await;
    browser.press("List").await;
    browser.shows_in("table", &[&photo(8)]).await;
    assert_whole_names(browser, "table .name", 4).await;

    browser.press(&photo(9)).await;
    for (step, number) in [("Next file", 10), ("Previous file", 9)] {
        browser.press(step).await;
        browser.shows_in("dialog h2", &[&photo(number)]).await;
    }
    assert_whole_names(browser, "dialog h2 .name", 1).await;
    go_back(browser).await;
}

async fn check_photos_of_a_link(browser: &Browser, url: &str, api: &Api) {
    let open_link = async |path: &str| {
        let link: Value =
            serde_json::from_str(&run(url, api, &["public-link", "create", "--json", path])).unwrap();
        browser.open(link["url"].as_str().unwrap()).await;
    };
    open_link("/album").await;
    browser.shows_in(".grid", &[&photo(8)]).await;
    assert_whole_names(browser, ".grid bdi", 4).await;
    browser.press(&photo(9)).await;
    for (step, number) in [("Next photo", 10), ("Next photo", 11), ("Previous photo", 10)] {
        browser.press(step).await;
        browser.shows_in("h1", &[&photo(number)]).await;
    }

    for name in ["a.png", "b.png"] {
        api.put(&format!("large/{name}"), STANDARD.decode(PNG).unwrap()).await.ok();
    }
    open_link("/large").await;
    browser.press("a.png").await;
    browser.press("Next photo").await;
    browser.shows_in("h1", &["b.png"]).await;
}
