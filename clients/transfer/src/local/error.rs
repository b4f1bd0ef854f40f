//! The error type for writing local files.

use std::io;

use rustix::io::Errno;

/// Why a local file cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The stored name would escape the root or is invalid locally.
    #[error("the name is not valid for a local file, or would escape the target directory")]
    UnsafeName,
    /// The file system does not accept a name.
    #[error("this disk does not allow the name {name:?}: {cause}; rename it, or download to another disk")]
    RefusedName { name: String, cause: io::Error },
    /// An entry exists where the download had found none.
    #[error(
        "the local file was created during the download, or this disk treats its name as that of another file; \
         run the command again, or rename it"
    )]
    Appeared,
    /// A parent in the path is not a directory.
    #[error("{0:?} is not a directory (symlinks below the target are not followed); move it away")]
    NotADirectory(String),
    /// The temporary file was moved or replaced while it was being written.
    #[error("the temporary file {0:?} was replaced during the download; run the command again")]
    Moved(String),
    /// The destination is a directory.
    #[error("the local target is a directory; move it away or choose another target")]
    IsDirectory,
    /// The destination is a symlink whose target does not exist.
    #[error("the local target is a dangling symlink; remove it, or create the file that it points to")]
    Dangling,
    /// The destination exists, and the user may not write to it.
    #[error("the local file is not writable (permission denied); change its mode or remove it")]
    ReadOnly,
    /// The command's own output would overwrite the data.
    #[error("the local target is this command's standard output; redirect that elsewhere")]
    IsStdout,
    /// An operating system error.
    #[error("cannot write: {0}")]
    Io(#[from] io::Error),
}

impl LocalError {
    /// Interprets the failure to create `name` in an open directory. The FUSE driver of exFAT refuses a name with
    /// `ENOENT`.
    pub(super) fn of_name(name: &str, error: Errno) -> Self {
        match error {
            Errno::INVAL | Errno::ILSEQ | Errno::NAMETOOLONG | Errno::NOENT => {
                Self::RefusedName { name: name.to_owned(), cause: error.into() }
            }
            _ => Self::Io(error.into()),
        }
    }
}
