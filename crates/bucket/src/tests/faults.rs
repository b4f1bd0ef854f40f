//! Tests the requests sent to a remote bucket and the handling of its failures, using the mock server.

use std::time::Duration;

use hay_bucket_mock::Fault;
use object_store::client::{HttpClient, HttpRequestBody};

use super::*;
use crate::bucket::Operation;
use crate::config::Provider;
use crate::limits::{BREAKER_FAILURES, BREAKER_TRIAL_INTERVAL, OTHER_CALLS_IN_FLIGHT_MAX, RETRIES_MAX};
use crate::transport::{Transport, error_code};

const URLS: [&str; 2] = ["gs://archive/hay", "s3://archive/hay"];

/// A bucket whose object `name(1)` holds "data".
fn start(url: &str) -> (GcsMock, Arc<Bucket>, Arc<ManualClock>) {
    let (mock, clock) = (GcsMock::start("archive"), ManualClock::at(0));
    mock.set_object(key(name(1)), "data");
    let bucket = connect_mock(&mock, url, cluster(), clock.clone());
    (mock, bucket, clock)
}

fn key(name: impl std::fmt::Display) -> String {
    format!("hay/{}/00000007/{name}", cluster())
}

async fn read(bucket: &Bucket) -> Result<Bytes, BucketError> {
    bucket.get(VOLUME, name(1), 0..4).await
}

