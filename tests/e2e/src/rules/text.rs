//! Rules for all text files in the tree.

use std::path::{Path, PathBuf};

use super::{files, none, read, root};
use crate::harness::sha256_hex;

/// Whether the file is third-party code.
fn is_theirs(path: &Path) -> bool {
    path.iter().any(|part| part == "third-party")
}

/// Returns the path and content of each first-party text file.
fn texts() -> Vec<(PathBuf, String)> {
    let readable = |path: PathBuf| {
        let text = String::from_utf8(std::fs::read(root().join(&path)).unwrap()).ok()?;
        Some((path, text))
    };
    files().into_iter().filter(|path| !is_theirs(path)).filter_map(readable).collect()
}

/// Finds the lines that contain any of `words`. Callers assemble the words from fragments, so that this file
/// does not match.
fn lines_with(words: &[String], left_out: impl Fn(&PathBuf) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for (path, text) in texts() {
        if left_out(&path) {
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
fn rules_nothing_is_put_off() {
    let words = [
        ("TO", "DO"),
        ("FIX", "ME"),
        ("XX", "X:"),
        ("to", "do!("),
        ("unimple", "mented!("),
        ("#[ig", "nore"),
    ];
    let words: Vec<String> = words.iter().map(|(a, b)| format!("{a}{b}")).collect();
    none(lines_with(&words, |path| path.ends_with("Cargo.lock")), "what is put off");
}

#[test]
fn rules_what_others_wrote_is_as_it_came_and_has_its_licence() {
    let (mut wrong, mut seen) = (Vec::new(), 0);
    for path in files().into_iter().filter(|path| is_theirs(path)) {
        let beside = |name: &str| path.with_file_name(name);
        if path == beside("ORIGIN.txt") || path == beside("LICENSE") {
            continue;
        }
        seen += 1;
        let sum = sha256_hex(&std::fs::read(root().join(&path)).unwrap());
        if !read(&beside("ORIGIN.txt")).contains(&sum) || read(&beside("LICENSE")).is_empty() {
            wrong.push(format!("{}: {sum}", path.display()));
        }
    }
    assert!(seen > 0, "the client of tus is there");
    none(wrong, "files that are not as ORIGIN.txt beside them says");
}

#[test]
fn rules_no_place_of_one_machine_is_named() {
    let words: Vec<String> =
        [("/wo", "rk/"), ("/ro", "ot/"), ("/home", "/")].iter().map(|(a, b)| format!("{a}{b}")).collect();
    none(lines_with(&words, |path| path.ends_with("Cargo.lock")), "paths of one machine");
}

#[test]
fn rules_lines_end_as_they_should() {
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
    none(found, "lines");
}
