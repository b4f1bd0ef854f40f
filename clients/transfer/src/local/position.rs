//! Keeps the position of a stored source in an extended attribute of the local directory that is its copy, so that
//! it lasts exactly as long as the copy. A file system without extended attributes keeps none.

use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

const ATTRIBUTE: &str = "user.hay.position";
const POSITION_BYTES_MAX: usize = 1024;

pub fn read(directory: &Path) -> Option<String> {
    let mut value = vec![0; POSITION_BYTES_MAX];
    let length = getxattr(directory, ATTRIBUTE, &mut value).ok()?;
    value.truncate(length);
    String::from_utf8(value).ok()
}

pub fn save(directory: &Path, position: &str) {
    let _ = setxattr(directory, ATTRIBUTE, position.as_bytes(), XattrFlags::empty());
}
