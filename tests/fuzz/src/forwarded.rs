//! Forwarding headers. The input is what a client sends in them. It must not change what its proxy reports.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};

use crate::filer::Connection;
use crate::forwarded_parser::{claimed_address, resolve};
use crate::trusted_proxies::TrustedProxy;

const CLIENT: &str = "192.0.2.1";

pub fn seeds() -> Vec<Vec<u8>> {
    ["198.51.100.7, 10.0.0.2:443", "[::ffff:10.0.0.3], [fd00::1]:80", "https", "::ffff:10.1.0.0/112"]
        .map(Vec::from)
        .into()
}

pub fn check(input: &[u8]) -> bool {
    let _ = String::from_utf8_lossy(input).parse::<TrustedProxy>();
    let proxies = ["10.0.0.0/24".parse::<TrustedProxy>().unwrap()];
    let client: IpAddr = CLIENT.parse().unwrap();
    let from_proxy = Connection { peer: "10.0.0.1".parse().unwrap(), is_tls: true };
    let from_client = Connection { peer: client, is_tls: false };

    let Some(sent) = headers(input, "", "") else { return false };
    let claimed = resolve(&proxies, from_client, &sent);
    assert!(claimed.peer.is_unspecified() && !claimed.is_tls);
    assert!(!proxies[0].contains(resolve(&proxies, from_proxy, &sent).peer));

    let appended = headers(input, &format!(", {CLIENT}"), ", http").unwrap();
    assert_eq!(resolve(&proxies, from_proxy, &appended), from_client);
    assert_eq!(claimed_address(&appended), Some(client));
    true
}

fn headers(sent: &[u8], for_suffix: &str, proto_suffix: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, suffix) in [("x-forwarded-for", for_suffix), ("x-forwarded-proto", proto_suffix)] {
        headers.insert(name, HeaderValue::from_bytes(&[sent, suffix.as_bytes()].concat()).ok()?);
    }
    Some(headers)
}
