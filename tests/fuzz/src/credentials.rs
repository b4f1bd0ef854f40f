//! AWS credentials files, and the file of `--otlp-headers-file`.

use hay_common::text_file;
use http::HeaderValue;

use crate::aws_profile::parse_profile;
use crate::otlp_headers::parse_headers;

pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        "[other]\naws_access_key_id=x\n[ default ]\r\nAWS_ACCESS_KEY_ID = a ; new\naws_secret_access_key=s/+=\n\
         aws_session_token = t==",
        "\u{feff}# collector\nAuthorization = Bearer a=\nx-scope=1\n",
    ];
    files.map(Vec::from).into()
}

pub fn check(input: &[u8]) -> bool {
    let Ok(text) = text_file::decode(input) else { return false };
    check_profile(&text) | check_headers(&text)
}

fn check_profile(text: &str) -> bool {
    let Some(keys) = parse_profile(text, "default") else { return false };
    for value in keys.token.iter().chain([&keys.key_id]) {
        HeaderValue::from_str(value).unwrap();
    }
    let longer = format!("{text}\n[other]\naws_access_key_id=other\naws_session_token=other");
    let same = parse_profile(&longer, "default").unwrap();
    assert!(same.key_id == keys.key_id && same.token == keys.token, "another profile has changed the keys");
    true
}

fn check_headers(text: &str) -> bool {
    let Ok(headers) = parse_headers(text) else { return false };
    assert!(headers.values().all(HeaderValue::is_sensitive));
    let settings = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert_eq!(headers.len(), settings.count());
    true
}
