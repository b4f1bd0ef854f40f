//! Recorded histories of the metadata, and whether they could have come from one filer that never fails.

pub mod checker;
pub mod clients;
pub mod directory;
#[cfg(test)]
mod tests;
