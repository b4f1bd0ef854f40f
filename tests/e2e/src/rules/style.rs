//! Rules that keep the product's code easy to read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::tokens::{after_brackets, tokens};
use super::{Source, assert_none, sources};

fn product_sources() -> impl Iterator<Item = Source> {
    sources().into_iter().filter(|source| !source.tests_only && !source.is_below("tests"))
}

/// Names the functions that have a tuple pattern as a parameter. `From` leaves no choice, and is exempt.
fn functions_with_tuple_parameters(code: &str) -> Vec<&str> {
    let (tokens, mut found) = (tokens(code), Vec::new());
    for at in 0..tokens.len() {
        let ["fn", name, signature @ ..] = &tokens[at..] else { continue };
        if *name == "from" || !matches!(signature, ["(" | "<", ..]) || *name == "(" {
            continue;
        }
        let mut generics = 0;
        let opening = signature.iter().position(|token| {
            generics += i32::from(*token == "<") - i32::from(*token == ">");
            generics == 0 && *token == "("
        });
        let list = &signature[opening.unwrap()..];
        // A tuple type is never followed by a colon.
        let is_pattern = |at| {
            matches!(list[at..], ["(" | "," | "&", "(", ..]) && after_brackets(&list[at + 1..])[0] == ":"
        };
        if (0..list.len() - after_brackets(list).len()).any(is_pattern) {
            found.push(*name);
        }
    }
    found
}

/// Returns the terms that a file's header puts in italics, in lower case.
fn defined_terms(text: &str) -> BTreeSet<String> {
    let header: Vec<&str> = text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim).collect();
    // Code blocks are also enclosed by an odd number of backticks.
    let prose = header.join(" ").replace("**", "").split('`').step_by(2).collect::<Vec<_>>().join("`");
    let parts: Vec<&str> = prose.split('*').collect();
    let is_term = |around: &&[&str]| {
        !around[0].ends_with(char::is_alphanumeric)
            && around[1].starts_with(char::is_alphanumeric)
            && around[1].ends_with(char::is_alphanumeric)
    };
    parts.windows(3).filter(is_term).map(|around| around[1].to_lowercase()).collect()
}

#[test]
fn rules_parameters_are_not_tuple_patterns() {
    let mut found = Vec::new();
    for Source { path, text, .. } in product_sources() {
        found.extend(
            functions_with_tuple_parameters(&text).iter().map(|name| format!("{}: {name}", path.display())),
        );
    }
    assert_none(found, "tuple patterns as parameters; use plain parameters or a named struct");
}

#[test]
fn rules_a_crate_defines_each_term_once() {
    let mut definitions: BTreeMap<(PathBuf, String), Vec<String>> = BTreeMap::new();
    for Source { path, text, .. } in product_sources() {
        let package: PathBuf = path.iter().take_while(|part| *part != "src").collect();
        for term in defined_terms(&text) {
            definitions.entry((package.clone(), term)).or_default().push(path.display().to_string());
        }
    }
    definitions.retain(|_, files| files.len() > 1);
    let repeated = definitions.iter().map(|((_, term), files)| format!("*{term}*: {}", files.join(", ")));
    assert_none(repeated.collect(), "terms that several headers define; define them once, in lib.rs");
}

#[test]
fn rules_recognize_tuple_parameters_and_terms() {
    let code = "fn a<F: Fn(u8) -> u8>(f: F, (x, y): (u8, u8)) {} fn b((x, y): Pair) {}
                fn c(map: Map<u8, (u8, u8)>, f: fn((u8, u8))) { |(x, y): Pair| x; } fn from((x, y): Pair) {}";
    assert_eq!(functions_with_tuple_parameters(code), ["a", "b"]);
    let text = "//! A *Copy* is **not** a *log\n//! time*, `*code*` or 2 * 3 * 4.\n\n/// An *item*.";
    assert_eq!(Vec::from_iter(defined_terms(text)), ["copy", "log time"]);
}
