//! Per-directory policies. A policy applies to everything below its directory, unless a deeper one overrides
//! it.

pub use hay_metadata::policies::DirectoryPolicy;

/// Returns the policy that applies to a path: that of its nearest ancestor with one.
pub fn nearest<'s, T>(policies: &'s [DirectoryPolicy<T>], path: &str) -> Option<&'s DirectoryPolicy<T>> {
    let ancestor_policies = policies.iter().filter(|policy| path.starts_with(&policy.path));
    ancestor_policies.max_by_key(|policy| policy.path.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_policy_applies() {
        let policy = |path: &str, value| DirectoryPolicy { path: path.to_owned(), value, set_ms: 0 };
        let all = [policy("a/", 1), policy("a/b/", 2), policy("c/", 3)];
        let at = |path| nearest(&all, path).map(|policy| policy.value);
        assert_eq!(at("a/x"), Some(1));
        assert_eq!(at("a/b/x/y"), Some(2));
        assert_eq!((at("ab"), at("a"), at("x/a/b/c")), (None, None, None));
        assert_eq!(nearest(&[policy("", 4)], "x").map(|policy| policy.value), Some(4));
    }
}
