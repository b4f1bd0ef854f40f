use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use super::*;

/// A fake of Vault's transit engine (API version 1.21) with one versioned key, `disk`.
struct Transit {
    version: u32,
    token: &'static str,
    /// If set, every request fails with this status.
    refuses: Option<StatusCode>,
}

impl Transit {
    /// Reverses the text instead of encrypting it, since secrecy is not under test.
    fn answer(&self, place: &str, token: &str, asked: &Value) -> (StatusCode, Value) {
        let refused = |status, why: &str| (status, json!({ "errors": [why] }));
        if let Some(status) = self.refuses {
            return refused(status, "not now");
        }
        if token != self.token {
            return refused(StatusCode::FORBIDDEN, "permission denied");
        }
        let text = |name: &str| asked[name].as_str().unwrap_or_default().to_owned();
        match place {
            "/v1/transit/encrypt/disk" => {
                let turned: String = text("plaintext").chars().rev().collect();
                let ciphertext = format!("vault:v{}:{turned}", self.version);
                (StatusCode::OK, json!({ "data": { "ciphertext": ciphertext, "key_version": self.version } }))
            }
            "/v1/transit/decrypt/disk" => {
                let ciphertext = text("ciphertext");
                let mut parts = ciphertext.splitn(3, ':').skip(1);
                let version = parts.next().and_then(|version| version[1..].parse::<u32>().ok());
                if version.is_none_or(|version| version > self.version) {
                    return refused(StatusCode::BAD_REQUEST, "invalid ciphertext: version is too new");
                }
                let plaintext: String = parts.next().unwrap_or_default().chars().rev().collect();
                (StatusCode::OK, json!({ "data": { "plaintext": plaintext } }))
            }
            _ => refused(StatusCode::NOT_FOUND, "no handler for route"),
        }
    }
}

async fn serve(transit: Arc<Mutex<Transit>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let transit = transit.clone();
            let answer = service_fn(move |request: Request<Incoming>| {
                let transit = transit.clone();
                async move {
                    let (head, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    let asked = serde_json::from_slice(&body).unwrap_or_default();
                    let token = head.headers.get("x-vault-token").map_or("", |token| token.to_str().unwrap());
                    let (status, told) = transit.lock().answer(head.uri.path(), token, &asked);
                    let reply =
                        Response::builder().status(status).body(Full::new(Bytes::from(told.to_string())));
                    Ok::<_, std::convert::Infallible>(reply.unwrap())
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), answer));
        }
    });
    address
}

#[tokio::test]
async fn vault_wraps_and_opens_and_says_why_not() {
    let transit = Arc::new(Mutex::new(Transit { version: 1, token: "s.good", refuses: None }));
    let (address, dir) = (serve(transit.clone()).await, tempfile::tempdir().unwrap());
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "s.good\n").unwrap();
    let keys = VaultKeys::new(&address, "disk", token_file.clone()).unwrap();
    let id = DomainKeyId::from_random(4);
    let first = keys.wrap(id, [3; 32]).await.unwrap();
    assert_eq!(first.master, "vault:disk:v1");
    transit.lock().version = 2;
    let second = keys.wrap(id, [3; 32]).await.unwrap();
    assert_eq!(second.master, "vault:disk:v2", "Vault has rotated its key");
    for key in [&first, &second] {
        assert_eq!(keys.unwrap(key).await, Ok([3; 32]));
    }
    let moved = WrappedKey { id: DomainKeyId::from_random(5), ..first.clone() };
    assert_eq!(keys.unwrap(&moved).await.unwrap_err().code, ErrorCode::KeyUnavailable);
    let foreign = WrappedKey { master: "local:0123".into(), ..first.clone() };
    assert!(keys.unwrap(&foreign).await.unwrap_err().message.contains("local:0123"));
    // A rotated token is picked up without a restart.
    transit.lock().token = "s.new";
    let refused = keys.unwrap(&first).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::KeyUnavailable);
    assert!(
        refused.message.contains("permission denied") && !refused.message.contains("s.good"),
        "{refused}"
    );
    std::fs::write(&token_file, "s.new").unwrap();
    assert_eq!(keys.unwrap(&first).await, Ok([3; 32]));
    for status in [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS] {
        transit.lock().refuses = Some(status);
        let refused = keys.unwrap(&first).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::Unavailable, "it may be back soon");
    }
    let unknown = VaultKeys::new(&address, "other", token_file.clone()).unwrap();
    transit.lock().refuses = None;
    assert!(unknown.wrap(id, [3; 32]).await.unwrap_err().message.contains("no handler"));
}

#[tokio::test]
async fn why_vault_does_not_answer_is_said() {
    // A port that is bound but not listening refuses connections.
    let taken = tokio::net::TcpSocket::new_v4().unwrap();
    taken.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = format!("http://name:hidden@{}", taken.local_addr().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("token");
    std::fs::write(&token_file, "s.good").unwrap();
    let keys = VaultKeys::new(&address, "disk", token_file).unwrap();
    let silent = keys.wrap(DomainKeyId::from_random(4), [3; 32]).await.unwrap_err();
    assert_eq!(silent.code, ErrorCode::Unavailable);
    assert!(silent.message.contains("Connection refused"), "{silent}");
    for hidden in ["hidden", "s.good", "127.0.0.1"] {
        assert!(!silent.message.contains(hidden), "{silent}");
    }
}

#[test]
fn secrets_go_to_no_place_where_others_could_read_them() {
    let new = |address: &str, key: &str| VaultKeys::new(address, key, PathBuf::new()).map(drop);
    assert!(new("https://vault.example:8200", "disk").is_ok());
    for (address, key) in [("http://vault.example:8200", "disk"), ("https://v", "a/b"), ("https://v", "..")] {
        assert!(new(address, key).is_err(), "{address} {key}");
    }
}
