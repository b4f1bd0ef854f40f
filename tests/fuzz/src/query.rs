//! The choice of an S3 operation. The input is a request, as for [`signature`](crate::signature).

use hay_s3::address::Address;
use hay_s3::operation::{Operation, parse_query};
use http::request::Parts;

use crate::signature::request;

pub fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        "GET /b/font.woff2?1a2b&versionId=1&response-content-type=a%2Fb",
        "GET /b?list-type=2&prefix=a+b&delimiter=%2F",
        "PUT /b/k?partNumber=1&uploadId=u\nx-amz-copy-source:/b/other",
        "DELETE /b/k?tagging\nif-match:*",
    ];
    requests.map(Vec::from).into()
}

pub fn check(input: &[u8]) -> bool {
    let Some(head) = request(input) else { return false };
    let query = head.uri.query().unwrap_or_default();
    let Some(chosen) = operation(&head, query) else { return false };
    // A write must not ignore a parameter that could have asked for something else.
    let with_unknown = operation(&head, &format!("{query}&unknown-parameter=1"));
    assert!(with_unknown.is_none() || (head.method.is_safe() && with_unknown == Some(chosen)));
    true
}

fn operation(head: &Parts, query: &str) -> Option<Operation> {
    let address = Address::parse("h", head.uri.path(), &[]).ok()?;
    let params = parse_query(&head.method, &address, query).ok()?;
    Operation::of(&head.method, &address, &params, &head.headers).ok()
}
