//! An opened version of a file, and the handle that keeps it readable after it has left its path.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fuser::Errno;
use hay_common::ids::ContentHash;
use hay_http_client::Node;
use hay_http_client::api::HandleRequest;
use hay_http_client::remote::RemotePath;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use crate::data::StoredFile;
use crate::limits::HANDLE_RENEWAL_INTERVAL;
use crate::server::{Result, Server, is_gone};

/// A handle on the server. It is renewed until it is dropped.
pub struct Handle {
    pub address: RemotePath,
    pub etag: Option<ContentHash>,
    renew_now: mpsc::Sender<()>,
    renewal: AbortHandle,
}

impl Handle {
    pub async fn open(server: &Arc<Server>, path: &RemotePath, etag: Option<ContentHash>) -> Result<Self> {
        let request = HandleRequest {
            path: path.absolute(),
            holder: server.client.random().u128() as u64,
            if_match: etag.map(|etag| etag.to_string()),
            close: false,
        };
        let handle = server.attempt(server.client.hold_file(&request)).await?;
        let address = RemotePath::parse(&handle.address).map_err(|_| Errno::EINVAL)?;
        let (renew_now, wakeups) = mpsc::channel(1);
        let renewal =
            tokio::spawn(renew(server.clone(), HandleRequest { path: handle.address, ..request }, wakeups));
        Ok(Self { address, etag: parse_etag(&handle.etag), renew_now, renewal: renewal.abort_handle() })
    }
}

async fn renew(server: Arc<Server>, mut request: HandleRequest, mut wakeups: mpsc::Receiver<()>) {
    while !request.close {
        request.close = tokio::time::timeout(HANDLE_RENEWAL_INTERVAL, wakeups.recv()).await == Ok(None);
        if server.attempt(server.client.hold_file(&request)).await == Err(Errno::ENOENT) {
            return;
        }
    }
}

pub fn parse_etag(quoted: &str) -> Option<ContentHash> {
    quoted.trim_matches('"').parse().ok()
}

pub struct Version {
    pub file: Arc<StoredFile>,
    handle: Mutex<Option<Handle>>,
    /// The path at which the server has refused a handle.
    refused_at: Mutex<Option<RemotePath>>,
    is_displaced: AtomicBool,
}

impl Version {
    pub fn new(file: Arc<StoredFile>, handle: Option<Handle>) -> Arc<Self> {
        Arc::new(Self {
            file,
            handle: Mutex::new(handle),
            refused_at: Mutex::default(),
            is_displaced: AtomicBool::new(false),
        })
    }

    pub fn node(&self) -> &Node {
        self.file.node()
    }

    pub fn has_data_of(&self, node: &Node) -> bool {
        self.node().etag == node.etag && self.node().size == node.size
    }

    /// The address of the handle, unless it has ended.
    pub fn address(&self) -> Option<RemotePath> {
        let handle = self.handle.lock();
        handle.as_ref().filter(|handle| !handle.renewal.is_finished()).map(|handle| handle.address.clone())
    }

    /// Tries to have a handle for the file's present `path`, whose grants then govern it.
    pub async fn hold(&self, server: &Arc<Server>, path: &RemotePath) {
        let is_held = self.address().is_some_and(|address| address.original() == path.as_str());
        if is_held || self.node().size == 0 || self.refused_at.lock().as_ref() == Some(path) {
            return;
        }
        match Handle::open(server, path, self.node().etag).await {
            Ok(handle) => *self.handle.lock() = Some(handle),
            Err(Errno::EIO) => {}
            Err(_) => *self.refused_at.lock() = Some(path.clone()),
        }
    }

    /// Reads through the handle from now on. The renewal makes the server count the bytes.
    pub fn displace(&self) {
        if !self.is_displaced.swap(true, Ordering::Relaxed)
            && let Some(handle) = &*self.handle.lock()
        {
            let _ = handle.renew_now.try_send(());
        }
    }

    /// Lets the handle expire instead of closing it.
    pub fn abandon_handle(&self) {
        if let Some(handle) = self.handle.lock().take() {
            handle.renewal.abort();
        }
    }

    /// Fails with `ESTALE` if neither `path` nor the handle has this version.
    pub async fn read(&self, server: &Server, path: &RemotePath, range: Range<u64>) -> Result<Bytes> {
        let address = self.address();
        let mut sources = [Some(path), address.as_ref()];
        if self.is_displaced.load(Ordering::Relaxed) {
            sources.reverse();
        }
        for source in sources {
            let Some(source) = source else { continue };
            match server
                .call(|| self.file.read(source, range.start, (range.end - range.start) as usize))
                .await
            {
                Err(errno) if errno == Errno::ESTALE || is_gone(errno) => self.displace(),
                result => return result,
            }
        }
        Err(Errno::ESTALE)
    }
}
