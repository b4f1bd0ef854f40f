//! The S3 protocol, without I/O: routing, signatures, request bodies, headers and XML documents
//! (docs/design/gateway.md).
//!
//! The `s3s` crate is not used, because the release that was evaluated accepts unsigned `x-amz-*` headers, and buffers
//! chunks and forms of any size.
//!
//! An unknown parameter or `x-minio-*` header is refused, because the request would otherwise succeed as another
//! operation. Reads are the exception, since pages add parameters to bypass caches.
//!
//! An unknown `x-amz-object-lock-*` header is refused too, because the version would be deletable. Other unknown
//! headers are ignored, since SDKs and proxies add their own. `tests/system/test_request_headers.py` therefore
//! classifies every header of botocore's S3 model as obeyed, harmless or refused, and fails when a newer botocore has
//! another.
//!
//! The drop-in mode discards ACLs when they are written, so that leaving the mode publishes nothing.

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
