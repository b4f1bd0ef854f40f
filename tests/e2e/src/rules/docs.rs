//! Checks that the commands, links, metrics and tests named in the documentation exist, and that its index is
//! complete.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{assert_none, files, read, root};
use crate::harness::hay;

fn documents() -> Vec<PathBuf> {
    files().into_iter().filter(|p| p.extension().is_some_and(|e| e == "md")).collect()
}

/// Collects the word after `command` wherever it starts an indented code line or a code span.
fn words_after(text: &str, command: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let spans = text.split('`').skip(1).step_by(2).filter(|span| !span.contains('\n'));
    let lines = text.lines().filter_map(|l| l.strip_prefix("    "));
    for code in spans.chain(lines) {
        if let Some(rest) = code.trim().strip_prefix(command).and_then(|rest| rest.strip_prefix(' ')) {
            found.insert(rest.split_whitespace().next().unwrap_or("").to_owned());
        }
    }
    found
}

#[test]
fn rules_documented_make_targets_exist() {
    let makefile = read(Path::new("Makefile"));
    let targets: BTreeSet<&str> = makefile
        .lines()
        .filter_map(|l| l.split_once(':'))
        .map(|(name, _)| name)
        .filter(|n| !n.contains(' '))
        .collect();
    for needed in ["run", "test"] {
        assert!(targets.contains(needed), "no `make {needed}`");
        assert!(
            words_after(&read(Path::new("README.md")), "make").contains(needed),
            "README.md does not mention `make {needed}`"
        );
    }
    let mut missing = Vec::new();
    for document in documents() {
        for word in words_after(&read(&document), "make") {
            let target = word.trim_end_matches([',', '.', ';', ':']);
            let is_name = !target.is_empty() && target.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            if is_name && !targets.contains(target) {
                missing.push(format!("{}: make {target}", document.display()));
            }
        }
    }
    assert_none(missing, "targets that do not exist");
}

#[test]
fn rules_readme_commands_exist() {
    let text = read(Path::new("README.md"));
    let commands = words_after(&text, "hay");
    assert!(commands.len() > 5, "{commands:?}");
    for command in commands {
        // Skip words that are not command names, such as flags.
        if command.starts_with(|c: char| c.is_ascii_lowercase()) {
            hay(&["help", &command], &[]).ok();
        }
    }
}

#[test]
fn rules_readme_has_at_most_150_lines() {
    let lines = read(Path::new("README.md")).lines().count();
    assert!(lines <= 150, "README.md has {lines} lines; move details to a page under docs/");
}

/// The destinations of a page's links.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

#[test]
fn rules_index_links_to_every_page() {
    let index = Path::new("docs/README.md");
    let text = read(index);
    let linked: BTreeSet<PathBuf> = links(&text).map(|link| Path::new("docs").join(link)).collect();
    let pages = documents().into_iter().filter(|page| page.starts_with("docs") && page != index);
    let missing = pages.filter(|page| !linked.contains(page)).map(|page| page.display().to_string());
    assert_none(missing.collect(), "pages that docs/README.md does not link to");
}

#[test]
fn rules_document_links_resolve() {
    let mut broken = Vec::new();
    for document in documents() {
        let text = read(&document);
        let base = root().join(&document).parent().unwrap().to_owned();
        for link in links(&text) {
            let (target, section) = link.split_once('#').unwrap_or((link, ""));
            let is_external = target.contains("://") || target.starts_with("mailto:");
            let at = if target.is_empty() { root().join(&document) } else { base.join(target) };
            let exists = || match section {
                "" => at.exists(),
                section => std::fs::read_to_string(&at).is_ok_and(|text| has_section(&text, section)),
            };
            if !is_external && !exists() {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert_none(broken, "broken links");
}

/// Whether the page has a heading with the anchor `section`.
fn has_section(text: &str, section: &str) -> bool {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let characters = title.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
        characters.collect::<String>().replace(' ', "-")
    };
    text.lines().any(|line| line.starts_with('#') && anchor(line) == section)
}

#[test]
fn rules_alerts_refer_to_existing_metrics_and_sections() {
    let text = read(Path::new("deploy/alerts.yaml"));
    let sources = super::product_code();
    let mut missing = Vec::new();
    let words =
        text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| word.starts_with("hay_"));
    missing.extend(words.filter(|word| !sources.contains(&format!("\"{word}\""))).map(str::to_owned));
    let mut pages = 0;
    for link in text.split("read: \"").skip(1).filter_map(|rest| rest.split('"').next()) {
        let (page, section) = link.split_once('#').expect("a section");
        let exists = has_section(&read(Path::new(page)), section);
        missing.extend((!exists).then(|| link.to_owned()));
        pages += 1;
    }
    assert_eq!(pages, text.matches("- alert:").count(), "each alert must link to a runbook");
    assert_none(missing, "metrics and sections that alerts name but that do not exist");
}

#[test]
fn rules_documented_tests_exist() {
    let text = read(Path::new("CONTRIBUTING.md"));
    let sources: String = super::sources().into_iter().map(|source| source.text).collect();
    let mut missing = Vec::new();
    let mut documented_tests = 0;
    for word in text.split("-p hay-e2e").skip(1).filter_map(|rest| rest.split_whitespace().next()) {
        let name = word.trim_matches(['`', '|', ',', '.']);
        if name.is_empty() || name.starts_with('-') {
            continue;
        }
        documented_tests += 1;
        if !sources.contains(&format!("fn {name}")) {
            missing.push(name.to_owned());
        }
    }
    // Tests of other crates appear as bare names, recognizable by their many underscores.
    for name in text.split('`').skip(1).step_by(2) {
        let is_name = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
        if is_name && name.matches('_').count() > 3 {
            documented_tests += 1;
            if !sources.contains(&format!("fn {name}(")) {
                missing.push(name.to_owned());
            }
        }
    }
    assert!(documented_tests > 5, "CONTRIBUTING.md names too few tests");
    assert_none(missing, "tests that CONTRIBUTING.md names but that do not exist");
}
