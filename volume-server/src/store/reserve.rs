//! The default free-space reserve of a directory, which is chosen once, when the directory is new. A reserve that
//! grew later could turn a working disk into a full one.

use std::path::Path;

use hay_common::disk::Disk;

use super::error::StoreError;
use super::layout::{identity, publish_text, text_file};

/// Returns the reserve that `dir` has recorded. A directory without a server first records `for_new`, if given.
///
/// # Errors
/// Fails if the record cannot be read or written.
pub fn recorded_reserve(
    disk: &dyn Disk,
    dir: &Path,
    for_new: Option<u64>,
) -> Result<Option<u64>, StoreError> {
    let path = dir.join("reserve");
    if let Some(text) = text_file(disk, &path)? {
        let corrupt = |_| StoreError::Unusable { path, reason: "the file holds no number".to_owned() };
        return text.trim_end().parse().map(Some).map_err(corrupt);
    }
    let Some(bytes) = for_new else { return Ok(None) };
    if identity(disk, dir)?.is_some() {
        return Ok(None);
    }
    publish_text(disk, &path, &format!("{bytes}\n"))?;
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;
    use hay_common::ids::ClusterId;
    use hay_common::random::SeededRandom;

    use super::*;
    use crate::store::layout::node;

    #[test]
    fn only_a_new_directory_gets_a_reserve_and_it_keeps_it() {
        for (is_new, expected) in [(true, Some(7)), (false, None)] {
            let dir = tempfile::tempdir().unwrap();
            if is_new {
                assert_eq!(recorded_reserve(&RealDisk, dir.path(), Some(7)).unwrap(), expected);
            }
            node(&RealDisk, dir.path(), ClusterId::from_random(1), SeededRandom::shared(1).as_ref()).unwrap();
            assert_eq!(recorded_reserve(&RealDisk, dir.path(), Some(9)).unwrap(), expected);
        }
    }
}
