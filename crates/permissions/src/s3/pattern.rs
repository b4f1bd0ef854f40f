//! Wildcard patterns with policy variables.

use std::cell::Cell;

use serde::{Deserialize, Serialize};

use crate::limits::MATCH_STEPS_MAX;

/// The only variable that a pattern can contain.
pub const USER_NAME_VARIABLE: &str = "${aws:username}";

/// Text in which `*` matches any characters and `?` matches one.
///
/// `${*}`, `${?}` and `${$}` stand for the character in braces, and [`USER_NAME_VARIABLE`] for the caller's
/// name. A pattern with the variable matches nothing if the caller has no name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pattern(pub String);

impl Pattern {
    /// Whether the pattern matches all of `text`, for a caller without a name. False if that takes too long.
    pub fn matches(&self, text: &str) -> bool {
        Matcher::new().matches(self, text, None)
    }

    /// Whether the pattern may match a text that starts with `prefix`. It errs towards true.
    pub(super) fn may_match_below(&self, prefix: &str) -> bool {
        match self.0.split_once(['*', '?', '$']) {
            Some((fixed, _)) => fixed.starts_with(prefix) || prefix.starts_with(fixed),
            None => self.0.starts_with(prefix),
        }
    }

    pub(super) fn has_variable(&self) -> bool {
        self.0.contains(USER_NAME_VARIABLE)
    }
}

/// Matches patterns until it has taken [`MATCH_STEPS_MAX`] steps in total.
pub(super) struct Matcher {
    steps_left: Cell<u32>,
}

impl Matcher {
    pub(super) fn new() -> Self {
        Self { steps_left: Cell::new(MATCH_STEPS_MAX) }
    }

    /// Whether a result may have been wrong for lack of steps.
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps_left.get() == 0
    }

    pub(super) fn steps_taken(&self) -> u32 {
        MATCH_STEPS_MAX - self.steps_left.get()
    }

    pub(super) fn matches(&self, pattern: &Pattern, mut text: &str, user_name: Option<&str>) -> bool {
        let mut pattern = pattern.0.as_str();
        // The pattern after the latest `*`, and the text that this `*` has not consumed. An earlier `*` never
        // needs to consume more, so there is no deeper backtracking.
        let mut retry = None;
        while let Some(steps) = self.steps_left.get().checked_sub(1) {
            self.steps_left.set(steps);
            if pattern == "*" || (pattern.is_empty() && text.is_empty()) {
                return true;
            }
            if let Some(rest) = pattern.strip_prefix('*') {
                pattern = rest;
                retry = Some((rest, text));
            } else if let Some(rest) = consume(pattern, text, user_name) {
                (pattern, text) = rest;
            } else {
                retry = retry.and_then(|(pattern, text)| Some((pattern, split_first(text)?.1)));
                let Some(rest) = retry else { return false };
                (pattern, text) = rest;
            }
        }
        false
    }
}

/// Matches the first element of `pattern`, which is not `*`, and returns the rest of both strings.
fn consume<'p, 't>(pattern: &'p str, text: &'t str, user_name: Option<&str>) -> Option<(&'p str, &'t str)> {
    let (first, rest) = split_first(pattern)?;
    if first == '?' {
        return Some((rest, split_first(text)?.1));
    }
    if first == '$' {
        if let Some(rest) = pattern.strip_prefix(USER_NAME_VARIABLE) {
            return Some((rest, text.strip_prefix(user_name?)?));
        }
        if let Some((escaped, rest)) = rest.strip_prefix('{').and_then(split_first) {
            return Some((rest.strip_prefix('}')?, text.strip_prefix(escaped)?));
        }
    }
    Some((rest, text.strip_prefix(first)?))
}

fn split_first(text: &str) -> Option<(char, &str)> {
    let mut chars = text.chars();
    Some((chars.next()?, chars.as_str()))
}
