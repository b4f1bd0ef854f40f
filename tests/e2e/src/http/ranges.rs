//! Range requests on both routes that serve file data.

use crate::harness::{Pattern, Response, encode_path, seed, shared_server};
use reqwest::Method;

/// The expected result of a Range header for a file of 1,000 bytes.
enum Expected {
    Part(u64, u64),
    Whole,
    Refused,
}

use Expected::{Part, Refused, Whole};

const RANGE_CASES: &[(&str, Expected)] = &[
    ("bytes=0-0", Part(0, 1)),
    ("bytes=0-9", Part(0, 10)),
    ("bytes=0-", Part(0, 1000)),
    ("bytes=0-999", Part(0, 1000)),
    ("bytes=0-1000", Part(0, 1000)),
    ("bytes=0-99999999999", Part(0, 1000)),
    ("bytes=500-", Part(500, 1000)),
    ("bytes=999-", Part(999, 1000)),
    ("bytes=999-999", Part(999, 1000)),
    ("bytes=990-2000", Part(990, 1000)),
    ("bytes=-1", Part(999, 1000)),
    ("bytes=-10", Part(990, 1000)),
    ("bytes=-1000", Part(0, 1000)),
    ("bytes=-5000", Part(0, 1000)),
    ("bytes=1000-", Refused),
    ("bytes=1000-1000", Refused),
    ("bytes=5000-6000", Refused),
    ("bytes=-0", Refused),
    // A syntactically invalid range is ignored (RFC 9110, 14.2).
    ("bytes=", Whole),
    ("bytes=-", Whole),
    ("bytes=5", Whole),
    ("bytes=abc", Whole),
    ("bytes=a-b", Whole),
    ("bytes=9-5", Whole),
    ("bytes=--5", Whole),
    ("bytes=+1-5", Whole),
    ("bytes=0x1-0x5", Whole),
    ("bytes 0-5", Whole),
    ("0-5", Whole),
    ("lines=0-5", Whole),
    ("", Whole),
];

#[tokio::test]
async fn http_ranges_of_a_small_file() {
    let server = shared_server();
    let api = server.api();
    let content = Pattern::new(seed(), 1000).bytes();
    let etag = api.put("ranges/small", content.clone()).await.ok().etag();
    for route in ["files", "stream"] {
        for (range, expectation) in RANGE_CASES {
            let path = format!("/api/nfs/{route}/ranges/small");
            let response = api.send(Method::GET, &path, &[("range", range)], "").await;
            let context = format!("{route}, Range: {range}");
            match expectation {
                Part(from, to) => {
                    assert_eq!(response.status, 206, "{context}");
                    assert_eq!(response.body, &content[*from as usize..*to as usize], "{context}");
                    let expected = format!("bytes {from}-{}/1000", to - 1);
                    assert_eq!(response.header("content-range"), Some(expected.as_str()), "{context}");
                    assert_eq!(
                        response.header("content-length"),
                        Some((to - from).to_string().as_str()),
                        "{context}"
                    );
                    assert_eq!(response.etag(), etag, "{context}");
                }
                Whole => {
                    assert_eq!(
                        (response.status, response.body.as_ref()),
                        (200, content.as_slice()),
                        "{context}"
                    );
                    assert_eq!(response.header("content-range"), None, "{context}");
                }
                Refused => {
                    response.refused(416, "range_not_satisfiable");
                    assert_eq!(response.header("content-range"), Some("bytes */1000"), "{context}");
                }
            }
        }
        let whole = api.send(Method::GET, &format!("/api/nfs/{route}/ranges/small"), &[], "").await.ok();
        assert_eq!(whole.header("accept-ranges"), Some("bytes"), "{route}");
    }
}

#[tokio::test]
async fn http_ranges_tolerate_overflowing_numbers() {
    let server = shared_server();
    let api = server.api();
    api.put("ranges/huge", "0123456789").await.ok();
    for range in [
        "bytes=0-18446744073709551615",
        "bytes=0-18446744073709551616",
        "bytes=18446744073709551615-",
        "bytes=18446744073709551616-",
        "bytes=-18446744073709551615",
        "bytes=-18446744073709551616",
        "bytes=9223372036854775807-9223372036854775808",
        "bytes=0-99999999999999999999999999999999999999999",
    ] {
        let response = api.get_with("ranges/huge", &[("range", range)]).await;
        match response.status {
            200 | 206 => assert_eq!(response.body, "0123456789", "{range}"),
            416 => response.refused(416, "range_not_satisfiable"),
            other => panic!("{range}: {other}"),
        }
    }
}

