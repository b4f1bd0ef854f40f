//! Checks what a client states about an upload's parts, and derives the object's digests. No I/O.

use hay_cluster_client::filer::s3::{
    Checksum, ChecksumAlgorithm, Digests, ETag, OpenUpload, PART_BYTES_MIN, PART_NUMBER_MAX, PartInfo,
    S3Code, UploadChecksum,
};
use hay_common::error::Failure;
use hay_s3::xml::{Element, XmlWriter, malformed};
use hay_s3::{checksum, headers};
use http::HeaderMap;

/// A part in a CompleteMultipartUpload document.
struct ListedPart {
    number: u16,
    /// `None` if it is malformed, and so matches no part.
    etag: Option<ETag>,
    /// In text form.
    checksums: Vec<(ChecksumAlgorithm, String)>,
}

/// What a CompleteMultipartUpload request states about the object.
pub(super) struct ClaimedParts {
    parts: Vec<ListedPart>,
    checksum: Option<Checksum>,
    is_full_object: Option<bool>,
    size: Option<u64>,
}

impl ClaimedParts {
    pub(super) fn parse(headers: &HeaderMap, document: &[u8]) -> Result<Self, Failure> {
        let root = Element::parse(document, "CompleteMultipartUpload")?;
        let parts: Vec<_> = root.only(&["Part"])?.all("Part").map(parse_part).collect::<Result<_, _>>()?;
        if parts.is_empty() {
            return Err(malformed("it lists no parts"));
        }
        if !parts.is_sorted_by(|a, b| a.number < b.number) {
            return S3Code::InvalidPartOrder.fail("list each part once, in ascending order of part numbers");
        }
        let invalid_size = |_| S3Code::InvalidRequest.failure("x-amz-mp-object-size must be a whole number");
        let size = headers::text(headers, "x-amz-mp-object-size")?.map(str::parse).transpose();
        Ok(Self {
            parts,
            checksum: checksum::from_headers(headers)?,
            is_full_object: is_full_object(headers)?,
            size: size.map_err(invalid_size)?,
        })
    }

    pub(super) fn numbers(&self) -> Vec<u16> {
        self.parts.iter().map(|part| part.number).collect()
    }

    /// Whether the request states the object's checksum.
    pub(super) fn has_checksum(&self) -> bool {
        self.checksum.is_some()
    }

    /// Whether the listed parts make an object with this ETag.
    pub(super) fn makes(&self, etag: &ETag) -> bool {
        usize::from(etag.parts) == self.parts.len()
            && checksum::multipart_etag(self.parts.iter().filter_map(|part| part.etag.as_ref())) == *etag
    }

    /// Compares the list with the stored parts that have its numbers. Returns the object's digests.
    pub(super) fn verify(&self, upload: &OpenUpload) -> Result<Digests, Failure> {
        let stored: Vec<&PartInfo> = upload.parts.iter().map(|part| &part.info).collect();
        for (listed, PartInfo { number, digests, .. }) in self.parts.iter().zip(&stored) {
            let is_stored = |(algorithm, text): &(ChecksumAlgorithm, String)| {
                digests
                    .checksum
                    .as_ref()
                    .is_some_and(|c| c.algorithm == *algorithm && checksum::encode(c) == *text)
            };
            // Such a request needs no customer's key, so a comparison would confirm guesses of the plaintext.
            let is_secret = digests.nonce.is_some() && upload.checksum.is_none();
            if listed.etag != Some(digests.etag) || !(is_secret || listed.checksums.iter().all(is_stored)) {
                return S3Code::InvalidPart.fail(format_args!(
                    "the ETag or checksum of part {number} differs from the stored part's"
                ));
            }
            if let Some(UploadChecksum { algorithm, is_full_object: false }) = upload.checksum
                && listed.checksums.is_empty()
            {
                return S3Code::InvalidRequest.fail(format_args!(
                    "the upload was created with a {} checksum, which is missing for part {number}; list each \
                     part's checksum",
                    checksum::name(algorithm)
                ));
            }
        }
        if let Some(PartInfo { number, .. }) =
            stored.iter().rev().skip(1).find(|part| part.size < PART_BYTES_MIN)
        {
            return S3Code::EntityTooSmall.fail(format_args!(
                "part {number} is too small; each part but the last needs {PART_BYTES_MIN} bytes"
            ));
        }
        let size: u64 = stored.iter().map(|part| part.size).sum();
        if self.size.is_some_and(|stated| stated != size) {
            return S3Code::InvalidRequest
                .fail(format_args!("the parts have {size} bytes, which differs from x-amz-mp-object-size"));
        }
        let etag = checksum::multipart_etag(stored.iter().map(|part| &part.digests.etag));
        Ok(Digests { etag, checksum: self.verify_checksum(upload.checksum, &stored)?, nonce: None })
    }

