//! The S3 API, which is served on a port of its own (docs/design/gateway.md).
//!
//! `service` admits and authenticates a request, and `dispatch` calls its handler. Handlers parse and format
//! with `hay_s3`. The filer decides about access, preconditions and locks.

mod auth;
mod buckets;
mod cors;
mod dispatch;
mod error_fields;
mod form;
mod health;
mod keep_alive;
mod listing;
mod multipart;
mod object_settings;
mod objects;
mod original_time;
mod payload;
mod plain_http;
pub(crate) mod request;
mod response;
mod service;
mod sts;

pub(crate) use service::answer;