/// Parses a `multipart/byteranges` body for a file of `size` bytes into each part's start, end and data.
fn parts(response: &Response, size: u64) -> Vec<(u64, u64, Vec<u8>)> {
    let content_type = response.header("content-type").unwrap();
    let boundary =
        content_type.strip_prefix("multipart/byteranges; boundary=").expect("several parts").to_owned();
    let (mut rest, mut parts) = (&response.body[..], Vec::new());
    loop {
        let delimiter = format!("\r\n--{boundary}");
        rest = rest.strip_prefix(delimiter.as_bytes()).expect("a boundary");
        if rest == b"--\r\n" {
            return parts;
        }
        let end = rest.windows(4).position(|window| window == b"\r\n\r\n").expect("the end of a head");
        let head = std::str::from_utf8(&rest[..end]).unwrap().to_owned();
        assert!(head.contains("\r\nContent-Type: text/plain"), "{head}");
        let (_, range) = head.split_once("Content-Range: bytes ").unwrap();
        let (range, total_size) = range.split_once('/').unwrap();
        assert_eq!(total_size.parse(), Ok(size), "{head}");
        let (first, last) = range.split_once('-').unwrap();
        let (from, to) = (first.parse().unwrap(), last.parse::<u64>().unwrap() + 1);
        let (bytes, remainder) = rest[end + 4..].split_at((to - from) as usize);
        parts.push((from, to, bytes.to_vec()));
        rest = remainder;
    }
}

#[tokio::test]
async fn http_ranges_multiple_return_multipart() {
    let server = shared_server();
    let api = server.api();
    const MIB: u64 = 1 << 20;
    // Three chunks.
    let file = Pattern::new(seed(), 20 * MIB + 5);
    let etag = api.put_with("ranges/list", &[("content-type", "text/plain")], file.bytes()).await.ok().etag();
    let end = file.len;
    for (range, expected) in [
        ("bytes=0-9,1000-1009".to_owned(), vec![(0, 10), (1_000, 1_010)]),
        ("bytes=-10, 5000-5000 ,0-0".to_owned(), vec![(end - 10, end), (5_000, 5_001), (0, 1)]),
        // Ranges that span chunks, are out of order, and include an unsatisfiable one.
        (
            format!("bytes={}-{},0-{},99999999-", 8 * MIB - 3, 17 * MIB, MIB),
            vec![(8 * MIB - 3, 17 * MIB + 1), (0, MIB + 1)],
        ),
        // The first range starts in a later chunk, so the second lies before the chunks that the gateway
        // looks up first.
        (format!("bytes={}-,5-7", 18 * MIB), vec![(18 * MIB, end), (5, 8)]),
    ] {
        let response = api.get_with("ranges/list", &[("range", &range)]).await;
        assert_eq!((response.status, response.etag()), (206, etag.clone()), "{range}");
        assert_eq!(
            response.header("content-length"),
            Some(response.body.len().to_string().as_str()),
            "{range}"
        );
        assert_eq!(response.header("content-range"), None, "{range}");
        let parts = parts(&response, end);
        assert_eq!(parts.iter().map(|(from, to, _)| (*from, *to)).collect::<Vec<_>>(), expected, "{range}");
        assert!(parts.iter().all(|(from, _, bytes)| file.matches_at(*from, bytes)), "{range}: wrong data");
    }
    // If only one range remains after merging and dropping unsatisfiable ones, the response has a single
    // part.
    for (range, from, to) in [
        ("bytes=0-9,5-19,20-29", 0, 30),
        ("bytes=0-1,4-5", 0, 6),
        ("bytes=99999999-,7-8", 7, 9),
        // The first requested range is in a later chunk than the start of the merged range.
        ("bytes=8388608-8388617,8388500-8388600", 8_388_500, 8_388_618),
        ("bytes=-5,0-", 0, 20_971_525),
    ] {
        let response = api.get_with("ranges/list", &[("range", range)]).await;
        assert_eq!((response.status, response.body.len()), (206, to - from), "{range}");
        assert_eq!(response.header("content-range"), Some(format!("bytes {from}-{}/{end}", to - 1).as_str()));
        assert!(file.matches_at(from as u64, &response.body), "{range}");
    }
    api.get_with("ranges/list", &[("range", "bytes=99999999-,88888888-")])
        .await
        .refused(416, "range_not_satisfiable");
}

