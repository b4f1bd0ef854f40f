//! The write path and the read path, which move the bytes of files between clients and volumes.

pub(crate) mod chunk_codec;
pub(crate) mod download;
pub(crate) mod ingest;
