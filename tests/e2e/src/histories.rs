//! Records histories of metadata operations and checks that they are linearizable.

pub mod checker;
pub mod clients;
pub mod directory;
#[cfg(test)]
mod tests;
