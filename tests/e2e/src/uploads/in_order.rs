//! Error cases of both sequential upload protocols, and the state that they leave.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;

use super::limits::{limit, nothing_is_held};
use super::{MIB, tenant};
use crate::harness::{Answer, Api, Pattern, seed, shared_server};

/// A sequential upload protocol.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Standard {
    Tus,
    Ietf,
}
use Standard::{Ietf, Tus};

const BOTH: [Standard; 2] = [Tus, Ietf];

impl Standard {
    /// Starts an upload of `length` bytes, or of unknown length.
    async fn begin(self, api: &Api, path: &str, length: Option<&str>, more: &[(&str, &str)]) -> Answer {
        let length = length.map(|length| ("upload-length", length));
        let (url, said) = match self {
            Tus => ("/api/tus".to_owned(), format!("path {}", STANDARD.encode(path))),
            Ietf => (format!("/api/nfs/files/{path}"), String::new()),
        };
        let mut headers = match self {
            Tus => vec![("tus-resumable", "1.0.0"), ("upload-metadata", said.as_str())],
            Ietf => vec![("upload-complete", "?0")],
        };
        headers.extend(length.or((self == Tus).then_some(("upload-defer-length", "1"))));
        headers.extend(more);
        api.send(Method::POST, &url, &headers, "").await
    }

    /// Appends `body` at `offset`. Passing `length` marks this as the last request.
    async fn go_on(self, api: &Api, url: &str, offset: &str, length: Option<&str>, body: &[u8]) -> Answer {
        let mut headers = match self {
            Tus => vec![("tus-resumable", "1.0.0"), ("content-type", "application/offset+octet-stream")],
            Ietf => vec![
                ("content-type", "application/partial-upload"),
                ("upload-complete", if length.is_some() { "?1" } else { "?0" }),
            ],
        };
        headers.push(("upload-offset", offset));
        headers.extend(length.map(|length| ("upload-length", length)));
        api.send(Method::PATCH, url, &headers, body.to_vec()).await
    }

    async fn ask(self, api: &Api, method: Method, url: &str) -> Answer {
        api.send(method, url, &[("tus-resumable", "1.0.0")], "").await
    }

    fn place(self) -> &'static str {
        match self {
            Tus => "/api/tus/",
            Ietf => "/api/partial/",
        }
    }
}

fn url(begun: &Answer) -> String {
    assert_eq!(begun.status, 201, "{}", begun.text());
    begun.header("location").unwrap().to_owned()
}

#[tokio::test]
async fn uploads_in_order_that_meet_the_quota_go_on_when_there_is_room() {
    let _server = shared_server();
    let api = tenant("uploads-in-order");
    let file = Pattern::new(seed(), 3 * MIB as u64).bytes();
    let length = file.len().to_string();
    for standard in BOTH {
        limit("uploads-in-order", 2 * MIB);
        standard.begin(&api, "large", Some(&length), &[]).await.refused(413, "quota_exceeded");
        let url = url(&standard.begin(&api, "large", None, &[]).await);
        assert_eq!(standard.go_on(&api, &url, "0", None, &file[..MIB]).await.status, 204);
        let had = MIB.to_string();
        let refused = standard.go_on(&api, &url, &had, None, &file[MIB..]).await;
        refused.refused(413, "quota_exceeded");
        assert_eq!(refused.header("upload-offset"), Some(had.as_str()), "{standard:?}");
        let kept = standard.ask(&api, Method::HEAD, &url).await.ok();
        assert_eq!(kept.header("upload-offset"), Some(had.as_str()), "{standard:?}");
        limit("uploads-in-order", 3 * MIB);
        standard.go_on(&api, &url, &had, Some(&length), &file[MIB..]).await.ok();
        assert!(api.get("large").await.ok().body == file, "{standard:?}");
        api.delete("large").await.ok();
        nothing_is_held(&api).await;
    }
}

#[tokio::test]
async fn uploads_in_order_refuse_what_they_can_not_be() {
    let _server = shared_server();
    let (api, other) = (tenant("uploads-strict"), tenant("uploads-stranger"));
    for standard in BOTH {
        for (length, status, code) in [
            ("8796093022209", 413, "too_large"),
            ("18446744073709551615", 413, "too_large"),
            ("18446744073709551616", 400, "invalid_argument"),
            ("-1", 400, "invalid_argument"),
            ("+5", 400, "invalid_argument"),
            ("5e3", 400, "invalid_argument"),
            ("", 400, "invalid_argument"),
        ] {
            let refused = standard.begin(&api, "a", Some(length), &[]).await;
            assert_eq!(
                (refused.status, refused.error_code().as_str()),
                (status, code),
                "{standard:?} {length:?}"
            );
        }
        let url = url(&standard.begin(&api, "a", Some("5"), &[]).await);
        for (offset, body, status) in [
            ("1", "ello", 409),
            ("5", "", 409),
            ("18446744073709551615", "x", 409),
            ("18446744073709551616", "x", 400),
            ("-1", "x", 400),
            ("0", "hello!", 400),
        ] {
            let refused = standard.go_on(&api, &url, offset, None, body.as_bytes()).await;
            assert_eq!(refused.status, status, "{standard:?} {offset} {body:?}: {}", refused.text());
        }
        let kept = standard.ask(&api, Method::HEAD, &url).await.ok();
        assert_eq!(kept.header("upload-offset"), Some("0"), "{standard:?}: nothing of all that was taken");

        // The upload is invisible to anyone who did not start it.
        let unknown = format!("{}{}", standard.place(), "0".repeat(32));
        let odd = format!("{}x", standard.place());
        for (api, url) in [(&other, &url), (&api, &unknown), (&api, &odd)] {
            for method in [Method::HEAD, Method::DELETE] {
                assert_eq!(standard.ask(api, method, url).await.status, 404, "{standard:?} {url}");
            }
            standard.go_on(api, url, "0", Some("5"), b"hello").await.refused(404, "not_found");
        }
        assert_eq!(standard.ask(&api, Method::DELETE, &url).await.status, 204);
        standard.go_on(&api, &url, "0", Some("5"), b"hello").await.refused(404, "not_found");
    }
    nothing_is_held(&api).await;
}

#[tokio::test]
async fn uploads_in_order_wait_where_their_path_was_taken_meanwhile() {
    let _server = shared_server();
    let api = tenant("uploads-taken");
    for standard in BOTH {
        let only_new = [("if-none-match", "*")];
        let url = url(&standard.begin(&api, "taken", Some("3"), &only_new).await);
        api.put("taken", "old").await.ok();
        standard.go_on(&api, &url, "0", Some("3"), b"new").await.refused(412, "precondition_failed");
        assert_eq!(api.get("taken").await.body, "old");
        api.delete("taken").await.ok();
        // The received bytes were kept, so an empty request completes the upload.
        standard.go_on(&api, &url, "3", Some("3"), b"").await.ok();
        assert_eq!(api.get("taken").await.ok().body, "new", "{standard:?}");
        api.delete("taken").await.ok();
    }
    nothing_is_held(&api).await;
}
