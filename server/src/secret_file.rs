//! The rule for the permissions of a file that holds a key or a password.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use hay_common::shell;

/// Fails if other users can access the file. `danger` says what it gives them, as in "contains a password".
pub(crate) fn check_private(path: &Path, metadata: &Metadata, danger: &str) -> anyhow::Result<()> {
    let mode = metadata.mode() & 0o777;
    anyhow::ensure!(
        is_private(metadata.uid(), mode),
        "{} {danger}, but other users can access it (mode {mode:04o}); run `chmod 600 {}`, or let root own \
         it with mode 0640 or 0440",
        path.display(),
        shell::word(path.display())
    );
    Ok(())
}

/// Root may let a group read the file, which is how Kubernetes gives a Secret to a container's user.
fn is_private(owner: u32, mode: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_may_let_a_group_read() {
        for (mode, of_root, of_user) in [
            (0o600, true, true),
            (0o400, true, true),
            (0o640, true, false),
            (0o440, true, false),
            (0o660, false, false),
            (0o650, false, false),
            (0o644, false, false),
            (0o604, false, false),
            (0o602, false, false),
        ] {
            assert_eq!((is_private(0, mode), is_private(10_001, mode)), (of_root, of_user), "{mode:o}");
        }
    }
}
