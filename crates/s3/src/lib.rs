//! The S3 protocol, without I/O: routing, signatures, request bodies, headers and XML documents
//! (docs/design/s3.md).

pub mod access_key;
pub mod address;
pub mod checksum;
pub mod chunked;
pub mod documents;
pub mod form;
pub mod headers;
pub mod initial_bucket;
pub mod key_file;
pub mod limits;
pub mod minio;
pub mod operation;
pub mod params;
pub mod signature;
pub mod sts;
pub mod time;
mod unsupported;
pub mod xml;
