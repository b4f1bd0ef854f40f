//! HTTP requests and responses, as all APIs use them.

pub(crate) mod activity;
pub(crate) mod backlog;
pub(crate) mod cors;
pub(crate) mod envelope;
pub(crate) mod head;
pub(crate) mod json;
pub(crate) mod multipart;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod unread;
