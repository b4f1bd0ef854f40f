//! Failover between equivalent gateways. Requests go to one server until it fails.

use std::sync::atomic::{AtomicUsize, Ordering};

use reqwest::Url;

/// A non-empty list of server URLs, as `http://HOST:PORT` without a trailing slash.
pub(super) struct Servers {
    addresses: Vec<String>,
    /// Index of the server in use, taken modulo the list's length.
    current: AtomicUsize,
}

impl Servers {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self { addresses, current: AtomicUsize::new(0) }
    }

    /// The server to send requests to.
    pub(super) fn current(&self) -> &str {
        let at = self.current.load(Ordering::Relaxed) % self.addresses.len().max(1);
        self.addresses.get(at).map_or("", String::as_str)
    }

    /// Fails over from the server of a failed request to the next one, unless another request already has.
    pub(super) fn fail_over(&self, request: &Url) {
        let is_failed =
            |address: &String| Url::parse(address).is_ok_and(|url| url.origin() == request.origin());
        if let Some(at) = self.addresses.iter().position(is_failed) {
            let next = (at + 1) % self.addresses.len().max(1);
            let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_failures_fail_over_once() {
        let servers = Servers::new(vec!["http://a:1".to_owned(), "http://b".to_owned()]);
        let url = |text: &str| Url::parse(text).unwrap();
        assert_eq!(servers.current(), "http://a:1");
        servers.fail_over(&url("http://a:1/api/nfs/files/x"));
        servers.fail_over(&url("http://a:1/api/nfs/files/y"));
        assert_eq!(servers.current(), "http://b");
        servers.fail_over(&url("http://elsewhere/"));
        assert_eq!(servers.current(), "http://b");
        servers.fail_over(&url("http://b:80/z"));
        assert_eq!(servers.current(), "http://a:1", "the default port is the same server");
    }
}
