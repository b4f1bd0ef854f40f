//! Single S3 requests. The tests of the S3 API itself are in `tests/system`.

use std::io::Write;
use std::process::{Command, Output};

use serde_json::Value;

use super::sha256_hex;

/// Sends an S3 request that curl signs with `key`, and returns the response with its headers.
pub fn s3_send(key: &Value, method: &str, url: &str, body: &[u8]) -> String {
    s3_send_with(key, method, url, &[], body)
}

/// Like [`s3_send`], with additional header lines.
pub fn s3_send_with(key: &Value, method: &str, url: &str, headers: &[&str], body: &[u8]) -> String {
    let output = s3_try_send(key, method, url, headers, body);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Like [`s3_send_with`], but the request may fail.
pub fn s3_try_send(key: &Value, method: &str, url: &str, headers: &[&str], body: &[u8]) -> Output {
    let user = format!("{}:{}", key["access_key_id"].as_str().unwrap(), key["token"].as_str().unwrap());
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(body).unwrap();
    Command::new("curl")
        .args(["-sSi", "--fail-with-body", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"])
        .args(["-u", &user, "-X", method, "-H", "content-type: application/octet-stream"])
        .args(["-H", &format!("x-amz-content-sha256: {}", sha256_hex(body))])
        .args(headers.iter().flat_map(|header| ["-H", header]))
        .args(["--data-binary", &format!("@{}", file.path().display()), url])
        .output()
        .unwrap()
}
