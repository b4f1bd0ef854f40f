//! MD5 and the five `x-amz-checksum-*` algorithms: their names, text forms and hashers, and the checksums of
//! multipart objects.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use crc_fast::CrcAlgorithm;
use hay_common::error::Failure;
use hay_common::hashing::Md5;
use hay_metadata::s3::ChecksumAlgorithm::{Crc32, Crc32c, Crc64Nvme, Sha1, Sha256};
use hay_metadata::s3::{Checksum, ChecksumAlgorithm, ETag, S3Code};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::headers::text_of;

/// Every supported algorithm.
pub const ALGORITHMS: [ChecksumAlgorithm; 5] = [Crc32, Crc32c, Crc64Nvme, Sha1, Sha256];

const HEADER_PREFIX: &str = "x-amz-checksum-";

/// Returns the algorithm's name, such as `CRC32`.
pub fn name(algorithm: ChecksumAlgorithm) -> &'static str {
    element(algorithm).trim_start_matches("Checksum")
}

/// Returns the XML element that holds a checksum, such as `ChecksumCRC32`.
pub fn element(algorithm: ChecksumAlgorithm) -> &'static str {
    match algorithm {
        Crc32 => "ChecksumCRC32",
        Crc32c => "ChecksumCRC32C",
        Crc64Nvme => "ChecksumCRC64NVME",
        Sha1 => "ChecksumSHA1",
        Sha256 => "ChecksumSHA256",
    }
}

/// Returns the header or trailer that holds a checksum.
pub fn header(algorithm: ChecksumAlgorithm) -> HeaderName {
    match algorithm {
        Crc32 => const { HeaderName::from_static("x-amz-checksum-crc32") },
        Crc32c => const { HeaderName::from_static("x-amz-checksum-crc32c") },
        Crc64Nvme => const { HeaderName::from_static("x-amz-checksum-crc64nvme") },
        Sha1 => const { HeaderName::from_static("x-amz-checksum-sha1") },
        Sha256 => const { HeaderName::from_static("x-amz-checksum-sha256") },
    }
}

fn digest_bytes(algorithm: ChecksumAlgorithm) -> usize {
    match algorithm {
        Crc32 | Crc32c => 4,
        Crc64Nvme => 8,
        Sha1 => 20,
        Sha256 => 32,
    }
}

/// Parses an algorithm's name, in any case.
///
/// # Errors
/// Returns `NotImplemented` for another algorithm that S3 defines, and otherwise `InvalidRequest`.
pub fn parse_algorithm(text: &str) -> Result<ChecksumAlgorithm, Failure> {
    ALGORITHMS.into_iter().find(|known| name(*known).eq_ignore_ascii_case(text)).ok_or_else(|| {
        let is_defined = ["MD5", "SHA512", "XXHASH3", "XXHASH64", "XXHASH128"]
            .iter()
            .any(|other| other.eq_ignore_ascii_case(text));
        let code = if is_defined { S3Code::NotImplemented } else { S3Code::InvalidRequest };
        code.failure(format!(
            "checksum algorithm {text:?} is not supported; use CRC32, CRC32C, CRC64NVME, SHA1 or SHA256"
        ))
    })
}

/// Returns the text form: base64, followed by `-N` for a composite checksum.
pub fn encode(checksum: &Checksum) -> String {
    let text = BASE64.encode(&checksum.digest);
    if checksum.parts == 0 { text } else { format!("{text}-{}", checksum.parts) }
}

/// Parses the text form.
///
/// # Errors
/// Returns `BadDigest`, because no data can match a malformed value.
pub fn decode(algorithm: ChecksumAlgorithm, text: &str) -> Result<Checksum, Failure> {
    let (digits, parts) = text.split_once('-').map_or((text, Some(0)), |(d, parts)| (d, parts.parse().ok()));
    match (BASE64.decode(digits), parts) {
        (Ok(digest), Some(parts)) if digest.len() == digest_bytes(algorithm) => {
            Ok(Checksum { algorithm, digest, parts })
        }
        _ => S3Code::BadDigest.fail(format!(
            "the {} checksum is not the base64 form of {} bytes",
            name(algorithm),
            digest_bytes(algorithm)
        )),
    }
}

