//! The audit log and the usage of a tenant that is called `cluster`, like the records of no tenant.

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in};
use crate::harness::{Browser, Server, cluster_permit};

/// WebDriver's code for the key.
const ARROW_DOWN: &str = "\u{e015}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_opens_any_tenants_log_keeps_its_filters_and_counts_no_mounts() {
    let _permit = cluster_permit().await;
    // On the shared server, other tests would change the list of tenants and the number of files.
    let server = Server::start();
    let (url, admin) = (server.url(), server.api());
    run(&url, &admin, &["tenant", "create", "cluster"]);
    let owner = admin.with_token(Some(&run(&url, &admin, &["key", "create", "cluster", "first"])));
    let browser = Browser::start().await;
    run(&url, &owner, &["namespace", "create", "console-audit"]);
    owner.put("only.txt", "text").await.ok();
    for (caller, name) in [(&owner, "cluster"), (&admin, "/tenant:cluster")] {
        assert!(run(&url, caller, &["audit", "list", "--tenant", name]).contains("shared/console-audit"));
    }
    assert!(!run(&url, &admin, &["audit", "list", "--tenant", "cluster"]).contains("create_key"));

    browser.open(&format!("{url}/ui/#/audit/cluster")).await;
    sign_in(&browser, &admin).await;
    browser.shows_in("tr", &["Create key", "first"]).await;
    browser.shows("Audited folders").await;
    keep_the_filters(&browser).await;
    browser.press("Clear filters").await;
    browser.shows_in("tr", &["Create key"]).await;
    browser.click(".tenant-picker option:nth-child(2)").await;
    browser.lacks_in("main", "Audited folders").await;
    browser.lacks_in("main", "could not be loaded").await;
    browser.lacks_in("table", "Create key").await;

    browser.open(&format!("{url}/ui/#/usage/cluster")).await;
    browser.shows("1 file, 1 folder, 1 shared namespace").await;
    open_view(&browser, "Overview").await;
    browser.until(r"return /Files\s*1\s*in /.test(document.querySelector('.stats')?.textContent)").await;
    open_view(&browser, "Tenants").await;
    choose_action(&browser, "cluster", "Delete").await;
    browser.shows_in("dialog", &["and 1 file ("]).await;
    assert_no_browser_errors(&browser).await;
}

async fn keep_the_filters(browser: &Browser) {
    browser.fill("Start of the path or name", "no/such path&x").await;
    browser.write("[aria-label='Time range']", ARROW_DOWN).await;
    browser.shows("No records match").await;
    open_view(browser, "Snapshots").await;
    browser.run("history.back()").await;
    browser.shows("No records match").await;
    assert_eq!(browser.value_of("Start of the path or name").await, "no/such path&x");
    let chosen = "return [...document.querySelectorAll('main select')].map(({ value }) => value).join()";
    assert_eq!(browser.run(chosen).await, "cluster,,,,1");
}
