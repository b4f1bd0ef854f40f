//! Updates to per-directory policies (`Said`). A policy follows its directory through renames, and is deleted
//! with it.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;

use super::apply::{Applied, Context, refuse};
use super::directory::entry_at;
use super::moves::Tree;
use super::path::EntryPath;
use crate::schema::said::Said;
use crate::schema::values::TokenRow;

/// Validates the directory for which a policy is set. It must exist.
pub(super) fn directory<'p>(
    context: &Context<'_, '_>,
    who: &TokenRow,
    (tenant, path): (TenantId, &'p str),
) -> Applied<&'p str> {
    let path = EntryPath::directory(path)?.as_str();
    // The batch already applies the pending-rename overlay of the caller's own tree.
    let there = match tenant == who.tenant {
        true => entry_at(context.batch, tenant, path)?,
        false => entry_at(&Tree::of(context.batch, tenant)?, tenant, path)?,
    };
    match there {
        Some(_) => Ok(path),
        None => refuse(ErrorCode::NotFound, format!("there is no directory {path:?}: make it first")),
    }
}

/// Sets a directory's policy, or removes it for `None`. `max` is the limit on policies per tree.
pub(super) fn say<T>(
    all: &mut Vec<Said<T>>,
    (path, how): (&str, Option<T>),
    set_ms: u64,
    max: usize,
) -> Applied<()> {
    all.retain(|said| said.path != path);
    let Some(how) = how else { return Ok(()) };
    if all.len() >= max {
        let text =
            format!("something is said of {max} directories of the tree already: say it of one above them");
        return refuse(ErrorCode::TooLarge, text);
    }
    all.push(Said { path: path.to_owned(), how, set_ms });
    all.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(())
}

/// Moves the policies of a renamed directory and its descendants. Returns whether there were any.
pub(super) fn renamed<T>(all: &mut [Said<T>], (from, to): (&str, &str)) -> bool {
    let mut is_any = false;
    for said in all.iter_mut() {
        if let Some(below) = said.path.strip_prefix(from) {
            said.path = format!("{to}{below}");
            is_any = true;
        }
    }
    all.sort_by(|a, b| a.path.cmp(&b.path));
    is_any
}

/// Removes the policies of deleted directories. Returns whether there were any.
pub(super) fn removed<T>(all: &mut Vec<Said<T>>, gone: &[Vec<u8>]) -> bool {
    let before = all.len();
    all.retain(|said| gone.iter().all(|gone| gone != said.path.as_bytes()));
    all.len() < before
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::Refusal;

    #[test]
    fn only_so_much_is_said() {
        let mut all = Vec::new();
        let mut say = |path: &str, how| say(&mut all, (path, how), 5, 2).map(|()| all.len());
        assert!(matches!(say("b/", Some(1)), Ok(1)) && matches!(say("a/", Some(2)), Ok(2)));
        assert!(matches!(say("b/", Some(3)), Ok(2)), "it takes the place of what was said");
        let refused = say("c/", Some(4));
        assert!(matches!(refused, Err(Refusal::Failure(failure)) if failure.code == ErrorCode::TooLarge));
        assert!(matches!(say("b/", None), Ok(1)) && matches!(say("c/", Some(4)), Ok(2)));
        assert_eq!(all.iter().map(|said| said.path.as_str()).collect::<Vec<_>>(), ["a/", "c/"]);
    }
}
