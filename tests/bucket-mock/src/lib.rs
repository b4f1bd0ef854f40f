//! Object stores for tests, on loopback: a mock of Google Cloud Storage, and a real MinIO.

#![allow(clippy::panic, reason = "a test whose server cannot start must fail, and only tests use this crate")]

mod gcs;
mod minio;
mod xml_api;

pub use crate::gcs::{Fault, GcsMock};
pub use crate::minio::Minio;

fn or_panic<T, E: std::fmt::Display>(result: Result<T, E>, action: &str) -> T {
    result.unwrap_or_else(|error| panic!("cannot {action}: {error}"))
}
