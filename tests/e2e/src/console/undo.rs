//! Warnings before a change that cannot be undone, and undoing many deletes from the trash.

use std::fs;
use std::path::Path;

use futures::{StreamExt, stream};
use reqwest::Method;
use serde_json::json;

use super::access::{hay_as, user};
use super::{assert_no_browser_errors, choose_action, open_view, sign_in, submit, switch_to};
use crate::harness::{Api, Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

const IRREVERSIBLE: &str = "This cannot be undone.";
/// One item more than a page holds.
const MANY_ITEMS: usize = 101;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_warns_of_losses_and_undoes_deletes() {
    let _permit = cluster_permit().await;
    let (server, api) = (shared_server(), tenant("console-undo"));
    let (dir, browser) = (tempfile::tempdir().unwrap(), Browser::start().await);
    let upload = dir.path().join("plan.txt");
    fs::write(&upload, "uploaded").unwrap();
    api.put("plan.txt", "first").await.ok();
    api.put("records/plan.txt", "original").await.ok();
    browser.open(&server.url()).await;
    sign_in(&browser, &api).await;

    check_upload(&browser, &api, &upload).await;
    check_suspended_versioning(&browser, &api, &upload).await;
    check_restore_over_a_file(&browser, &api).await;
    check_many_items(&browser, &api).await;
    check_restore_into_separate_grants(&browser, &api).await;
    assert_no_browser_errors(&browser).await;

    browser.open(&format!("{}/ui/upload#token={}", server.url(), api.token().unwrap())).await;
    browser.shows("Drop files and folders here").await;
    set_trash(&api, 0).await;
    browser.choose("#files", &[&upload]).await;
    browser.shows_in("#replace-notice", &[IRREVERSIBLE, "The trash is off"]).await;
}

async fn set_trash(api: &Api, period_s: u64) {
    api.send(Method::PUT, "/api/nfs/trash", &[], json!({ "period_s": period_s }).to_string()).await.ok();
}

async fn upload_and_replace(browser: &Browser, file: &Path) {
    browser.shows_in("button", &["New folder"]).await;
    browser.drop_on("h1", file).await;
    browser.press("Replace plan.txt").await;
}

async fn check_upload(browser: &Browser, api: &Api, file: &Path) {
    upload_and_replace(browser, file).await;
    browser.shows_in("dialog", &["plan.txt", IRREVERSIBLE, "The trash is off"]).await;
    submit(browser, "Cancel").await;
    assert_eq!(api.get("plan.txt").await.ok().text(), "first");

    // A file that is kept needs no confirmation.
    set_trash(api, 3600).await;
    browser.press("Replace plan.txt").await;
    browser.shows("1 file uploaded").await;
    browser.press("Close uploads").await;
    set_trash(api, 0).await;
}

async fn check_suspended_versioning(browser: &Browser, api: &Api, file: &Path) {
    choose_action(browser, "records", "Bucket settings").await;
    browser.press("Turn on versioning").await;
    browser.press("Keep versions").await;
    browser.press("Suspend versioning").await;
    browser.shows_in("dialog", &["from before versioning was turned on", "Replaced next"]).await;
    api.put("records/plan.txt", "second").await.ok();
    browser.press("Stop keeping versions").await;
    browser.shows_in("dialog", &["Suspended."]).await;
    submit(browser, "Close").await;

    browser.press("records").await;
    browser.shows_in("h1", &["records"]).await;
    browser.shows_in("main", &["Versioning is suspended and the trash is off"]).await;
    choose_action(browser, "plan.txt", "Rename or move").await;
    browser.fill("Name", "moved.txt").await;
    browser.press("Save").await;
    browser.shows_in("dialog", &[IRREVERSIBLE, r#"This affects "/records/plan.txt""#]).await;
    browser.press("Cancel").await;
    browser.shows_in("dialog", &["Nothing was changed"]).await;
    submit(browser, "Cancel").await;
    api.get("records/moved.txt").await.refused(404, "not_found");

    upload_and_replace(browser, file).await;
    browser.shows_in("dialog", &[IRREVERSIBLE, "an older version is removed"]).await;
    submit(browser, "Cancel").await;
    choose_action(browser, "plan.txt", "Versions").await;
    browser.shows_in("dialog li", &["8 B", "Replaced next"]).await;
    browser.lacks_in("dialog li:first-child", "Replaced next").await;
    submit(browser, "Close").await;

    browser.press("Replace plan.txt").await;
    submit(browser, "Replace").await;
    browser.shows("1 file uploaded").await;
    browser.press("Close uploads").await;
    choose_action(browser, "plan.txt", "Versions").await;
    browser.press("Restore version 2").await;
    browser.shows_in("dialog", &[IRREVERSIBLE, "the current version is not kept"]).await;
    assert_eq!(api.get("records/plan.txt").await.ok().text(), "uploaded");
    submit(browser, "Replace").await;
    assert_eq!(api.get("records/plan.txt").await.ok().text(), "second");

    // A folder's files may have such versions too.
    api.put("records/drafts/a", "draft").await.ok();
    browser.refresh().await;
    choose_action(browser, "drafts", "Copy").await;
    browser.press("Copy").await;
    browser.shows_in("dialog", &[IRREVERSIBLE, "may affect"]).await;
    browser.press("Continue").await;
    browser.shows_in("tr", &["drafts copy"]).await;
    browser.refresh().await;
}

async fn check_restore_over_a_file(browser: &Browser, api: &Api) {
    open_view(browser, "Trash").await;
    choose_action(browser, "plan.txt", "Restore").await;
    browser.shows_in("dialog", &["If it exists"]).await;
    browser.click("dialog [value=keep]").await;
    browser.press("Restore").await;
    browser.shows_in("dialog [role=alert]", &["Nothing was restored"]).await;
    browser.click("dialog [value=replace]").await;
    browser.shows_in("dialog", &["This replaces /plan.txt", IRREVERSIBLE]).await;
    submit(browser, "Restore and replace").await;
    assert_eq!(api.get("plan.txt").await.ok().text(), "first");
}

async fn check_many_items(browser: &Browser, api: &Api) {
    set_trash(api, 3600).await;
    let write_and_delete = async |path: &str, content: &'static str| {
        api.put(path, content).await.ok();
        api.delete(path).await.ok();
    };
    write_and_delete("Scans/twice", "older").await;
    let scan = async |n| write_and_delete(&format!("Scans/{n:03}"), "scan").await;
    stream::iter(2..MANY_ITEMS).for_each_concurrent(8, scan).await;
    write_and_delete("Scans/twice", "newer").await;
    api.put("old/deep/<b>note", "in a folder").await.ok();
    api.send(Method::DELETE, "/api/nfs/files/old/?recursive=true", &[], "").await.ok();
    browser.refresh().await;

    browser.press("/old/").await;
    browser.press("Preview deep/<b>note").await;
    browser.shows_in("dialog", &["in a folder"]).await;
    browser.press("Close").await;
    submit(browser, "Close").await;

    browser.fill("Search by name", "scans/").await;
    browser.lacks_in("table", "/old/").await;
    browser.press("/Scans/twice").await;
    browser.shows_in("dialog", &["newer"]).await;
    submit(browser, "Close").await;
    browser.press("Select all on this page").await;
    browser.press("Next page").await;
    browser.shows_in(".selection-bar", &["100 on other pages"]).await;
    browser.press("Select twice").await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["101 files"]).await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["Restored 100 of 101 items", "This path exists"]).await;
    submit(browser, "Close").await;
    assert_eq!(api.list_all("Scans", false, 1000).await.len(), 100);
    assert_eq!(api.get("Scans/twice").await.ok().text(), "newer");

    browser.press("Delete permanently").await;
    browser.shows_in("dialog", &["Delete 1 item", IRREVERSIBLE]).await;
    submit(browser, "Delete").await;
    let left = api.send(Method::GET, "/api/nfs/trash", &[], "").await.ok().json();
    let paths: Vec<_> = left["items"].as_array().unwrap().iter().map(|item| &item["path"]).collect();
    assert_eq!(paths, ["old/"]);
}

/// The user may not read the folder around the selected items.
async fn check_restore_into_separate_grants(browser: &Browser, api: &Api) {
    let ann = user(api, "console-undo", "ann");
    for (folder, name) in [("inbox", "b"), ("records/drafts", "c"), ("records/notes", "d")] {
        let path = format!("{folder}/{name}");
        api.put(&path, "draft").await.ok();
        hay_as(api, &format!("permission grant /{folder} --to user:ann --permission editor"));
        api.delete(&path).await.ok();
    }
    set_trash(api, 0).await;
    switch_to(browser, &ann).await;
    open_view(browser, "Trash").await;
    browser.shows_in("table", &["/inbox/b"]).await;
    browser.press("Select all on this page").await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &["3 files"]).await;
    browser.press("Restore").await;
    browser.shows_in("dialog", &[IRREVERSIBLE, r#"may affect "/records/notes/d" and 1 other path"#]).await;
    browser.press("Continue").await;
    browser.shows("Restored 3 items").await;
    switch_to(browser, api).await;
}
