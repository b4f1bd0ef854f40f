//! Selects paths by shell patterns, for a sync and for the fence of a mirror's target.
//!
//! The state machine runs this code, so a pattern must select the same paths in every release, and the time to match
//! it must be bounded by the product of the two lengths. `glob` backtracks across slashes, so it only sees names.

use std::fmt;
use std::str::FromStr;

use unicode_normalization::UnicodeNormalization;

/// A shell pattern, interpreted as in a `.gitignore` file. Without a slash it matches a name at any depth.
/// With one it matches the whole relative path. A trailing slash restricts it to directories.
/// It matches a name whether its accents are composed (NFC) or decomposed (NFD).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    text: String,
    segments: Vec<Segment>,
    is_directory_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Segment {
    /// `**`
    AnyDirectories,
    Name(glob::Pattern),
}

impl Segment {
    fn parse(text: &str) -> Result<Self, String> {
        if text == "**" {
            return Ok(Self::AnyDirectories);
        }
        glob::Pattern::new(&text.nfc().collect::<String>()).map(Self::Name).map_err(|error| {
            format!("{}; to match one of * ? [ literally, put it in brackets, as in [*]", error.msg)
        })
    }
}

impl FromStr for Pattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let body = text.trim_end_matches('/');
        let relative = body.strip_prefix("./").unwrap_or(body).trim_start_matches('/');
        if relative.is_empty() {
            return Err("the pattern is empty; give one such as '*.tmp' or 'build/'".to_owned());
        }
        let start = (!body.contains('/')).then_some("**");
        // A trailing `**` matches what is in a directory, and not the directory itself.
        let end = relative.ends_with("**").then_some("*");
        let names = start.into_iter().chain(relative.split('/')).chain(end);
        let segments = names.map(Segment::parse).collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), segments, is_directory_only: text.ends_with('/') })
    }
}

/// The text that was parsed.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Pattern {
    /// Whether the entry itself matches. `relative` has no leading or trailing slash.
    pub fn matches(&self, relative: &str, is_directory: bool) -> bool {
        (is_directory || !self.is_directory_only) && self.match_levels(relative).last() == Some(true)
    }

    /// Whether the entry or one of its parent directories matches.
    fn covers(&self, relative: &str, is_directory: bool) -> bool {
        let levels = parents(relative).count() + usize::from(is_directory || !self.is_directory_only);
        self.match_levels(relative).take(levels).any(|is_match| is_match)
    }

    /// Whether each parent directory matches, outermost first, and then whether the entry does.
    fn match_levels(&self, relative: &str) -> impl Iterator<Item = bool> {
        // The numbers of leading segments that can match the names so far, in ascending order.
        let mut positions = vec![0];
        relative.split('/').map(move |name| {
            positions = self.advance(&positions, name);
            positions.last() == Some(&self.segments.len())
        })
    }

    fn advance(&self, positions: &[usize], name: &str) -> Vec<usize> {
        let composed: Option<String> = (!name.is_ascii()).then(|| name.nfc().collect());
        let is_match = |glob: &glob::Pattern| {
            glob.matches(name) || composed.as_deref().is_some_and(|composed| glob.matches(composed))
        };
        let mut next = Vec::new();
        let mut follows_any_directories = false;
        for (position, segment) in self.segments.iter().enumerate() {
            let is_reached = follows_any_directories || positions.binary_search(&position).is_ok();
            follows_any_directories = is_reached && *segment == Segment::AnyDirectories;
            match segment {
                Segment::AnyDirectories if is_reached => next.push(position),
                Segment::Name(glob) if is_reached && is_match(glob) => next.push(position + 1),
                _ => {}
            }
        }
        next
    }
}

/// The directories above a relative path, outermost first.
pub fn parents(relative: &str) -> impl Iterator<Item = &str> {
    relative.match_indices('/').filter_map(|(slash, _)| relative.get(..slash))
}

/// The patterns of `--include` and `--exclude`. Their order does not matter.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    pub include: Vec<Pattern>,
    pub exclude: Vec<Pattern>,
}

impl Filter {
    /// Whether an entry is excluded. Everything in an excluded directory is excluded too.
    pub fn excludes(&self, relative: &str, is_directory: bool) -> bool {
        self.exclude.iter().any(|pattern| pattern.covers(relative, is_directory))
    }

    /// Whether an entry is included and not excluded. Without include patterns, everything is included.
    pub fn selects(&self, relative: &str, is_directory: bool) -> bool {
        (self.include.is_empty() || self.include.iter().any(|pattern| pattern.covers(relative, is_directory)))
            && !self.excludes(relative, is_directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_names_paths_and_directories() {
        for (pattern, file, expected) in [
            ("*.tmp", "a/b/.x.tmp", true),
            ("*.tmp", "a.tmp/x", true),
            ("*.tmp", "x.TMP", false),
            ("/x", "x", true),
            ("/x", "a/x", false),
            ("./x", "x/y", true),
            ("a/*.c", "a/x.c", true),
            ("a/*.c", "a/b/x.c", false),
            ("a/*.c", "b/a/x.c", false),
            ("a/**/*.c", "a/x.c", true),
            ("a/**/*.c", "a/b/c/x.c", true),
            ("a/**", "a", false),
            ("a/**", "a/b/c", true),
            ("**/b/x", "b/x", true),
            ("**", "x", true),
            ("build/", "build", false),
            ("build/", "a/build/x", true),
            ("[*]", "*", true),
            ("Privé/", "Prive\u{301}/x", true),
            ("Prive\u{301}/", "Privé/x", true),
            ("Priv?", "Prive\u{301}", true),
            ("Priv[èé]", "Prive\u{301}", true),
            ("Prive", "Prive\u{301}", false),
        ] {
            assert_eq!(pattern.parse::<Pattern>().unwrap().covers(file, false), expected, "{pattern} {file}");
        }
        for invalid in ["", "/", "[a", "a**"] {
            assert!(invalid.parse::<Pattern>().is_err(), "{invalid}");
        }
    }

    /// Other tables could change what an old Raft log does.
    #[test]
    fn unicode_version_is_fixed() {
        assert_eq!(unicode_normalization::UNICODE_VERSION, (18, 0, 0));
    }

    #[test]
    fn wildcards_do_not_backtrack_exponentially() {
        let pattern: Pattern = format!("/{}b/{}b", "*a".repeat(30), "**/a/".repeat(30)).parse().unwrap();
        assert!(!pattern.covers(&format!("{}/{}c", "a".repeat(200), "a/".repeat(100)), false));
        assert!(!pattern.covers(&format!("{}b/{}c", "a".repeat(200), "a/".repeat(100)), false));
    }

    #[test]
    fn exclusion_overrides_inclusion() {
        let filter = Filter { include: vec!["*.c".parse().unwrap()], exclude: vec!["old".parse().unwrap()] };
        let selected = ["src/a.c", "src/a.h", "old/a.c"].map(|file| filter.selects(file, false));
        assert_eq!(selected, [true, false, false]);
        assert!(Filter::default().selects("a", false));
    }
}
