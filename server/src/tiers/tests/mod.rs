mod failures;
mod plans;
mod starts;
mod validation;

use std::path::Path;

use super::Tiers;
use crate::standalone::Args;

/// Parses space-separated flags.
fn parsed<T: clap::Args>(flags: &str) -> Result<T, String> {
    let command = T::augment_args(clap::Command::new("hay").no_binary_name(true));
    let matches =
        command.try_get_matches_from(flags.split_whitespace()).map_err(|error| error.to_string())?;
    T::from_arg_matches(&matches).map_err(|error| error.to_string())
}

/// The tiers of a server whose data directory is `/t/data`. Nothing below `/t` exists.
fn tiers(flags: &str) -> Result<Tiers, String> {
    parsed::<Args>(flags)?.resolved_tiers(Path::new("/t/data")).map_err(|error| format!("{error:#}"))
}