async fn wait_for_requests(mock: &GcsMock, count: usize) {
    let arrived = async {
        while mock.requests().len() < count {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrived).await.unwrap();
}

async fn open_the_breaker(mock: &GcsMock, bucket: &Bucket) {
    mock.set_fault(Some(Fault::Status(403)));
    for _ in 0..BREAKER_FAILURES {
        read(bucket).await.unwrap_err();
    }
}

#[tokio::test]
async fn objects_have_the_documented_names_and_a_get_is_one_ranged_request() {
    for url in URLS {
        let (mock, bucket, _) = start(url);
        bucket.put(VOLUME, name(12), parts("0123456789")).await.unwrap();
        bucket.get(VOLUME, name(12), 2..5).await.unwrap();
        let object = key(format!("12-{}-0000000000000abc", name(12).file));
        let range = Some("bytes=2-4".to_owned());
        assert_eq!(mock.requests(), [("PUT".into(), object.clone(), None), ("GET".into(), object, range)]);

        let before = mock.objects();
        bucket.probe(server()).await.unwrap();
        assert_eq!(mock.requests()[2].1, format!("hay/{}/probe/{}", cluster(), server()));
        assert_eq!(mock.objects(), before);
    }
}

#[tokio::test]
async fn foreign_objects_are_neither_listed_nor_deleted() {
    let (mock, bucket, _) = start(URLS[0]);
    for foreign in ["README".to_owned(), format!("0{}", name(2)), format!("nested/{}", name(3))] {
        mock.set_object(key(foreign), "foreign");
    }
    assert_eq!(bucket.list(VOLUME).await.unwrap().objects.into_keys().collect::<Vec<_>>(), [name(1)]);
    assert_eq!(bucket.delete_where(VOLUME, &|_| true).await.unwrap(), 1);
    assert_eq!(mock.objects().into_values().collect::<Vec<_>>(), [b"foreign"; 3]);
}

#[tokio::test]
async fn two_clusters_share_a_prefix() {
    let (mock, ours, clock) = start(URLS[0]);
    let theirs = connect_mock(&mock, URLS[0], ClusterId::from_random(99), clock);
    assert!(is_missing(&read(&theirs).await.unwrap_err()));
    theirs.put(VOLUME, name(1), parts("else")).await.unwrap();
    assert_eq!(read(&theirs).await.unwrap(), "else");
    assert_eq!(theirs.delete_where(VOLUME, &|_| true).await.unwrap(), 1);
    assert_eq!(read(&ours).await.unwrap(), "data");
}

#[tokio::test]
async fn truncated_or_removed_object_is_missing() {
    let (mock, bucket, _) = start(URLS[0]);
    mock.set_object(key(name(1)), "dat");
    let truncated = read(&bucket).await.unwrap_err();
    assert_message(&truncated, &["truncated", &key(name(1))], &[]);
    mock.remove_object(key(name(1)));
    let removed = read(&bucket).await.unwrap_err();
    assert_message(&removed, &["no such object", &key(name(1))], &[]);
    assert_eq!(
        [truncated, removed].map(|e| e.object_fault()),
        [ObjectFault::Short, ObjectFault::Absent].map(Some)
    );
    assert_eq!(bucket.problem(), None);
}

#[tokio::test]
async fn archived_object_is_not_a_failure_of_the_bucket() {
    let (mock, bucket, _) = start(URLS[1]);
    mock.refuse_reads(key(name(1)), Some("InvalidObjectState"));
    for _ in 0..BREAKER_FAILURES {
        let error = read(&bucket).await.unwrap_err();
        assert_eq!(error.object_fault(), Some(ObjectFault::Archived));
        assert_message(&error, &["archived", &key(name(1)), "storage class"], &[]);
    }
    mock.refuse_reads(key(name(1)), None);
    assert_eq!((read(&bucket).await.unwrap(), bucket.problem()), ("data".into(), None));
}

#[tokio::test]
async fn bucket_with_default_retention_accepts_uploads() {
    let (mock, bucket, _) = start(URLS[1]);
    mock.require_checksums();
    bucket.put(VOLUME, name(2), parts("more")).await.unwrap();
    bucket.probe(server()).await.unwrap();
}

#[tokio::test]
async fn rejected_upload_does_not_blame_the_url() {
    // Google's client sends no S3 checksum, so the mock answers it as S3 would.
    let (mock, bucket, _) = start(URLS[0]);
    mock.require_checksums();
    let error = bucket.put(VOLUME, name(2), parts("more")).await.unwrap_err();
    assert_message(&error, &["400 InvalidRequest", "object lock"], &["cold.url"]);
}

#[tokio::test]
async fn google_refuses_an_upload_that_was_corrupted_in_transit() {
    let (mock, bucket, _) = start(URLS[0]);
    let two_parts = vec![Bytes::from("first"), Bytes::from("second")];
    mock.set_fault(Some(Fault::Corrupt));
    let cold = bucket.put(VOLUME, name(2), two_parts.clone()).await.unwrap_err();
    let offsite = bucket.create("points/1", "point".into()).await.unwrap_err();
    for error in [cold, offsite] {
        assert_message(&error, &["400 BadDigest", "corrupted in transit"], &[]);
    }
    assert_eq!(mock.objects().len(), 1);
    mock.set_fault(None);
    bucket.put(VOLUME, name(2), two_parts).await.unwrap();
    assert_eq!(mock.objects()[&key(name(2))], b"firstsecond");
}

#[tokio::test]
async fn conflict_is_retried_and_never_taken_for_an_existing_object() {
    let (mock, bucket, _) = start(URLS[1]);
    mock.add_conflicts(1 + RETRIES_MAX);
    let error = bucket.create("points/1", "point".into()).await.unwrap_err();
    assert_message(&error, &["409 ConditionalRequestConflict", "retry later"], &[]);
    assert_eq!(error.outlook, crate::error::Outlook::Throttled, "a restore must wait and repeat it");
    for is_new in [true, false] {
        mock.add_conflicts(RETRIES_MAX);
        assert_eq!(bucket.create("points/1", "point".into()).await, Ok(is_new));
    }
}

#[tokio::test]
async fn probe_notices_versioning() {
    for url in URLS {
        let (mock, bucket, _) = start(url);
        for is_versioned in [false, true, false] {
            mock.set_versioned(is_versioned);
            bucket.probe(server()).await.unwrap();
            let warning = bucket.warning();
            assert_eq!(warning.is_some(), is_versioned, "{url}");
            assert!(warning.is_none_or(|text| text.contains(url) && text.contains("free no space")));
        }
    }
}

#[tokio::test]
async fn wrong_bucket_is_not_a_missing_object() {
    for url in ["gs://other/hay", "s3://other/hay"] {
        let (_mock, bucket, _) = start(url);
        for error in errors_of_all_calls(&bucket).await {
            assert_message(&error, &[url, "does not exist", "correct cold.url"], &[]);
        }
    }
}

#[tokio::test]
async fn refused_credentials_are_neither_retried_nor_quoted() {
    for (url, variable) in URLS.into_iter().zip(["GOOGLE_APPLICATION_CREDENTIALS", "AWS_ACCESS_KEY_ID"]) {
        let (mock, bucket, _) = start(url);
        mock.set_fault(Some(Fault::Status(403)));
        let errors = errors_of_all_calls(&bucket).await;
        for error in &errors {
            assert_message(error, &[url, "refused the credentials (403 AccessDenied)", variable], &[]);
        }
        assert_eq!(mock.requests().len(), errors.len());
    }
}

#[tokio::test]
async fn transient_failures_are_retried_and_then_reported() {
    let faults = [
        (Fault::Status(503), "throttling requests or unavailable (503 SlowDown); retry later"),
        (Fault::Status(429), "throttling requests or unavailable (429 SlowDown); retry later"),
        (Fault::Status(500), "server error (500 InternalError); retry later"),
        (Fault::Drop, "is unreachable"),
    ];
    for (url, (fault, cause)) in URLS.into_iter().cycle().zip(faults) {
        let (mock, bucket, _) = start(url);
        mock.set_fault(Some(fault));
        // A put's deadline leaves ample time for all retries.
        let error = bucket.put(VOLUME, name(2), parts("more")).await.unwrap_err();
        assert_message(&error, &[url, cause], &[]);
        assert_eq!(mock.requests().len(), 1 + RETRIES_MAX);
        assert!(!is_missing(&read(&bucket).await.unwrap_err()));

        mock.set_fault(None);
        assert_eq!(read(&bucket).await.unwrap(), "data");
        assert!(bucket.problem().is_some());
        bucket.probe(server()).await.unwrap();
        assert_eq!(bucket.problem(), None);
    }
}

#[tokio::test]
async fn unreachable_endpoint_is_named() {
    let (endpoint, _socket) = closed_port();
    let bucket = connect(&config(URLS[1], Some(&endpoint)), &KEYS).unwrap();
    let error = bucket.probe(server()).await.unwrap_err();
    assert_message(&error, &[URLS[1], &endpoint, "Connection refused", "check cold.endpoint"], &[]);
}

#[tokio::test]
async fn get_gives_up_on_a_server_that_hangs() {
    let (mock, bucket, _) = start(URLS[0]);
    mock.set_fault(Some(Fault::Hang));
    let error = read(&bucket).await.unwrap_err();
    assert_message(&error, &[URLS[0], "did not answer within 2.5 s"], &[]);
    assert_eq!(bucket.problem(), Some(error.to_string()));
    mock.set_fault(None);
    assert_eq!(read(&bucket).await.unwrap(), "data");
}

#[test]
fn deadlines_grow_with_the_size() {
    assert_eq!(Operation::Get { bytes: 8 << 20 }.timeout(), Duration::from_millis(10_500));
    assert_eq!(Operation::Put { bytes: 16 << 20 }.timeout(), Duration::from_secs(58));
    assert!(Operation::Get { bytes: u64::MAX }.timeout() > Duration::from_secs(3600));
}

#[tokio::test]
async fn uploads_are_limited_and_do_not_hold_up_gets() {
    let (mock, bucket, _) = start(URLS[0]);
    mock.set_fault(Some(Fault::Hang));
    let mut calls = tokio::task::JoinSet::new();
    for epoch in 0..OTHER_CALLS_IN_FLIGHT_MAX as u64 + 4 {
        let bucket = bucket.clone();
        calls.spawn(async move { bucket.put(VOLUME, name(epoch + 2), parts("more")).await });
    }
    wait_for_requests(&mock, OTHER_CALLS_IN_FLIGHT_MAX).await;
    assert_eq!(bucket.requests(), OTHER_CALLS_IN_FLIGHT_MAX as u64);
    calls.spawn(async move { read(&bucket).await.map(drop) });
    wait_for_requests(&mock, OTHER_CALLS_IN_FLIGHT_MAX + 1).await;
    assert_eq!(mock.requests()[OTHER_CALLS_IN_FLIGHT_MAX].0, "GET");

    // This closes the waiting connections, and the retries succeed.
    mock.set_fault(None);
    calls.join_all().await.into_iter().for_each(Result::unwrap);
    assert_eq!(mock.objects().len(), OTHER_CALLS_IN_FLIGHT_MAX + 5);
}

#[tokio::test]
async fn breaker_opens_lets_one_trial_through_and_closes() {
    let (mock, bucket, clock) = start(URLS[0]);
    open_the_breaker(&mock, &bucket).await;
    let sent = BREAKER_FAILURES as usize;
    assert_message(&read(&bucket).await.unwrap_err(), &["403"], &[]);
    assert_eq!((mock.requests().len(), bucket.requests()), (sent, sent as u64));

    clock.advance(BREAKER_TRIAL_INTERVAL);
    let (first, second) = tokio::join!(read(&bucket), read(&bucket));
    assert!(first.is_err() && second.is_err());
    assert_eq!(mock.requests().len(), sent + 1);

    mock.set_fault(None);
    clock.advance(BREAKER_TRIAL_INTERVAL / 2);
    read(&bucket).await.unwrap_err();
    clock.advance(BREAKER_TRIAL_INTERVAL / 2);
    for _ in 0..3 {
        assert_eq!(read(&bucket).await.unwrap(), "data");
    }
}

#[tokio::test]
async fn only_consecutive_failures_open_the_breaker() {
    let (mock, bucket, _) = start(URLS[0]);
    for _ in 0..2 {
        mock.set_fault(Some(Fault::Status(403)));
        for _ in 1..BREAKER_FAILURES {
            read(&bucket).await.unwrap_err();
        }
        mock.set_fault(None);
        assert_eq!(read(&bucket).await.unwrap(), "data");
    }
}

#[tokio::test]
async fn probe_bypasses_the_breaker_and_closes_it() {
    let (mock, bucket, _) = start(URLS[0]);
    open_the_breaker(&mock, &bucket).await;
    mock.set_fault(None);
    read(&bucket).await.unwrap_err();
    bucket.probe(server()).await.unwrap();
    assert_eq!(read(&bucket).await.unwrap(), "data");
}

#[tokio::test]
async fn refused_uploads_do_not_stop_reads() {
    let (mock, bucket, _) = start(URLS[0]);
    mock.set_fault(Some(Fault::Status(403)));
    for _ in 0..BREAKER_FAILURES {
        bucket.put(VOLUME, name(2), parts("more")).await.unwrap_err();
    }
    mock.set_fault(None);
    bucket.put(VOLUME, name(2), parts("more")).await.unwrap_err();
    assert_eq!(read(&bucket).await.unwrap(), "data");
}

#[tokio::test]
async fn metrics_count_the_calls_that_reach_the_bucket() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let (mock, bucket, _) = start(URLS[0]);
    bucket.probe(server()).await.unwrap();
    open_the_breaker(&mock, &bucket).await;
    read(&bucket).await.unwrap_err();

    let text = recorder.handle().render();
    let requests = [("put", 1), ("get", 1 + BREAKER_FAILURES), ("list", 1), ("delete", 1)];
    for (operation, count) in requests {
        let line = format!("hay_bucket_requests_total{{operation=\"{operation}\"}} {count}\n");
        assert!(text.contains(&line), "{text}");
    }
    assert!(text.contains(&format!("hay_bucket_errors_total {BREAKER_FAILURES}\n")), "{text}");
}