/// Returns the checksum in a request's headers or trailers.
///
/// # Errors
/// Returns `InvalidRequest` if there are several. See also [`decode`] and [`parse_algorithm`].
pub fn from_headers(headers: &HeaderMap) -> Result<Option<Checksum>, Failure> {
    let mut found = None;
    for (header, value) in headers {
        let Some(suffix) = header.as_str().strip_prefix(HEADER_PREFIX) else { continue };
        if matches!(suffix, "algorithm" | "mode" | "type") {
            continue;
        }
        if found.replace(decode(parse_algorithm(suffix)?, text_of(value))?).is_some() {
            return S3Code::InvalidRequest.fail("the request has several checksums; send only one");
        }
    }
    Ok(found)
}

/// Returns the algorithm in `x-amz-checksum-algorithm`.
///
/// # Errors
/// See [`parse_algorithm`].
pub fn algorithm_from_headers(headers: &HeaderMap) -> Result<Option<ChecksumAlgorithm>, Failure> {
    headers.get("x-amz-checksum-algorithm").map(|value| parse_algorithm(text_of(value))).transpose()
}

/// Returns the value of `x-amz-checksum-type` for this checksum.
pub fn type_name(checksum: &Checksum) -> &'static str {
    if checksum.parts == 0 { "FULL_OBJECT" } else { "COMPOSITE" }
}

/// Adds a checksum and its type to a response.
pub fn write_headers(headers: &mut HeaderMap, checksum: &Checksum) {
    if let Ok(value) = HeaderValue::try_from(encode(checksum)) {
        headers.insert(header(checksum.algorithm), value);
        headers.insert("x-amz-checksum-type", HeaderValue::from_static(type_name(checksum)));
    }
}

/// What a request declares about its body.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// `Content-MD5`.
    pub md5: Option<[u8; 16]>,
    /// The algorithm of the checksum to compute.
    pub algorithm: Option<ChecksumAlgorithm>,
    /// The value that this checksum must have.
    pub checksum: Option<Checksum>,
    /// Whether that value arrives in a trailer.
    pub has_trailer: bool,
}

impl Declared {
    /// Reads `Content-MD5` and the checksum headers.
    ///
    /// # Errors
    /// Returns `InvalidDigest` for a malformed `Content-MD5`, and `InvalidRequest` for headers that contradict
    /// each other. See also [`from_headers`].
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, Failure> {
        let md5 = headers.get("content-md5").map(|value| {
            let digest = BASE64.decode(text_of(value)).ok().and_then(|digest| digest.try_into().ok());
            digest.ok_or_else(|| {
                S3Code::InvalidDigest.failure("Content-MD5 is not the base64 form of 16 bytes")
            })
        });
        let checksum = from_headers(headers)?;
        let trailer = headers.get("x-amz-trailer").map(|value| {
            let name = text_of(value).to_ascii_lowercase();
            parse_algorithm(name.strip_prefix(HEADER_PREFIX).unwrap_or_default())
        });
        let trailer = trailer.transpose()?;
        if checksum.is_some() && trailer.is_some() {
            return S3Code::InvalidRequest
                .fail("the request has a checksum header and a trailer; send only one");
        }
        let sent = checksum.as_ref().map(|checksum| checksum.algorithm).or(trailer);
        let named = headers.get("x-amz-sdk-checksum-algorithm").map(|value| parse_algorithm(text_of(value)));
        let algorithm = sent.or(named.transpose()?);
        Ok(Self { md5: md5.transpose()?, algorithm, checksum, has_trailer: trailer.is_some() })
    }
}

/// A digest being computed.
#[derive(Clone)]
pub struct Hasher(State);

#[derive(Clone)]
enum State {
    Md5(Md5),
    /// With the length of the digest in bytes.
    Crc(Box<crc_fast::Digest>, usize),
    Sha1(Box<ring::digest::Context>),
    Sha256(hay_common::hashing::Sha256),
}

impl Hasher {
    pub fn new(algorithm: ChecksumAlgorithm) -> Self {
        Self(match crc_of(algorithm) {
            Some(crc) => State::Crc(Box::new(crc_fast::Digest::new(crc)), digest_bytes(algorithm)),
            None if algorithm == Sha1 => {
                State::Sha1(Box::new(ring::digest::Context::new(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY)))
            }
            None => State::Sha256(hay_common::hashing::Sha256::new()),
        })
    }

    pub fn md5() -> Self {
        Self(State::Md5(Md5::new()))
    }

    /// Whether this is a CRC, which costs about as much as copying the data.
    pub fn is_crc(&self) -> bool {
        matches!(self.0, State::Crc(..))
    }

