//! The off-site copy's state in the status, the metrics and the list of jobs.

use crate::harness::{CommandOutput, Runbook, START_TIMEOUT, Server, eventually, hay};

fn run(server: &Server, command: &str) -> CommandOutput {
    let args: Vec<_> = command.split(' ').collect();
    hay(&args, &[("HAY_SERVER", &server.url()), ("HAY_TOKEN", server.token())])
}

/// Waits until `command` exits with `code` and prints all `words`.
fn wait_for(server: &Server, command: &str, code: i32, words: &[&str]) -> CommandOutput {
    eventually(&format!("`hay {command}` prints {words:?}"), START_TIMEOUT, || {
        let output = run(server, command);
        let text = output.text();
        let matches = output.code == Some(code) && words.iter().all(|word| text.contains(word));
        if matches { Ok(output) } else { Err(text + &output.stderr) }
    })
}

fn wait_for_overdue_metric(server: &Server, expected: f64) {
    eventually("the metric follows the status", START_TIMEOUT, || {
        let (metrics, name) = (server.metrics(), "hay_filer_offsite_overdue");
        let value = metrics.has(name).then(|| metrics.sum(name));
        if value == Some(expected) { Ok(()) } else { Err(format!("{value:?}")) }
    });
}

#[test]
fn status_and_metrics_show_an_absent_a_current_and_an_overdue_copy() {
    let temp = tempfile::tempdir().unwrap();
    let mut server = Server::start();
    assert!(run(&server, "cluster status --json").ok().json()["offsite"].is_null());
    let absent = run(&server, "offsite status").assert_fails_with(&["no off-site copy", "offsite.url"]);
    assert_eq!(absent.code, Some(1));

    let bucket = temp.path().join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    let url = format!("file://{}", bucket.display());
    server.stop();
    server.add_args(&["--offsite-url", &url, "--offsite-every", "200ms"]);
    server.restart();
    let saved_key = temp.path().join("saved.key");
    std::fs::copy(server.dir().join("cluster.key"), &saved_key).unwrap();
    run(&server, "offsite wait").ok();
    let mut steps = Runbook::read("docs/operations/backup.md", "Save the key");
    let values = [("s3://backup/hay", &*url), ("saved.key", saved_key.to_str().unwrap())];
    run(&server, &steps.next("hay offsite verify", &values).join(" ")).ok();
    steps.assert_finished();
    let status = wait_for(&server, "offsite status --json", 0, &[&url]).json();
    assert!(status["point_ms"].is_u64() && status["point_age_ms_max"] == 2_000, "{status}");
    let text = wait_for(&server, "cluster status", 0, &["healthy", &format!("off-site    {url}")]).text();
    assert!(!text.contains("--backup-every"), "{text}");
    wait_for(&server, "job list", 0, &["offsite-shipping", "offsite-fetch", "offsite-monitor"]);
    wait_for_overdue_metric(&server, 0.0);
    assert!(server.metrics().sum("hay_filer_offsite_uploaded_bytes_total") > 0.0);

    // An upload in progress would create a missing directory again, so a file takes its place.
    eventually("a file replaces the bucket", START_TIMEOUT, || {
        std::fs::rename(&bucket, tempfile::tempdir_in(temp.path()).unwrap().keep()).unwrap();
        std::fs::File::create_new(&bucket).map_err(|error| error.to_string())
    });
    wait_for(&server, "offsite status", 1, &["is overdue", "it resumes once"]);
    wait_for(&server, "cluster status", 0, &["degraded: the off-site copy is overdue"]);
    wait_for_overdue_metric(&server, 1.0);
}
