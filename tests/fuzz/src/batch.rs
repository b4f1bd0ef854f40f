//! The body of a batch write.

use crate::batch_parser::{parse, put_headers};

const RECORDS: &str = r#"{"path":"a","length":4,"content_type":"a/b","metadata":{"k":"v"},"sha256":"00"}
one
{"path":"/d/b","length":0,"if_match":"*","if_none_match":"*","idempotency_key":"k"}
"#;

pub fn seeds() -> Vec<Vec<u8>> {
    vec![RECORDS.into()]
}

pub fn check(input: &[u8]) -> bool {
    let Ok(files) = parse(input) else { return false };
    let mut encoded = Vec::new();
    for (record, data) in &files {
        assert_eq!(record.length, data.len() as u64);
        let _ = put_headers(record);
        serde_json::to_writer(&mut encoded, record).unwrap();
        encoded.push(b'\n');
        encoded.extend_from_slice(data);
    }
    assert_eq!(parse(&encoded).unwrap(), files);
    assert!(parse(&input[..input.len() - 1]).is_err(), "a truncated record is accepted");
    true
}
