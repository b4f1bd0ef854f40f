//! Records histories of metadata operations and checks that they are linearizable.

pub mod checker;
pub mod clients;
pub mod directory;
pub mod s3;
#[cfg(test)]
mod tests;
