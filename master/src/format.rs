//! Formatting helpers for messages and logs.

use hay_common::model::SizeClass;

use crate::limits::STATUS_VOLUMES_MAX;

pub(crate) fn comma_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// The first items of a list for the status, followed by the number of those left out.
pub(crate) fn first_and_count(mut items: impl Iterator<Item = String>, plural: &str) -> Vec<String> {
    let mut first: Vec<String> = items.by_ref().take(STATUS_VOLUMES_MAX).collect();
    let rest = items.count();
    first.extend((rest > 0).then(|| format!("and {rest} more {plural}")));
    first
}

pub(crate) fn size_class_name(size: SizeClass) -> &'static str {
    match size {
        SizeClass::Small => "small",
        SizeClass::Large => "large",
    }
}
