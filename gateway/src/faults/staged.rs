//! Tests of staged contents, whose bytes travel with the commit and with the lookup.

use hay_common::codec::Encoder;
use hay_common::staged::StagedData;
use http::Request;

use super::*;
use crate::request::unread::RequestBody;
use crate::routes::{Ask, TABLE, behind_the_door};

fn open_to(bytes: u32) -> Inner {
    let inner = Inner::default();
    inner.0.lock().stage_bytes_max = bytes;
    inner
}

#[tokio::test]
async fn a_small_content_goes_with_its_put_and_a_larger_one_to_a_volume() {
    let inner = open_to(10);
    let app = app(&inner);
    let put =
        put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(b"0123456789"))).await.unwrap();
    assert_eq!((put.created, put.entry.size), (true, 10));
    {
        let mut world = inner.0.lock();
        assert_eq!(std::mem::take(&mut world.calls), ["put"]);
        let staged = std::mem::take(&mut world.staged);
        let data: StagedData = staged[0].data.clone().unwrap().into();
        assert_eq!(data.whole().unwrap(), "0123456789");
        assert!(world.needles.is_empty());
    }
    put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(b"0123456789+"))).await.unwrap();
    let world = inner.0.lock();
    assert_eq!(world.calls, ["begin", "append", "put"]);
    assert!(world.staged.is_empty());
}

#[tokio::test]
async fn where_the_filer_takes_none_the_content_goes_to_a_volume_and_the_client_sees_nothing() {
    for code in [ErrorCode::CopyGone, ErrorCode::SessionExpired] {
        let inner = open_to(100);
        inner.0.lock().commit_failures.push_back(code);
        let app = app(&inner);
        put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(b"again"))).await.unwrap();
        let world = inner.0.lock();
        assert_eq!(world.calls, ["put", "begin", "append", "put"], "{code}");
        // All attempts share a sequence number, so a delayed first attempt gets the stored reply and cannot
        // restore old data. An expired session accepts no delayed commands.
        let [first, begun, last] = &world.numbers[..] else { panic!("{:?}", world.numbers) };
        assert_eq!((begun, first == begun), (last, code == ErrorCode::CopyGone), "{code}");
        assert_eq!(world.needles.values().collect::<Vec<_>>(), [b"again".as_slice()]);
    }
    // Other errors are passed on to the client.
    let inner = open_to(100);
    inner.0.lock().commit_failures.push_back(ErrorCode::QuotaExceeded);
    let app = app(&inner);
    let refused = put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(b"x"))).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::QuotaExceeded);
    assert_eq!(inner.0.lock().calls, ["put"]);
}

/// When a client disconnects, hyper drops its handler.
#[tokio::test(start_paused = true)]
async fn what_is_in_a_volume_is_named_though_the_client_goes_away_before() {
    let inner = open_to(100);
    let app = app(&inner);
    // Opening a session tells the gateway the staging limit.
    app.deps.filer.session().await.unwrap();
    // The filer then refuses staging, and accepts the appended copy only on the second attempt.
    inner.0.lock().commit_failures.extend([ErrorCode::CopyGone, ErrorCode::SequencePassed]);
    let path = "/api/nfs/files/a/file";
    let (head, ()) = Request::put(path).header("content-length", "5").body(()).unwrap().into_parts();
    let ask = Ask { head, body: RequestBody::given(Bytes::from_static(b"small")) };
    let is_stored = async {
        while inner.0.lock().needles.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ = behind_the_door(&app, caller(), TABLE.find(path), ask) => panic!("it was answered before"),
        () = is_stored => {}
    }
    assert!(inner.0.lock().files.is_empty(), "the filer knows of it already");
    assert_eq!(app.requests.available_permits(), app.config.requests_max - 1, "its place is kept");
    app.tasks.close();
    app.tasks.wait().await;
    assert_eq!(app.requests.available_permits(), app.config.requests_max);
    let world = inner.0.lock();
    let Some(Content::Chunk(named)) = world.files.get(b"a/file".as_slice()) else { panic!("no file") };
    let copy: Copy = named.new_copy.clone().unwrap().try_into().unwrap();
    let Location::Volume { volume, cookie } = copy.location else { panic!("it is in a volume") };
    assert_eq!(world.needles.keys().collect::<Vec<_>>(), [&(volume.0, cookie.0)]);
}

#[tokio::test]
async fn a_number_that_others_have_passed_costs_no_second_copy() {
    let inner = Inner::default();
    inner.0.lock().commit_failures.push_back(ErrorCode::SequencePassed);
    let app = app(&inner);
    put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(b"slow"))).await.unwrap();
    let world = inner.0.lock();
    assert_eq!(world.calls, ["begin", "append", "put", "put"]);
    let [begun, passed, last] = &world.numbers[..] else { panic!("{:?}", world.numbers) };
    assert_eq!((begun, begun.0 == last.0, begun.1 < last.1), (passed, true, true));
}

/// A staged chunk as the filer returns it with its file.
fn located(bytes: &Bytes, codec: Codec, data: StagedData) -> LocatedChunk {
    let copy = Copy {
        id: CopyId::from_random(1),
        location: Location::Staged { group: 0, number: 7 },
        codec,
        stored_bytes: data.length(),
        state: CopyState::Live,
    };
    let chunk = Chunk { hash: sha(bytes), size: bytes.len() as u32 };
    LocatedChunk { number: 0, offset: 0, chunk, copy, staged: Some(data), lock: None }
}

#[tokio::test]
async fn what_came_with_the_file_is_read_without_another_call() {
    let inner = Inner::default();
    let app = app(&inner);
    let bytes: Bytes = (0..4000).flat_map(|n: u32| (n / 9).to_be_bytes()).take(8000).collect();
    let compressed = Encoder::default().encode(&bytes).unwrap();
    let source = Source { path: "a/file".into(), content_hash: None, manifest: None };
    for (codec, data) in [(Codec::PLAIN, bytes.clone()), (Codec::ZSTD, compressed.into())] {
        for (start, end) in [(0, 8000), (100, 250), (7999, 8000)] {
            let located = located(&bytes, codec, StagedData::new(data.clone()));
            let wanted = Wanted { located: located.clone(), start, end };
            let read = read_whole(&app, &caller(), &source, wanted).await.unwrap();
            assert_eq!(read, bytes[start as usize..end as usize], "{codec:?} {start}..{end}");
            let plan = Plan::new(u64::from(start), u64::from(end), vec![located]);
            let download = Download { app: app.clone(), caller: caller(), source: source.clone(), plan };
            let pieces: Vec<_> = download.start().await.unwrap().collect().await;
            let pieces: Vec<Bytes> = pieces.into_iter().map(Result::unwrap).collect();
            assert_eq!(pieces.concat(), bytes[start as usize..end as usize]);
        }
        assert!(inner.0.lock().calls.is_empty());
        let located = located(&bytes, codec, StagedData::received(data, 1));
        let wanted = Wanted { located, start: 0, end: 8000 };
        let damaged = read_whole(&app, &caller(), &source, wanted).await.unwrap_err();
        assert_eq!(damaged.code, ErrorCode::Corrupt);
        // The report makes the next PUT of the content store a new copy.
        assert_eq!(std::mem::take(&mut inner.0.lock().calls), ["report"]);
    }
}
