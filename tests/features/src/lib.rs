//! An empty crate that depends on every third-party crate of the workspace.
//!
//! Cargo selects a dependency's features from the packages named on the command line. Without this crate,
//! `cargo test -p hay-filer` and `cargo test -p hay-gateway` would each compile their own variant of most
//! dependencies. The workspace's crates name it as a dev-dependency, so all test builds share one variant.
