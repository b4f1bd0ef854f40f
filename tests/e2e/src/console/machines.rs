//! An administrator drains and loses the machines of `hay server --peers`, and loses a disk.

use std::path::Path;

use serde_json::Value;

use super::{assert_no_browser_errors, choose_action, open_view, run, sign_in, submit};
use crate::harness::{Api, Browser, Pattern, Process, cluster_permit, free_address, hay, seed};
use crate::tiers::admin::list;
use crate::tiers::store::{Store, TierDirs};

const HEALTH: &str = "[aria-label=Health]";
const PORT: u16 = 17_001;
const NO_MOVES: &str = "--heal-after 1h --balance off";
const FILE_BYTES: u64 = 3 << 20;

/// Lets the time limit of one read expire at once, and keeps its error.
const TIME_OUT_A_READ: &str = "import('./console/lib/api.js').then(({ call }) => {
    const original = setTimeout;
    window.setTimeout = (expire) => original(expire, 0);
    call('GET whoami', { token: sessionStorage.token }).catch((error) => (window.readError = error.message));
    window.setTimeout = original;
})";

struct Machine {
    host: String,
    url: String,
    process: Process,
}

/// Starts three machines, and returns them with the administrator's token.
fn start_machines(dir: &Path) -> ([Machine; 3], String) {
    let key = dir.join("cluster.key").display().to_string();
    hay(&["cluster", "new-key", &key], &[]).ok();
    let token = hay(&["cluster", "first-token", &key], &[]).ok().text().trim().to_owned();
    // A machine needs consecutive ports, so it gets a loopback address that no other test has.
    let [high, low] = free_address().port().to_be_bytes();
    let hosts = [1, 2, 3].map(|number| format!("127.{high}.{low}.{number}"));
    let peers = hosts.each_ref().map(|host| format!("{host}:{PORT}")).join(",");
    let start = |host: String| {
        let (http, data) = (free_address(), dir.join(&host));
        std::fs::create_dir(&data).unwrap();
        std::fs::copy(&key, data.join("cluster.key")).unwrap();
        let flags =
            format!("server --http {http} --peers {peers} --advertise {host}:{PORT} {NO_MOVES} --dir");
        let args = flags.split(' ').map(str::to_owned).chain([data.display().to_string()]).collect();
        let mut process = Process::new(&host, args, http, dir.join(format!("{host}.log")));
        process.start();
        Machine { host, url: format!("http://{http}"), process }
    };
    (hosts.map(start), token)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_names_voters_and_machines_that_are_down() {
    let _permit = cluster_permit().await;
    let dir = tempfile::Builder::new().prefix("hay-machines-").tempdir().unwrap();
    let ([first, mut second, mut third], token) = start_machines(dir.path());
    let (api, browser) = (Api::new(&first.url, Some(&token)), Browser::start().await);
    let command = |words: &str| run(&first.url, &api, &words.split(' ').collect::<Vec<_>>());
    command("wait --healthy --timeout 100s");
    api.put("file", Pattern::new(seed(), FILE_BYTES).bytes()).await.ok();
    browser.open(&first.url).await;
    sign_in(&browser, &api).await;
    browser.shows("3 of 3 up").await;

    let server = format!("{}:{}", third.host, PORT + 1);
    let removal = format!("hay cluster remove-machine {}:{PORT}", third.host);
    let notice = ["also a voter", &removal];
    open_view(&browser, "Servers").await;
    choose_action(&browser, &server, "Drain").await;
    browser.shows_in("dialog", &notice).await;
    submit(&browser, "Drain").await;
    for (view, place) in [("Jobs", "tr"), ("Overview", ".finding")] {
        open_view(&browser, view).await;
        browser.shows_in(place, &[&server, "empty", "also a voter", &removal]).await;
        browser.lacks_in("main", "can be stopped").await;
    }
    for words in [&format!("cluster drain {server}"), "cluster maintenance", "cluster status"] {
        let output = command(words);
        assert!(notice.iter().all(|part| output.contains(part)), "{output}");
    }
    command(&format!("cluster drain {server} --cancel"));

    // The drain has left a replica of the file on this machine.
    second.process.kill();
    let reason = format!("{} is down", second.host);
    let replacement = format!("hay cluster replace-machine {}:{PORT} NEW", second.host);
    browser.shows_in(".finding", &[&reason, "under-replicated", "another machine", &replacement]).await;
    browser.shows_in(HEALTH, &["Degraded"]).await;
    let output = command("cluster status");
    assert!(output.starts_with(&format!("state       degraded: machine {reason}\neffects ")), "{output}");
    assert!(output.contains(&replacement), "{output}");
    // A busy machine adds warnings about slow disks, so the findings are not counted.
    for unwanted in
        ["helm", "unreadable", "cannot reach", "is not available", "not reporting", "not responding"]
    {
        browser.lacks_in(".finding", unwanted).await;
        assert!(!output.contains(unwanted), "{output}");
    }
    browser.lacks_in(".finding.warn", "Show how").await;

    third.process.kill();
    browser.shows_in(HEALTH, &["Critical", "quorum", &second.host, &third.host]).await;
    browser.run(TIME_OUT_A_READ).await;
    let error = browser.until("return window.readError").await;
    assert!(error.to_string().contains("is running"), "{error}");
    assert_eq!(browser.run("return document.querySelector('.banner')").await, Value::Null);
    browser.shows_in(HEALTH, &["Critical"]).await;
    assert_no_browser_errors(&browser).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_shows_the_last_known_size_of_a_volume_without_a_disk() {
    let _permit = cluster_permit().await;
    let dirs = TierDirs::new();
    let [a, b] = ["a", "b"].map(|name| format!("--hot-dir={}", dirs.path_text(name)));
    let mut store = Store::start(dirs, &[&a, &b, "--replicas=1"], Vec::new());
    let (admin, browser) = (store.admin(), Browser::start().await);
    // A file of this size is one chunk, and so is in one volume.
    admin.api().put("file", Pattern::new(seed(), 100 << 10).bytes()).await.ok();
    let volume = admin.until("the file's volume is reported", || {
        let mut volumes = admin.volumes().into_iter();
        volumes.find(|volume| volume["size_bytes"].as_u64() > Some(100 << 10)).ok_or("not yet".to_owned())
    });
    let status = admin.api().status().await;
    let disk =
        list(&status["nodes"]).iter().find(|node| node["node"] == volume["members"][0]["node"]).unwrap();
    let name = format!("Volume {} ", volume["id"]);
    let size = format!("{:.0} KiB", volume["size_bytes"].as_f64().unwrap() / 1024.0);

    std::fs::rename(disk["host"].as_str().unwrap(), store.tier_dirs.path("dead")).unwrap();
    browser.open(&store.server.url()).await;
    sign_in(&browser, &admin.api()).await;
    open_view(&browser, "Servers").await;
    browser.shows_in("tr", &[&name, "Offline", &size]).await;

    // The masters do not store sizes.
    store.server.restart();
    browser.open(&store.server.url()).await;
    sign_in(&browser, &store.server.api()).await;
    open_view(&browser, "Servers").await;
    browser.shows_in("tr", &[&name, "Unknown"]).await;
}
