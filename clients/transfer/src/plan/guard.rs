//! Decides whether the deletions of a sync are allowed, before it changes anything.

use std::str::FromStr;

use super::filter::Filter;
use super::sync::{Census, Plan, name};
use crate::limits::SYNC_UNGUARDED_FILES_MAX;

/// The most files that a sync may delete.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum DeleteLimit {
    Files(usize),
    Percent(f64),
}

impl DeleteLimit {
    /// Whether deleting `count` of the target's `total` files is too much.
    pub fn is_exceeded(self, count: usize, total: usize) -> bool {
        match self {
            Self::Files(limit) => count > limit,
            Self::Percent(limit) => count as f64 * 100.0 > limit * total as f64,
        }
    }
}

impl FromStr for DeleteLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let limit = match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|p| (0.0..=100.0).contains(p)).map(Self::Percent),
            None => text.parse().ok().map(Self::Files),
        };
        limit.ok_or("give a number of files, such as 100, or a percentage up to 100%, such as 10%")
    }
}

/// Why a plan must not be carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The plan deletes `count` of the target's `total` files, which exceeds the limit.
    TooManyDeletions { count: usize, total: usize },
    /// An include pattern such as `logs/*.log` can be meant for the top directory or for any depth. Only the wider
    /// reading allows the deletion of `path`.
    DoubtfulInclude { path: String },
}

/// Checks the deletions of a plan against the include patterns, as they were written, and against `limit`.
pub fn check(plan: &Plan<'_>, include: &[String], limit: Option<DeleteLimit>) -> Result<(), Refusal> {
    if let Some(path) = doubtful_deletion(plan, include) {
        return Err(Refusal::DoubtfulInclude { path: path.to_owned() });
    }
    let (count, total) = (plan.deleted_files, plan.target_files);
    if limit.is_some_and(|limit| limit.is_exceeded(count, total)) {
        return Err(Refusal::TooManyDeletions { count, total });
    }
    Ok(())
}

/// A sign that the source is incomplete, as an unmounted disk is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    EmptySource,
    /// Fewer than half as many files would be left.
    TargetHalved,
}

/// Why a plan for the whole directory needs the user's consent. It compares the numbers of files before and after,
/// so renames and deployments that replace every file need none.
pub fn suspicion(Census { source, target_before, target_after }: Census) -> Option<Suspicion> {
    if source == 0 && target_after < target_before {
        return Some(Suspicion::EmptySource);
    }
    let is_halved = target_before > SYNC_UNGUARDED_FILES_MAX && target_after * 2 < target_before;
    is_halved.then_some(Suspicion::TargetHalved)
}

fn doubtful_deletion<'a>(plan: &Plan<'a>, include: &[String]) -> Option<&'a str> {
    let narrow = Filter {
        include: include.iter().filter_map(|text| text.parse().ok()).collect(),
        exclude: Vec::new(),
    };
    let is_doubtful = |path: &&str| {
        narrow.include.is_empty() != include.is_empty() || !narrow.selects(name(path), path.ends_with('/'))
    };
    plan.obstacles.iter().chain(&plan.deletions).map(|step| step.0).find(is_doubtful)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sync::Action;

    fn deleting(path: &str, target_files: usize) -> Plan<'_> {
        Plan { deletions: vec![(path, Action::Delete)], deleted_files: 1, target_files, ..Plan::default() }
    }

    #[test]
    fn limit_allows_its_own_value() {
        let limited = |limit: &str, total| check(&deleting("a", total), &[], Some(limit.parse().unwrap()));
        assert_eq!(limited("1", 1), Ok(()));
        assert_eq!(limited("10%", 10), Ok(()));
        assert_eq!(limited("0", 10), Err(Refusal::TooManyDeletions { count: 1, total: 10 }));
        assert_eq!(limited("10%", 9), Err(Refusal::TooManyDeletions { count: 1, total: 9 }));
    }

    #[test]
    fn only_an_empty_source_or_a_halved_target_is_suspicious() {
        for (source, target_before, target_after, expected) in [
            (0, 0, 0, None),
            (0, 1, 0, Some(Suspicion::EmptySource)),
            (1, 20, 1, None),
            (10, 21, 10, Some(Suspicion::TargetHalved)),
            (11, 22, 11, None),
        ] {
            let census = Census { source, target_before, target_after };
            assert_eq!(suspicion(census), expected, "{census:?}");
        }
    }

    #[test]
    fn deletion_that_needs_the_wider_reading_is_refused() {
        let included = |pattern: &str| check(&deleting("a/conf/key", 2), &[pattern.to_owned()], None);
        assert_eq!(included("**/conf/key"), Ok(()));
        assert_eq!(included("conf/key"), Err(Refusal::DoubtfulInclude { path: "a/conf/key".to_owned() }));
    }
}
