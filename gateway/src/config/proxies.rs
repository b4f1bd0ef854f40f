//! The proxies whose forwarding headers the gateway accepts.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// The address of a reverse proxy, or a network of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrustedProxy(IpNet);

/// Why a text is not a [`TrustedProxy`].
#[derive(Debug, thiserror::Error)]
pub enum ParseTrustedProxyError {
    /// The text is neither an address nor a network.
    #[error("expected an IP address or a CIDR range, such as 10.0.0.7 or 10.42.0.0/16")]
    Malformed,
    /// The network has the prefix length 0.
    #[error("this range would make every client a trusted proxy; name only the proxies' addresses")]
    Unlimited,
}

impl FromStr for TrustedProxy {
    type Err = ParseTrustedProxyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let parsed = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        let mut network = parsed.map_err(|_| ParseTrustedProxyError::Malformed)?;
        // An IPv4 address that is mapped into IPv6 is compared as IPv4, which has 96 bits less.
        let base = network.addr().to_canonical();
        if base != network.addr() {
            let unmapped = network.prefix_len().checked_sub(96).and_then(|bits| IpNet::new(base, bits).ok());
            network = unmapped.ok_or(ParseTrustedProxyError::Malformed)?;
        }
        if network.prefix_len() == 0 { Err(ParseTrustedProxyError::Unlimited) } else { Ok(Self(network)) }
    }
}

impl TrustedProxy {
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}
