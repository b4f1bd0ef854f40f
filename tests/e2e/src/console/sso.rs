//! A new colleague's first day, with single sign-on at a real provider and the store below a proxy's prefix.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use reqwest::Method;
use serde_json::json;

use super::{assert_no_browser_errors, choose_action, open_view, sign_in, submit};
use crate::harness::{
    Api, Browser, ChildGuard, Server, StartOptions, cluster_permit, free_address, hay_binary, root,
    start_nginx,
};

const SSO: &str = "Sign in with single sign-on";
const FILE: &str = "reports/finance/Q3-Budget.txt";

/// Makes the tab's token unusable and overdue, as after a night's sleep.
const EXPIRE: &str = "return import(new URL('console/lib/session.js', location.href)).then(({ session }) => {
    session.value.token = sessionStorage['store/token'] = 'expired';
    Object.assign(session.value.renewal, { dueMs: 0, expiresMs: 0 });
})";

/// Fails renewals with 503 and with a network error, and then lets one through. Returns each status.
const RENEW_DURING_OUTAGE: &str = "async () => {
    const original = fetch;
    const statuses = [];
    const headers = { 'X-Haystore-Gateway': '?1' };
    const unavailable = async () => Response.json({ error: { code: 'unavailable' } }, { status: 503, headers });
    for (const renew of [unavailable, () => Promise.reject(new TypeError()), original]) {
        window.fetch = (url, init) => (String(url).includes('sso/token') ? renew : original)(url, init);
        statuses.push((await send('GET whoami').catch((error) => error)).status);
    }
    return statuses;
}";

