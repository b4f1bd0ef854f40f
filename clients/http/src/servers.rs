//! Failover between equivalent gateways. Requests go to one server until it fails.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use reqwest::Url;

/// A non-empty list of server URLs, as `http[s]://HOST:PORT[/PATH]` without a trailing slash.
pub(super) struct Servers {
    addresses: Vec<String>,
    /// Index of the server in use, taken modulo the list's length.
    current: AtomicUsize,
    /// Indexes of the servers whose scheme or certificate was refused at the latest attempt.
    refused: Mutex<HashSet<usize>>,
}

impl Servers {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self { addresses, current: AtomicUsize::new(0), refused: Mutex::default() }
    }

    /// The server to send requests to.
    pub(super) fn current(&self) -> &str {
        let at = self.current.load(Ordering::Relaxed) % self.addresses.len().max(1);
        self.addresses.get(at).map_or("", String::as_str)
    }

    /// Fails over from the server of a failed request to the next one, unless another request already has.
    pub(super) fn fail_over(&self, request: &Url) {
        if let Some(at) = self.position(request) {
            let next = (at + 1) % self.addresses.len().max(1);
            let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Fails over from a server whose scheme or certificate was refused. Returns whether a server remains that
    /// has not been refused.
    pub(super) fn refuse(&self, request: &Url) -> bool {
        self.fail_over(request);
        let Some(at) = self.position(request) else { return false };
        let mut refused = self.refused.lock();
        refused.insert(at);
        refused.len() < self.addresses.len()
    }

    /// Records that a server responded, so an earlier refusal no longer applies.
    pub(super) fn accept(&self, request: &Url) {
        self.refused.lock().retain(|at| Some(*at) != self.position(request));
    }

    /// Finds the server of a request. Behind a proxy, servers may differ only in their paths, and the longest
    /// matching path decides.
    fn position(&self, request: &Url) -> Option<usize> {
        let matching = self.addresses.iter().enumerate().filter_map(|(at, address)| {
            let url = Url::parse(address).ok().filter(|url| url.origin() == request.origin())?;
            let route = request.path().strip_prefix(url.path().trim_end_matches('/'))?;
            route.starts_with('/').then_some((route.len(), at))
        });
        matching.min().map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_final_only_while_all_servers_are_refused() {
        let servers = Servers::new(vec!["https://a".to_owned(), "https://b".to_owned()]);
        let [a, b] = ["https://a/x", "https://b/x"].map(|text| Url::parse(text).unwrap());
        assert!(servers.refuse(&a) && servers.refuse(&a));
        assert_eq!(servers.current(), "https://b");
        assert!(!servers.refuse(&b));
        servers.accept(&a);
        assert!(servers.refuse(&b));
    }

    #[test]
    fn servers_of_one_origin_are_distinguished_by_path() {
        let servers = Servers::new(["http://a", "http://a/s", "http://a/s2"].map(str::to_owned).to_vec());
        for (path, at) in [("/api/x", 0), ("/s/api/x", 1), ("/s2/api/x", 2)] {
            assert_eq!(servers.position(&Url::parse(&format!("http://a{path}")).unwrap()), Some(at));
        }
    }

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
