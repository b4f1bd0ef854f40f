//! After a long downtime, the filer's log time lags the clock by days.

use super::{GC_TIMEOUT, run};
use crate::harness::{Environment, Server, StartOptions, eventually, skewed_clock_env};

const DAY_S: u64 = 24 * 3600;

#[tokio::test]
async fn backup_schedule_and_lifetimes_are_right_after_ten_days_of_downtime() {
    let variables =
        skewed_clock_env(-10 * DAY_S as i64).map(|(name, value)| (name.to_owned(), value)).to_vec();
    let mut server =
        Server::start_in(StartOptions::default(), Environment { variables, ..Environment::default() });
    run(&server, &["tenant", "create", "acme"]).ok();
    let old_token = run(&server, &["key", "create", "acme", "app"]).ok().text();
    assert!(server.stop().success());
    server.set_clock_skew(0);
    server.add_args(&["--backup-every=1d", "--backup-keep=2d"]);
    server.restart();

    let list = || run(&server, &["filer", "backup", "--list", "--json"]).ok().json()["backups"].clone();
    eventually("a backup is in the volumes", GC_TIMEOUT, || {
        let backups = list();
        let is_stored = backups.as_array().unwrap().iter().any(|backup| backup["in_volumes"] == true);
        if is_stored { Ok(()) } else { Err(backups.to_string()) }
    });
    let status = server.api().status().await["backups"].clone();
    assert!(status["newest_age_s"].as_u64().unwrap() < DAY_S && status["overdue"] == false, "{status}");

    run(&server, &["key", "rotate", "acme", "app", "--overlap", "1d"]).ok();
    server.api().with_token(Some(old_token.trim())).put("file", "the old secret is still valid").await.ok();

    let backups = list();
    assert_eq!(backups.as_array().unwrap().len(), 1, "{backups}");
    assert!(backups[0]["left_s"].as_u64() > Some(DAY_S), "{backups}");
}