/// Makes the next sign-out fail to reach the gateway, and keeps its `Authorization` header.
const FAIL_LOGOUT: &str = "const original = fetch;
    window.fetch = async (url, init) => {
        if (!String(url).includes('sso/logout')) return original(url, init);
        window.logout = init.headers.get('Authorization');
        throw new TypeError();
    }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_new_user_signs_in_restores_a_version_and_revokes_a_link() {
    let (_permit, dir, proxy) = (cluster_permit().await, tempfile::tempdir().unwrap(), free_address());
    let mut python = Command::new(root().join(".cache/python/bin/python"));
    python.arg(root().join("tests/system/tools/provider.py")).stdout(Stdio::piped());
    let mut process = ChildGuard(python.spawn().unwrap());
    let browser = Browser::start().await;
    let issuer = BufReader::new(process.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let (provider, url) = (Api::new(&issuer, None), format!("http://{proxy}/store"));
    provider
        .send(Method::POST, &format!("/register?client_id=hay&redirect_uris={url}/ui/"), &[], "")
        .await
        .ok();
    let rules = dir.path().join("rules.toml");
    let rule = format!("[[rule]]\nrole='staff'\nissuer='{issuer}'\ntenant='default'\nclaims.sub='id-dave'");
    std::fs::write(&rules, rule).unwrap();
    let args = vec![
        format!("--sso-issuer={issuer}"),
        "--sso-client-id=hay".to_owned(),
        format!("--oidc-rules-file={}", rules.display()),
    ];
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let location = |prefix: &str| {
        let header = format!("proxy_set_header X-Forwarded-Prefix {prefix};");
        format!("location {prefix}/ {{ proxy_pass {}/; {header} }}", server.url())
    };
    let locations = ["/store", "/store-2"].map(location).join(" ");
    let _nginx = start_nginx(dir.path(), proxy, &format!("server {{ listen {proxy}; {locations} }}"));

    let admin = server.api();
    admin.put("reports/notes.txt", "Notes").await.ok();
    let document = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let versioning = json!({ "document": document }).to_string();
    admin.send(Method::PUT, "/api/nfs/buckets/reports/versioning", &[], versioning).await.ok();
    admin.put(FILE, "The right figures").await.ok();
    admin.put(FILE, "A mistake").await.ok();

    browser.open(&format!("{url}/")).await;
    browser.press(SSO).await;
    browser.fill("User name", "carol").await;
    browser.press("Log in").await;
    let subject = browser.value_of("Your subject").await;
    browser.shows_in("form", &["\"staff\"", "\"sub\""]).await;

    sign_in(&browser, &admin).await;
    add_user(&browser, &subject).await;
    browser.press("Sign out").await;

    // The sign-in returns to the view that was asked for.
    browser.open(&format!("{url}/ui/#/files/reports/")).await;
    browser.press(SSO).await;
    browser.shows_in(".account", &["carol"]).await;
    assert_eq!(browser.run("return location.href").await, format!("{url}/ui/#/files/reports/"));
    browser.shows_in("tr", &["notes.txt"]).await;

    browser.run(EXPIRE).await;
    browser.fill("Search by name", "budg").await;
    choose_action(&browser, "Q3-Budget.txt", "Versions").await;
    submit(&browser, "Restore version 2").await;
    assert_eq!(admin.get(FILE).await.ok().text(), "The right figures");

    choose_action(&browser, "Q3-Budget.txt", "Share").await;
    browser.press("Public link").await;
    browser.press("Create link").await;
    let (link, visitor) = (browser.value_of("Link address").await, Api::new(&url, None));
    let link = link.strip_prefix(&url).unwrap();
    assert_eq!(visitor.send(Method::GET, link, &[], "").await.ok().text(), "The right figures");
    browser.press(&format!("Revoke the link to /{FILE}")).await;
    browser.shows("Link revoked.").await;
    visitor.send(Method::GET, link, &[], "").await.refused(401, "unauthenticated");

    share_sign_in_among_tabs(&browser, &url).await;
    provider.send(Method::POST, "/revoke", &[], "").await.ok();
    browser.run(EXPIRE).await;
    browser.run("location.hash = '#/trash'").await;
    browser.shows("Your sign-in has expired").await;

    renew_and_sign_out(&browser).await;
    sign_in_to_the_command_line(&browser, &url).await;
    assert_no_browser_errors(&browser).await;
}

async fn share_sign_in_among_tabs(browser: &Browser, url: &str) {
    let first = browser.open_tab(&format!("{url}/ui/")).await;
    browser.shows_in(".account", &["carol"]).await;
    let ticket = "JSON.parse(sessionStorage['store/renewal']).ticket";
    let old = browser.run(&format!("return {ticket}")).await;
    browser.run(EXPIRE).await;
    let renewed = browser.until(&format!("return {ticket} !== {old} && {ticket}")).await;

    // Another prefix is another store, although the same server would accept the token here.
    let second = browser.open_tab(&format!("{url}-2/ui/")).await;
    browser.shows_in("form", &["Sign in"]).await;
    browser.switch_to_tab(&first).await;
    browser.until(&format!("return {ticket} === {renewed}")).await;

    browser.switch_to_tab(&second).await;
    browser.press("Sign out").await;
    browser.refresh().await;
    browser.shows_in("form", &["Sign in"]).await;
    browser.switch_to_tab(&first).await;
    browser.shows("signed out in another tab").await;
    browser.press(SSO).await;
    browser.shows_in(".account", &["carol"]).await;
}

async fn renew_and_sign_out(browser: &Browser) {
    browser.press(SSO).await;
    browser.shows_in(".account", &["carol"]).await;
    browser.run("return import(new URL('console/lib/api.js', location.href)).then((api) => { window.send = api.send })").await;
    // In one script, so that no request of the view renews the token first.
    let statuses = browser.run(&format!("{EXPIRE}.then({RENEW_DURING_OUTAGE})")).await;
    assert_eq!(statuses, json!([503, 0, 200]));

    let latest = browser.run("return 'Bearer ' + JSON.parse(sessionStorage['store/renewal']).ticket").await;
    browser.run(FAIL_LOGOUT).await;
    browser.press("Sign out").await;
    browser.shows("could not be revoked").await;
    assert_eq!(browser.run("return window.logout").await, latest);
    let saved = "return sessionStorage['store/token'] ?? sessionStorage['store/renewal']";
    assert_eq!(browser.run(saved).await, json!(null));
}

async fn add_user(browser: &Browser, subject: &str) {
    open_view(browser, "People").await;
    browser.press("Add user").await;
    browser.fill("Name", "carol").await;
    browser.fill("Single sign-on subject", subject).await;
    browser.press("Create user").await;
    browser.fill("Folder", "/reports").await;
    browser.click("dialog select[name=permission] [value=editor]").await;
    browser.press("Grant access").await;
    browser.shows("Permission granted.").await;
    submit(browser, "Close").await;
}

async fn sign_in_to_the_command_line(browser: &Browser, url: &str) {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(hay_binary());
    command.args(["login", "--sso", url]).env_clear().env("HOME", home.path());
    let mut login = ChildGuard(
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap(),
    );
    let mut lines = BufReader::new(login.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    browser.open(&lines.find(|line| line.starts_with("http")).unwrap()).await;
    browser.press("Continue").await;
    browser.shows("Return to the terminal").await;
    assert!(login.0.wait().unwrap().success(), "{:?}", lines.collect::<Vec<_>>());
}
