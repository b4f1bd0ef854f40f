//! Types shared by the `hay` commands and the benchmarks: context, output, progress bars and exit codes.

mod context;
mod error;
mod output;
mod progress;

pub use context::Context;
pub use error::{CommandError, Exit};
pub use output::Output;
pub use progress::Progress;
