//! The mock's server, its request log and its faults.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};

use crate::or_panic;
use crate::xml_api::{self, Call, Store};

/// Requests in the log. Older ones are dropped.
const LOGGED_REQUESTS_MAX: usize = 100_000;

/// What happens to every request instead of its normal handling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// An error response. Like S3's, its body echoes the request's credentials.
    Status(u16),
    /// No response. The connection closes when the fault is changed.
    Hang,
    /// The connection closes without a response.
    Drop,
    /// An upload arrives with one flipped bit.
    Corrupt,
}

/// One bucket in memory, behind the part of the XML API that object_store uses. That part is the same as
/// S3's, so an S3 client works too. Credentials are not checked.
///
/// The server has its own thread, and stops when it is dropped.
pub struct GcsMock {
    address: SocketAddr,
    state: Arc<State>,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

struct State {
    store: Mutex<Store>,
    log: Mutex<VecDeque<(String, String, Option<String>)>>,
    fault: watch::Sender<Option<Fault>>,
}

impl GcsMock {
    /// Objects in one page of a listing. It is small, so that tests reach the second page.
    pub const PAGE_OBJECTS: usize = 20;

    pub fn start(bucket: &str) -> Self {
        let listener = or_panic(std::net::TcpListener::bind(("127.0.0.1", 0)), "bind the mock's port");
        or_panic(listener.set_nonblocking(true), "configure the mock's socket");
        let address = or_panic(listener.local_addr(), "read the mock's address");
        let state = Arc::new(State {
            store: Mutex::new(Store::new(bucket)),
            log: Mutex::default(),
            fault: watch::Sender::new(None),
        });
        let (stop, stopped) = oneshot::channel();
        let server_state = state.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            or_panic(runtime, "start the mock's runtime").block_on(async {
                tokio::spawn(serve(
                    or_panic(TcpListener::from_std(listener), "register the mock's socket"),
                    server_state,
                ));
                let _ = stopped.await;
            });
        });
        Self { address, state, server: Some((stop, thread)) }
    }

    /// The value for `cold.endpoint`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Writes a key file for `GOOGLE_APPLICATION_CREDENTIALS` into `dir`. With it, a client fetches no token.
    pub fn write_key_file(&self, dir: &Path) -> PathBuf {
        let path = dir.join("gcs-key.json");
        let unused = r#""client_email":"","private_key":"","private_key_id":"""#;
        let key = format!(r#"{{"gcs_base_url":"{}","disable_oauth":true,{unused}}}"#, self.endpoint());
        or_panic(std::fs::write(&path, key), "write the key file");
        path
    }

    /// All objects, by their full name in the bucket.
    pub fn objects(&self) -> BTreeMap<String, Vec<u8>> {
        self.state.store.lock().objects()
    }

    pub fn set_object(&self, name: impl AsRef<str>, bytes: impl Into<Vec<u8>>) {
        self.state.store.lock().insert(name.as_ref(), Bytes::from(bytes.into()));
    }

    pub fn remove_object(&self, name: impl AsRef<str>) {
        self.state.store.lock().remove(name.as_ref());
    }

    /// Answers reads of one object with 403 and this error code, or again normally.
    pub fn refuse_reads(&self, name: impl AsRef<str>, code: Option<&'static str>) {
        self.state.store.lock().refusals.insert(name.as_ref().to_owned(), code);
    }

    /// Refuses uploads without a checksum, as S3 does in a bucket with default retention.
    pub fn require_checksums(&self) {
        self.state.store.lock().requires_checksums = true;
    }

    /// Answers the next `count` conditional uploads as S3 does if another request for the object overlaps them.
    pub fn add_conflicts(&self, count: usize) {
        self.state.store.lock().conflicts += count;
    }

    /// Whether deleted objects stay readable by their version ids.
    pub fn set_versioned(&self, is_versioned: bool) {
        self.state.store.lock().is_versioned = is_versioned;
    }

    /// The method, object and `Range` header of the latest requests, oldest first, including those that met a
    /// fault. A listing is a `GET` with an empty object name.
    pub fn requests(&self) -> Vec<(String, String, Option<String>)> {
        self.state.log.lock().iter().cloned().collect()
    }

    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state.fault.send_replace(fault);
    }
}

impl Drop for GcsMock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.server.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

async fn serve(listener: TcpListener, state: Arc<State>) {
    loop {
        let (socket, _) = or_panic(listener.accept().await, "accept a connection to the mock");
        let _ = socket.set_nodelay(true);
        let state = state.clone();
        let service = service_fn(move |request| handle(state.clone(), request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}

/// An error closes the connection.
async fn handle(state: Arc<State>, request: Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let call = Call::parse(&head);
    // The fault is read first, so that a test that sees the request in the log can change it safely.
    let mut faults = state.fault.subscribe();
    let fault = *faults.borrow_and_update();
    {
        let mut log = state.log.lock();
        if log.len() == LOGGED_REQUESTS_MAX {
            log.pop_front();
        }
        log.push_back((call.method.to_string(), call.object.clone(), call.range.clone()));
    }
    let response = match fault {
        None => state.store.lock().answer(&call, body),
        Some(Fault::Corrupt) => {
            let mut altered = body.to_vec();
            altered.iter_mut().take(1).for_each(|byte| *byte ^= 1);
            state.store.lock().answer(&call, altered.into())
        }
        Some(Fault::Status(status)) => xml_api::injected_error(status, &head),
        Some(Fault::Hang) => {
            let _ = faults.changed().await;
            return Err(io::ErrorKind::TimedOut.into());
        }
        Some(Fault::Drop) => return Err(io::ErrorKind::ConnectionAborted.into()),
    };
    response.map_err(io::Error::other)
}