#[tokio::test]
async fn credentials_from_the_environment_allow_no_other_server() {
    let (own, other) = (GcsMock::start("archive"), GcsMock::start("archive"));
    let transport =
        Transport::new(&own.endpoint().parse().unwrap(), Provider::S3, CredentialSource::Env).unwrap();
    let client = HttpClient::new(transport);
    let list = |mock: &GcsMock| {
        http::Request::get(format!("{}/archive", mock.endpoint())).body(HttpRequestBody::empty()).unwrap()
    };
    client.execute(list(&own)).await.unwrap();
    client.execute(list(&other)).await.unwrap_err();
    assert_eq!((own.requests().len(), other.requests().len()), (1, 0));
}

#[test]
fn only_a_plausible_error_code_is_taken_from_a_body() {
    assert_eq!(error_code("<Error><Code>SlowDown</Code></Error>").as_deref(), Some("SlowDown"));
    for code in [ACCESS_KEY, SECRET_KEY, "minioadmin", "", &"Long".repeat(100)] {
        assert_eq!(error_code(&format!("<Code>{code}</Code>")), None);
    }
    assert_eq!(error_code("<html>Not Found</html>"), None);
}

/// The variables are process-wide, so another test runs with them in a child process.
#[test]
fn loopback_endpoint_needs_no_proxy_and_no_root_certificates() {
    let (proxy, _socket) = closed_port();
    let dir = tempfile::tempdir().unwrap();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "tests::faults::two_clusters_share_a_prefix"]).env_clear();
    child.env("HTTP_PROXY", proxy).env("NO_PROXY", "").env("SSL_CERT_FILE", dir.path().join("absent"));
    let output = child.env("TMPDIR", dir.path()).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
}
