//! Server-side encryption. SSE-S3 is the tenant's own encryption of chunks. SSE-C is applied to the stream
//! before it is split into chunks, so the rest of the system handles only its ciphertext.
//!
//! A tenant's files share one copy of each content, so a client's key cannot be a property of the copy. SSE-C uses
//! AES-256 in counter mode and a random nonce for each object or part. Lengths and offsets stay as they are. Chunk
//! checksums detect corruption, but not tampering by someone who can write both the metadata and the volumes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::StreamExt;
use hay_cluster_client::filer::s3::{Digests, FoundObject, ObjectEncryption, S3Code, S3Write, WriteTarget};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::headers::{CustomerKey, ObjectCipher, RequestedEncryption};
use http_body::{Body, Frame};

use crate::app::App;
use crate::limits::DOWNLOAD_PIECE_BYTES;
use crate::memory::downloads::attach_guard;
use crate::operations::read::FileData;
use crate::s3::payload::Payload;
use crate::s3::plain_http;
use crate::s3::request::S3Request;
use crate::transfer::download::producer::StreamError;

/// Checks that this gateway can provide SSE-S3.
fn require_master_key(app: &App) -> Result<(), Failure> {
    match app.secrets.has_master_key() {
        true => Ok(()),
        false => S3Code::InvalidRequest
            .fail("SSE-S3 needs a master key; start the gateway with --master-key-file or --vault-address"),
    }
}

/// Gives the bucket's tenant a secret for SSE-S3, unless it has one.
pub(crate) async fn ensure_secret(request: &S3Request, target: WriteTarget) -> Result<(), Failure> {
    let app = &request.app;
    require_master_key(app)?;
    let secret = app.secrets.generate(app.deps.random.as_ref()).await?;
    request.commit(S3Write::CreateSecret(target, secret)).await.map(drop)
}

/// Returns the encryption that the request sets on a new object or upload.
pub(super) fn requested_encryption(request: &S3Request) -> Result<ObjectEncryption, Failure> {
    match RequestedEncryption::parse(&request.headers)? {
        RequestedEncryption::Default => Ok(ObjectEncryption::None),
        RequestedEncryption::Server => require_master_key(&request.app).map(|()| ObjectEncryption::Server),
        RequestedEncryption::Customer(key) => {
            plain_http::check(&request.app.config, request.connection, "a customer-provided key")?;
            Ok(ObjectEncryption::Customer(key.new_check(random_bytes(&request.app))))
        }
    }
}

/// Checks that the request has the key of an SSE-C object or upload, and no key for any other.
pub(crate) fn check_customer_key(request: &S3Request, encryption: &ObjectEncryption) -> Result<(), Failure> {
    verify_key(request, CustomerKey::parse(&request.headers)?, encryption).map(drop)
}

/// Like [`check_customer_key`], for a key that was already parsed. Returns that key.
pub(super) fn verify_key(
    request: &S3Request,
    key: Option<CustomerKey>,
    encryption: &ObjectEncryption,
) -> Result<Option<CustomerKey>, Failure> {
    match (key, encryption) {
        (Some(key), ObjectEncryption::Customer(check)) => {
            plain_http::check(&request.app.config, request.connection, "a customer-provided key")?;
            match key.matches(check) {
                true => Ok(Some(key)),
                false => {
                    S3Code::InvalidArgument.fail("the object is encrypted with another customer-provided key")
                }
            }
        }
        (None, ObjectEncryption::Customer(_)) => {
            S3Code::InvalidRequest.fail("the object is encrypted with a customer-provided key; send that key")
        }
        (Some(_), _) => S3Code::InvalidRequest
            .fail("the object is not encrypted with a customer-provided key; omit the key"),
        (None, _) => Ok(None),
    }
}

/// Draws a salt or a nonce.
fn random_bytes(app: &App) -> [u8; 16] {
    app.deps.random.u128().to_le_bytes()
}

/// The values with which one body is encrypted under a customer's key.
pub(super) struct CustomerWrite {
    key: CustomerKey,
    salt: [u8; 16],
    nonce: [u8; 16],
}

impl CustomerWrite {
    /// Verifies the request's key and draws a nonce. Returns `None` unless `encryption` is SSE-C.
    /// `part` is 0 for a whole object.
    pub(super) fn new(
        request: &S3Request,
        encryption: &ObjectEncryption,
        part: u16,
    ) -> Result<Option<Self>, Failure> {
        Ok(match (verify_key(request, CustomerKey::parse(&request.headers)?, encryption)?, encryption) {
            (Some(key), ObjectEncryption::Customer(check)) => {
                // A part that is sent twice has one ETag, so it does not matter which attempt commits last.
                let salt = (u128::from_be_bytes(check.salt) ^ u128::from(part)).to_be_bytes();
                Some(Self { key, salt, nonce: random_bytes(&request.app) })
            }
            _ => None,
        })
    }

