//! Creating, browsing and restoring a snapshot.

use super::{assert_no_browser_errors, choose_action, go_back, open_view, run, sign_in, submit, switch_to};
use crate::harness::{Api, Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

const TENANT: &str = "console-snapshots";
const NAME: &str = "<img src=x>.txt";
const FILE: &str = "data/<img src=x>.txt";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_creates_browses_and_restores_a_snapshot() {
    let _permit = cluster_permit().await;
    let server = shared_server();
    let (url, admin, owner) = (server.url(), server.api(), tenant(TENANT));
    let browser = Browser::start().await;
    owner.put(FILE, "first draft").await.ok();
    run(&url, &admin, &["tenant", "quota", TENANT, "--bytes", "20"]);
    browser.open(&url).await;
    sign_in(&browser, &owner).await;
    browser.press("data").await;
    browser.shows_in("tr", &[NAME]).await;
    browser.press_near("New folder", "Snapshots").await;
    browser.press("New snapshot").await;
    browser.fill("Name", "run-7").await;
    browser.press("Create").await;
    browser.shows_in("dialog [role=alert]", &["quota"]).await;
    run(&url, &admin, &["tenant", "quota", TENANT, "--bytes", "1MB"]);
    submit(&browser, "Create").await;
    browser.shows_in("tr", &["run-7", "/data/"]).await;

    owner.put(FILE, "second draft").await.ok();
    browser.press("run-7").await;
    restore_over_the_file(&browser, &owner).await;

    owner.put(FILE, "third draft").await.ok();
    run(&url, &admin, &["user", "create", TENANT, "ann"]);
    run(&url, &owner, &["permission", "grant", "/data", "--to", "user:ann", "--include-earlier"]);
    let viewer =
        admin.with_token(Some(&run(&url, &admin, &["key", "create", TENANT, "ann", "--user", "ann"])));
    switch_to(&browser, &viewer).await;
    browse_as_a_viewer(&browser).await;

    owner.put("desk/team/notes/plan.txt", "first plan").await.ok();
    owner.put("desk/hr/pay.txt", "secret").await.ok();
    run(&url, &owner, &["permission", "grant", "/desk/team", "--to", "user:ann", "--permission", "editor"]);
    run(&url, &owner, &["snapshot", "create", "monday", "/desk"]);
    open_a_part(&browser, &url).await;
    run(&url, &owner, &["mv", "/desk", "/job"]);
    run(&url, &owner, &["mv", "/job/team", "/job/crew"]);
    owner.delete("job/crew/notes/plan.txt").await.ok();
    restore_after_renames(&browser, &url, &owner).await;
    assert_no_browser_errors(&browser).await;
}

async fn restore_over_the_file(browser: &Browser, owner: &Api) {
    browser.shows("Restore folder").await;
    choose_action(browser, NAME, "Restore").await;
    browser.press("Restore").await;
    browser.shows_in("dialog [role=alert]", &["This path exists"]).await;
    assert_eq!(owner.get(FILE).await.ok().text(), "second draft");
    browser.click("dialog [value=replace]").await;
    browser.shows_in("dialog [role=status]", &["This replaces", NAME, "The trash is off"]).await;
    submit(browser, "Restore and replace").await;
    assert_eq!(owner.get(FILE).await.ok().text(), "first draft");
}

async fn browse_as_a_viewer(browser: &Browser) {
    open_view(browser, "Snapshots").await;
    browser.shows_in("tr", &["run-7"]).await;
    browser.lacks_in("main", "New snapshot").await;
    browser.press("run-7").await;
    browser.press(NAME).await;
    browser.shows_in("dialog", &["first draft"]).await;
    browser.lacks_in("dialog", "Share").await;
    browser.press("Download").await;
    assert_eq!(browser.downloaded("_img src=x_.txt").await, b"first draft");
    go_back(browser).await;
    browser.shows_in("tr", &[NAME]).await;
    browser.lacks_in("main", "Restore").await;
}

/// The user has access only to a folder inside the snapshot.
async fn open_a_part(browser: &Browser, url: &str) {
    browser.open(&format!("{url}/ui/#/files/desk/team/notes/")).await;
    browser.shows_in("tr", &["plan.txt"]).await;
    browser.press_near("New folder", "Snapshots").await;
    browser.shows_in("tr", &["monday", "/desk/team/"]).await;
    browser.press("monday").await;
    browser.shows_in("tr", &["plan.txt"]).await;
    browser.press("team").await;
    browser.shows_in("tr", &["notes"]).await;
    browser.lacks_in(".breadcrumbs", "desk").await;
}

async fn restore_after_renames(browser: &Browser, url: &str, owner: &Api) {
    browser.open(&format!("{url}/ui/#/snapshots/job/crew/notes/")).await;
    browser.press("monday").await;
    browser.shows("This folder is now /job/crew/notes/").await;
    choose_action(browser, "plan.txt", "Restore").await;
    assert_eq!(browser.value_of("Path").await, "/job/crew/notes/plan.txt");
    submit(browser, "Restore").await;
    assert_eq!(owner.get("job/crew/notes/plan.txt").await.ok().text(), "first plan");
    browser.press("Restore folder").await;
    assert_eq!(browser.value_of("Path").await, "/job/crew/notes/");
}
