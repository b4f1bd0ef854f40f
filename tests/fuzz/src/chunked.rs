//! `aws-chunked` bodies. Five bytes of choices precede the body, which also serves as the data of a signed one.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_metadata::s3::{Checksum, ChecksumAlgorithm};
use hay_s3::chunked::ChunkedDecoder;
use hay_s3::signature::Claim;

use crate::NOW_MS;
use crate::signature::{SECRET, request, sha256, sign, signature_of};

const TRAILER: &str = "x-amz-checksum-crc32:AAAAAA==";

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x03\x07\x02\0\x002;chunk-signature=00\r\nab\r\n1\r\nc\r\n0\r\n\r\n".to_vec(),
        format!("\x03\x07\x01\0\x603\r\nabc\r\n0\r\n{TRAILER}\r\n\r\n").into_bytes(),
    ]
}

pub fn check(input: &[u8]) -> bool {
    let Some((&[length, step, mask, high, low], body)) = input.split_first_chunk::<5>() else { return false };
    let (step, trailer) = (usize::from(step) + 1, (mask & 1 == 1).then_some(ChecksumAlgorithm::Crc32));
    let unsigned = |step| decode(ChunkedDecoder::new(length.into(), None, trailer), body, step);
    let whole = unsigned(usize::MAX);
    assert_eq!(whole, unsigned(step));
    if let Ok((data, checksum)) = &whole {
        assert_eq!((data.len(), checksum.is_some()), (usize::from(length), trailer.is_some()));
    }

    let mut head = request(b"PUT /b/k").unwrap();
    let first = sign(&mut head, "STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    let claim = Claim::from_request(&mut head, None, NOW_MS).unwrap().unwrap();
    let signer = claim.verify(&claim.signing_key(SECRET)).unwrap();
    let signed =
        |bytes: &[u8]| decode(ChunkedDecoder::new(body.len() as u64, signer.clone(), trailer), bytes, step);
    let mut encoded = encode(body, first, trailer.is_some());
    let expected = signed(&encoded).unwrap();
    assert_eq!(expected.0, body);
    let at = usize::from(u16::from_be_bytes([high, low])) % encoded.len();
    encoded[at] ^= mask;
    // Some changes mean nothing, such as the case of a hexadecimal digit.
    for found in [signed(&encoded), signed(&encoded[..at]), signed(body)].into_iter().flatten() {
        assert_eq!(found, expected);
    }
    whole.is_ok()
}

fn encode(data: &[u8], mut signature: String, has_trailer: bool) -> Vec<u8> {
    let mut body = Vec::new();
    for chunk in data.chunks(data.len() / 3 + 1).chain([&data[..0]]) {
        signature = signature_of("-PAYLOAD", &[signature, sha256(b""), sha256(chunk)].join("\n"));
        body.extend(format!("{:x};chunk-signature={signature}\r\n", chunk.len()).bytes());
        body.extend_from_slice(chunk);
        if chunk.is_empty() && has_trailer {
            let hash = sha256(format!("{TRAILER}\n").as_bytes());
            let last = signature_of("-TRAILER", &format!("{signature}\n{hash}"));
            body.extend(format!("{TRAILER}\r\nx-amz-trailer-signature:{last}\r\n").bytes());
        }
        body.extend_from_slice(b"\r\n");
    }
    body
}

fn decode(
    mut decoder: ChunkedDecoder,
    body: &[u8],
    step: usize,
) -> Result<(Vec<u8>, Option<Checksum>), Failure> {
    let mut data = Vec::new();
    for mut piece in body.chunks(step).map(Bytes::copy_from_slice) {
        while let Some(part) = decoder.decode(&mut piece)? {
            data.extend_from_slice(&part);
        }
    }
    Ok((data, decoder.finish()?))
}
