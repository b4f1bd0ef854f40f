//! The types that the transfer library, the mount and the command line share.

pub mod attributes;
mod counts;
mod error;
mod progress;

pub use counts::{Skipped, Traffic};
pub use error::{Error, ErrorKind};
pub use progress::{Progress, ProgressListener};
