//! The web console, tested in a real browser.

mod access;
mod accounts;
mod activity;
mod audit;
mod bad_input;
mod browsing;
mod buckets;
mod deployment;
mod drop_in;
mod files;
mod machines;
mod names;
mod people;
mod photos;
mod public_pages;
mod quota;
mod repair;
mod sharing;
mod snapshots;
mod sso;
mod undo;

use crate::harness::{Api, Browser, hay};

/// Runs a command with the token of `api`, and returns its output.
fn run(url: &str, api: &Api, args: &[&str]) -> String {
    hay(args, &[("HAY_SERVER", url), ("HAY_TOKEN", api.token().unwrap())]).ok().text().trim().to_owned()
}

/// Signs in on the sign-in page.
pub async fn sign_in(browser: &Browser, api: &Api) {
    browser.fill("Token", api.token().unwrap()).await;
    browser.press("Sign in").await;
    browser.shows_in("nav", &["Files"]).await;
}

async fn switch_to(browser: &Browser, api: &Api) {
    browser.press("Sign out").await;
    sign_in(browser, api).await;
}

/// Opens a view from the navigation.
async fn open_view(browser: &Browser, title: &str) {
    browser.press_near("Storage", title).await;
    browser.shows_in("h1", &[title]).await;
}

/// Chooses an action in the menu of a file or folder.
async fn choose_action(browser: &Browser, name: &str, action: &str) {
    browser.press(&format!("Actions for {name}")).await;
    browser.press(action).await;
}

/// Submits the open dialog, and waits until it has closed, which it does only after a success.
async fn submit(browser: &Browser, label: &str) {
    browser.press(label).await;
    browser.until("return !document.querySelector('dialog')").await;
}

/// Uses the browser's Back button, and waits until no dialog is open.
async fn go_back(browser: &Browser) {
    browser.run("history.back()").await;
    browser.until("return !document.querySelector('dialog')").await;
}

/// Asserts that the browser has logged no script error and no policy violation, and that the page has requested
/// nothing from another origin.
async fn assert_no_browser_errors(browser: &Browser) {
    let mut errors = browser.errors().await;
    // Chromium logs every refused or failed request. That is expected of API calls only.
    let is_call = |line: &str| ["/api/", "/metrics ", "/readyz "].iter().any(|path| line.contains(path));
    errors.retain(|line| !(is_call(line) && line.contains("Failed to load resource")));
    assert!(errors.is_empty(), "{errors:#?}");
    let foreign = "return performance.getEntriesByType('resource').map(({ name }) => name)
                       .filter((url) => new URL(url).origin !== location.origin).join()";
    assert_eq!(browser.run(foreign).await, "");
}
