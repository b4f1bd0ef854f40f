//! The guard of `hay cluster force-recover`, which checks that the other members are really lost.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use futures::channel::oneshot;
use futures::future::join_all;
use tokio::net::TcpStream;

use crate::limits::{LOST_MEMBER_LOOKUP_TIMEOUT, LOST_MEMBER_PROBE_TIMEOUT};

/// What a probe shows of a supposedly lost member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// It accepts connections, so it is certainly not lost.
    Reachable,
    /// DNS gave no answer, so the probe shows nothing.
    Unresolved,
    /// Its name does not exist, or no address accepts a connection. It may still exist elsewhere.
    Silent,
}

/// Probes `address` (`HOST:PORT`). The lookup has a limit of its own, because each dead name server takes longer
/// than a connection may.
pub async fn probe(address: &str) -> Presence {
    let found = match look_up(address).await {
        Ok(found) => found,
        Err(error) if is_unknown_name(&error) => return Presence::Silent,
        Err(_) => return Presence::Unresolved,
    };
    let accepts = async |address: SocketAddr| {
        matches!(
            tokio::time::timeout(LOST_MEMBER_PROBE_TIMEOUT, TcpStream::connect(address)).await,
            Ok(Ok(_))
        )
    };
    let accepted = join_all(found.into_iter().map(accepts)).await;
    if accepted.contains(&true) { Presence::Reachable } else { Presence::Silent }
}

/// Uses a thread of its own, because a lookup cannot be cancelled and would delay the runtime's exit.
async fn look_up(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (address, (sender, answer)) = (address.to_owned(), oneshot::channel());
    std::thread::Builder::new().spawn(move || sender.send(address.to_socket_addrs().map(Vec::from_iter)))?;
    tokio::time::timeout(LOST_MEMBER_LOOKUP_TIMEOUT, answer).await?.map_err(io::Error::other)?
}

/// Whether a name server has denied the name. The standard library gives the result of `getaddrinfo` only as text;
/// these are the texts of glibc and musl. Any other error leaves the question open.
fn is_unknown_name(error: &io::Error) -> bool {
    let denials = ["not known", "No address associated", "does not resolve", "no usable address"];
    error.kind() == io::ErrorKind::InvalidInput || denials.iter().any(|text| error.to_string().contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reachable_member_is_detected() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!((probe(&address).await, probe("nonsense").await), (Presence::Reachable, Presence::Silent));
        drop(listener);
        assert_eq!(probe(&address).await, Presence::Silent);
    }
}
