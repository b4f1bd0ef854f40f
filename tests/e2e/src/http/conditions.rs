//! Conditional requests: ETag, If-Match, If-None-Match, If-Range, If-Modified-Since.

use futures::future::join_all;

use crate::harness::{etag_of, shared_server};

const OTHER_ETAG: &str = "\"0000000000000000000000000000000000000000000000000000000000000000\"";
const LONG_AGO: &str = "Thu, 01 Jan 1998 00:00:00 GMT";
const FAR_FUTURE: &str = "Fri, 01 Jan 2100 00:00:00 GMT";

/// A case's name, request headers and expected status.
type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], u16);

#[tokio::test]
async fn http_conditions_on_reads() {
    let server = shared_server();
    let api = server.api();
    api.put("conditions/read", "content").await.ok();
    let etag = etag_of(b"content");
    let modified = api.head("conditions/read").await.ok().header("last-modified").unwrap().to_owned();
    let weak = format!("W/{etag}");
    let list_with_etag = format!("{OTHER_ETAG}, {etag}, \"more\"");
    let list_without_etag = format!("{OTHER_ETAG}, \"more\"");
    let cases: &[Case<'_>] = &[
        ("If-Match, right", &[("if-match", &etag)], 200),
        ("If-Match, any", &[("if-match", "*")], 200),
        ("If-Match, one of a list", &[("if-match", &list_with_etag)], 200),
        ("If-Match, wrong", &[("if-match", OTHER_ETAG)], 412),
        ("If-Match compares strongly", &[("if-match", &weak)], 412),
        ("If-None-Match, right", &[("if-none-match", &etag)], 304),
        ("If-None-Match compares weakly", &[("if-none-match", &weak)], 304),
        ("If-None-Match, any", &[("if-none-match", "*")], 304),
        ("If-None-Match, one of a list", &[("if-none-match", &list_with_etag)], 304),
        ("If-None-Match, others", &[("if-none-match", &list_without_etag)], 200),
        ("If-Modified-Since, same", &[("if-modified-since", &modified)], 304),
        ("If-Modified-Since, later", &[("if-modified-since", FAR_FUTURE)], 304),
        ("If-Modified-Since, long ago", &[("if-modified-since", LONG_AGO)], 200),
        ("If-Modified-Since, no date", &[("if-modified-since", "yesterday")], 200),
        (
            "If-None-Match overrides If-Modified-Since",
            &[("if-none-match", OTHER_ETAG), ("if-modified-since", FAR_FUTURE)],
            200,
        ),
        ("both conditions", &[("if-match", &etag), ("if-none-match", &etag)], 304),
    ];
    for (name, headers, status) in cases {
        let get = api.get_with("conditions/read", headers).await;
        assert_eq!(get.status, *status, "GET, {name}: {}", get.text());
        match status {
            200 => assert_eq!(get.body, "content", "{name}"),
            304 => assert_eq!((get.body.len(), get.etag()), (0, etag.clone()), "{name}"),
            _ => get.refused(412, "precondition_failed"),
        }
        let head = api.head_with("conditions/read", headers).await;
        assert_eq!(head.status, *status, "HEAD, {name}");
    }
    let absent = api.get_with("conditions/absent", &[("if-match", "*")]).await;
    assert!(matches!(absent.status, 404 | 412), "{}", absent.status);
    assert_eq!(api.get_with("conditions/absent", &[("if-none-match", "*")]).await.status, 404);
}

#[tokio::test]
async fn http_conditions_on_ranges() {
    let server = shared_server();
    let api = server.api();
    api.put("conditions/range", "0123456789").await.ok();
    let etag = etag_of(b"0123456789");
    let modified = api.head("conditions/range").await.ok().header("last-modified").unwrap().to_owned();
    let weak = format!("W/{etag}");
    for (name, value, expects_partial) in [
        ("the ETag", etag.as_str(), Some(true)),
        ("another ETag", OTHER_ETAG, Some(false)),
        ("a weak ETag never matches", weak.as_str(), Some(false)),
        ("an old date", LONG_AGO, Some(false)),
        // A date matches only if it is a strong validator (at least a second old), so either result is valid.
        ("its own date", modified.as_str(), None),
    ] {
        let response = api.get_with("conditions/range", &[("range", "bytes=2-4"), ("if-range", value)]).await;
        let expected: (u16, &str) = match expects_partial.unwrap_or(response.status == 206) {
            true => (206, "234"),
            false => (200, "0123456789"),
        };
        assert_eq!((response.status, response.text().as_str()), expected, "If-Range: {name}");
    }
    let changed = api.get_with("conditions/range", &[("range", "bytes=2-4"), ("if-match", OTHER_ETAG)]).await;
    changed.refused(412, "precondition_failed");
    let same = api.get_with("conditions/range", &[("range", "bytes=2-4"), ("if-none-match", &etag)]).await;
    assert_eq!(same.status, 304);
}

