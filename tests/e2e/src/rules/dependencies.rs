//! The allowed dependencies between crates (see docs/ARCHITECTURE.md).

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

use super::{assert_none, root};

/// The workspace crates that each crate may depend on, apart from [`TEST_TOOLS`]. The prefix `hay-` is
/// omitted.
const ALLOWED_DEPENDENCIES: &[(&str, &str)] = &[
    ("common", ""),
    ("blocking", "common"),
    ("blocks", "common"),
    ("bucket", "common dns tls"),
    ("dns", "common"),
    ("fair", "common"),
    ("jemalloc", ""),
    ("jobs", "common"),
    ("kv", ""),
    ("settings", "common"),
    ("tls", "common"),
    ("permissions", ""),
    ("needle", "common"),
    ("metadata", "common permissions"),
    ("namespace", "common permissions metadata"),
    ("offsite", "common bucket metadata namespace"),
    ("s3", "common permissions metadata"),
    ("rpc", "common metadata tls"),
    ("consensus", "common blocking rpc"),
    ("cluster-client", "common metadata rpc"),
    ("master", "common jobs rpc consensus"),
    ("volume-server", "common jobs blocking bucket kv needle rpc cluster-client"),
    (
        "filer",
        "common dns fair jobs blocking kv permissions metadata namespace offsite tls rpc cluster-client consensus",
    ),
    ("api", "common"),
    ("gateway", "common api blocks dns fair jobs rpc cluster-client s3 tls"),
    ("http-client", "common api blocks dns tls"),
    ("transfer-types", "common http-client"),
    ("command", "common http-client transfer-types"),
    ("transfer", "common api blocking blocks http-client transfer-types"),
    ("mount", "common http-client transfer-types"),
    ("csi", "common http-client"),
    ("migrate", "common http-client metadata s3 tls"),
    (
        "server",
        "common blocking bucket dns offsite settings tls rpc cluster-client consensus master volume-server filer gateway",
    ),
    ("simulated-disk", "common"),
    ("bucket-mock", "common"),
    ("pattern", ""),
    ("real-postgres", ""),
    ("fuzz", "api blocks common metadata needle offsite s3 settings"),
];
const UNRESTRICTED: &[&str] =
    &["hay-cli", "hay-bench", "hay-component-bench", "hay-simulation", "hay-e2e", "hay-features"];
/// Any crate may use these, but only as dev-dependencies.
const TEST_TOOLS: &[&str] = &["hay-simulated-disk", "hay-real-postgres", "hay-bucket-mock", "hay-pattern"];
const SERVICES: &[&str] = &["hay-master", "hay-volume-server", "hay-filer", "hay-gateway"];

