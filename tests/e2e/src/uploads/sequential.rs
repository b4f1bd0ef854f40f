//! Error cases of both sequential upload protocols, and the state that they leave.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;

use super::limits::{set_quota, wait_for_quota_release};
use super::{MIB, tenant};
use crate::harness::{Api, Pattern, Response, seed, shared_server};

/// A sequential upload protocol.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Protocol {
    Tus,
    Ietf,
}
use Protocol::{Ietf, Tus};

const PROTOCOLS: [Protocol; 2] = [Tus, Ietf];

impl Protocol {
    /// Starts an upload of `length` bytes, or of unknown length.
    async fn begin(
        self,
        api: &Api,
        path: &str,
        length: Option<&str>,
        extra_headers: &[(&str, &str)],
    ) -> Response {
        let length = length.map(|length| ("upload-length", length));
        let (url, metadata) = match self {
            Tus => ("/api/tus".to_owned(), format!("path {}", STANDARD.encode(path))),
            Ietf => (format!("/api/nfs/files/{path}"), String::new()),
        };
        let mut headers = match self {
            Tus => vec![("tus-resumable", "1.0.0"), ("upload-metadata", metadata.as_str())],
            Ietf => vec![("upload-complete", "?0")],
        };
        headers.extend(length.or((self == Tus).then_some(("upload-defer-length", "1"))));
        headers.extend(extra_headers);
        api.send(Method::POST, &url, &headers, "").await
    }

    /// Appends `body` at `offset`. Passing `length` marks this as the last request.
    async fn append(self, api: &Api, url: &str, offset: &str, length: Option<&str>, body: &[u8]) -> Response {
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

    async fn request(self, api: &Api, method: Method, url: &str) -> Response {
        api.send(method, url, &[("tus-resumable", "1.0.0")], "").await
    }

    fn url_prefix(self) -> &'static str {
        match self {
            Tus => "/api/tus/",
            Ietf => "/api/partial/",
        }
    }
}

fn url(started: &Response) -> String {
    assert_eq!(started.status, 201, "{}", started.text());
    started.header("location").unwrap().to_owned()
}

#[tokio::test]
async fn uploads_sequential_resume_after_quota_increase() {
    let _server = shared_server();
    let api = tenant("uploads-in-order");
    let file = Pattern::new(seed(), 3 * MIB as u64).bytes();
    let length = file.len().to_string();
    for protocol in PROTOCOLS {
        set_quota("uploads-in-order", 2 * MIB);
        protocol.begin(&api, "large", Some(&length), &[]).await.refused(413, "quota_exceeded");
        let url = url(&protocol.begin(&api, "large", None, &[]).await);
        assert_eq!(protocol.append(&api, &url, "0", None, &file[..MIB]).await.status, 204);
        let confirmed = MIB.to_string();
        let refused = protocol.append(&api, &url, &confirmed, None, &file[MIB..]).await;
        refused.refused(413, "quota_exceeded");
        assert_eq!(refused.header("upload-offset"), Some(confirmed.as_str()), "{protocol:?}");
        let state = protocol.request(&api, Method::HEAD, &url).await.ok();
        assert_eq!(state.header("upload-offset"), Some(confirmed.as_str()), "{protocol:?}");
        set_quota("uploads-in-order", 3 * MIB);
        protocol.append(&api, &url, &confirmed, Some(&length), &file[MIB..]).await.ok();
        assert!(api.get("large").await.ok().body == file, "{protocol:?}");
        api.delete("large").await.ok();
        wait_for_quota_release(&api).await;
    }
}

#[tokio::test]
async fn uploads_sequential_reject_invalid_requests() {
    let _server = shared_server();
    let (api, other) = (tenant("uploads-strict"), tenant("uploads-stranger"));
    for protocol in PROTOCOLS {
        for (length, status, code) in [
            ("8796093022209", 413, "too_large"),
            ("18446744073709551615", 413, "too_large"),
            ("18446744073709551616", 400, "invalid_argument"),
            ("-1", 400, "invalid_argument"),
            ("+5", 400, "invalid_argument"),
            ("5e3", 400, "invalid_argument"),
            ("", 400, "invalid_argument"),
        ] {
            let refused = protocol.begin(&api, "a", Some(length), &[]).await;
            assert_eq!(
                (refused.status, refused.error_code().as_str()),
                (status, code),
                "{protocol:?} {length:?}"
            );
        }
        let url = url(&protocol.begin(&api, "a", Some("5"), &[]).await);
        for (offset, body, status) in [
            ("1", "ello", 409),
            ("5", "", 409),
            ("18446744073709551615", "x", 409),
            ("18446744073709551616", "x", 400),
            ("-1", "x", 400),
            ("0", "hello!", 400),
        ] {
            let refused = protocol.append(&api, &url, offset, None, body.as_bytes()).await;
            assert_eq!(refused.status, status, "{protocol:?} {offset} {body:?}: {}", refused.text());
        }
        let state = protocol.request(&api, Method::HEAD, &url).await.ok();
        assert_eq!(
            state.header("upload-offset"),
            Some("0"),
            "{protocol:?}: refused requests must store nothing"
        );

        // The upload is invisible to anyone who did not start it.
        let unknown = format!("{}{}", protocol.url_prefix(), "0".repeat(32));
        let malformed = format!("{}x", protocol.url_prefix());
        for (api, url) in [(&other, &url), (&api, &unknown), (&api, &malformed)] {
            for method in [Method::HEAD, Method::DELETE] {
                assert_eq!(protocol.request(api, method, url).await.status, 404, "{protocol:?} {url}");
            }
            protocol.append(api, url, "0", Some("5"), b"hello").await.refused(404, "not_found");
        }
        assert_eq!(protocol.request(&api, Method::DELETE, &url).await.status, 204);
        protocol.append(&api, &url, "0", Some("5"), b"hello").await.refused(404, "not_found");
    }
    wait_for_quota_release(&api).await;
}

#[tokio::test]
async fn uploads_sequential_keep_data_after_failed_precondition() {
    let _server = shared_server();
    let api = tenant("uploads-taken");
    for protocol in PROTOCOLS {
        let create_only = [("if-none-match", "*")];
        let url = url(&protocol.begin(&api, "taken", Some("3"), &create_only).await);
        api.put("taken", "old").await.ok();
        protocol.append(&api, &url, "0", Some("3"), b"new").await.refused(412, "precondition_failed");
        assert_eq!(api.get("taken").await.body, "old");
        api.delete("taken").await.ok();
        // The received bytes were kept, so an empty request completes the upload.
        protocol.append(&api, &url, "3", Some("3"), b"").await.ok();
        assert_eq!(api.get("taken").await.ok().body, "new", "{protocol:?}");
        api.delete("taken").await.ok();
    }
    wait_for_quota_release(&api).await;
}
