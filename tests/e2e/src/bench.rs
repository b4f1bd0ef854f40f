//! Small runs of `hay bench` and `hay-component-bench`. The reported memory and disk use must be within the
//! documented bounds. Speeds are only checked for presence. In the JSON reports, a `floor` is a baseline: the same
//! work done without Haystore.

use std::fs;
use std::time::Duration;

use crate::harness::{component_bench, hay, hay_binary, shared_server, test_size};

/// Memory held by appends in flight while a volume is filled.
const BATCH_BYTES: f64 = 8e6;
/// Allowance for other allocations and frees, independent of the number of needles.
const SLACK_BYTES: f64 = 2e6;

#[test]
fn bench_store_meets_documented_bounds() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("bench");
    // The benchmark reports the peak only from two million needles on.
    let needles = test_size("HAY_NEEDLES", 2_400_000, 20_000_000).to_string();
    let args = ["--needles", &needles, "--size", "40", "--slice", "20ms", "--json"];
    let args = [&["store", "--dir", dir.to_str().unwrap()], &args[..]].concat();
    let report = component_bench(Duration::from_secs(900), &args).ok().json();
    assert!(!dir.exists(), "the benchmark must clean up");
    println!("{report:#}");

    let figure = |path: &str| report.pointer(path).and_then(serde_json::Value::as_f64).expect(path);
    // The memory of an unwritten batch of appends does not grow with the number of needles.
    let count = needles.parse::<f64>().unwrap();
    let (batch_bytes_per_needle, slack) = (BATCH_BYTES / count, SLACK_BYTES / count);
    for (path, min, max) in [
        ("/memory_bytes_per_needle/writable", 9.0, 12.0),
        ("/memory_bytes_per_needle/sealed", 6.5 - slack, 7.0 + slack),
        ("/index_bytes_per_needle/writable", 9.0, 12.0),
        ("/index_bytes_per_needle/sealed", 6.5, 7.0),
        ("/disk_bytes_per_needle/record", 36.0, 40.0),
        ("/disk_bytes_per_needle/with_index", 45.0, 50.0),
        // A hash collision causes an extra read, as rarely as for an absent needle.
        ("/reads_per_get", 1.0, 1.001),
        ("/absent_read_share", 0.0, 0.001),
        // The peak must stay under this bound, which is less than 1.3 times the final size.
        ("/memory_bytes_per_needle/peak", 9.0, batch_bytes_per_needle + 12.0),
    ] {
        let found = figure(path);
        assert!((min..=max).contains(&found), "{path}: {found} is not in {min} to {max}");
    }
    // The reported index size must match the measured one. A writable volume's appender also holds a batch.
    for (state, slack) in [("writable", batch_bytes_per_needle), ("sealed", slack)] {
        let measured = figure(&format!("/memory_bytes_per_needle/{state}"));
        let reported = figure(&format!("/index_bytes_per_needle/{state}"));
        assert!(
            (measured - reported).abs() < 0.1 * reported + slack,
            "{state}: {reported} reported, {measured} measured"
        );
    }
    for (kind, field) in [("append", "durability"), ("get", "source")] {
        let rows = report[kind].as_array().unwrap();
        let concurrency: Vec<_> = rows.iter().filter_map(|row| row["concurrency"].as_u64()).collect();
        assert_eq!(concurrency, [1, 16, 64, 1, 16, 64]);
        assert!(rows.iter().all(|row| row[field].is_string() && row["floor_ratio"].as_f64() > Some(0.0)));
    }
}

#[test]
fn bench_store_rejects_nonempty_directory_and_oversized_run() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let bench =
        |args: &[&str]| component_bench(Duration::from_secs(60), &[&["store", "--dir", path], args].concat());
    assert_eq!(
        bench(&["--needles", "1000000000000", "--size", "1MiB"]).assert_fails_with(&["free"]).code,
        Some(1)
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    fs::write(dir.path().join("thesis.tex"), "years of work").unwrap();
    assert_eq!(bench(&["--needles", "1"]).assert_fails_with(&["not empty"]).code, Some(2));
    assert_eq!(fs::read_to_string(dir.path().join("thesis.tex")).unwrap(), "years of work");
}

