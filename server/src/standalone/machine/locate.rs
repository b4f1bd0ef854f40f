//! Finds this machine's own address, and the interface on which its roles listen.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::sync::mpsc;

use anyhow::{Context, bail, ensure};
use hay_cluster_client::machine_address::MachineAddress;
use hay_common::clock::Clock;

use crate::limits::PEER_LOOKUP_TIMEOUT;

/// A route to a peer.
#[derive(Debug, Clone, Copy)]
struct Route {
    source: IpAddr,
    destination: IpAddr,
}

impl Route {
    /// Asks the kernel, and sends nothing. A bind would prove nothing on a host with `ip_nonlocal_bind`.
    fn to(destination: SocketAddr) -> Option<Self> {
        let any: IpAddr =
            if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(destination).ok()?;
        Some(Self { source: socket.local_addr().ok()?.ip(), destination: destination.ip() })
    }

    /// A secondary address of an interface has the primary one as its source, so it counts if it can be bound.
    fn is_local(self) -> bool {
        let may_bind_any = std::fs::read_to_string("/proc/sys/net/ipv4/ip_nonlocal_bind")
            .is_ok_and(|text| text.trim() != "0");
        self.source == self.destination
            || self.destination.is_loopback()
            || (self.destination.is_ipv4() && !may_bind_any && UdpSocket::bind((self.destination, 0)).is_ok())
    }
}

/// The machine's address: `advertise`, or else the entry of `peers` that leads here. A machine that is not listed gets
/// the IP address from which it reaches them. Blocks.
pub(super) fn own_address(
    peers: &[MachineAddress],
    advertise: Option<&MachineAddress>,
    clock: &dyn Clock,
) -> anyhow::Result<MachineAddress> {
    for (position, peer) in peers.iter().enumerate() {
        ensure!(
            !peers.iter().take(position).any(|other| other == peer),
            "--peers lists {peer} twice; remove one"
        );
    }
    for machine in peers.iter().chain(advertise) {
        if let Some(other) = peers.iter().find(|other| *other != machine && other.shares_ports(machine)) {
            bail!(
                "{machine} and {other} would share ports, because a machine also uses the next six; move one of them"
            );
        }
    }
    if let Some(address) = advertise {
        return Ok(address.clone());
    }
    let routes = find_routes(peers, clock);
    let all = || peers.iter().zip(&routes);
    let mut local = all().filter(|(_, routes)| routes.iter().any(|route| route.is_local()));
    match (local.next(), local.next()) {
        (Some((own, _)), None) => return Ok(own.clone()),
        (Some((first, _)), Some((second, _))) => {
            bail!("{first} and {second} in --peers both lead to this machine; choose one with --advertise")
        }
        (None, _) => {}
    }
    let unknown: Vec<_> =
        all().filter(|(_, routes)| routes.is_empty()).map(|(peer, _)| peer.to_string()).collect();
    ensure!(
        unknown.is_empty(),
        "cannot find this machine in --peers, because there is no known address or no route for {}; check DNS, or give \
         this machine's address with --advertise",
        unknown.join(", ")
    );
    let (peer, route) =
        all().find_map(|(peer, routes)| Some((peer, routes.first()?))).context("--peers is empty")?;
    Ok(peer.with_ip(route.source))
}

/// The routes to each peer. Each lookup has a thread, because the resolver cannot be interrupted.
fn find_routes(peers: &[MachineAddress], clock: &dyn Clock) -> Vec<Vec<Route>> {
    let start_lookup = |peer: &MachineAddress| {
        let (address, (sender, found)) = (peer.to_string(), mpsc::channel());
        std::thread::spawn(move || {
            sender.send(address.to_socket_addrs().into_iter().flatten().filter_map(Route::to).collect())
        });
        found
    };
    let lookups: Vec<_> = peers.iter().map(start_lookup).collect();
    let deadline = clock.monotonic() + PEER_LOOKUP_TIMEOUT;
    let wait = |found: mpsc::Receiver<_>| found.recv_timeout(deadline.saturating_sub(clock.monotonic()));
    lookups.into_iter().map(|found| wait(found).unwrap_or_default()).collect()
}

/// The interface for `address`. A name gets all of them, because it may resolve differently on other machines, and so
/// does a translated IP address.
pub(super) fn listen_ip(address: &MachineAddress) -> IpAddr {
    let can_bind = |ip: IpAddr| TcpListener::bind((ip, 0)).is_ok();
    let is_dual_stack =
        std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only").is_ok_and(|text| text.trim() == "0");
    match address.host().parse() {
        Ok(ip) if can_bind(ip) => ip,
        _ if address.host() == "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ if is_dual_stack && can_bind(Ipv6Addr::UNSPECIFIED.into()) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_entry_must_be_unique() {
        let own = |peers: &str, advertise: Option<&str>| {
            let peers: Vec<_> = peers.split(',').map(|peer| peer.parse().unwrap()).collect();
            let found = own_address(
                &peers,
                advertise.map(|text| text.parse().unwrap()).as_ref(),
                hay_common::clock::ManualClock::at(0).as_ref(),
            );
            found.map_or_else(|error| error.to_string(), |address| address.to_string())
        };
        assert_eq!(own("127.0.0.2:8001", None), "127.0.0.2:8001");
        assert_eq!(own("127.0.0.1,127.0.0.2", Some("127.0.0.2")), "127.0.0.2:7001");
        assert!(own("127.0.0.1,127.0.0.2", None).contains("choose one with --advertise"));
        assert!(own("a,A:7001", Some("a")).contains("twice"));
        assert!(own("a,a:7002", Some("a")).contains("share ports"));
    }
}
