//! Signing in, and everyday work with files.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, stream};
use reqwest::Method;

use super::{assert_no_browser_errors, choose_action, open_view, sign_in, submit};
use crate::harness::{
    Api, Browser, Pattern, START_TIMEOUT, cluster_permit, eventually_async, seed, shared_server,
};
use crate::uploads::tenant;

/// An image of 3 by 2 pixels.
pub(super) const PNG: &str =
    "iVBORw0KGgoAAAANSUhEUgAAAAMAAAACAQAAAAC1D1u3AAAADElEQVR42mNgYGAAAAAEAAHI6uv5AAAAAElFTkSuQmCC";
/// One entry more than a page holds.
const MANY_ENTRIES: usize = 101;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_signs_in_uploads_previews_and_changes_files() {
    let _permit = cluster_permit().await;
    let (server, api) = (shared_server(), tenant("console-files"));
    let (dir, browser) = (tempfile::tempdir().unwrap(), Browser::start().await);

    browser.open(&server.url()).await;
    browser.shows_in("main", &["Sign in", "credentials.toml"]).await;
    browser.fill("Token", "hay_wrong").await;
    browser.press("Sign in").await;
    browser.shows_in("[role=alert]", &["does not accept this token"]).await;
    sign_in(&browser, &api).await;
    browser.shows("This folder is empty").await;
    let outside_tab =
        browser.run("return location.href + document.cookie + JSON.stringify(localStorage)").await;
    assert!(!outside_tab.as_str().unwrap().contains(api.token().unwrap()), "the token must stay in its tab");

    check_drop_and_preview(&browser, &api, dir.path()).await;
    check_changes(&browser, &api).await;
    check_downloads(&browser, dir.path()).await;
    check_paging_and_search(&browser, &api).await;
    check_selection(&browser, &api).await;
    assert_no_browser_errors(&browser).await;
    check_resumed_upload(&browser, &api, dir.path()).await;
    check_trash(&browser, &api).await;
    assert_no_browser_errors(&browser).await;
}

async fn check_trash(browser: &Browser, api: &Api) {
    api.put("<i>draft", "first").await.ok();
    open_view(browser, "Trash").await;
    browser.shows("The trash is off").await;
    browser.press("Set period").await;
    browser
        .until("const list = document.querySelector('dialog select'); return list && (list.value = '604800')")
        .await;
    submit(browser, "Save").await;
    open_view(browser, "Files").await;
    choose_action(browser, "<i>draft", "Delete").await;
    browser.shows_in("dialog", &["from the trash for 7 days"]).await;
    submit(browser, "Delete").await;

    api.put("<i>draft", "second").await.ok();
    open_view(browser, "Trash").await;
    choose_action(browser, "<i>draft", "Restore").await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["<i>draft", "This path exists"]).await;
    browser.click("dialog [value=replace]").await;
    browser.shows_in("dialog", &["from the trash for 7 days"]).await;
    submit(browser, "Restore and replace").await;
    assert_eq!(api.get("<i>draft").await.text(), "first");
    browser.shows_in("table", &["/<i>draft", "Overwritten"]).await;
    browser.press("Empty trash").await;
    submit(browser, "Delete permanently").await;
    browser.shows("The trash is empty").await;
}

/// Drops a file or folder on the open folder, once the page knows that it may write there.
pub(super) async fn drop_on_folder(browser: &Browser, path: &Path) {
    browser.shows_in("button", &["New folder"]).await;
    browser.drop_on("h1", path).await;
}

async fn check_drop_and_preview(browser: &Browser, api: &Api, dir: &Path) {
    let (folder, image) = (dir.join("trip"), STANDARD.decode(PNG).unwrap());
    fs::create_dir_all(folder.join("photos")).unwrap();
    fs::write(folder.join("notes.txt"), "Grüße from the coast").unwrap();
    fs::write(folder.join("photos/sea.png"), &image).unwrap();
    drop_on_folder(browser, &folder).await;
    browser.shows("2 files uploaded").await;
    assert_eq!(api.get("trip/notes.txt").await.ok().text(), "Grüße from the coast");
    let stored = api.get("trip/photos/sea.png").await.ok();
    assert_eq!((stored.header("content-type"), &stored.body[..]), (Some("image/png"), &image[..]));
    browser.press("Close uploads").await;

    for name in ["trip", "photos", "sea.png"] {
        browser.press(name).await;
    }
    assert_eq!(browser.until("return document.querySelector('dialog img')?.naturalWidth || null").await, 3);
    submit(browser, "Close").await;
    browser.press("trip").await;
    browser.press("notes.txt").await;
    browser.shows_in("dialog", &["Grüße from the coast", "text/plain"]).await;
    submit(browser, "Close").await;
}

async fn check_changes(browser: &Browser, api: &Api) {
    choose_action(browser, "notes.txt", "Rename or move").await;
    browser.fill("Name", "diary.txt").await;
    submit(browser, "Save").await;
    api.get("trip/notes.txt").await.refused(404, "not_found");

    choose_action(browser, "diary.txt", "Copy").await;
    browser.fill("Name", "spare.txt").await;
    submit(browser, "Copy").await;
    assert_eq!(api.get("trip/spare.txt").await.ok().text(), "Grüße from the coast");

    choose_action(browser, "spare.txt", "Delete").await;
    submit(browser, "Cancel").await;
    api.get("trip/spare.txt").await.ok();
    choose_action(browser, "spare.txt", "Delete").await;
    submit(browser, "Delete").await;
    browser.lacks_in("tr", "spare.txt").await;
    api.get("trip/spare.txt").await.refused(404, "not_found");
}

