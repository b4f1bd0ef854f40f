//! The commands that transfer, list and remove files.

mod archive;
mod cat;
mod chunked;
mod copy;
mod diff;
mod download;
mod get;
mod list;
mod local;
mod mkdir;
mod overwrite;
mod put;
mod ranged;
mod remove;
mod rename;
mod source;
mod stat;
mod stream;
mod tally;
mod upload;
mod walk;
mod watch;

pub use archive::archive;
pub use cat::cat;
pub use chunked::{abort, list as list_uploads, resume};
pub use copy::{concat, copy};
pub use diff::diff;
pub use get::get;
pub use list::list;
pub use mkdir::make_directory;
pub use put::put;
pub use remove::remove;
pub use rename::rename;
pub use stat::{stat, stat_either};
pub use watch::watch;