    pub fn update(&mut self, data: &[u8]) {
        match &mut self.0 {
            State::Md5(hasher) => hasher.update(data),
            State::Crc(hasher, _) => hasher.update(data),
            State::Sha1(hasher) => hasher.update(data),
            State::Sha256(hasher) => hasher.update(data),
        }
    }

    pub fn finish(self) -> Vec<u8> {
        match self.0 {
            State::Md5(hasher) => hasher.finalize().to_vec(),
            State::Crc(hasher, bytes) => crc_digest(crc_fast::Digest::finalize(&hasher), bytes),
            State::Sha1(hasher) => hasher.finish().as_ref().to_vec(),
            State::Sha256(hasher) => hasher.finalize().to_vec(),
        }
    }
}

fn crc_of(algorithm: ChecksumAlgorithm) -> Option<CrcAlgorithm> {
    match algorithm {
        Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
        Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
        Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
        Sha1 | Sha256 => None,
    }
}

fn crc_digest(crc: u64, bytes: usize) -> Vec<u8> {
    crc.to_be_bytes().into_iter().skip(size_of::<u64>() - bytes).collect()
}

/// Returns the MD5 of `data`.
pub fn md5(data: &[u8]) -> [u8; 16] {
    Md5::digest(data)
}

/// Returns the ETag of an object with these parts.
pub fn multipart_etag<'a>(parts: impl IntoIterator<Item = &'a ETag>) -> ETag {
    let (mut hasher, mut count) = (Md5::new(), 0u16);
    for part in parts {
        hasher.update(&part.digest);
        count = count.saturating_add(1);
    }
    ETag { digest: hasher.finalize(), parts: count }
}

/// Returns the checksum of the parts' digests.
pub fn composite<'a>(algorithm: ChecksumAlgorithm, digests: impl IntoIterator<Item = &'a [u8]>) -> Checksum {
    let (mut hasher, mut parts) = (Hasher::new(algorithm), 0u16);
    for digest in digests {
        hasher.update(digest);
        parts = parts.saturating_add(1);
    }
    Checksum { algorithm, digest: hasher.finish(), parts }
}

/// Returns the CRC of a whole object from the digest and size of each part, or `None` if the algorithm is not
/// a CRC.
pub fn combine<'a>(
    algorithm: ChecksumAlgorithm,
    parts: impl IntoIterator<Item = (&'a [u8], u64)>,
) -> Option<Checksum> {
    let crc = crc_of(algorithm)?;
    // All three CRCs are 0 for empty data.
    let whole = parts.into_iter().filter(|(_, size)| *size > 0).fold(0, |whole, (digest, size)| {
        let part = digest.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
        crc_fast::checksum_combine(crc, whole, part, size)
    });
    Some(Checksum { algorithm, digest: crc_digest(whole, digest_bytes(algorithm)), parts: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(algorithm: ChecksumAlgorithm, data: &[u8]) -> Vec<u8> {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(data);
        hasher.finish()
    }

    #[test]
    fn algorithms_give_their_published_check_values() {
        let expected = [
            "cbf43926",
            "e3069283",
            "ae8b14860a799888",
            "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
            "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
        ];
        for (algorithm, expected) in ALGORITHMS.into_iter().zip(expected) {
            assert_eq!(hex::encode(digest(algorithm, b"123456789")), expected);
            assert_eq!(parse_algorithm(&header(algorithm).as_str()[HEADER_PREFIX.len()..]), Ok(algorithm));
        }
    }

    #[test]
    fn combined_crc_equals_the_crc_of_the_whole() {
        for algorithm in [Crc32, Crc32c, Crc64Nvme] {
            let parts =
                ["1234", "", "56789"].map(|part| (digest(algorithm, part.as_bytes()), part.len() as u64));
            let whole = combine(algorithm, parts.iter().map(|(digest, size)| (digest.as_slice(), *size)));
            assert_eq!(whole.unwrap().digest, digest(algorithm, b"123456789"));
        }
        assert_eq!(combine(Sha1, []), None);
    }

    #[test]
    fn text_form_round_trips_and_has_the_length_of_the_digest() {
        let checksum = composite(Crc32, [b"abcd".as_slice(), b"efgh"]);
        assert_eq!((checksum.parts, &checksum.digest), (2, &digest(Crc32, b"abcdefgh")));
        assert_eq!(decode(Crc32, &encode(&checksum)), Ok(checksum));
        for malformed in ["", "AAAA", "AAAAAA==-", "AAAAAA==-x", "!!!!!!=="] {
            assert!(decode(Crc32, malformed).is_err(), "{malformed}");
        }
    }
}
