//! What is said of a directory, and holds for all that comes below it, as far as nothing else is said there.

use serde::{Deserialize, Serialize};

/// What is said of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Said<T> {
    /// Empty for the root, else with a slash at the end. It follows renames.
    pub path: String,
    /// What.
    pub how: T,
    /// Since when, in ms.
    pub set_ms: u64,
}

/// What holds at a path: that which is said of the nearest directory.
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
