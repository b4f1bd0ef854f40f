//! Delays readiness until DNS leads to this process.
//!
//! A process that restarts at a new IP address is unreachable while DNS caches still hold the old one. If it
//! reported ready, a rolling restart would stop the next server, and both would be missing.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hay_rpc::dial;
use tokio::net::TcpStream;

use super::operations::Ready;
use crate::limits::{OWN_ADDRESS_RETRY_INTERVAL, OWN_ADDRESS_WAIT};

/// Returns a check that also fails until the process can connect to its advertised `address`. The port must
/// be bound already.
pub fn once_reachable(address: &str, ready: Ready) -> Ready {
    if address.parse::<SocketAddr>().is_ok() {
        return ready;
    }
    let address = address.to_owned();
    let waiting = tokio::spawn(wait_until_reachable(address.clone(), OWN_ADDRESS_WAIT));
    Arc::new(move || {
        ready()?;
        match waiting.is_finished() {
            true => Ok(()),
            false => Err(format!("waiting for DNS to resolve {address} to this process")),
        }
    })
}

/// Returns whether `address` led to this host within `limit`. The wait is limited because some networks
/// translate a host's public address, or do not let the host connect to it.
async fn wait_until_reachable(address: String, limit: Duration) -> bool {
    let reached = async {
        while !dial::connect(&address).await.is_ok_and(|stream| reached_this_host(&address, &stream)) {
            tokio::time::sleep(OWN_ADDRESS_RETRY_INTERVAL).await;
        }
    };
    let is_reached = tokio::time::timeout(limit, reached).await.is_ok();
    if !is_reached {
        tracing::warn!(
            address,
            "the advertised address does not lead to this host; check --advertise and DNS"
        );
    }
    is_reached
}

/// An outdated DNS record can lead to another server that listens on the same port.
fn reached_this_host(address: &str, stream: &TcpStream) -> bool {
    let (Ok(local), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else { return false };
    let is_this_host = is_same_host(local.ip(), peer.ip());
    if !is_this_host {
        dial::forget(address, peer);
    }
    is_this_host
}

/// A connection to one of the host's own addresses comes from that address, except on loopback.
fn is_same_host(local: IpAddr, peer: IpAddr) -> bool {
    local == peer || peer.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn another_hosts_port_does_not_count() {
        let is_same = |local: &str, peer: &str| is_same_host(local.parse().unwrap(), peer.parse().unwrap());
        assert!(is_same("10.0.0.1", "10.0.0.1") && is_same("127.0.0.1", "127.0.1.1"));
        assert!(!is_same("10.0.0.1", "10.0.0.2"));
    }

    #[tokio::test]
    async fn ready_only_once_the_name_leads_to_the_port() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = format!("localhost:{}", socket.local_addr().unwrap().port());
        let ready = once_reachable(&address, Arc::new(|| Ok(())));
        assert!(!wait_until_reachable(address.clone(), OWN_ADDRESS_RETRY_INTERVAL).await);
        assert!(ready().unwrap_err().contains(&address));

        let listener = socket.listen(8).unwrap();
        tokio::time::timeout(OWN_ADDRESS_WAIT / 2, listener.accept()).await.unwrap().unwrap();
        while ready().is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
