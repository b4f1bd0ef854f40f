//! Sets of names, written as patterns whose only wildcard is `*`.

use std::collections::BTreeSet;

pub(super) type Patterns = BTreeSet<String>;

/// Whether `pattern` matches all that `other` does. `other` is a plain name or a pattern.
pub(super) fn covers(pattern: &str, other: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == other };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = other.strip_prefix(start).and_then(|other| other.strip_suffix(end)) else {
        return false;
    };
    middle.split('*').try_fold(inner, |text, part| Some(text.split_once(part)?.1)).is_some()
}

/// Whether some name may match both patterns. It errs towards true.
fn may_overlap(one: &str, other: &str) -> bool {
    match (one.split_once('*'), other.split_once('*')) {
        (Some((start, _)), Some((other_start, _))) => {
            start.starts_with(other_start) || other_start.starts_with(start)
        }
        _ => covers(one, other) || covers(other, one),
    }
}

fn partial_overlap(one: &str, other: &str) -> String {
    format!("{one:?} and {other:?} overlap only in part")
}

/// The names that are in both sets.
pub(super) fn intersection(left: &Patterns, right: &Patterns) -> Result<Patterns, String> {
    let mut common = Patterns::new();
    for one in left {
        for other in right {
            if covers(one, other) {
                common.insert(other.clone());
            } else if covers(other, one) {
                common.insert(one.clone());
            } else if may_overlap(one, other) {
                return Err(partial_overlap(one, other));
            }
        }
    }
    Ok(common)
}

/// The names that are in `included`, but not in `excluded`.
pub(super) fn difference(included: &Patterns, excluded: &Patterns) -> Result<Patterns, String> {
    let mut rest = included.clone();
    rest.retain(|one| !excluded.iter().any(|other| covers(other, one)));
    for one in &rest {
        if let Some(other) = excluded.iter().find(|other| may_overlap(one, other)) {
            return Err(partial_overlap(one, other));
        }
    }
    Ok(rest)
}

/// The buckets that a resource selects in MinIO, which compares it with `BUCKET` and matches it against
/// `BUCKET/`.
pub(super) fn for_buckets(resource: &str) -> Option<String> {
    let pattern = match resource.split_once('/') {
        Some((bucket, key)) => key.trim_matches('*').is_empty().then_some(bucket),
        None => (resource.ends_with('*') || !resource.contains('*')).then_some(resource),
    };
    pattern.map(str::to_owned)
}

/// The objects that a resource selects in MinIO. Without a wildcard, it ignores a key's final slash.
pub(super) fn for_objects(resource: &str) -> Vec<String> {
    if resource.contains('*') || resource.ends_with('/') {
        vec![resource.to_owned()]
    } else if resource.contains('/') {
        vec![resource.to_owned(), format!("{resource}/")]
    } else {
        Vec::new()
    }
}