#[test]
fn bench_paths_reports_metadata_costs() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("bench");
    let args = ["paths", "--dir", dir.to_str().unwrap(), "--count", "20000", "--slice", "50ms", "--json"];
    let report = component_bench(Duration::from_secs(300), &args).ok().json();
    assert!(!dir.exists(), "the benchmark must clean up");
    println!("{report:#}");
    let figure = |path: &str| report.pointer(path).and_then(serde_json::Value::as_f64).expect(path);
    for path in
        ["/inserts_per_s", "/disk_bytes_per_path", "/lookups/cold/p99_us", "/listing/first_page/p99_us"]
    {
        assert!(figure(path) > 0.0, "{path}");
    }
    assert_eq!((figure("/paths"), figure("/renamed/entries")), (20_000.0, 20_000.0));
    // The rename becomes visible (`visible_s`) before all rows have moved (`whole_s`).
    assert!(figure("/renamed/visible_s") <= figure("/renamed/whole_s"));
    let commits = report["commits"].as_array().unwrap();
    let concurrency: Vec<_> = commits.iter().filter_map(|row| row["concurrency"].as_u64()).collect();
    assert_eq!(concurrency, [16, 64]);
    // Group commit shares syncs between commands.
    assert!(commits.iter().all(|row| row["commands_per_sync"].as_f64() > Some(1.0)), "{commits:?}");
    assert!(commits.iter().all(|row| row["ratio"].as_f64() > Some(0.0)), "{commits:?}");
}

#[test]
fn bench_auth_reports_check_latency() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("bench");
    let args = ["--tuples", "40000", "--count", "2000", "--json"];
    let args = [&["auth", "--dir", dir.to_str().unwrap()], &args[..]].concat();
    let report = component_bench(Duration::from_secs(300), &args).ok().json();
    assert!(!dir.exists(), "the benchmark must clean up");
    println!("{report:#}");
    assert!(report["tuples"].as_u64() >= Some(40_000));
    let checks = report["checks"].as_array().unwrap();
    let kinds: Vec<_> = checks.iter().filter_map(|check| check["way"].as_str()).collect();
    assert_eq!(kinds, ["direct", "five_folders", "groups_three_deep", "large_group"]);
    for check in checks {
        for figure in ["/per_s", "/regular/p99_us", "/any/p99_us", "/floor/p99_us", "/ratio"] {
            assert!(
                check.pointer(figure).and_then(serde_json::Value::as_f64) > Some(0.0),
                "{figure}: {check}"
            );
        }
    }
}

#[test]
fn bench_sharing_reports_permission_overhead() {
    let server = shared_server();
    let credentials = server.credentials();
    let args = [
        "sharing",
        "--credentials",
        credentials.to_str().unwrap(),
        "--count",
        "200",
        "--entries",
        "2500",
        "--concurrency",
        "8",
        "--slice",
        "20ms",
        "--json",
    ];
    let report = component_bench(Duration::from_secs(300), &args).ok().json();
    println!("{report:#}");
    // The report's readers: a user with a grant, another tenant, and another tenant whose every read
    // writes an audit record.
    for reader in ["granted", "guest", "told"] {
        assert!(report[reader]["per_s"].as_f64() > Some(0.0) && report[reader]["adds_percent"].is_number());
    }
    assert_eq!(report["import"]["files"], 2_500);
    let listed = hay(&["tenant", "list"], &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]).ok().text();
    assert!(!listed.contains("hay-bench"), "the benchmark must clean up: {listed}");
}

