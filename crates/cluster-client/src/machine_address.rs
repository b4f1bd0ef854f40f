//! The one address of a machine that runs `hay server --peers`, from which the ports of its roles derive.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use hay_rpc::transport::check_address;

use crate::limits::{DIRECTORY_PORT_STEP, TIER_DIRECTORIES_MAX};

const DEFAULT_PORT: u16 = 7001;

/// The distance of a port from the machine's own. The first three give the default ports of the separate roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortOffset {
    Master = 0,
    Hot = 1,
    Filer = 2,
    Warm = 3,
    Cold = 4,
    Coded = 5,
    Draining = 6,
}

/// `HOST[:PORT]`. It is displayed with its port, which makes it the address of the machine's master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineAddress {
    /// A name in lower case, or an IP address without brackets.
    host: String,
    port: u16,
}

impl MachineAddress {
    #[must_use]
    pub fn with_ip(&self, ip: IpAddr) -> Self {
        Self { host: ip.to_string(), port: self.port }
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self, offset: PortOffset) -> u16 {
        self.port + offset as u16
    }

    pub fn shares_ports(&self, other: &Self) -> bool {
        self.host == other.host && self.port.abs_diff(other.port) <= PortOffset::Draining as u16
    }

    /// `HOST:PORT` of one of the machine's services.
    pub fn of(&self, offset: PortOffset) -> String {
        self.with_port(self.port(offset))
    }

    fn with_port(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.host),
        }
    }

    /// If one of the machine's directories would listen at `address`, returns its position among those of its kind.
    pub fn directory_position(&self, address: &str) -> Option<usize> {
        use PortOffset::{Coded, Cold, Draining, Hot, Warm};
        let port: u16 = address.rsplit_once(':')?.1.parse().ok()?;
        let position = |first| {
            let distance = usize::from(port.checked_sub(self.port(first))?);
            (distance % DIRECTORY_PORT_STEP == 0).then_some(distance / DIRECTORY_PORT_STEP)
        };
        let position = [Hot, Warm, Cold, Coded, Draining].into_iter().find_map(position)?;
        (position < TIER_DIRECTORIES_MAX && address == self.with_port(port)).then_some(position)
    }

    /// The `addresses` of volume servers that belong to this machine, given the addresses of all `masters`.
    pub fn own_servers<'a>(&self, masters: &[Self], addresses: &[&'a str]) -> Vec<&'a str> {
        let neighbours: Vec<_> =
            masters.iter().filter(|other| other.host == self.host && *other != self).collect();
        let mut own: Vec<_> = addresses
            .iter()
            .filter_map(|address| Some((self.directory_position(address)?, *address)))
            .collect();
        // Machines that share an IP address can have ports in each other's series. A series then ends at its first gap,
        // and where another machine's begins.
        if !neighbours.is_empty() {
            own.retain(|(_, address)| {
                neighbours.iter().all(|other| other.directory_position(address) != Some(0))
            });
            let gap = (0..).find(|gap| own.iter().all(|(position, _)| position != gap));
            own.retain(|(position, _)| Some(*position) < gap);
        }
        own.into_iter().map(|(_, address)| address).collect()
    }
}

impl fmt::Display for MachineAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.of(PortOffset::Master))
    }
}

impl FromStr for MachineAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str =
            "write a host name or IP address, optionally with :PORT, and separate several with commas";
        let as_ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let text = text.trim();
        let (host, port) =
            match text.rsplit_once(':').filter(|_| text.contains("]:") || as_ip(text).is_none()) {
                Some((host, port)) => (host, port.parse().map_err(|_| EXPECTED)?),
                None => (text, DEFAULT_PORT),
            };
        if !(1..=u16::MAX - PortOffset::Draining as u16).contains(&port) {
            return Err("the port must be from 1 to 65529, because a machine also uses the next six");
        }
        let host = match as_ip(host) {
            Some(ip) if ip.is_unspecified() => {
                return Err("write an address at which the other machines reach this one");
            }
            Some(ip) => ip.to_string(),
            None if host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) => {
                host.to_ascii_lowercase()
            }
            None => return Err(EXPECTED),
        };
        let address = Self { host, port };
        check_address(&address.to_string()).map_err(|_| EXPECTED)?;
        Ok(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalised_or_refused() {
        for (text, expected) in [
            (" Node-1.example ", "node-1.example:7001"),
            ("10.0.0.1:9001", "10.0.0.1:9001"),
            ("fd00:0::1", "[fd00::1]:7001"),
            ("[fd00::1]", "[fd00::1]:7001"),
            ("[fd00::1]:9001", "[fd00::1]:9001"),
        ] {
            assert_eq!(text.parse::<MachineAddress>().unwrap().to_string(), expected);
        }
        for text in
            ["", ":7001", "a:0", "a:65530", "a:x", "a b", "a;b", "http://a", "http://a:1", "0.0.0.0", "::"]
        {
            assert!(text.parse::<MachineAddress>().is_err(), "{text}");
        }
    }

    #[test]
    fn machines_on_one_address_keep_their_own_servers() {
        let own = |masters: &str, addresses: &str| {
            let masters: Vec<_> = masters.split(' ').map(|master| master.parse().unwrap()).collect();
            let machine: MachineAddress = "a".parse().unwrap();
            machine.own_servers(&masters, &addresses.split(' ').collect::<Vec<_>>()).join(" ")
        };
        assert_eq!(own("a b c", "a:7002 a:7402 a:7004 b:7002"), "a:7002 a:7402 a:7004");
        assert_eq!(own("a a:8001 a:9001", "a:7002 a:7202 a:8002 a:8202 a:10002"), "a:7002 a:7202");
        assert_eq!(own("a a:7201 a:7401", "a:7002 a:7202 a:7402"), "a:7002");
        assert_eq!(own("a:8001 a:9001", "a:8002 a:9002 a:10002"), "");
    }

    #[test]
    fn volume_addresses_follow_from_the_port() {
        let machine: MachineAddress = "a".parse().unwrap();
        for (address, expected) in [
            ("a:7002", Some(0)),
            ("a:7204", Some(1)),
            ("a:7003", None),
            ("a:7102", None),
            ("b:7002", None),
            ("a:6802", None),
        ] {
            assert_eq!(machine.directory_position(address), expected, "{address}");
        }
    }
}
