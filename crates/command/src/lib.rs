//! What the `hay` commands and the benchmarks share: context, output, progress bars and exit codes.

mod context;
mod output;
mod progress;
mod stop;

pub use context::Context;
pub use output::Output;
pub use progress::Progress;
pub use stop::{Exit, Stop};