    /// Computes the object's checksum, and compares it with the request's.
    fn verify_checksum(
        &self,
        of_upload: Option<UploadChecksum>,
        parts: &[&PartInfo],
    ) -> Result<Option<Checksum>, Failure> {
        // An upload that was started without an algorithm can still be checked, if its parts have checksums.
        let of_request = self.checksum.as_ref().map(|stated| UploadChecksum {
            algorithm: stated.algorithm,
            is_full_object: self.is_full_object.unwrap_or(stated.parts == 0 && is_crc(stated.algorithm)),
        });
        let Some(UploadChecksum { algorithm, is_full_object }) = of_upload.or(of_request) else {
            return Ok(None);
        };
        if self.is_full_object.is_some_and(|stated| stated != is_full_object) {
            return S3Code::BadDigest.fail("x-amz-checksum-type differs from the upload's checksum type");
        }
        let digests = parts.iter().map(|part| {
            let checksum =
                part.digests.checksum.as_ref().filter(|checksum| checksum.algorithm == algorithm)?;
            Some((checksum.digest.as_slice(), part.size))
        });
        let computed = digests.collect::<Option<Vec<_>>>().and_then(|digests| match is_full_object {
            true => checksum::combine(algorithm, digests),
            false => Some(checksum::composite(algorithm, digests.into_iter().map(|(digest, _)| digest))),
        });
        let Some(computed) = computed else {
            return S3Code::InvalidRequest.fail(format_args!(
                "this {} checksum cannot be derived from the parts; name its algorithm when you create the upload",
                checksum::name(algorithm)
            ));
        };
        // A client may leave out the number of parts.
        let is_equal = |stated: &Checksum| {
            (stated.algorithm, &stated.digest) == (algorithm, &computed.digest)
                && [0, computed.parts].contains(&stated.parts)
        };
        if !self.checksum.as_ref().is_none_or(is_equal) {
            return S3Code::BadDigest
                .fail("the checksum in the request differs from that of the listed parts");
        }
        Ok(Some(computed))
    }
}

fn parse_part(element: &Element) -> Result<ListedPart, Failure> {
    let number: i64 = element.value_of("PartNumber")?.ok_or_else(|| malformed("a part has no PartNumber"))?;
    let Ok(number @ 1..=PART_NUMBER_MAX) = u16::try_from(number) else {
        return S3Code::InvalidArgument.fail(format_args!("PartNumber must be 1 to {PART_NUMBER_MAX}"));
    };
    let mut checksums = Vec::new();
    // Some clients send an empty element for each algorithm that they did not use.
    for child in element.children.iter().filter(|child| !child.text.trim().is_empty()) {
        if let Some(name) = child.name.strip_prefix("Checksum") {
            checksums.push((checksum::parse_algorithm(name)?, child.text.trim().to_owned()));
        }
    }
    Ok(ListedPart { number, etag: ETag::parse(&element.required("ETag")?.text), checksums })
}

fn is_crc(algorithm: ChecksumAlgorithm) -> bool {
    !matches!(algorithm, ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256)
}

/// Parses `x-amz-checksum-type`.
fn is_full_object(headers: &HeaderMap) -> Result<Option<bool>, Failure> {
    match headers::text(headers, "x-amz-checksum-type")? {
        None => Ok(None),
        Some(text) if text.eq_ignore_ascii_case("FULL_OBJECT") => Ok(Some(true)),
        Some(text) if text.eq_ignore_ascii_case("COMPOSITE") => Ok(Some(false)),
        Some(_) => S3Code::InvalidRequest.fail("x-amz-checksum-type must be COMPOSITE or FULL_OBJECT"),
    }
}

/// Returns the checksum that a CreateMultipartUpload request asks for.
pub(super) fn upload_checksum(headers: &HeaderMap) -> Result<Option<UploadChecksum>, Failure> {
    match (checksum::algorithm_from_headers(headers)?, is_full_object(headers)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => S3Code::InvalidRequest.fail("x-amz-checksum-type needs x-amz-checksum-algorithm"),
        (Some(ChecksumAlgorithm::Crc64Nvme), Some(false)) => {
            S3Code::InvalidRequest.fail("a CRC64NVME checksum must have the type FULL_OBJECT")
        }
        (Some(algorithm), Some(true)) if !is_crc(algorithm) => {
            S3Code::InvalidRequest.fail("a SHA checksum must have the type COMPOSITE")
        }
        (Some(algorithm), stated) => {
            let is_full_object = stated.unwrap_or(algorithm == ChecksumAlgorithm::Crc64Nvme);
            Ok(Some(UploadChecksum { algorithm, is_full_object }))
        }
    }
}

/// Writes the ETag and the checksum of a part or an object.
pub(super) fn write_digests(xml: &mut XmlWriter, digests: &Digests) {
    xml.field("ETag", format_args!("\"{}\"", digests.etag));
    if let Some(checksum) = &digests.checksum {
        xml.field(checksum::element(checksum.algorithm), checksum::encode(checksum));
    }
}
