//! Reads `--include` and `--exclude` as rsync and rclone do, and refuses what would mean something else here.

use std::path::Path;

use hay_transfer_types::Error;
use unicode_normalization::UnicodeNormalization;

use super::filter::{Filter, Pattern};

/// The ways in which a pattern may begin with the path of a synchronised directory. Each ends in a slash.
pub fn prefixes(local: &Path, stored: &str, is_upload: bool) -> Vec<String> {
    let absolute = [std::path::absolute(local), local.canonicalize()].into_iter().flatten();
    let mut paths: Vec<_> = absolute.chain([local.to_owned()]).collect();
    let working = std::env::current_dir().unwrap_or_default();
    let relative: Vec<_> = paths.iter().filter_map(|path| path.strip_prefix(&working).ok()).collect();
    // rsync matches from the parent of its source.
    let source = if is_upload { local } else { Path::new(stored) };
    let others = relative.into_iter().chain([source]).chain(source.file_name().map(Path::new));
    paths.extend(others.map(Path::to_owned).collect::<Vec<_>>());
    paths.extend([format!("hay:/{stored}").into(), format!("hay:{stored}").into()]);
    let mut prefixes: Vec<String> =
        paths.iter().filter_map(|path| path.to_str()).map(|path| format!("{}/", normalise(path))).collect();
    prefixes.retain(|prefix| prefix != "/");
    prefixes.sort();
    prefixes.dedup();
    prefixes
}

/// Parses the patterns of a sync.
///
/// # Errors
/// Fails if a pattern is invalid, or if the combination relies on the order of the flags.
pub fn filter(include: &[String], exclude: &[String], prefixes: &[String]) -> Result<Filter, Error> {
    let refuse = |flag: &str, text: &str, cause: &str| Error::usage(format!("{flag} '{text}': {cause}"));
    let parse = |flag: &str, texts: &[String]| {
        let parsed = texts.iter().map(|text| readings(text, prefixes).map_err(|e| refuse(flag, text, &e)));
        parsed.collect::<Result<Vec<_>, _>>().map(|patterns| patterns.concat())
    };
    let filter = Filter { include: parse("--include", include)?, exclude: parse("--exclude", exclude)? };
    for text in include {
        if include.len() > 1 && text.ends_with('/') && is_wildcard(text) {
            let cause =
                "this would include all that is in any directory; omit it, since every directory is searched";
            return Err(refuse("--include", text, cause));
        }
        // A path that the pattern matches, and that another one can match only by a wildcard.
        let example = normalise(text).replace('*', &"\0".repeat(8));
        let is_excluded = |path: &str| filter.excludes(path, text.ends_with('/'));
        if is_excluded(&example) && (is_anchored(text) || is_excluded(&format!("\0/{example}"))) {
            let cause = "an --exclude matches the same paths, and always wins; to copy only the included \
                         paths, omit the --exclude, and otherwise narrow it";
            return Err(refuse("--include", text, cause));
        }
    }
    Ok(filter)
}

/// What `text` means below the source, if it begins with one of `prefixes`.
pub fn without_prefix(text: &str, prefixes: &[String]) -> Option<String> {
    let (path, slash) = (normalise(text), if text.ends_with('/') { "/" } else { "" });
    let rest =
        prefixes.iter().filter_map(|prefix| path.strip_prefix(prefix)).min_by_key(|rest| rest.len())?;
    // `app/*` in the directory `app` is about `app/app`. No pattern is needed to select everything.
    let is_subdirectory = is_wildcard(rest)
        && !text.starts_with("./")
        && path.split_once('/').is_some_and(|(_, below)| below == rest);
    (!is_subdirectory).then(|| format!("/{rest}{slash}"))
}

/// Removes empty and `.` segments, and with them the slashes at both ends. Composes accents.
pub fn normalise(path: &str) -> String {
    let segments: Vec<_> = path.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
    segments.join("/").nfc().collect()
}

fn is_anchored(text: &str) -> bool {
    text.starts_with('/') || text.starts_with("./")
}

fn is_wildcard(text: &str) -> bool {
    text.chars().all(|c| matches!(c, '*' | '/'))
}

/// A pattern that begins with the directory's own path matches both with and without that path.
fn readings(text: &str, prefixes: &[String]) -> Result<Vec<Pattern>, String> {
    match without_prefix(text, prefixes) {
        Some(rest) => Ok([parse(&rest)?].into_iter().chain(parse(text).ok()).collect()),
        None => Ok(vec![parse(text)?]),
    }
}

fn parse(text: &str) -> Result<Pattern, String> {
    let bare = ["[{]", "[\\]"].iter().fold(text.to_owned(), |text, literal| text.replace(literal, ""));
    let is_outside =
        text.starts_with("~/") || text.starts_with("hay:/") || text.split('/').any(|segment| segment == "..");
    for (is_refused, cause) in [
        (bare.contains('{'), "braces are not supported; repeat the flag, or write [{] for a literal brace"),
        (bare.contains('\\'), "a backslash escapes nothing; put the character in brackets, as in [*]"),
        (bare.contains("[:"), "named character classes are not supported; write a range, as in [0-9]"),
        (
            ["+ ", "- ", "!"].iter().any(|rule| text.starts_with(rule)),
            "filter rules are not supported; give only the pattern, or put its first character in brackets",
        ),
        (is_outside, "this is not below the source; write the path from there, as in /build/cache"),
    ] {
        if is_refused {
            return Err(cause.to_owned());
        }
    }
    let text = text.strip_suffix("/***").map_or_else(|| text.to_owned(), |directory| format!("{directory}/"));
    let path = normalise(&text).replace("[^", "[!");
    let start = match path.contains('/') {
        _ if is_anchored(&text) => "/",
        true => "**/",
        false => "",
    };
    format!("{start}{path}{}", if text.ends_with('/') { "/" } else { "" }).parse()
}
