use super::Action::{Copy, Delete, MakeDirectory, Verify, VerifyAndSetAttributes};
use super::*;

const SECOND_NS: i128 = 1_000_000_000;

fn at(ns: i128) -> SystemTime {
    Timestamp::from_nanosecond(ns).unwrap().try_into().unwrap()
}

fn file(size: u64, modified_ns: i128, mode: u32) -> FileState {
    let attributes = FileAttributes { mode: Some(mode), modified: Some(at(modified_ns)) };
    FileState { size, attributes, ..FileState::default() }
}

/// Parses space-separated paths. A trailing `@` marks a link.
fn tree(paths: &str) -> Tree {
    let entry = |path: &str| match path.strip_suffix('@') {
        Some(link) => (link.to_owned(), Node::Skipped(SkippedKind::Link)),
        None if path.ends_with('/') => (path.to_owned(), Node::Directory),
        None => (path.to_owned(), Node::File(file(1, 1, 0o644))),
    };
    paths.split_whitespace().map(entry).collect()
}

fn options(include: &[&str], exclude: &[&str]) -> Options {
    let parse = |patterns: &[&str]| patterns.iter().map(|text| text.parse().unwrap()).collect();
    let filter = Filter { include: parse(include), exclude: parse(exclude) };
    Options { direction: Direction::Upload, filter, delete: true, checksum: false, preserve: true }
}

#[test]
fn copies_what_is_missing_and_deletes_contents_first() {
    let (source, target) = (tree("a/ a/b/ a/b/new e/ e/f/ same"), tree("old/ old/x old-y same"));
    let planned = plan(&source, &target, &options(&[], &[]));
    assert_eq!(planned.transfers, [("a/b/new", Copy), ("e/f/", MakeDirectory), ("same", Verify)]);
    assert_eq!(planned.deletions, [("old/x", Delete), ("old/", Delete), ("old-y", Delete)]);
    assert_eq!((planned.deleted_files, planned.target_files), (2, 3));
    assert!(plan(&source, &target, &Options { delete: false, ..options(&[], &[]) }).deletions.is_empty());
    assert_eq!(planned.census, Census { source: 2, target_before: 3, target_after: 2 });
    let census = Census { source: 2, target_before: 2, target_after: 2 };
    assert_eq!(
        plan(&source, &source, &options(&[], &[])),
        Plan {
            transfers: vec![("a/b/new", Verify), ("same", Verify)],
            target_files: 2,
            census,
            ..Plan::default()
        }
    );
}

#[test]
fn unselected_entries_and_their_directories_are_kept() {
    let (source, target) = (tree("n/ n/a.tmp"), tree("d/ d/e/ d/e/a.tmp d/b.c"));
    let planned = plan(&source, &target, &options(&[], &["*.tmp"]));
    assert_eq!(
        (planned.transfers, planned.deletions),
        (vec![("n/", MakeDirectory)], vec![("d/b.c", Delete)])
    );
    let planned = plan(&source, &target, &options(&["*.c"], &[]));
    assert_eq!((planned.transfers, planned.deletions), (vec![], vec![("d/b.c", Delete)]));
}

#[test]
fn links_protect_their_name_on_both_sides() {
    let (source, target) = (tree("a@ b@ c d/ d/x"), tree("a b/ b/x c@ d@ e/ e/link@"));
    let conflicts = [("c", Conflict::Skipped), ("d", Conflict::Skipped)].into();
    let skipped = Skipped { symlinks: 2, ..Skipped::default() };
    let census = Census { source: 2, target_before: 2, target_after: 2 };
    assert_eq!(
        plan(&source, &target, &options(&[], &[])),
        Plan { conflicts, skipped, target_files: 2, census, ..Plan::default() }
    );
}

#[test]
fn type_changes_need_delete_and_spare_excluded_files() {
    let (source, target) = (tree("a b/ b/x c"), tree("a/ a/x b c/ c/keep z"));
    let planned = plan(&source, &target, &options(&[], &["keep"]));
    assert_eq!(planned.obstacles, [("b", Delete), ("a/x", Delete), ("a/", Delete)]);
    assert_eq!(planned.replacements, [("a", Copy), ("b/x", Copy)]);
    assert_eq!(planned.deletions, [("z", Delete)]);
    assert_eq!(planned.conflicts, [("c", Conflict::Protected)].into());
    let conflicts = ["a", "b", "c"].map(|path| (path, Conflict::TypeChange)).into();
    let planned = plan(&source, &target, &Options { delete: false, ..options(&[], &[]) });
    assert_eq!(planned, Plan { conflicts, ..Plan::default() });
}

#[test]
fn stored_file_with_the_name_of_a_directory_is_a_conflict() {
    let (source, target) = (tree("a a/ a/x"), tree(""));
    let planned = plan(&source, &target, &options(&[], &[]));
    assert_eq!(planned.transfers, [("a/x", Copy)]);
    assert_eq!(planned.conflicts, [("a", Conflict::NameClash)].into());
}

#[test]
fn files_of_equal_size_are_always_compared() {
    let targets = [file(1, 1, 0o644), file(2, 1, 0o644), file(1, 2, 0o644), file(1, 1, 0o600)];
    for direction in [Direction::Upload, Direction::Download] {
        for (preserve, differing) in [(true, VerifyAndSetAttributes), (false, Verify)] {
            let options = Options { direction, preserve, ..options(&[], &[]) };
            let actions = targets.map(|target| compare(&targets[0], &target, &options));
            assert_eq!(actions, [Verify, Copy, differing, differing], "{options:?}");
        }
    }
}

#[test]
fn missing_stored_mode_differs_only_from_an_executable_or_private_one() {
    let mut stored = file(1, 2, 0);
    stored.attributes.mode = None;
    let actions = [0o644, 0o755, 0o600].map(|mode| compare(&file(1, 1, mode), &stored, &options(&[], &[])));
    assert_eq!(actions, [Verify, VerifyAndSetAttributes, VerifyAndSetAttributes]);
    assert_eq!(compare(&file(1, 2, 0o600), &stored, &options(&[], &[])), Verify, "a download under a umask");
}

#[test]
fn coarse_file_systems_converge() {
    let stored_ns = 1_600_000_001 * SECOND_NS + 123_456_789;
    for step in [1, 100, 1_000, 10_000_000, SECOND_NS, 2 * SECOND_NS] {
        let truncated = stored_ns - stored_ns % step;
        assert!(is_rounded(at(stored_ns), at(truncated)), "{step}");
        assert!(!is_rounded(at(stored_ns + 3 * SECOND_NS), at(truncated)), "{step}");
    }
    assert!(is_rounded(at(stored_ns), at(1_600_000_002 * SECOND_NS)));
    assert!(!is_rounded(at(stored_ns + 1), at(stored_ns)));
}
