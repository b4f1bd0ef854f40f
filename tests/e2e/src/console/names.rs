//! Spaces around the names and paths that users type.

use std::fs;

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit};
use crate::harness::{Api, Browser, cluster_permit, shared_server};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_trims_new_names_and_keeps_those_of_existing_entries() {
    let _permit = cluster_permit().await;
    let server = shared_server();
    let (url, admin, browser) = (server.url(), server.api(), Browser::start().await);
    run(&url, &admin, &["tenant", "create", "console-names"]);
    run(&url, &admin, &["user", "create", "console-names", "eve", "--role", "manager"]);
    let token = run(&url, &admin, &["key", "create", "console-names", "laptop", "--user", "eve"]);
    let api = admin.with_token(Some(&token));
    for path in [" old / ", " old / draft ", "inbox/ ", "a", "b"] {
        api.put(path, "kept").await.ok();
    }
    browser.open(&url).await;
    sign_in(&browser, &api).await;

    check_files(&browser, &api).await;
    check_upload_link(&browser, &api, &url).await;
    check_grant(&browser, &api, &url).await;
    check_upload_page(&browser, &api, &url).await;
    assert_no_browser_errors(&browser).await;
}

async fn assert_entries(api: &Api, folder: &str, expected: &[&str]) {
    let page = api.list_page(folder, "").await.ok().json();
    let entries = page["entries"].as_array().unwrap();
    let mut names: Vec<&str> = entries.iter().map(|entry| entry["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, expected, "in {folder:?}");
}

async fn move_selection(browser: &Browser, folder: &str) {
    browser.press("Move").await;
    browser.fill("Folder", folder).await;
    submit(browser, "Move").await;
}

async fn check_files(browser: &Browser, api: &Api) {
    browser.press("New folder").await;
    browser.fill("Name", " new ").await;
    submit(browser, "Create").await;
    browser.press("Select a").await;
    move_selection(browser, " /archive").await;
    choose_action(browser, "b", "Rename or move").await;
    browser.fill("Name", " c ").await;
    browser.fill("Folder", "/ old / 2026 ").await;
    submit(browser, "Save").await;
    assert_entries(api, "", &[" old ", "archive", "inbox", "new"]).await;
    assert_entries(api, " old /2026/", &["c"]).await;

    browser.press("old").await;
    browser.press("draft").await;
    browser.shows_in("dialog", &["kept"]).await;
    submit(browser, "Close").await;
    choose_action(browser, "draft", "Rename or move").await;
    browser.fill("Folder", "/archive/ ").await;
    submit(browser, "Save").await;
    // The name of this file is one space.
    browser.press("Select").await;
    move_selection(browser, "/archive").await;
    assert_entries(api, "archive/", &[" ", " draft ", "a"]).await;
}

/// A blank file name is no name, even in a folder that has a file named so.
async fn check_upload_link(browser: &Browser, api: &Api, url: &str) {
    open_view(browser, "Files").await;
    choose_action(browser, "inbox", "Share").await;
    browser.press("Public link").await;
    for name in [" ", " scan.pdf "] {
        browser.shows_in("dialog select", &["Upload files"]).await;
        browser.click("dialog option[value=upload]").await;
        browser.fill("File name", name).await;
        browser.press("Create link").await;
        browser.press("Create another").await;
    }
    submit(browser, "Close").await;
    let links = run(url, api, &["public-link", "list", "--json"]);
    for path in [r#""inbox/""#, r#""inbox/scan.pdf""#] {
        assert!(links.contains(path), "{links}");
    }
}

async fn check_grant(browser: &Browser, api: &Api, url: &str) {
    run(url, api, &["user", "create", "ann"]);
    open_view(browser, "People").await;
    choose_action(browser, "ann", "Access").await;
    browser.fill("Folder", " / old ").await;
    browser.press("Grant access").await;
    browser.shows_in("dialog li", &["/ old /", "Viewer"]).await;
    submit(browser, "Close").await;
}

async fn check_upload_page(browser: &Browser, api: &Api, url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let local = dir.path().join("local.txt");
    fs::write(&local, "sent").unwrap();
    browser.open(&format!("{url}/ui/upload")).await;
    browser.until("return !document.getElementById('uploader').hidden").await;
    browser.write("#folder", " old / sent ").await;
    browser.drop_on("#drop-zone", &local).await;
    browser.until("return document.querySelectorAll('#list .stored').length === 1").await;
    assert_eq!(api.get(" old /sent/local.txt").await.ok().text(), "sent");
}
