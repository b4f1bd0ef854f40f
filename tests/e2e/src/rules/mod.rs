//! The conventions of the source tree, each enforced by a test.

mod dependencies;
mod docs;
mod layers;
mod sources;
mod style;
mod text;
mod tokens;

use std::path::{Path, PathBuf};

use crate::harness::root;

/// Lists all files relative to the root, excluding build output, caches and data directories.
fn files() -> Vec<PathBuf> {
    const EXCLUDED: &[&str] = &["target", ".git", ".cache", "data", "cluster"];
    let root = root();
    let mut found = Vec::new();
    let mut pending = vec![root.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            let relative = path.strip_prefix(root).unwrap().to_owned();
            if EXCLUDED.iter().any(|name| relative == Path::new(name)) {
                continue;
            }
            if path.is_dir() { pending.push(path) } else { found.push(relative) }
        }
    }
    found.sort();
    assert!(found.len() > 50, "only {} files were found", found.len());
    found
}

fn read(relative: &Path) -> String {
    std::fs::read_to_string(root().join(relative)).unwrap_or_else(|e| panic!("{}: {e}", relative.display()))
}

/// The attributes of a module that only tests use.
const TEST_ONLY: [&str; 2] = ["#[cfg(test)]", r#"#[cfg(any(test, feature = "testing"))]"#];

/// A Rust source file.
struct Source {
    path: PathBuf,
    text: String,
    /// Whether the file contains only test code, because its module is declared under `#[cfg(test)]`.
    tests_only: bool,
}

impl Source {
    /// The file's non-test code.
    fn code(&self) -> String {
        if self.tests_only { String::new() } else { without_tests(&self.text) }
    }

    fn is_below(&self, directory: &str) -> bool {
        self.path.starts_with(directory)
    }
}

/// The code of the product, without tests.
pub fn product_code() -> String {
    // The benchmarks only read metrics, so a name that appears there proves nothing.
    let is_product =
        |source: &&Source| !["tests", "bench", "cli/bench"].iter().any(|dir| source.is_below(dir));
    sources().iter().filter(is_product).map(Source::code).collect()
}

/// Every Rust file of the tree.
fn sources() -> Vec<Source> {
    let rust = files().into_iter().filter(|p| p.extension().is_some_and(|e| e == "rs"));
    let texts: Vec<(PathBuf, String)> = rust.map(|path| (path.clone(), read(&path))).collect();
    let test_modules: Vec<PathBuf> = texts.iter().flat_map(|(path, text)| test_modules(path, text)).collect();
    let is_test_module =
        |path: &Path| test_modules.iter().any(|m| path.starts_with(m) || path == m.with_extension("rs"));
    texts.into_iter().map(|(path, text)| Source { tests_only: is_test_module(&path), path, text }).collect()
}

/// Returns the out-of-line modules that `path` declares under `#[cfg(test)]`, as paths without `.rs`.
fn test_modules(path: &Path, text: &str) -> Vec<PathBuf> {
    let is_root = ["mod.rs", "lib.rs", "main.rs"].iter().any(|name| path.ends_with(name));
    let base = if is_root {
        path.parent().expect("a file has a parent directory").to_owned()
    } else {
        path.with_extension("")
    };
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let declared = lines.windows(2).filter(|pair| TEST_ONLY.contains(&pair[0])).filter_map(|pair| {
        let (_, name) = pair[1].split_once("mod ")?;
        Some(base.join(name.strip_suffix(';')?))
    });
    declared.collect()
}

/// Returns the text without its `#[cfg(test)] mod … { … }` blocks.
fn without_tests(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let test_module = line.trim_start().starts_with("#[cfg(test)]")
            && lines.peek().is_some_and(|next| next.trim_start().starts_with("mod ") && next.ends_with('{'));
        if !test_module {
            code.push_str(line);
            code.push('\n');
            continue;
        }
        // rustfmt puts the closing brace under the attribute.
        let closing = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
        for skipped in lines.by_ref() {
            if skipped == closing {
                break;
            }
        }
    }
    code
}

/// Asserts that `found` is empty, listing its items one per line otherwise.
#[track_caller]
fn assert_none(found: Vec<String>, description: &str) {
    assert!(found.is_empty(), "{description}:\n  {}", found.join("\n  "));
}

mod tests {
    use super::*;

    #[test]
    fn rules_recognize_test_modules() {
        let text = "fn a() {}\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\nfn c() {}\n";
        assert_eq!(without_tests(text), "fn a() {}\nfn c() {}\n");
        let text = "mod a;\n#[cfg(test)]\npub(crate) mod model;\n#[cfg(test)]\nmod tests;\n";
        for (file, expected) in [
            ("x/src/y/mod.rs", ["x/src/y/model", "x/src/y/tests"]),
            ("x/src/y.rs", ["x/src/y/model", "x/src/y/tests"]),
        ] {
            assert_eq!(test_modules(Path::new(file), text), expected.map(PathBuf::from));
        }
    }
}
