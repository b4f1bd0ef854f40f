//! Blocked sign-ins, the creation of a user with a key, typed sizes and the wording of errors.

use reqwest::Method;
use serde_json::{Value, json};

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit};
use crate::harness::{Api, Browser, Server, StartOptions, cluster_permit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_states_why_an_account_or_its_change_is_refused() {
    let _permit = cluster_permit().await;
    let server = Server::start_with(StartOptions::default());
    let (url, admin, browser) = (server.url(), server.api(), Browser::start().await);
    run(&url, &admin, &["tenant", "create", "acme"]);
    run(&url, &admin, &["user", "create", "acme", "eve", "--role", "manager"]);
    let eve = admin.with_token(Some(&run(&url, &admin, &["key", "create", "acme", "desk", "--user", "eve"])));
    eve.put("reports/first", "x".repeat(300_000)).await.ok();

    browser.open(&url).await;
    sign_in(&browser, &admin).await;
    check_sizes_need_a_unit(&browser, &url, &admin).await;
    browser.press("Sign out").await;
    sign_in(&browser, &eve).await;
    check_taken_key_name(&browser, &eve).await;
    check_wording(&browser, &url).await;
    check_blocked_sign_ins(&browser, &url, &admin, &eve).await;
    assert_no_browser_errors(&browser).await;
}

async fn read(api: &Api, route: &str) -> Value {
    api.send(Method::GET, &format!("/api/nfs/{route}"), &[], "").await.ok().json()
}

async fn check_sizes_need_a_unit(browser: &Browser, url: &str, admin: &Api) {
    browser.open(&format!("{url}/ui/#/usage/acme")).await;
    for (dialog, label, route, limit) in [
        ("Edit quota", "Storage, hard limit", "tenants/acme", "/quota/hard_bytes"),
        ("Edit limits", "Uploads per second", "tenants/acme/limits", "/write_bytes_per_s"),
    ] {
        browser.press(dialog).await;
        browser.fill(label, "10").await;
        browser.press("Save").await;
        browser.shows_in("dialog [role=alert]", &["needs a unit"]).await;
        assert_eq!(read(admin, route).await.pointer(limit), Some(&Value::Null));
        browser.fill(label, "500 kB").await;
        submit(browser, "Save").await;
        assert_eq!(read(admin, route).await.pointer(limit), Some(&json!(500_000)));
    }
}

async fn check_taken_key_name(browser: &Browser, manager: &Api) {
    open_view(browser, "Access keys").await;
    browser.press("Create key").await;
    browser.fill("Name", "desk").await;
    browser.fill("User", "ann").await;
    browser.press("Create user and key").await;
    browser.shows_in("dialog [role=alert]", &["already has a key named \"desk\""]).await;
    assert_eq!(read(manager, "users").await["users"].as_array().unwrap().len(), 1);

    browser.fill("Name", "laptop").await;
    browser.press("Create user and key").await;
    let ann = read(&manager.with_token(Some(&browser.value_of("Token").await)), "whoami").await;
    assert_eq!((&ann["user"], &ann["manager"]), (&json!("ann"), &json!(false)));
    submit(browser, "Close").await;

    // Of several requests for one key name, only the winner leaves a user.
    let requests = ["bob", "carol", "dave"].map(|user| {
        let key = json!({ "name": "phone", "access": "read", "user": user, "create_user": true });
        manager.send(Method::POST, "/api/nfs/keys", &[], key.to_string())
    });
    let replies = futures::future::join_all(requests).await;
    assert_eq!(replies.iter().filter(|reply| reply.is_success()).count(), 1);
    assert_eq!(read(manager, "users").await["users"].as_array().unwrap().len(), 3);
}

async fn check_wording(browser: &Browser, url: &str) {
    browser.open(&format!("{url}/ui/#/files/reports/")).await;
    choose_action(browser, "first", "Copy").await;
    browser.press("Copy").await;
    let exceeded = ["quota is 500 kB", "exceed it by 100 kB", "see “hay trash empty”"];
    browser.shows_in("dialog [role=alert]", &exceeded).await;
    submit(browser, "Cancel").await;

    browser.press("Bucket settings").await;
    browser.press("Add a lifecycle rule").await;
    browser.fill("Days", "99999999999").await;
    browser.press("Save rule").await;
    let error = browser.until("return document.querySelector('dialog [role=alert]')?.innerText").await;
    assert_eq!(error.as_str().unwrap().trim(), "NoncurrentDays has an invalid value.");

    // A name is not reworded.
    browser.open(&format!("{url}/ui/#/people")).await;
    let name = "`a` 20480 bytes";
    browser.press("Add user").await;
    browser.fill("Name", &format!("{name}/")).await;
    browser.press("Create user").await;
    browser.shows_in("dialog [role=alert]", &[name]).await;
    submit(browser, "Cancel").await;
}

async fn check_blocked_sign_ins(browser: &Browser, url: &str, admin: &Api, eve: &Api) {
    // A hidden tab sends no heartbeat, so the refused listing alone must end the sign-in.
    browser.run("Object.defineProperty(document, 'hidden', { value: true, configurable: true })").await;
    run(url, admin, &["tenant", "suspend", "acme"]);
    browser.run("location.hash = '#/files/reports/'").await;
    browser.shows_in(".sign-in form", &["You were signed out", "The tenant is suspended"]).await;
    browser.run("delete document.hidden").await;

    browser.fill("Token", eve.token().unwrap()).await;
    browser.press("Sign in").await;
    browser.shows_in(".sign-in [role=alert]", &["The tenant is suspended"]).await;
    run(url, admin, &["tenant", "resume", "acme"]);
    sign_in(browser, eve).await;
    browser.shows_in("table", &["first"]).await;

    // A refusal of one request does not end the sign-in.
    eve.put("closed/file", "x").await.ok();
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::closed" });
    let policy = json!({ "document": json!({ "Statement": deny }).to_string() });
    eve.send(Method::PUT, "/api/nfs/buckets/closed/policy", &[], policy.to_string()).await.ok();
    browser.open(&format!("{url}/ui/#/files/closed/")).await;
    browser.shows_in("main [role=alert]", &["policy"]).await;

    run(url, admin, &["user", "disable", "acme", "eve"]);
    browser.shows_in(".sign-in form", &["You were signed out", "The user is disabled"]).await;
    assert_eq!(browser.run("return sessionStorage.length").await, 1, "only the time of the end may be kept");
}