    pub(super) fn cipher(&self) -> Result<ObjectCipher, Failure> {
        self.key.cipher(&self.nonce)
    }

    /// Converts the digests of the plaintext into those that are stored.
    pub(super) fn mask(&self, digests: Digests) -> Digests {
        Digests { etag: self.key.mask_etag(&self.salt, digests.etag), nonce: Some(self.nonce), ..digests }
    }
}

/// A verified body, encrypted if there is a cipher.
pub(super) struct StoredBody {
    payload: Payload,
    cipher: Option<ObjectCipher>,
    offset: u64,
}

impl StoredBody {
    pub(super) fn new(payload: Payload, cipher: Option<ObjectCipher>) -> Self {
        Self { payload, cipher, offset: 0 }
    }
}

impl Body for StoredBody {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        let Self { payload, cipher, offset } = &mut *self;
        let mut next = ready!(Pin::new(payload).poll_frame(cx));
        if let (Some(cipher), Some(Ok(frame))) = (cipher, &mut next)
            && let Some(data) = frame.data_mut()
        {
            let mut encrypted = data.to_vec();
            cipher.apply(*offset, &mut encrypted)?;
            *offset += encrypted.len() as u64;
            *data = encrypted.into();
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.payload.is_end_stream()
    }
}

/// Decrypts consecutive bytes of an SSE-C object, in which each part has its own nonce.
pub(super) struct Decryptor {
    key: CustomerKey,
    /// The size and nonce of the current part and of those after it, last part first.
    parts: Vec<(u64, Option<[u8; 16]>)>,
    /// Relative to the start of the current part.
    offset: u64,
}

impl Decryptor {
    /// Starts at byte `offset` of the object.
    pub(super) fn new(key: CustomerKey, object: &FoundObject, offset: u64) -> Self {
        let parts = match object.parts.is_empty() {
            true => vec![(object.info.size, object.info.digests.nonce)],
            false => object.parts.iter().rev().map(|part| (part.size, part.digests.nonce)).collect(),
        };
        Self { key, parts, offset }
    }

    /// Wraps the stored data. A stream is decrypted in small pieces as the client consumes it, because each
    /// piece is a copy.
    pub(super) fn wrap(mut self, app: &Arc<App>, data: FileData) -> Result<FileData, Failure> {
        let (length, stream) = match data {
            FileData::Buffered(bytes) => return self.decrypt(app, &bytes).map(FileData::Buffered),
            FileData::Streamed { length, stream } => (length, stream),
        };
        let app = Arc::clone(app);
        let state = (self, app, stream, Bytes::new());
        let pieces =
            futures::stream::try_unfold(state, |(mut decryptor, app, mut stream, mut rest)| async move {
                if rest.is_empty() {
                    let Some(part) = stream.next().await else { return Ok(None) };
                    rest = part?;
                }
                let piece = rest.split_to(rest.len().min(DOWNLOAD_PIECE_BYTES));
                let piece = decryptor.decrypt(&app, &piece).map_err(StreamError)?;
                // Even an empty slice would keep the part's memory reserved.
                let rest = if rest.is_empty() { Bytes::new() } else { rest };
                Ok(Some((piece, (decryptor, app, stream, rest))))
            });
        Ok(FileData::Streamed { length, stream: Box::pin(pieces) })
    }

    fn decrypt(&mut self, app: &App, stored: &[u8]) -> Result<Bytes, Failure> {
        let corrupt = || Failure::new(ErrorCode::Corrupt, "the object's nonces do not cover its size");
        let mut plaintext = stored.to_vec();
        let mut rest = plaintext.as_mut_slice();
        while !rest.is_empty() {
            let &(size, nonce) = self.parts.last().ok_or_else(corrupt)?;
            if self.offset >= size {
                self.offset -= size;
                self.parts.pop();
                continue;
            }
            let bytes = (size - self.offset).min(rest.len() as u64);
            let (in_part, after) = rest.split_at_mut(bytes as usize);
            self.key.cipher(&nonce.ok_or_else(corrupt)?)?.apply(self.offset, in_part)?;
            (self.offset, rest) = (self.offset + bytes, after);
        }
        Ok(attach_guard(plaintext.into(), app.reads.downloads.count_piece(stored.len())))
    }
}
