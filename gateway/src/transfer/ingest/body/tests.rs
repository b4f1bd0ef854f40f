//! Tests of the body reader, and the scripted bodies that other tests use too.

use std::sync::Arc;

use hay_common::clock::ManualClock;
use http_body_util::StreamBody;

use super::*;

type Step = Result<Frame<Bytes>, &'static str>;

/// Builds a body from (pause, step) pairs.
pub(crate) fn scripted(
    steps: Vec<(Duration, Step)>,
    clock: Arc<ManualClock>,
) -> impl Body<Data = Bytes, Error = &'static str> + Unpin {
    let stream = futures::stream::unfold(steps.into_iter(), move |mut steps| {
        let clock = clock.clone();
        async move {
            let (pause, step) = steps.next()?;
            if !pause.is_zero() {
                tokio::task::yield_now().await;
                clock.advance(pause);
            }
            Some((step, steps))
        }
    });
    StreamBody::new(Box::pin(stream))
}

pub(crate) fn data(bytes: &[u8]) -> Step {
    Ok(Frame::data(Bytes::copy_from_slice(bytes)))
}

pub(crate) const LIMITS: RateLimits = RateLimits { bytes_per_s_min: 4096, window: Duration::from_secs(30) };

pub(crate) fn rules() -> BodyRules {
    let stopping = CancellationToken::new();
    let shutdown_stall_timeout = Duration::from_millis(20);
    BodyRules { rate: LIMITS, pressure: LIMITS, end: EndDetection::Framing, stopping, shutdown_stall_timeout }
}

async fn read_all(steps: Vec<(Duration, Step)>, declared_length: Option<u64>) -> Result<Vec<u8>, BodyError> {
    let clock = ManualClock::at(0);
    let mut reader = BodyReader::new(scripted(steps, clock.clone()), declared_length, rules(), clock);
    let mut all = Vec::new();
    while let Some(bytes) = reader.next(None).await? {
        all.extend_from_slice(&bytes);
    }
    Ok(all)
}

#[tokio::test]
async fn complete_body_is_read() {
    let second = Duration::from_secs(1);
    let steps = || vec![(second, data(b"ab")), (second, data(b"")), (second, data(b"c"))];
    assert_eq!(read_all(steps(), None).await.unwrap(), b"abc");
    assert_eq!(read_all(steps(), Some(3)).await.unwrap(), b"abc");
}

#[tokio::test]
async fn truncated_body_is_an_error() {
    let truncated = || vec![(Duration::ZERO, data(b"ab"))];
    let error = read_all(truncated(), Some(3)).await.unwrap_err();
    assert_eq!(error, BodyError::Incomplete { received: 2, declared_length: Some(3) });
    assert_eq!(error.to_string(), "the body ended after 2 bytes of 3; nothing was stored");
    let mut broken = truncated();
    broken.push((Duration::ZERO, Err("reset")));
    assert!(matches!(read_all(broken, None).await, Err(BodyError::Incomplete { received: 2, .. })));
    assert!(
        matches!(read_all(truncated(), Some(1)).await, Err(BodyError::Incomplete { .. })),
        "longer than declared"
    );
}

#[tokio::test]
async fn slow_body_is_rejected() {
    let steps = (0..100).map(|_| (Duration::from_secs(1), data(&[0; 100]))).collect();
    assert_eq!(read_all(steps, None).await, Err(BodyError::TooSlow(4096)));
    let stalled = vec![(Duration::ZERO, data(b"ab")), (Duration::from_secs(3600), data(b"c"))];
    assert_eq!(read_all(stalled, None).await, Err(BodyError::TooSlow(4096)));
    let steady = (0..100).map(|_| (Duration::from_secs(1), data(&[0; 4096]))).collect();
    assert_eq!(read_all(steady, None).await.unwrap().len(), 409_600);
}

#[tokio::test]
async fn silent_body_times_out() {
    let limits = RateLimits { bytes_per_s_min: 4096, window: Duration::from_millis(20) };
    let body = StreamBody::new(futures::stream::pending::<Step>());
    let mut reader = BodyReader::new(body, None, BodyRules { rate: limits, ..rules() }, ManualClock::at(0));
    assert_eq!(reader.next(None).await, Err(BodyError::TooSlow(4096)));
}

#[tokio::test]
async fn single_frame_body_is_finished() {
    let clock = ManualClock::at(0);
    let body = http_body_util::Full::<Bytes>::new(Bytes::from_static(b"abc"));
    let mut reader = BodyReader::new(body, Some(3), rules(), clock);
    assert!(!reader.is_finished());
    reader.next(None).await.unwrap().unwrap();
    assert!(reader.is_finished());
}

#[tokio::test]
async fn http2_body_needs_end_stream() {
    let http2_rules = || BodyRules { end: EndDetection::EndStreamFlag, ..rules() };
    for declared_length in [None, Some(3)] {
        let clock = ManualClock::at(0);
        let reset = scripted(vec![(Duration::ZERO, data(b"abc"))], clock.clone());
        let mut reader = BodyReader::new(reset, declared_length, http2_rules(), clock.clone());
        reader.next(None).await.unwrap().unwrap();
        assert!(matches!(reader.next(None).await, Err(BodyError::Incomplete { received: 3, .. })));
        let whole = http_body_util::Full::<Bytes>::new(Bytes::from_static(b"abc"));
        let mut reader = BodyReader::new(whole, declared_length, http2_rules(), clock);
        reader.next(None).await.unwrap().unwrap();
        assert_eq!(reader.next(None).await, Ok(None));
    }
}

#[tokio::test]
async fn stalled_body_does_not_delay_shutdown() {
    let body = StreamBody::new(futures::stream::pending::<Step>());
    let mut reader = BodyReader::new(body, None, rules(), ManualClock::at(0));
    reader.rules.stopping.cancel();
    assert_eq!(reader.next(None).await, Err(BodyError::Stopping));
}
