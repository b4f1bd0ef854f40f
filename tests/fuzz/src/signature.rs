//! S3 signatures. The input is a request: `METHOD URI`, then a line `NAME:VALUE` for each header.

use hay_s3::params::Params;
use hay_s3::signature::{BodySigning, Claim};
use http::request::Parts;
use http::{HeaderValue, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use ring::{digest, hmac};

use crate::NOW_MS;

pub(crate) const SECRET: &[u8] = b"secret";
pub(crate) const TIME: &str = "20130524T000000Z";
pub(crate) const SCOPE: &str = "20130524/us-east-1/s3/aws4_request";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const URL_SIGNATURE: [&str; 5] =
    ["X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Signature", "AWSAccessKeyId", "Signature"];

pub fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        format!(
            "PUT /b/a%20$?acl&x=a+b\nhost:h\nx-amz-date:{TIME}\nx-amz-content-sha256:UNSIGNED-PAYLOAD\n\
             authorization:AWS4-HMAC-SHA256 Credential=K/{SCOPE},SignedHeaders=host;x-amz-date,Signature=00"
        ),
        format!(
            "GET https://h/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=K/{SCOPE}&X-Amz-Date={TIME}\
             &X-Amz-Expires=60&X-Amz-SignedHeaders=host&X-Amz-Signature=00&X-Amz-Security-Token=t"
        ),
        "GET /b?uploadId=1\ndate:Fri, 24 May 2013 00:00:00 GMT\nx-amz-a: b  c\nauthorization:AWS K:AA=="
            .into(),
        "GET /b/k?AWSAccessKeyId=K&Signature=AAAA&Expires=1369353660&x-amz-acl=private".into(),
    ];
    requests.map(String::into_bytes).into()
}

pub fn check(input: &[u8]) -> bool {
    let Some(head) = request(input) else { return false };
    let _ = BodySigning::from_headers(&head.headers);
    assert!(!is_authentic(head.clone()), "a signature was made without the secret");
    if let Ok(params) = Params::parse(head.uri.query().unwrap_or_default())
        && !URL_SIGNATURE.iter().any(|name| params.has(name))
        && head.uri.authority().is_none()
        && !has_header_parameter(&head)
    {
        check_signed(head.clone());
    }
    matches!(Claim::from_request(&mut head.clone(), Some("b"), NOW_MS), Ok(Some(_)))
}

/// A write's `x-amz-*` parameters become headers, so it is refused if one is invalid or contradicts a header.
fn has_header_parameter(head: &Parts) -> bool {
    let mut pairs = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
    !head.method.is_safe() && pairs.any(|(name, _)| name.to_ascii_lowercase().starts_with("x-amz-"))
}

/// A signed request is accepted until a header or the URI changes.
fn check_signed(mut head: Parts) {
    sign(&mut head, "UNSIGNED-PAYLOAD");
    assert!(is_authentic(head.clone()));
    for name in head.headers.keys().take(4) {
        let mut changed = head.clone();
        changed.headers.append(name, HeaderValue::from_static("x"));
        assert!(!is_authentic(changed), "{name}");
    }
    if let Ok(uri) = format!("{}x", head.uri).parse() {
        head.uri = uri;
        assert!(!is_authentic(head));
    }
}

fn is_authentic(mut head: Parts) -> bool {
    let claim = Claim::from_request(&mut head, None, NOW_MS).ok().flatten();
    claim.is_some_and(|claim| claim.verify(&claim.signing_key(SECRET)).is_ok())
}

pub(crate) fn request(input: &[u8]) -> Option<Parts> {
    let mut lines = input.split(|byte| *byte == b'\n');
    let (method, uri) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut builder = Request::builder().method(method).uri(uri);
    for line in lines {
        let colon = line.iter().position(|byte| *byte == b':')?;
        builder = builder.header(&line[..colon], &line[colon + 1..]);
    }
    Some(builder.body(()).ok()?.into_parts().0)
}

/// Signs all headers with version 4, as a client would. Returns the signature.
pub(crate) fn sign(head: &mut Parts, payload: &'static str) -> String {
    head.headers.remove("authorization");
    for (name, value) in [("host", "h"), ("x-amz-date", TIME), ("x-amz-content-sha256", payload)] {
        head.headers.insert(name, HeaderValue::from_static(value));
    }
    let path: Vec<u8> = percent_decode_str(head.uri.path()).collect();
    let mut pairs: Vec<_> = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes())
        .map(|(name, value)| [escape(name.as_bytes()), escape(value.as_bytes())])
        .collect();
    pairs.sort();
    let query = pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&");
    let mut text = format!("{}\n{}\n{query}\n", head.method, escape(&path).replace("%2F", "/")).into_bytes();
    let mut names: Vec<&str> = head.headers.keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    for name in &names {
        let values: Vec<_> = head.headers.get_all(*name).iter().map(single_spaced).collect();
        text.extend(format!("{name}:").bytes().chain(values.join(&b',')));
        text.push(b'\n');
    }
    let names = names.join(";");
    text.extend(format!("\n{names}\n{payload}").bytes());
    let signature = signature_of("", &sha256(&text));
    let value = format!("AWS4-HMAC-SHA256 Credential=K/{SCOPE},SignedHeaders={names},Signature={signature}");
    head.headers.insert("authorization", value.parse().unwrap());
    signature
}

fn escape(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string()
}

fn single_spaced(value: &HeaderValue) -> Vec<u8> {
    let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(&b' ')
}

/// `suffix` follows the algorithm's name, and `lines` the scope.
pub(crate) fn signature_of(suffix: &str, lines: &str) -> String {
    let text = format!("AWS4-HMAC-SHA256{suffix}\n{TIME}\n{SCOPE}\n{lines}");
    let mut key = [b"AWS4".as_slice(), SECRET].concat();
    for part in SCOPE.split('/').chain([text.as_str()]) {
        key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
    }
    hex::encode(key)
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes))
}
