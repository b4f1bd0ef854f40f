//! Rules for all text files in the tree.

use std::path::{Path, PathBuf};

use super::{assert_none, files, read, root};
use crate::harness::sha256_hex;

/// Whether the file is third-party code.
fn is_third_party(path: &Path) -> bool {
    path.iter().any(|part| part == "third-party")
}

/// Returns the path and content of each first-party text file.
fn texts() -> Vec<(PathBuf, String)> {
    let readable = |path: PathBuf| {
        let text = String::from_utf8(std::fs::read(root().join(&path)).unwrap()).ok()?;
        Some((path, text))
    };
    files().into_iter().filter(|path| !is_third_party(path)).filter_map(readable).collect()
}

/// Finds the lines that contain any of `words`. Callers assemble the words from fragments, so that this file
/// does not match.
fn lines_with(words: &[String], is_excluded: impl Fn(&PathBuf) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in texts() {
        if is_excluded(&path) {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            if words.iter().any(|word| line.contains(word.as_str())) {
                found.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
            }
        }
    }
    found
}

#[test]
fn rules_no_markers_of_unfinished_work() {
    let words = [
        ("TO", "DO"),
        ("FIX", "ME"),
        ("XX", "X:"),
        ("to", "do!("),
        ("unimple", "mented!("),
        ("#[ig", "nore"),
    ];
    let words: Vec<String> = words.iter().map(|(a, b)| format!("{a}{b}")).collect();
    assert_none(lines_with(&words, |path| path.ends_with("Cargo.lock")), "markers of unfinished work");
}

#[test]
fn rules_third_party_files_are_unmodified_and_licensed() {
    let (mut violations, mut seen) = (Vec::new(), 0);
    for path in files().into_iter().filter(|path| is_third_party(path)) {
        let sibling = |name: &str| path.with_file_name(name);
        if path == sibling("ORIGIN.txt") || path == sibling("LICENSE") {
            continue;
        }
        seen += 1;
        let checksum = sha256_hex(&std::fs::read(root().join(&path)).unwrap());
        if !read(&sibling("ORIGIN.txt")).contains(&checksum) || read(&sibling("LICENSE")).is_empty() {
            violations.push(format!("{}: {checksum}", path.display()));
        }
    }
    assert!(seen > 0, "no third-party files were found");
    assert_none(violations, "third-party files that lack a licence or differ from their ORIGIN.txt");
}

#[test]
fn rules_no_machine_specific_paths() {
    let words: Vec<String> =
        [("/wo", "rk/"), ("/ro", "ot/"), ("/home", "/")].iter().map(|(a, b)| format!("{a}{b}")).collect();
    assert_none(lines_with(&words, |path| path.ends_with("Cargo.lock")), "machine-specific paths");
}

#[test]
fn rules_no_trailing_whitespace_or_missing_final_newline() {
    let mut found = Vec::new();
    for (path, text) in texts() {
        if !text.is_empty() && !text.ends_with('\n') {
            found.push(format!("{}: no newline at the end", path.display()));
        }
        for (number, line) in text.lines().enumerate() {
            if line.ends_with([' ', '\t', '\r']) {
                found.push(format!("{}:{}: white space at the end", path.display(), number + 1));
            }
        }
    }
    assert_none(found, "bad line endings");
}