#[test]
fn bench_large_reports_transfers_and_baselines() {
    let server = shared_server();
    let credentials = server.credentials();
    let env = [("HAY_CREDENTIALS", credentials.to_str().unwrap())];
    let args = ["bench", "large", "--size", "16MiB", "--streams", "1,3", "--pairs", "1", "--json"];
    let report = hay(&args, &env).ok().json();
    println!("{report:#}");
    let transfers = report["transfers"].as_array().unwrap();
    let kinds: Vec<_> = transfers
        .iter()
        .map(|row| {
            (
                row["direction"].as_str().unwrap(),
                row["streams"].as_u64().unwrap(),
                row["layout"].as_str().unwrap(),
            )
        })
        .collect();
    let expected = [
        ("up", 1, "file"),
        ("down", 1, "file"),
        ("up", 3, "files"),
        ("down", 3, "files"),
        ("up", 3, "parts"),
        ("down", 3, "parts"),
    ];
    assert_eq!(kinds, expected);
    for transfer in transfers {
        let baselines: Vec<_> = transfer["floors"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|floor| floor["name"].as_str())
            .collect();
        let is_upload = transfer["direction"] == "up";
        assert_eq!(baselines, if is_upload { &["sha256", "copy", "http", "loop"][..] } else { &["http"] });
        let mut figures = vec!["/bytes_per_s", "/floor_ratio", "/floors/0/bytes_per_s"];
        // CPU time has a resolution of 10 ms, and such a small download may take less.
        figures.extend(is_upload.then_some(["/loop_ratio", "/cpu_s_per_gib/server"]).into_iter().flatten());
        for figure in figures {
            assert!(
                transfer.pointer(figure).and_then(serde_json::Value::as_f64) > Some(0.0),
                "{figure}: {transfer}"
            );
        }
    }
    assert!(report["server"]["peak_rss_bytes"].as_u64() > Some(0));
    let listed = hay(&["ls", "/"], &env).ok().text();
    assert!(!listed.contains("hay-bench"), "the benchmark must clean up: {listed}");
}

#[test]
fn bench_tiers_reports_consistent_figures() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("bench");
    let flags = "--files 300 --warm-up-reads 900 --static-reads 400 --phases 1 --phase-reads 500 --clients 4 \
                 --migration-time 100ms --json";
    let server_binary = hay_binary();
    let mut args = vec!["tiers", "--hay", server_binary.to_str().unwrap(), "--dir", dir.to_str().unwrap()];
    args.extend(flags.split_whitespace());
    let report = component_bench(Duration::from_secs(300), &args).ok().json();
    assert!(!dir.exists(), "the benchmark must clean up");
    println!("{report:#}");
    let figure =
        |row: &serde_json::Value, path: &str| row.pointer(path).and_then(|v| v.as_f64()).expect(path);

    // So few files all fit into the smallest hot tier, and the report must say so.
    assert_eq!(report["comparable"], false);
    assert!(report["notes"][0].as_str().unwrap().contains("minimum size"));
    let phases = report["phases"].as_array().unwrap();
    let reads_by_phase: Vec<_> =
        phases.iter().map(|row| (row["name"].as_str().unwrap(), figure(row, "/reads"))).collect();
    assert_eq!(reads_by_phase, [("warm-up", 900.0), ("static", 400.0), ("change 1", 500.0)]);
    for phase in phases {
        let figure = |path| figure(phase, path);
        let served = ["/served/hot", "/served/warm", "/served/cold"].map(figure);
        assert_eq!(served, [figure("/reads"), 0.0, 0.0]);
        assert_eq!(figure("/hot_share"), 1.0);
        let shares = [0.0, figure("/lru_share"), figure("/optimum_share"), figure("/hindsight_share"), 1.0];
        assert!(shares.is_sorted_by(|a, b| a < b), "{phase}");
        assert!((figure("/ratio") * figure("/optimum_share") - 1.0).abs() < 1e-9, "{phase}");
        assert!(figure("/p99_us") > 0.0);
    }
    assert_eq!(report["tiers"][0]["tier"], "hot");
    assert!(figure(&report, "/tiers/0/used_bytes") >= 300.0 * 13_500.0);

    assert_eq!(report["migration"]["to"], "warm");
    for path in ["/volumes", "/moved_bytes", "/at_rest/p99_us", "/while_moving/p99_us", "/p99_ratio"] {
        assert!(figure(&report["migration"], path) > 0.0, "{path}");
    }

    let costs = report["costs"].as_array().unwrap();
    assert_eq!(costs.len(), 10);
    for cost in costs {
        let saving = 1.0 - figure(cost, "/monthly") / figure(cost, "/all_ssd_monthly");
        assert!((figure(cost, "/saving") - saving).abs() < 1e-9, "{cost}");
        assert_eq!(cost["reaches_target"], saving >= 0.8, "{cost}");
    }
}