#[tokio::test]
async fn http_conditions_on_writes() {
    let server = shared_server();
    let api = server.api();
    let create_only: &[(&str, &str)] = &[("if-none-match", "*")];

    api.put_with("conditions/new", create_only, "first").await.ok();
    api.put_with("conditions/new", create_only, "second").await.refused(412, "precondition_failed");
    // This also applies to a write of identical content.
    api.put_with("conditions/new", create_only, "first").await.refused(412, "precondition_failed");
    assert_eq!(api.get("conditions/new").await.body, "first");

    let (first, third) = (etag_of(b"first"), etag_of(b"third"));
    api.put_with("conditions/new", &[("if-match", OTHER_ETAG)], "lost")
        .await
        .refused(412, "precondition_failed");
    api.put_with("conditions/new", &[("if-match", &first)], "third").await.ok();
    api.put_with("conditions/new", &[("if-match", &first)], "lost").await.refused(412, "precondition_failed");
    api.put_with("conditions/new", &[("if-none-match", &third)], "lost")
        .await
        .refused(412, "precondition_failed");
    api.put_with("conditions/new", &[("if-none-match", &first)], "fourth").await.ok();
    assert_eq!(api.get("conditions/new").await.body, "fourth");
    api.put_with("conditions/absent", &[("if-match", "*")], "lost").await.refused(412, "precondition_failed");
    assert_eq!(api.get("conditions/absent").await.status, 404);

    // Stay within what the server drains of a refused body. Beyond that, a reset may hide the response.
    let large = vec![7u8; 7 << 20];
    api.put_with("conditions/new", create_only, large.clone()).await.refused(412, "precondition_failed");
    api.put_with("conditions/large", create_only, large.clone()).await.ok();
    api.put_with("conditions/large", create_only, large).await.refused(412, "precondition_failed");

    api.delete_with("conditions/new", &[("if-match", &first)]).await.refused(412, "precondition_failed");
    api.delete_with("conditions/new", &[("if-match", &etag_of(b"fourth"))]).await.ok();
    assert_eq!(api.get("conditions/new").await.status, 404);
}

#[tokio::test]
async fn http_conditions_malformed_block_writes() {
    let server = shared_server();
    let api = server.api();
    api.put("conditions/garbage", "kept").await.ok();
    for value in ["garbage", "\"unclosed", "W/", ",", "\"a\" \"b\"", "'single'"] {
        let response = api.put_with("conditions/garbage", &[("if-match", value)], "lost").await;
        assert!(matches!(response.status, 400 | 412), "If-Match: {value}: {}", response.status);
        let response = api.delete_with("conditions/garbage", &[("if-match", value)]).await;
        assert!(matches!(response.status, 400 | 412), "If-Match: {value}: {}", response.status);
    }
    assert_eq!(api.get("conditions/garbage").await.body, "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_conditions_let_one_of_many_writers_win() {
    let server = shared_server();
    let api = server.api();
    for round in 0..10 {
        let path = format!("conditions/race-{round}");
        let create_only: &[(&str, &str)] = &[("if-none-match", "*")];
        let writers = (0..16).map(|n| {
            let (api, path) = (api.clone(), path.clone());
            async move { (n, api.put_with(&path, create_only, format!("writer {n}")).await.status) }
        });
        let results = join_all(writers).await;
        let winners: Vec<i32> = results.iter().filter(|(_, s)| *s < 300).map(|(n, _)| *n).collect();
        assert_eq!(winners.len(), 1, "one writer wins: {results:?}");
        assert!(results.iter().all(|(_, s)| *s < 300 || *s == 412), "{results:?}");
        let stored = api.get(&path).await.text();
        assert_eq!(stored, format!("writer {}", winners[0]), "the winner's data is stored");

        // Compare-and-swap: all writers replace the same version, and exactly one succeeds.
        let etag = etag_of(stored.as_bytes());
        let swaps = (0..16).map(|n| {
            let (api, path, etag) = (api.clone(), path.clone(), etag.clone());
            async move { api.put_with(&path, &[("if-match", &etag)], format!("swap {n}")).await.status }
        });
        let swapped = join_all(swaps).await.into_iter().filter(|s| *s < 300).count();
        assert_eq!(swapped, 1, "round {round}");
    }
}
