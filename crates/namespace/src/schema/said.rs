//! Per-directory policies. A policy applies to everything below its directory, unless a deeper one overrides
//! it.

use serde::{Deserialize, Serialize};

/// A policy that is set on a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Said<T> {
    /// Empty for the root; otherwise ends in a slash. Updated by renames.
    pub path: String,
    /// The policy's value.
    pub how: T,
    /// When the policy was set, in ms.
    pub set_ms: u64,
}

/// Returns the policy that applies to a path: that of its nearest ancestor with one.
pub fn nearest<'s, T>(all: &'s [Said<T>], path: &str) -> Option<&'s Said<T>> {
    let above = all.iter().filter(|said| path.starts_with(&said.path));
    above.max_by_key(|said| said.path.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_directory_counts() {
        let said = |path: &str, how| Said { path: path.to_owned(), how, set_ms: 0 };
        let all = [said("a/", 1), said("a/b/", 2), said("c/", 3)];
        let at = |path| nearest(&all, path).map(|said| said.how);
        assert_eq!(at("a/x"), Some(1));
        assert_eq!(at("a/b/x/y"), Some(2));
        assert_eq!((at("ab"), at("a"), at("x/a/b/c")), (None, None, None));
        assert_eq!(nearest(&[said("", 4)], "x").map(|said| said.how), Some(4));
    }
}
