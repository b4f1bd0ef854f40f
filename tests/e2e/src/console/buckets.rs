//! A bucket's settings, and undoing a delete from its versions.

use reqwest::Method;

use super::{assert_no_browser_errors, choose_action, sign_in, submit};
use crate::harness::{Browser, cluster_permit, shared_server};
use crate::uploads::tenant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_configures_a_bucket_and_restores_a_deleted_file() {
    let _permit = cluster_permit().await;
    let (server, api, browser) = (shared_server(), tenant("console-buckets"), Browser::start().await);
    api.put("reports/q3.txt", "draft").await.ok();
    let quota = r#"{"limit_bytes": "1MiB"}"#;
    api.send(Method::PUT, "/api/nfs/directory-quota?path=/reports", &[], quota).await.ok();
    browser.open(&server.url()).await;
    sign_in(&browser, &api).await;
    browser.shows_in("tr", &["reports", "Bucket"]).await;
    choose_action(&browser, "reports", "Bucket settings").await;
    browser.press("Turn on versioning").await;
    browser.press("Keep versions").await;
    browser.press("Add a lifecycle rule").await;
    browser.fill("Path starts with", "R&D/").await;
    browser.fill("Days", "30").await;
    browser.press("Save rule").await;
    browser.shows_in("dialog li", &["R&D/", "Deletes old versions after 30 days"]).await;
    submit(&browser, "Close").await;
    browser.shows_in("tr", &["reports", "5 B of 1 MiB used", "Versioned"]).await;

    api.put("reports/q3.txt", "final").await.ok();
    browser.press("reports").await;
    choose_action(&browser, "q3.txt", "Delete").await;
    browser.shows_in("dialog", &["The bucket keeps versions"]).await;
    submit(&browser, "Delete").await;
    browser.press("Deleted files").await;
    browser.press("Versions of q3.txt").await;
    browser.press("Restore version 3").await;
    browser.shows_in("dialog", &["No deleted files"]).await;
    assert_eq!(api.get("reports/q3.txt").await.ok().text(), "draft");
    assert_no_browser_errors(&browser).await;
}
