//! The write path: bodies are received, chunked, hashed, stored, and published in one commit.

pub(crate) mod body;
pub(crate) mod boundaries;
pub(crate) mod chunk;
pub(crate) mod digest;
pub(crate) mod hashing;
pub(crate) mod large;
pub(crate) mod links;
pub(crate) mod md5;
pub(crate) mod path;
pub(crate) mod replay;
pub(crate) mod small;
pub(crate) mod store;
pub(crate) mod uploader;
pub(crate) mod verify;
pub(crate) mod write;