#[tokio::test]
async fn http_ranges_multiple_honor_conditions_and_limits() {
    let server = shared_server();
    let api = server.api();
    let content = Pattern::new(seed(), 100_000).bytes();
    let etag =
        api.put_with("ranges/some", &[("content-type", "text/plain")], content.clone()).await.ok().etag();
    let two_ranges = ("range", "bytes=0-0,5000-5000");
    let matching = api.get_with("ranges/some", &[two_ranges, ("if-range", &etag)]).await;
    assert_eq!((matching.status, parts(&matching, 100_000).len()), (206, 2));
    let mismatching = api.get_with("ranges/some", &[two_ranges, ("if-range", "\"other\"")]).await;
    assert_eq!((mismatching.status, mismatching.body.as_ref()), (200, content.as_slice()));
    let head = api.head_with("ranges/some", &[two_ranges]).await;
    assert_eq!((head.status, head.header("content-length")), (200, Some("100000")));
    // A header with too many ranges is ignored, and overlapping ranges never return more than the file.
    let range_header = |count: usize| {
        let ranges: Vec<String> = (0..count).map(|n| format!("{}-{}", n * 500, n * 500)).collect();
        format!("bytes={}", ranges.join(","))
    };
    let response = api.get_with("ranges/some", &[("range", &range_header(64))]).await;
    assert_eq!((response.status, parts(&response, 100_000).len()), (206, 64));
    assert_eq!(api.get_with("ranges/some", &[("range", &range_header(65))]).await.status, 200);
    let overlapping = format!("bytes={}", ["0-"; 60].join(","));
    let response = api.get_with("ranges/some", &[("range", &overlapping)]).await;
    assert_eq!((response.status, response.body.as_ref()), (206, content.as_slice()));
}

#[tokio::test]
async fn http_ranges_of_an_empty_file() {
    let server = shared_server();
    let api = server.api();
    api.put("ranges/empty", "").await.ok();
    for range in ["bytes=0-", "bytes=0-0", "bytes=5-9"] {
        let response = api.get_with("ranges/empty", &[("range", range)]).await;
        response.refused(416, "range_not_satisfiable");
        assert_eq!(response.header("content-range"), Some("bytes */0"), "{range}");
    }
    assert_eq!(api.get_with("ranges/empty", &[("range", "nonsense")]).await.status, 200);
}

#[tokio::test]
async fn http_ranges_across_chunks() {
    let server = shared_server();
    let api = server.api();
    const MIB: u64 = 1 << 20;
    let pattern = Pattern::new(seed(), 20 * MIB + 123);
    api.put("ranges/large", pattern.bytes()).await.ok();
    for (from, to) in [
        (0, 1),
        (8 * MIB - 1, 8 * MIB),
        (8 * MIB, 8 * MIB + 1),
        (8 * MIB - 1, 8 * MIB + 1),
        (8 * MIB - 5, 16 * MIB + 5),
        (16 * MIB, pattern.len),
        (pattern.len - 1, pattern.len),
        (1, pattern.len - 1),
        (3 * MIB + 7, 5 * MIB + 11),
        // Lengths around the maximum size of an internal message.
        (1, 4 * MIB),
        (1, 4 * MIB + 1),
        (5, 4 * MIB + 6),
        (0, 4 * MIB - 100),
        (9 * MIB, 10 * MIB),
        (9 * MIB, 11 * MIB + 1),
    ] {
        for route in ["files", "stream"] {
            let path = format!("/api/nfs/{route}/{}", encode_path("ranges/large"));
            let range = format!("bytes={from}-{}", to - 1);
            let response = api.send(Method::GET, &path, &[("range", &range)], "").await;
            assert_eq!((response.status, response.body.len() as u64), (206, to - from), "{route} {range}");
            assert!(pattern.matches_at(from, &response.body), "{route} {range}: wrong data");
        }
    }
    let suffix = api.get_with("ranges/large", &[("range", "bytes=-9000000")]).await;
    assert_eq!(suffix.status, 206);
    assert!(pattern.matches_at(pattern.len - 9_000_000, &suffix.body) && suffix.body.len() == 9_000_000);
    let open_ended = api.get_with("ranges/large", &[("range", "bytes=16777210-")]).await;
    assert!(open_ended.status == 206 && pattern.matches_at(16_777_210, &open_ended.body));
    assert_eq!(open_ended.body.len() as u64, pattern.len - 16_777_210);
}
