//! Finding out who did what: activity, history, the trash and audited folders.

use reqwest::Method;

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit};
use crate::harness::{Browser, cluster_permit, shared_server};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_who_read_and_deleted_a_file() {
    let _permit = cluster_permit().await;
    let server = shared_server();
    let (url, admin, browser) = (server.url(), server.api(), Browser::start().await);
    run(&url, &admin, &["tenant", "create", "console-activity", "--trash", "1d"]);
    let [laptop, cleaner] = ["laptop", "cleaner"]
        .map(|name| admin.with_token(Some(&run(&url, &admin, &["key", "create", "console-activity", name]))));
    laptop.put("docs/draft", "text").await.ok();

    browser.open(&url).await;
    sign_in(&browser, &laptop).await;
    choose_action(&browser, "docs", "Auditing").await;
    submit(&browser, "Turn on").await;
    open_view(&browser, "Activity").await;
    run(&url, &laptop, &["mv", "/docs/draft", "/docs/plan"]);
    let link = run(&url, &laptop, &["presign", "/docs/plan"]);
    admin.with_token(None).send(Method::GET, link.strip_prefix(&url).unwrap(), &[], "").await.ok();
    cleaner.delete("docs/plan").await.ok();
    browser.shows_in("main", &["console-activity", "cleaner", "Link of laptop"]).await;
    browser.lacks_in("main", "default").await;

    open_view(&browser, "Trash").await;
    browser.shows_in("tr", &["/docs/plan", "cleaner"]).await;
    choose_action(&browser, "plan", "History").await;
    for row in [["Deleted", "cleaner"], ["Renamed", "from /docs/draft"], ["Created", "laptop"]] {
        browser.shows_in("dialog tr", &row).await;
    }
    submit(&browser, "Close").await;

    open_view(&browser, "Audit log").await;
    browser.press("Audited folders").await;
    browser.press("Turn off auditing of /docs/").await;
    browser.shows("Turning it off keeps the records").await;
    browser.press("Turn off").await;
    browser.shows("No audited folders").await;
    submit(&browser, "Close").await;
    for row in [
        ["Turn on auditing", "docs/"],
        ["Create presigned URL", "docs/plan"],
        ["Read", "Link of laptop"],
        ["Delete", "cleaner"],
        ["Turn off auditing", "docs/"],
    ] {
        browser.shows_in("tr", &row).await;
    }
    assert_no_browser_errors(&browser).await;
}
