//! The HTTP load, used against both the server and the baseline, and the baseline itself: a bare hyper
//! server.

use std::convert::Infallible;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::connection::{Address, Connection};
use super::content::{Contents, ObjectBody};
use super::load::{Load, LoadError};

/// Number of objects per remote directory.
const OBJECTS_PER_DIRECTORY: u64 = 1_000;

/// How reads choose their objects.
#[derive(Debug, Clone, Copy)]
pub enum Reads {
    /// Pseudo-randomly among the first `object_count`, to defeat caching.
    Random { object_count: u64, seed: u64 },
    /// Sequentially, each once.
    Sequential,
    /// Always object 0, which the baseline holds in memory.
    First,
}

/// The kind of request to send.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// PUT a new object.
    Write,
    /// GET and verify an object.
    Read(Reads),
}

/// A load of requests to one server.
pub struct HttpLoad {
    address: Address,
    host: HeaderValue,
    authorization: Option<HeaderValue>,
    directory: String,
    query: String,
    contents: Contents,
    operation: Operation,
}

impl HttpLoad {
    /// Targets Haystore files below `prefix`, which must be percent-encoded and end in a slash.
    pub fn new(
        address: impl Into<Address>,
        authorization: Option<HeaderValue>,
        prefix: &str,
        contents: Contents,
        operation: Operation,
    ) -> Self {
        let directory = format!("/api/nfs/files/{prefix}");
        Self::with_base_path(address, authorization, directory, String::new(), contents, operation)
    }

    /// Targets any server, below the URL path `directory`, appending `query` to each request.
    pub fn with_base_path(
        address: impl Into<Address>,
        authorization: Option<HeaderValue>,
        directory: String,
        query: String,
        contents: Contents,
        operation: Operation,
    ) -> Self {
        let address = address.into();
        // A parsed host is always a valid header value.
        let host = HeaderValue::try_from(&address.host).unwrap_or(HeaderValue::from_static("localhost"));
        Self { address, host, authorization, directory, query, contents, operation }
    }

    fn request(
        &self,
        method: Method,
        object: u64,
        body: ObjectBody,
    ) -> Result<Request<ObjectBody>, LoadError> {
        let uri = format!("{}{}/{object}{}", self.directory, object / OBJECTS_PER_DIRECTORY, self.query);
        let mut request = Request::builder().method(method).uri(uri).header(HOST, &self.host);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(body).map_err(|e| LoadError::Start(e.to_string()))
    }
}

impl Load for HttpLoad {
    type Session = Connection<ObjectBody>;

    async fn open(&self) -> Result<Self::Session, LoadError> {
        Connection::open(&self.address).await
    }

    async fn execute(&self, connection: &mut Self::Session, number: u64) -> Result<(), LoadError> {
        match self.operation {
            Operation::Write => {
                let request = self.request(Method::PUT, number, self.contents.body(number))?;
                connection.write(request).await
            }
            Operation::Read(reads) => {
                let object = match reads {
                    Reads::Random { object_count, seed } => scatter(number, seed) % object_count.max(1),
                    Reads::Sequential => number,
                    Reads::First => 0,
                };
                let request = self.request(Method::GET, object, ObjectBody::empty())?;
                let mut verifier = self.contents.verifier(object);
                connection.read(request, |piece| verifier.update(piece)).await?;
                Ok(verifier.finish()?)
            }
        }
    }
}

/// Hashes `number`, so that consecutive operations read unrelated objects.
fn scatter(number: u64, seed: u64) -> u64 {
    let value = (number ^ seed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    value ^ (value >> 32)
}

/// Runs a bare HTTP server that answers every GET with `object` and discards every PUT.
pub async fn serve(listener: TcpListener, object: Bytes) -> std::io::Result<()> {
    serve_with(listener, move |request| respond(request, object.clone())).await
}

/// Runs a bare HTTP server with the handler `respond`.
pub async fn serve_with<F, B>(
    listener: TcpListener,
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) -> std::io::Result<()>
where
    F: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let service = service_fn(respond.clone());
        tokio::spawn(async move {
            // The client reports broken connections.
            let _ = http1::Builder::new()
                .max_buf_size(1 << 20)
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn respond(request: Request<Incoming>, object: Bytes) -> Result<Response<Full<Bytes>>, Infallible> {
    if request.method() == Method::GET {
        let mut response = Response::new(Full::new(object));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        return Ok(response);
    }
    let mut body = request.into_body();
    let mut response = Response::new(Full::new(Bytes::new()));
    *response.status_mut() = StatusCode::CREATED;
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            *response.status_mut() = StatusCode::BAD_REQUEST;
        }
    }
    Ok(response)
}
