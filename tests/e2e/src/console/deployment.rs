//! The console and the link pages as they are deployed: over HTTPS, below a proxy's prefix, and on two gateways.

use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;

use super::files::{PNG, drop_on_folder};
use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit};
use crate::harness::{Api, Browser, Cluster, Pattern, Proxy, Topology, cluster_permit, seed, self_signed};
use crate::https::HttpsServer;

/// Returns the addresses that the page has requested, or refers to.
const ADDRESSES: &str = "const requested = performance.getEntriesByType('resource').map(({ name }) => name);
    const linked = [...document.querySelectorAll('a[href], [src]')].map(({ href, src }) => href ?? src);
    return [location.href, ...requested, ...linked].filter((url) => new URL(url).host === location.host)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_and_link_pages_work_over_https() {
    let _permit = cluster_permit().await;
    let dir = tempfile::tempdir().unwrap();
    self_signed(dir.path(), "tls");
    let (server, browser) = (HttpsServer::start(dir), Browser::start().await);
    let base = server.url("");

    browser.open(&base).await;
    sign_in(&browser, &Api::new(&base, Some(&server.token()))).await;
    assert_eq!(
        browser.run("return performance.getEntriesByType('navigation')[0].nextHopProtocol").await,
        "h2"
    );
    check_files_and_links(&browser, &base).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_works_behind_a_proxy_and_revokes_at_both_gateways() {
    let _permit = cluster_permit().await;
    let cluster = Cluster::start_with(Topology { filers: 1, ..Topology::FILERS }, |process| {
        if process.name.starts_with("gateway") {
            process.add_args(&["--trusted-proxies", "127.0.0.1"]);
        }
    })
    .await;
    let [owner, guest] = ["owner", "guest"].map(|name| {
        let (url, admin) = (cluster.url(0), cluster.api(0));
        run(&url, &admin, &["tenant", "create", name]);
        cluster.api(1).with_token(Some(&run(&url, &admin, &["key", "create", name, "laptop"])))
    });
    // nginx sends each request to the next gateway, so both must accept what either has issued.
    let (proxy, browser) = (Proxy::start_tls(cluster.gateways()), Browser::start().await);

    browser.open(&format!("{}/", proxy.url())).await;
    sign_in(&browser, &owner).await;
    check_files_and_links(&browser, &proxy.url()).await;
    let log = fs::read_to_string(proxy.dir().join("haystore-access.log")).unwrap();
    assert!(cluster.gateways().iter().all(|gateway| log.contains(&gateway.to_string())), "{log}");
    check_revocations(&browser, &cluster, &owner, &guest).await;
}

/// Asserts that the page has no errors, and that none of its addresses has lost the scheme or the prefix.
async fn assert_stays_below(browser: &Browser, base: &str) {
    assert_no_browser_errors(browser).await;
    for address in browser.run(ADDRESSES).await.as_array().unwrap() {
        assert!(address.as_str().unwrap().starts_with(&format!("{base}/")), "{address} is outside {base}");
    }
}

async fn shows_image(browser: &Browser, selector: &str) {
    browser.until(&format!("return document.querySelector('{selector}')?.naturalWidth === 3")).await;
}

/// Submits the form for a public link, and returns the link's address.
async fn create_link(browser: &Browser) -> String {
    browser.press("Create link").await;
    let link = browser.value_of("Link address").await;
    browser.press("Create another").await;
    link
}

/// Uploads, previews, downloads and shares a folder, and then uses its links as a visitor.
async fn check_files_and_links(browser: &Browser, base: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (folder, reply) = (dir.path().join("trip"), dir.path().join("reply.bin"));
    // This is above nginx's default limit for a request, and needs a resumable upload.
    let large = Pattern::new(seed(), 2 << 20);
    fs::create_dir_all(folder.join("day 1")).unwrap();
    fs::write(folder.join("large.bin"), large.bytes()).unwrap();
    fs::write(folder.join("sea.png"), STANDARD.decode(PNG).unwrap()).unwrap();
    fs::write(folder.join("day 1/100% #1.txt"), "Grüße").unwrap();
    fs::write(&reply, large.bytes()).unwrap();

    open_view(browser, "Files").await;
    drop_on_folder(browser, &folder).await;
    browser.shows("3 files uploaded").await;
    browser.press("Close uploads").await;
    choose_action(browser, "trip", "Share").await;
    browser.press("Public link").await;
    browser.fill("Password", "sesame").await;
    let download_link = create_link(browser).await;
    browser.click("dialog option[value=upload]").await;
    let upload_link = create_link(browser).await;
    submit(browser, "Close").await;
    browser.press("trip").await;
    browser.press("sea.png").await;
    shows_image(browser, "dialog img").await;
    assert_stays_below(browser, base).await;
    submit(browser, "Close").await;

    let console = browser.open_tab(&upload_link).await;
    browser.drop_on(".drop", &reply).await;
    browser.shows("Uploaded 1 of 1").await;
    assert_stays_below(browser, base).await;
    browser.open(&download_link).await;
    check_protected_link(browser, base).await;
    assert!(large.matches(&browser.downloaded("large.bin").await));

    browser.switch_to_tab(&console).await;
    browser.refresh().await;
    choose_action(browser, "reply.bin", "Download").await;
    assert!(large.matches(&browser.downloaded("reply.bin").await));
    assert_stays_below(browser, base).await;
}

/// Unlocks the open link, browses it, and starts the download of `large.bin`.
async fn check_protected_link(browser: &Browser, base: &str) {
    browser.fill("Password", "sesame").await;
    browser.press("Open").await;
    browser.press("sea.png").await;
    shows_image(browser, ".preview img").await;
    assert_stays_below(browser, base).await;
    for name in ["trip", "day 1", "100% #1.txt"] {
        browser.press(name).await;
        browser.shows_in("h1", &[name]).await;
        assert_stays_below(browser, base).await;
    }
    browser.shows_in("pre", &["Grüße"]).await;

    let cookies = browser.cookies().await;
    let [cookie] = &cookies[..] else { panic!("{cookies:?}") };
    assert!(cookie["secure"] == true && cookie["httpOnly"] == true, "{cookie}");
    let origin = browser.run("return origin").await;
    let scope = format!("{}{}", origin.as_str().unwrap(), cookie["path"].as_str().unwrap());
    assert!(scope.starts_with(base), "other applications of the host get {cookie}");

    for name in ["trip", "large.bin", "Download (2.0 MiB)"] {
        browser.press(name).await;
    }
}

/// The owner revokes at the first gateway what a guest and a visitor have just used at the second. Each gateway is
/// an origin of its own, so the tabs do not share a sign-in.
async fn check_revocations(browser: &Browser, cluster: &Cluster, owner: &Api, guest: &Api) {
    let (first, second) = (cluster.url(0), cluster.url(1));
    run(&first, owner, &["permission", "grant", "/trip/", "--to", "tenant:guest"]);
    let link = run(&second, owner, &["public-link", "create", "/trip/", "--label", "Press"]);
    browser.open(&link).await;
    browser.press("sea.png").await;
    shows_image(browser, ".preview img").await;

    let folder = format!("{second}/ui/#/files/tenant:owner/trip/");
    let visitor_tab = browser.open_tab(&folder).await;
    sign_in(browser, guest).await;
    browser.press("sea.png").await;
    shows_image(browser, "dialog img").await;
    let presigned = run(&second, guest, &["presign", "/tenant:owner/trip/sea.png"]);
    let image = presigned.strip_prefix(&second).unwrap();
    let anonymous = guest.with_token(None);
    anonymous.send(Method::GET, image, &[], "").await.ok();
    submit(browser, "Close").await;

    let guest_tab = browser.open_tab(&first).await;
    sign_in(browser, owner).await;
    open_view(browser, "Shared by me").await;
    browser.press("Revoke viewer access of guest to /trip/").await;
    browser.lacks_in("tr", "guest").await;
    anonymous.send(Method::GET, image, &[], "").await.refused(404, "not_found");
    open_view(browser, "Public links").await;
    browser.press("Revoke the link to /trip/ (Press)").await;
    browser.lacks_in("tr", "Press").await;

    // Each tab navigates only once, so a single stale response fails the test.
    browser.switch_to_tab(&visitor_tab).await;
    browser.press("trip").await;
    browser.shows("This link is not available").await;
    browser.switch_to_tab(&guest_tab).await;
    browser.open(&format!("{folder}day%201/")).await;
    browser.shows("You cannot open this folder").await;

    run(&first, &cluster.api(0), &["key", "revoke", "guest", "laptop", "--yes"]);
    browser.shows_in("form", &["Sign in", "revoked"]).await;
    assert_no_browser_errors(browser).await;
}
