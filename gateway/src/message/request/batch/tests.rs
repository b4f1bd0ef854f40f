use serde_json::{Value, json};

use super::*;

const INVALID: Result<usize, ErrorCode> = Err(ErrorCode::InvalidArgument);

fn record(path: &str, data: &str) -> String {
    format!("{}\n{data}", json!({ "path": path, "length": data.len() }))
}

fn count(body: &str) -> Result<usize, ErrorCode> {
    parse(body.as_bytes()).map(|files| files.len()).map_err(|failure| failure.code)
}

#[test]
fn truncated_batch_is_refused_unless_it_ends_with_a_record() {
    let nested = record("inner", "\n");
    let files = [("a", "one\n"), ("empty", ""), ("b", nested.as_str())];
    let mut body = String::new();
    for (number, (path, data)) in files.into_iter().enumerate() {
        let start = body.len();
        body.push_str(&record(path, data));
        for length in start + 1..body.len() {
            assert_eq!(count(&body[..length]), INVALID, "{length}");
        }
        let parsed = parse(body.as_bytes()).unwrap();
        assert_eq!(parsed.len(), number + 1);
        assert_eq!((parsed[number].0.path.as_str(), parsed[number].1), (path, data.as_bytes()));
    }
}

#[test]
fn malformed_record_refuses_the_batch() {
    assert_eq!(count(""), INVALID);
    for line in [
        "",
        r#"{"path":"b"}"#,
        r#"{"path":"b","length":-1}"#,
        r#"{"path":"b","length":0,"unknown":1}"#,
        r#"{"path":"a","length":0}"#,
        r#"{"path":"/a","length":0}"#,
    ] {
        assert_eq!(count(&format!("{}{line}\n", record("a", "x"))), INVALID, "{line}");
    }
}

#[test]
fn limits_are_exact() {
    let check = |limit: usize, code: ErrorCode, body: fn(usize) -> String| {
        assert_eq!([limit, limit + 1].map(|size| count(&body(size)).err()), [None, Some(code)], "{limit}");
    };
    check(BATCH_PATHS_MAX, ErrorCode::TooLarge, |files| {
        (0..files).map(|n| record(&n.to_string(), "")).collect()
    });
    check(BATCH_FILE_BYTES_MAX as usize, ErrorCode::TooLarge, |bytes| record("a", &"x".repeat(bytes)));
    check(HTTP_JSON_BYTES_MAX, ErrorCode::InvalidArgument, |bytes| {
        record(&"a".repeat(bytes - record("", "").len()), "")
    });
    check(USER_METADATA_PAIRS_MAX, ErrorCode::TooLarge, |pairs| {
        let metadata: Value = (0..pairs).map(|n| (n.to_string(), "v")).collect();
        format!("{}\n", json!({ "path": "a", "length": 0, "metadata": metadata }))
    });
}

#[test]
fn fields_become_valid_headers() {
    let headers = |name: &str, value: &str| {
        let fields = json!({ "path": "a", "length": 0, "if_none_match": "*", "metadata": { name: value } });
        put_headers(&serde_json::from_value::<BatchWriteRecord>(fields).unwrap())
            .map_err(|failure| failure.code)
    };
    let valid = headers("Author", "ann").unwrap();
    assert_eq!(valid.len(), 2);
    assert_eq!(valid["if-none-match"], "*");
    assert_eq!(valid["x-haystore-meta-author"], "ann");
    assert_eq!(headers("a b", "v"), Err(ErrorCode::InvalidArgument));
    assert_eq!(headers("a", "two\r\nlines"), Err(ErrorCode::InvalidArgument));
}
