//! A fake token issuer for unit and end-to-end tests. It serves its keys over HTTP and signs any claims.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_common::clock::SystemClock;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

/// How the issuer responds to requests.
pub enum Behaviour {
    /// Responds normally.
    Healthy,
    /// Closes the connection without responding.
    Down,
    /// Reads the request and never responds.
    Silent,
    /// Sends this raw response to every request.
    RawResponse(String),
}

/// A running issuer, which stops when dropped.
pub struct Issuer {
    address: SocketAddr,
    shared: Arc<Mutex<Shared>>,
    key: EcdsaKeyPair,
    key_id: String,
}

struct Shared {
    behaviour: Behaviour,
    keys: Vec<Value>,
    /// Number of requests for its keys.
    key_requests: usize,
    is_stopped: bool,
}

pub fn encoded(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// Encodes a header and claims as the signing input.
pub fn message(head: &Value, claims: &Value) -> String {
    format!("{}.{}", encoded(head.to_string()), encoded(claims.to_string()))
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document.as_ref(), &random).unwrap()
}

fn jwk(id: &str, key: &EcdsaKeyPair) -> Value {
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    json!({ "kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": encoded(x), "y": encoded(y) })
}

impl Issuer {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, key, key_id) = (listener.local_addr().unwrap(), new_key(), "first".to_owned());
        let keys = vec![jwk(&key_id, &key)];
        let shared = Arc::new(Mutex::new(Shared {
            behaviour: Behaviour::Healthy,
            keys,
            key_requests: 0,
            is_stopped: false,
        }));
        let issuer = Self { address, shared: shared.clone(), key, key_id };
        let name = issuer.name();
        std::thread::spawn(move || {
            let mut held_connections = Vec::new();
            for stream in listener.incoming().map_while(Result::ok) {
                if shared.lock().unwrap().is_stopped {
                    break;
                }
                held_connections.extend(respond(stream, &name, &shared));
            }
        });
        issuer
    }

    /// The `iss` claim of its tokens.
    pub fn name(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn set_behaviour(&self, behaviour: Behaviour) {
        self.shared.lock().unwrap().behaviour = behaviour;
    }

    pub fn key_requests(&self) -> usize {
        self.shared.lock().unwrap().key_requests
    }

    /// Publishes an additional key.
    pub fn publish(&self, key: Value) {
        self.shared.lock().unwrap().keys.push(key);
    }

    /// Switches to a new signing key, and publishes only that key.
    pub fn rotate(&mut self, id: &str) {
        (self.key, self.key_id) = (new_key(), id.to_owned());
        self.shared.lock().unwrap().keys = vec![jwk(id, &self.key)];
    }

    pub fn head(&self) -> Value {
        json!({ "alg": "ES256", "typ": "JWT", "kid": self.key_id })
    }

    /// Returns the claims of a token that is valid for an hour.
    pub fn claims(&self, subject: &str, audience: &str) -> Value {
        let now = SystemClock::shared().wall_ms() / 1_000;
        json!({ "iss": self.name(), "sub": subject, "aud": audience, "iat": now, "exp": now + 3_600 })
    }

    pub fn sign(&self, head: &Value, claims: &Value) -> String {
        let message = message(head, claims);
        let signature = self.key.sign(&SystemRandom::new(), message.as_bytes()).unwrap();
        format!("{message}.{}", encoded(signature))
    }

    /// Returns a valid token.
    pub fn token(&self, subject: &str, audience: &str) -> String {
        self.sign(&self.head(), &self.claims(subject, audience))
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.shared.lock().unwrap().is_stopped = true;
        // Wake the thread, which is blocked in `accept`.
        drop(TcpStream::connect(self.address));
    }
}

/// Serves one request. Returns the connection if it must stay open.
fn respond(mut stream: TcpStream, name: &str, shared: &Mutex<Shared>) -> Option<TcpStream> {
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let (mut request, mut piece) = (Vec::new(), [0; 1_024]);
    while !request.ends_with(b"\r\n\r\n") {
        match stream.read(&mut piece) {
            Ok(0) | Err(_) => return None,
            Ok(length) => request.extend_from_slice(&piece[..length]),
        }
    }
    let mut shared = shared.lock().unwrap();
    let is_for = |path: &str| request.starts_with(format!("GET {path} ").as_bytes());
    let (status, body) = if is_for("/.well-known/openid-configuration") {
        ("200 OK", json!({ "issuer": name, "jwks_uri": format!("{name}/keys") }))
    } else if is_for("/keys") {
        shared.key_requests += 1;
        ("200 OK", json!({ "keys": shared.keys }))
    } else {
        ("404 Not Found", Value::Null)
    };
    let body = body.to_string();
    let length = body.len();
    let reply = match &shared.behaviour {
        Behaviour::Healthy => {
            format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
        }
        Behaviour::Down => return None,
        Behaviour::Silent => return Some(stream),
        Behaviour::RawResponse(reply) => reply.clone(),
    };
    drop(shared);
    // The client may already have disconnected.
    let _ = stream.write_all(reply.as_bytes());
    None
}
