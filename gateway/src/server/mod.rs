//! The HTTP server: accepts, serves and closes connections.

pub(crate) mod accept;
pub(crate) mod connection_limit;
pub(crate) mod initial;
pub(crate) mod request_id;
mod root_key;
pub(crate) mod service;
pub(crate) mod stall;
pub(crate) mod start;
pub(crate) mod tls;