async fn check_downloads(browser: &Browser, dir: &Path) {
    choose_action(browser, "diary.txt", "Download").await;
    assert_eq!(browser.downloaded("diary.txt").await, "Grüße from the coast".as_bytes());

    choose_action(browser, "photos", "Download as zip").await;
    let archive = dir.join("photos.zip");
    fs::write(&archive, browser.downloaded("photos.zip").await).unwrap();
    let script = "import sys, zipfile; z = zipfile.ZipFile(sys.argv[1])
sys.stdout.buffer.write(b''.join(z.read(name) for name in z.namelist()))";
    let unpacked = Command::new("python3").args(["-c", script]).arg(archive).output().unwrap();
    assert_eq!(STANDARD.encode(&unpacked.stdout), PNG, "{unpacked:?}");
}

async fn check_paging_and_search(browser: &Browser, api: &Api) {
    let put = async |n| _ = api.put(&format!("many/event-{n:03}"), "").await.ok();
    stream::iter(0..MANY_ENTRIES).for_each_concurrent(8, put).await;
    browser.press_near("trip", "Files").await;
    browser.press("many").await;
    browser.shows_in("table", &["event-000", "event-099"]).await;
    browser.lacks_in("table", "event-100").await;
    browser.press("Next page").await;
    browser.shows_in("table", &["event-100"]).await;
    browser.lacks_in("table", "event-099").await;

    // Sorting and searching cover the whole folder, and not only the current page.
    browser.press("Name").await;
    first_rows_are(browser, "event-100,event-099").await;
    browser.press("Name").await;
    for (name, content) in [("IMG_10.jpg", "large"), ("z-img/img_9.jpg", "")] {
        api.put(&format!("many/{name}"), content).await.ok();
    }
    browser.fill("Search by name", "Img").await;
    first_rows_are(browser, "z-img,img_9.jpg,IMG_10.jpg").await;
    browser.shows_in("main", &["3 matches", "/many/z-img/"]).await;
    browser.press("Size").await;
    first_rows_are(browser, "z-img,IMG_10.jpg,img_9.jpg").await;

    // A file comes before its numbered copies.
    for name in ["scan (10).pdf", "scan (2).pdf", "scan.pdf"] {
        api.put(&format!("many/z-img/{name}"), "").await.ok();
    }
    browser.press("Name").await;
    browser.fill("Search by name", "scan").await;
    first_rows_are(browser, "scan.pdf,scan (2).pdf,scan (10).pdf").await;
}

async fn check_selection(browser: &Browser, api: &Api) {
    api.put("many/z-img/event-100", "kept").await.ok();
    browser.fill("Search by name", "").await;
    browser.refresh().await;
    browser.press("Select z-img").await;
    browser.press("Select event-000").await;
    browser.press("Next page").await;
    browser.press("Select event-100").await;
    browser.shows_in(".selection-bar", &["3 selected", "2 on other pages"]).await;

    browser.press("Download").await;
    browser.shows_in("dialog", &["2 files and 1 folder, including 2 items on other pages"]).await;
    submit(browser, "Download").await;
    browser.downloaded("z-img.zip").await;

    browser.press("Move").await;
    browser.fill("Folder", " ").await;
    browser.press("Move").await;
    browser.shows_in("dialog", &["Enter a folder."]).await;
    browser.fill("Folder", "/many/z-img").await;
    browser.press("Move").await;
    browser.shows_in("dialog", &["Moved 1 of 3 items", "into itself", "already exists"]).await;
    submit(browser, "Close").await;
    api.get("many/z-img/event-000").await.ok();
    assert_eq!(api.get("many/z-img/event-100").await.ok().text(), "kept");
    browser.shows_in(".selection-bar", &["2 selected"]).await;
    browser.press("Clear the selection").await;
    browser.lacks_in("main", "selected").await;
}

async fn first_rows_are(browser: &Browser, names: &str) {
    let shown = "[...document.querySelectorAll('.entry .line a')].map((link) => link.textContent).join()";
    browser.until(&format!("return {shown}.startsWith('{names}')")).await;
}

async fn check_resumed_upload(browser: &Browser, api: &Api, dir: &Path) {
    let (path, content) = (dir.join("large"), Pattern::new(seed(), 40 << 20));
    fs::write(&path, content.bytes()).unwrap();
    // At this rate the upload cannot finish before the reload.
    browser.limit_upload_rate(2 << 20).await;
    drop_on_folder(browser, &path).await;
    let id = browser.until("return JSON.parse(localStorage.uploads ?? '[]')[0]?.[1]").await;
    let upload = format!("/api/tus/{}", id.as_str().unwrap());
    eventually_async("the server has kept the first bytes", START_TIMEOUT, || async {
        let response = api.send(Method::HEAD, &upload, &[("tus-resumable", "1.0.0")], "").await.ok();
        if response.header("upload-offset") == Some("0") { Err(format!("{response:?}")) } else { Ok(()) }
    })
    .await;
    browser.refresh().await;
    api.get("many/large").await.refused(404, "not_found");

    browser.limit_upload_rate(1 << 30).await;
    drop_on_folder(browser, &path).await;
    browser.shows("1 file uploaded").await;
    assert!(content.matches(&api.get("many/large").await.ok().body));
    let tus_requests =
        "const paths = performance.getEntriesByType('resource').map(({ name }) => new URL(name).pathname);
        return [...new Set(paths)].filter((path) => path.startsWith('/api/tus')).join()";
    assert_eq!(browser.run(tus_requests).await, upload, "the same upload must continue");
}
