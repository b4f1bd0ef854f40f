//! Finds the address and scheme of a request's client, which may be behind proxies (docs/operations/network.md).
//!
//! `Forwarded` and `X-Real-IP` are never a source, because proxies that do not set them pass on the client's.
//!
//! The client's address and scheme are resolved once for each request, because a proxy shares its connections between
//! clients. `X-Forwarded-For` is read from the right, since only the entries that trusted proxies appended are
//! reliable. Any client can make its address unknown with a header, so an unknown address never gains: policies take
//! the worst case, and limits count the connection's address. A gateway that trusts none reports forwarded requests to
//! the leading filer, which keeps the time in memory. The status searches the policies only after such a report.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hay_cluster_client::filer::Connection;
use http::{HeaderMap, HeaderName};

use crate::config::proxies::TrustedProxy;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Stands for a client that no trusted proxy has named. A proxy's own address would give it the access of the
/// internal network.
const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Returns the client's connection, given that of the gateway's `socket`. The result holds for one request, because
/// a proxy sends the requests of many clients over one connection.
pub(crate) fn resolve(proxies: &[TrustedProxy], socket: Connection, headers: &HeaderMap) -> Connection {
    let is_trusted = |address: IpAddr| proxies.iter().any(|proxy| proxy.contains(address));
    if !is_trusted(socket.peer) {
        return if is_forwarded(headers) { Connection { peer: UNKNOWN_CLIENT, ..socket } } else { socket };
    }
    // Each proxy appends its own peer. The client may have written everything before its own entry, so the search
    // must not skip an unreadable one.
    let mut hops = entries(headers, FORWARDED_FOR).rev().map(parse_address);
    let client = hops.find(|hop| !hop.is_some_and(is_trusted)).flatten();
    let is_tls = if headers.contains_key(FORWARDED_PROTO) {
        // A proxy that appends its value leaves the client's in place.
        entries(headers, FORWARDED_PROTO).all(|scheme| scheme.eq_ignore_ascii_case(b"https"))
    } else {
        socket.is_tls && !is_forwarded(headers)
    };
    Connection { peer: client.unwrap_or(UNKNOWN_CLIENT), is_tls }
}

/// Whether the request claims to have passed a proxy.
fn is_forwarded(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(HeaderName::as_str);
    names.any(|name| name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "via" | "x-real-ip"))
}

/// The client's address according to the nearest proxy. Without a proxy, the client chooses it.
pub(crate) fn claimed_address(headers: &HeaderMap) -> Option<IpAddr> {
    entries(headers, FORWARDED_FOR).next_back().and_then(parse_address)
}

/// The entries of all lines of a header. They are bytes, so that a client's invalid text cannot hide the entry that
/// a proxy has added to the same line.
fn entries(headers: &HeaderMap, name: HeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Some load balancers add the client's port, or put an IPv6 address in brackets.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?;
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    /// Resolves a request that arrives over TLS, with one header line for each line of `lines`.
    fn resolved(peer: &str, name: &'static str, lines: &str) -> Connection {
        let proxies = ["10.0.0.0/24", " fd00::1", "::ffff:10.1.0.0/112"];
        let proxies = proxies.map(|text| text.parse::<TrustedProxy>().unwrap());
        let mut headers = HeaderMap::new();
        for line in lines.lines() {
            headers.append(name, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        resolve(&proxies, Connection { peer: peer.parse().unwrap(), is_tls: true }, &headers)
    }

    #[test]
    fn client_is_the_last_hop_that_is_not_trusted() {
        for (lines, client) in [
            ("192.0.2.1", "192.0.2.1"),
            ("10.9.9.9, 192.0.2.1, 10.1.2.3,fd00::1", "192.0.2.1"),
            ("10.9.9.9\n192.0.2.1\n::ffff:10.0.0.2", "192.0.2.1"),
            ("é, 192.0.2.1:4711", "192.0.2.1"),
            ("::ffff:192.0.2.1", "192.0.2.1"),
            ("[2001:db8::1]:443", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("10.9.9.9, unknown, 10.0.0.2", "0.0.0.0"),
            ("10.9.9.9,", "0.0.0.0"),
            ("10.0.0.2", "0.0.0.0"),
            ("", "0.0.0.0"),
        ] {
            assert_eq!(resolved("10.0.0.1", "x-forwarded-for", lines).peer.to_string(), client, "{lines}");
            let untrusted = if lines.is_empty() { "10.2.0.1" } else { "0.0.0.0" };
            assert_eq!(resolved("10.2.0.1", "x-forwarded-for", lines).peer.to_string(), untrusted);
        }
        assert_eq!(resolved("10.0.0.1", "x-real-ip", "10.9.9.9").peer, UNKNOWN_CLIENT);
    }

    #[test]
    fn forwarded_request_is_secure_only_if_every_entry_is_https() {
        let is_tls = |lines: &str| resolved("10.0.0.1", "x-forwarded-proto", lines).is_tls;
        assert_eq!(["https", "HTTPS, https", ""].map(is_tls), [true; 3]);
        assert_eq!(["http", "https\nhttp", "http, https", "on"].map(is_tls), [false; 4]);
        assert!(!resolved("10.0.0.1", "x-forwarded-for", "192.0.2.1").is_tls);
    }

    #[test]
    fn other_senders_keep_the_scheme_of_their_connection() {
        for is_tls in [false, true] {
            for scheme in ["http", "https"] {
                let headers = HeaderMap::from_iter([(FORWARDED_PROTO, HeaderValue::from_static(scheme))]);
                let socket = Connection { peer: Ipv4Addr::LOCALHOST.into(), is_tls };
                assert_eq!(resolve(&[], socket, &headers), Connection { peer: UNKNOWN_CLIENT, is_tls });
            }
        }
    }

    #[test]
    fn names_and_unlimited_ranges_are_not_proxies() {
        for text in ["", "*", "ingress", "10.0.0.1:80", "10.0.0.0/33", "0.0.0.0/0", "::/0", "::ffff:0:0/96"] {
            assert!(text.parse::<TrustedProxy>().is_err(), "{text}");
        }
    }
}
