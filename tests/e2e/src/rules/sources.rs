//! Rules for the Rust sources.

use std::path::Path;

use super::{Source, assert_none, files, read, sources};

const LINES_MAX: usize = 600;

#[test]
fn rules_source_files_have_at_most_600_lines() {
    let long = sources().into_iter().filter_map(|source| {
        // Test files may be twice as long.
        let lines =
            if source.tests_only { source.text.lines().count() / 2 } else { source.code().lines().count() };
        (lines > LINES_MAX).then(|| format!("{}: {lines}", source.path.display()))
    });
    assert_none(long.collect(), "files that are too long");
}

#[test]
fn rules_every_crate_uses_workspace_lints() {
    let manifests = files().into_iter().filter(|p| p.iter().count() > 1 && p.ends_with("Cargo.toml"));
    // That crate has no code of its own.
    let manifests = manifests.filter(|p| !p.starts_with("tests/features"));
    let violations = manifests.filter(|p| !read(p).contains("[lints]\nworkspace = true"));
    assert_none(
        violations.map(|p| p.display().to_string()).collect(),
        "crates without `[lints] workspace = true`",
    );
}

#[test]
fn rules_lint_exceptions_have_a_reason() {
    let mut found = Vec::new();
    for source in sources() {
        let (path, text) = (&source.path, source.code());
        for (at, _) in text.match_indices("#[allow(").chain(text.match_indices("#![allow(")) {
            // An `expect` warns when it is no longer needed, whereas an `allow` never does.
            let inside = &text[at..text[at..].find(']').map_or(text.len(), |end| at + end)];
            if !inside.contains("reason") {
                found.push(format!("{}: {inside}]", path.display()));
            }
        }
        for (at, _) in text.match_indices("#[expect(") {
            let end = text[at..].find(")]").map_or(text.len(), |end| at + end);
            if !text[at..end].contains("reason") {
                found.push(format!("{}: {}", path.display(), &text[at..end]));
            }
        }
    }
    assert_none(found, "exceptions without a reason");
}

#[test]
fn rules_unsafe_code_is_only_in_allowed_files() {
    // A file that needs it must have `#[expect(unsafe_code, reason = …)]` and be listed here.
    const ALLOWED: &[&str] = &[
        "server/src/allocator.rs",
        "crates/jemalloc/src/lib.rs",
        "crates/kv/src/leveldb/ffi.rs",
        "tests/simulation/src/entropy.rs",
    ];
    let mut found = Vec::new();
    for Source { path, text, .. } in sources() {
        if ALLOWED.iter().any(|allowed| path == Path::new(allowed)) {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            let keyword =
                ["unsafe {", "unsafe fn", "unsafe impl", "unsafe extern"].iter().any(|k| code.contains(k));
            // This file contains the keywords as strings.
            if keyword && !path.ends_with("rules/sources.rs") {
                found.push(format!("{}:{}", path.display(), number + 1));
            }
        }
    }
    assert_none(found, "unsafe code");
}

#[test]
fn rules_simulated_code_starts_no_threads() {
    // Simulated code must not start its own threads; it must go through `hay-blocking`.
    const SIMULATED: &[&str] = &["crates/consensus", "master", "volume-server", "crates/cluster-client"];
    // The appender checks the kind of disk itself. Snapshots use real files and are not simulated.
    const ALLOWED: &[&str] = &[
        "volume-server/src/store/appender.rs",
        "crates/consensus/src/network/transfer/receive.rs",
        "crates/consensus/src/network/transfer/send.rs",
    ];
    let mut found = Vec::new();
    for source in sources() {
        let path = &source.path;
        let is_simulated = SIMULATED.iter().any(|name| source.is_below(name));
        if !is_simulated || ALLOWED.iter().any(|allowed| path == Path::new(allowed)) {
            continue;
        }
        for (number, line) in source.code().lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            if ["spawn_blocking", "on_thread(", "thread::Builder", "thread::spawn", "thread::scope"]
                .iter()
                .any(|w| code.contains(w))
            {
                found.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
            }
        }
    }
    assert_none(found, "threads started by simulated code; use hay_blocking");
}

#[test]
fn rules_wire_types_stay_in_grpc_modules() {
    const SERVICES: &[&str] = &[
        "master",
        "volume-server",
        "filer",
        "gateway",
        "crates/consensus",
        "crates/needle",
        "crates/common",
    ];
    let mut found = Vec::new();
    for source in sources() {
        let path = &source.path;
        let in_service = SERVICES.iter().any(|service| source.is_below(service));
        let grpc = path.iter().any(|part| part.to_string_lossy().starts_with("grpc"))
            || source.is_below("volume-server/src/peers");
        if !in_service || grpc {
            continue;
        }
        for (number, line) in source.code().lines().enumerate() {
            let code = line.split("//").next().unwrap_or("");
            if code.contains("hay_rpc::v1") || code.contains(" v1::") || code.contains("{v1") {
                found.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
            }
        }
    }
    assert_none(found, "wire types outside of grpc modules");
}

#[test]
fn rules_each_crate_documents_its_limits_in_one_file() {
    let is_limits = |path: &Path| path.ends_with("src/limits.rs");
    let text: String = files().iter().filter(|path| is_limits(path)).map(|path| read(path)).collect();
    assert!(text.contains("CHUNK_BYTES_MAX"), "no limits were found");
    let mut previous_line = "";
    let mut undocumented = Vec::new();
    for line in text.lines() {
        if line.starts_with("pub const ") && !previous_line.starts_with("///") {
            undocumented.push(line.to_owned());
        }
        previous_line = line;
    }
    assert_none(undocumented, "limits without a doc comment");

    let mut misplaced_limits = Vec::new();
    for source in sources() {
        let path = &source.path;
        if is_limits(path) || source.is_below("tests/e2e") {
            continue;
        }
        for line in source.code().lines() {
            let Some((_, rest)) = line.split_once("const ") else { continue };
            let name = rest.split(':').next().unwrap_or("").trim();
            let duration = rest.contains("Duration");
            let limit = duration && ["_TIMEOUT", "_TTL", "_GRACE"].iter().any(|end| name.ends_with(end));
            if limit && line.trim_start().starts_with("pub ") {
                misplaced_limits.push(format!("{}: {}", path.display(), line.trim()));
            }
        }
    }
    assert_none(misplaced_limits, "limits outside of their crate's limits.rs");
}

#[test]
fn rules_time_and_randomness_are_passed_in() {
    // Clippy denies these calls. This test finds code that suppresses the lint.
    const ALLOWED: &[&str] = &["crates/common/src/clock.rs", "crates/common/src/random.rs"];
    let mut found = Vec::new();
    for source in sources() {
        let (path, code) = (&source.path, source.code());
        let ambient = ["Instant::now()", "SystemTime::now()", "rand::rng()", "rand::random("];
        let allowed = ALLOWED.iter().any(|entry| path == Path::new(entry)) || source.is_below("tests/e2e");
        if !allowed && ambient.iter().any(|word| code.contains(word)) {
            found.push(path.display().to_string());
        }
    }
    assert_none(found, "ambient time or randomness");
}