fn cargo(arguments: &[&str]) -> String {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let output =
        command.args(arguments).args(["--offline", "--locked"]).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Each workspace crate with the name and kind (`normal`, `dev` or `build`) of each direct dependency.
fn all_dependencies() -> BTreeMap<String, BTreeSet<(String, String)>> {
    let metadata = cargo(&["metadata", "--format-version=1", "--no-deps"]);
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let text = |value: &Value| value.as_str().unwrap_or("normal").to_owned();
    let array = |value: &Value| value.as_array().cloned().expect("a list");
    let name_and_dependencies = |package: Value| {
        let direct =
            array(&package["dependencies"]).into_iter().map(|d| (text(&d["name"]), text(&d["kind"])));
        (text(&package["name"]), direct.collect())
    };
    array(&metadata["packages"]).into_iter().map(name_and_dependencies).collect()
}

/// Dependencies within the workspace, with their kinds. One that is both `dev` and `normal` counts as
/// `normal`.
fn dependencies() -> BTreeMap<String, BTreeMap<String, String>> {
    let in_workspace =
        |all: BTreeSet<(String, String)>| all.into_iter().filter(|(name, _)| name.starts_with("hay-"));
    all_dependencies().into_iter().map(|(name, all)| (name, in_workspace(all).collect())).collect()
}

#[test]
fn rules_crates_have_only_allowed_dependencies() {
    let found = dependencies();
    let known = ALLOWED_DEPENDENCIES.iter().map(|(name, _)| format!("hay-{name}"));
    let known: BTreeSet<String> = known.chain(UNRESTRICTED.iter().map(ToString::to_string)).collect();
    assert_eq!(
        found.keys().cloned().collect::<BTreeSet<_>>(),
        known,
        "every crate must be listed in this file"
    );
    let mut violations = Vec::new();
    for (name, allowed) in ALLOWED_DEPENDENCIES {
        for (other, kind) in &found[&format!("hay-{name}")] {
            let is_allowed = allowed.split(' ').any(|allowed| *other == format!("hay-{allowed}"));
            if !is_allowed && !TEST_TOOLS.contains(&other.as_str()) {
                violations.push(format!("hay-{name} → {other} ({kind})"));
            }
        }
    }
    assert_none(violations, "forbidden dependencies");
}

#[test]
fn rules_crates_folder_is_below_the_services() {
    let is_library =
        |name: &str| root().join("crates").join(name.trim_start_matches("hay-")).join("Cargo.toml").exists();
    let mut violations = Vec::new();
    for (name, others) in dependencies().iter().filter(|(name, _)| is_library(name)) {
        let is_allowed = |other: &str| is_library(other) || TEST_TOOLS.contains(&other);
        violations.extend(
            others.keys().filter(|other| !is_allowed(other)).map(|other| format!("{name} → {other}")),
        );
    }
    assert_none(violations, "dependencies of crates/ on higher levels");
}

#[test]
fn rules_namespace_crate_has_no_io_dependencies() {
    let tree = cargo(&["tree", "-p", "hay-namespace", "--prefix=none", "--edges=normal,build,dev"]);
    let names: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(names.contains("hay-common"), "{tree}");
    let found = ["tokio", "tonic", "rocksdb"].into_iter().filter(|name| names.contains(name));
    assert_none(found.map(str::to_owned).collect(), "dependencies of hay-namespace");
}

#[test]
fn rules_client_build_needs_no_server_and_the_transfer_library_no_terminal() {
    let cases: [(&str, &[&str]); 2] = [
        (
            "hay-cli",
            &["hay-rpc", "librocksdb-sys", "leveldb-rs-binding", "tikv-jemalloc-sys", "fuser", "procfs"],
        ),
        ("hay-transfer", &["hay-command", "clap", "console", "indicatif"]),
    ];
    for (package, forbidden) in cases {
        let tree =
            cargo(&["tree", "-p", package, "--no-default-features", "--prefix=none", "--edges=normal,build"]);
        let names: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
        assert!(names.contains("hay-http-client"), "{tree}");
        let found = forbidden.iter().filter(|name| names.contains(*name));
        assert_none(found.map(ToString::to_string).collect(), &format!("dependencies of {package}"));
    }
}

/// Otherwise the tests would compile a crate of `make run` again, with other features.
#[test]
fn rules_features_crate_lists_every_third_party_dependency() {
    let crates_with_features = |selection: &[&str]| -> BTreeSet<String> {
        let tree = cargo(
            &[&["tree", "--no-default-features", "--prefix=none", "--format={p} {f}"], selection].concat(),
        );
        tree.lines().map(|line| line.trim_end_matches("(*)").trim().to_owned()).collect()
    };
    let listed = crates_with_features(&["-p", "hay-features", "--edges=normal,build"]);
    let used = crates_with_features(&["--workspace", "--edges=normal,build,dev"]);
    let is_test_crate = |line: &str| line.contains(root().join("tests").to_str().unwrap());
    let missing = used.difference(&listed).filter(|line| !line.is_empty() && !is_test_crate(line));
    assert_none(missing.cloned().collect(), "crates or features to add to tests/features/Cargo.toml");
}

#[test]
fn rules_services_do_not_depend_on_each_other() {
    let found = dependencies();
    for service in SERVICES {
        for other in found[*service].keys() {
            assert!(!SERVICES.contains(&other.as_str()), "{service} → {other}");
        }
    }
}

#[test]
fn rules_no_crate_depends_on_the_simulation() {
    let mut violations = Vec::new();
    for (name, others) in dependencies() {
        if others.contains_key("hay-simulation") {
            violations.push(name.clone());
        }
        // The simulation may have only dev-dependencies, so that nothing in it is built into the product.
        if name == "hay-simulation" {
            let built = others.iter().filter(|(_, kind)| *kind != "dev");
            violations.extend(built.map(|(other, kind)| format!("hay-simulation → {other} ({kind})")));
        }
    }
    assert_none(violations, "non-test dependencies on or of hay-simulation");
}

#[test]
fn rules_test_tools_are_only_dev_dependencies() {
    for &crate_name in TEST_TOOLS {
        let violations = dependencies().into_iter().filter_map(|(name, others)| {
            others.get(crate_name).filter(|kind| *kind != "dev").map(|kind| format!("{name} ({kind})"))
        });
        assert_none(violations.collect(), &format!("non-dev dependencies on {crate_name}"));
    }
}

#[test]
fn rules_e2e_tests_do_not_link_the_services() {
    // The tests drive the real binary, so linking RocksDB a second time would gain nothing.
    let linked: Vec<String> = dependencies()["hay-e2e"].keys().cloned().collect();
    assert_eq!(
        linked,
        [
            "hay-blocks",
            "hay-bucket-mock",
            "hay-cluster-client",
            "hay-common",
            "hay-pattern",
            "hay-real-postgres",
            "hay-rpc",
            "hay-tls"
        ]
    );
}
