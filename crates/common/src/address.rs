//! Classification of network addresses.

use std::net::IpAddr;

/// Whether the host part of an address is a loopback host, so that its traffic cannot be intercepted on a
/// network.
pub fn is_loopback(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_hosts_are_loopback() {
        for host in ["localhost", "127.0.0.1", "127.8.0.1", "::1", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "files.example", "localhost.example", "10.0.0.1", "0.0.0.0", "[fe80::1]"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
