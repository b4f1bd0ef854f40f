//! Tests of staged contents, whose bytes travel with the commit and with the lookup.

use hay_common::codec::Encoder;
use hay_common::staged::StagedData;
use http::Request;

use super::*;
use crate::message::unread::RequestBody;
use crate::routes::table::HttpRequest;
use crate::routes::{TABLE, dispatch_authenticated};

fn staging_up_to(bytes: u32) -> FakeServices {
    let services = FakeServices::default();
    services.0.lock().stage_bytes_max = bytes;
    services
}

#[tokio::test]
async fn small_content_is_staged_and_larger_is_appended() {
    let services = staging_up_to(10);
    let app = app(&services);
    let put = put_small(&app, small_body(&Bytes::from_static(b"0123456789"))).await.unwrap();
    assert_eq!((put.created, put.entry.size), (true, 10));
    {
        let mut fake_state = services.0.lock();
        assert_eq!(std::mem::take(&mut fake_state.calls), ["put"]);
        let staged = std::mem::take(&mut fake_state.staged);
        let data: StagedData = staged[0].data.clone();
        assert_eq!(data.verified().unwrap(), "0123456789");
        assert!(fake_state.needles.is_empty());
    }
    put_small(&app, small_body(&Bytes::from_static(b"0123456789+"))).await.unwrap();
    let fake_state = services.0.lock();
    assert_eq!(fake_state.calls, ["begin", "append", "put"]);
    assert!(fake_state.staged.is_empty());
}

#[tokio::test]
async fn rejected_staging_falls_back_to_a_volume() {
    for code in [ErrorCode::CopyGone, ErrorCode::SessionExpired] {
        let services = staging_up_to(100);
        services.0.lock().commit_failures.push_back(code);
        let app = app(&services);
        put_small(&app, small_body(&Bytes::from_static(b"again"))).await.unwrap();
        let fake_state = services.0.lock();
        assert_eq!(fake_state.calls, ["put", "begin", "append", "put"], "{code}");
        // All attempts share a sequence number, so a delayed first attempt gets the stored reply and cannot
        // restore old data. An expired session accepts no delayed commands.
        let [first_ticket, begin_ticket, last_ticket] = &fake_state.tickets[..] else {
            panic!("{:?}", fake_state.tickets)
        };
        assert_eq!(
            (begin_ticket, first_ticket == begin_ticket),
            (last_ticket, code == ErrorCode::CopyGone),
            "{code}"
        );
        assert_eq!(fake_state.needles.values().collect::<Vec<_>>(), [b"again".as_slice()]);
    }
    // Other errors are passed on to the client.
    let services = staging_up_to(100);
    services.0.lock().commit_failures.push_back(ErrorCode::QuotaExceeded);
    let app = app(&services);
    let error = put_small(&app, small_body(&Bytes::from_static(b"x"))).await;
    assert_eq!(error.unwrap_err().code, ErrorCode::QuotaExceeded);
    assert_eq!(services.0.lock().calls, ["put"]);
}

/// When a client disconnects, hyper drops its handler.
#[tokio::test(start_paused = true)]
async fn appended_copy_is_committed_after_a_disconnect() {
    let services = staging_up_to(100);
    let app = app(&services);
    // Opening a session tells the gateway the staging limit.
    app.deps.filer.session().await.unwrap();
    // The filer then refuses staging, and accepts the appended copy only on the second attempt.
    services.0.lock().commit_failures.extend([ErrorCode::CopyGone, ErrorCode::SequencePassed]);
    let path = "/api/nfs/files/a/file";
    let (head, ()) = Request::put(path).header("content-length", "5").body(()).unwrap().into_parts();
    let request = HttpRequest { head, body: RequestBody::from_bytes(Bytes::from_static(b"small")) };
    let wait_until_stored = async {
        while services.0.lock().needles.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ = dispatch_authenticated(&app, caller(), TABLE.find(path), request) => panic!("the write finished too early"),
        () = wait_until_stored => {}
    }
    assert!(services.0.lock().files.is_empty(), "the commit happened too early");
    assert_eq!(app.admission.requests.held(), 1, "the permit is still held");
    app.tasks.close();
    app.tasks.wait().await;
    assert_eq!(app.admission.requests.held(), 0);
    let fake_state = services.0.lock();
    let Some(NewContent::Chunk(reference)) = fake_state.files.get(b"a/file".as_slice()) else {
        panic!("no file")
    };
    let copy: Copy = reference.new_copy.unwrap();
    let Location::Volume { volume, cookie } = copy.location else { panic!("expected a volume location") };
    assert_eq!(fake_state.needles.keys().collect::<Vec<_>>(), [&(volume.0, cookie.0)]);
}

#[tokio::test]
async fn outdated_sequence_number_causes_no_second_append() {
    let services = FakeServices::default();
    services.0.lock().commit_failures.push_back(ErrorCode::SequencePassed);
    let app = app(&services);
    put_small(&app, small_body(&Bytes::from_static(b"slow"))).await.unwrap();
    let fake_state = services.0.lock();
    assert_eq!(fake_state.calls, ["begin", "append", "put", "put"]);
    let [begin_ticket, passed_ticket, last_ticket] = &fake_state.tickets[..] else {
        panic!("{:?}", fake_state.tickets)
    };
    assert_eq!(
        (begin_ticket, begin_ticket.0 == last_ticket.0, begin_ticket.1 < last_ticket.1),
        (passed_ticket, true, true)
    );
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
    let chunk = Chunk { hash: sha256(bytes), size: bytes.len() as u32 };
    LocatedChunk { number: 0, offset: 0, chunk, copy, staged: Some(data), key_material: None }
}

#[tokio::test]
async fn staged_content_is_read_without_another_call() {
    let services = FakeServices::default();
    let app = app(&services);
    let bytes: Bytes = (0..4000).flat_map(|n: u32| (n / 9).to_be_bytes()).take(8000).collect();
    let compressed = Encoder::default().encode(&bytes).unwrap();
    let source = FileRef { path: "a/file".into(), content_hash: None, manifest: None, is_hinted: false };
    for (codec, data) in [(Codec::PLAIN, bytes.clone()), (Codec::ZSTD, compressed.into())] {
        for (start, end) in [(0, 8000), (100, 250), (7999, 8000)] {
            let located = located(&bytes, codec, StagedData::new(data.clone()));
            let range = ChunkSlice { located: located.clone(), start, end };
            let read = read_whole(&app.reads, &caller(), &source, range).await.unwrap();
            assert_eq!(read, bytes[start as usize..end as usize], "{codec:?} {start}..{end}");
            let plan = Plan::new(u64::from(start), u64::from(end), vec![located]);
            let download =
                Download { reads: Arc::clone(&app.reads), caller: caller(), source: source.clone(), plan };
            let pieces: Vec<_> = download.start().await.unwrap().collect().await;
            let pieces: Vec<Bytes> = pieces.into_iter().map(Result::unwrap).collect();
            assert_eq!(pieces.concat(), bytes[start as usize..end as usize]);
        }
        assert!(services.0.lock().calls.is_empty());
        let located = located(&bytes, codec, StagedData::received(data, 1));
        let range = ChunkSlice { located, start: 0, end: 8000 };
        let damaged = read_whole(&app.reads, &caller(), &source, range).await.unwrap_err();
        assert_eq!(damaged.code, ErrorCode::Corrupt);
        // The report makes the next PUT of the content store a new copy.
        assert_eq!(std::mem::take(&mut services.0.lock().calls), ["report"]);
    }
}
