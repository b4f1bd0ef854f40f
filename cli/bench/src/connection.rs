//! A minimal HTTP/1 connection. The load client must use little CPU compared with the server.

use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::content::VerifyError;
use super::load::LoadError;

/// Where and how to connect.
#[derive(Clone)]
pub struct Address {
    pub socket: SocketAddr,
    /// The `Host` header.
    pub host: String,
    /// For HTTPS, the TLS settings and the name that the server's certificate must have.
    pub tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Self { socket, host: socket.to_string(), tls: None }
    }
}

/// A persistent connection for sequential requests with body type `B`.
pub struct Connection<B> {
    sender: SendRequest<B>,
}

impl<B: Body<Data = Bytes, Error = Infallible> + Send + 'static> Connection<B> {
    pub async fn open(address: &Address) -> Result<Self, LoadError> {
        let connect = async {
            let stream = TcpStream::connect(address.socket).await?;
            stream.set_nodelay(true)?;
            match &address.tls {
                Some((tls, name)) => Self::start(Box::pin(tls.connect(name.clone(), stream)).await?).await,
                None => Self::start(stream).await,
            }
        };
        connect.await.map_err(|error| LoadError::Connect(address.socket, error.to_string()))
    }

    async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> std::io::Result<Self> {
        let handshake = Builder::new().max_buf_size(1 << 20).handshake(TokioIo::new(stream));
        let (sender, driver) = Box::pin(handshake).await.map_err(std::io::Error::other)?;
        tokio::spawn(driver);
        Ok(Self { sender })
    }

    /// Sends a request and returns the response. An unsuccessful status becomes an error.
    async fn send(&mut self, request: Request<B>) -> Result<Response<Incoming>, LoadError> {
        self.sender.ready().await.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        let response =
            self.sender.send_request(request).await.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = http_body_util::Limited::new(response.into_body(), 64 << 10).collect().await;
        let body =
            body.map(|body| String::from_utf8_lossy(&body.to_bytes()).into_owned()).unwrap_or_default();
        Err(LoadError::Refused(status.as_u16(), body))
    }

    /// Sends a request and drains the response.
    pub async fn write(&mut self, request: Request<B>) -> Result<(), LoadError> {
        let mut body = self.send(request).await?.into_body();
        while let Some(frame) = body.frame().await {
            frame.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
        }
        Ok(())
    }

    /// Sends a request and passes each piece of the response body to `verify`.
    pub async fn read(
        &mut self,
        request: Request<B>,
        mut verify: impl FnMut(&[u8]) -> Result<(), VerifyError>,
    ) -> Result<(), LoadError> {
        let mut body = self.send(request).await?.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| LoadError::ConnectionLost(e.to_string()))?;
            if let Some(data) = frame.data_ref() {
                verify(data)?;
            }
        }
        Ok(())
    }
}
