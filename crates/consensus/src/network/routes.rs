//! Sends a member's messages to the address at which it was last found.
//!
//! The membership records addresses, but changing it takes a quorum, which members that have all moved could never
//! form. A wrong route is harmless, because a message names its receiver and every other member rejects it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hay_common::ids::MemberId;
use parking_lot::RwLock;

use crate::transport::{
    Acks, CallKind, Envelope, Parts, SharedTransport, SnapshotPart, Transport, TransportError,
};

/// Addresses by member id.
pub(crate) type Addresses = BTreeMap<u64, String>;

/// A transport that prefers the address at which the receiver was found to the one that the caller gives.
#[derive(Clone)]
pub(crate) struct Routes {
    transport: SharedTransport,
    found: Arc<RwLock<Addresses>>,
}

impl Routes {
    pub(crate) fn new(transport: SharedTransport) -> Self {
        Self { transport, found: Arc::default() }
    }

    pub(crate) fn found(&self) -> Addresses {
        self.found.read().clone()
    }

    pub(crate) fn replace(&self, found: Addresses) {
        *self.found.write() = found;
    }

    fn route(&self, receiver: Option<MemberId>) -> Option<String> {
        self.found.read().get(&receiver?.0).cloned()
    }
}

impl Transport for Routes {
    fn call(
        &self,
        address: &str,
        kind: CallKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let route = self.route(envelope.to);
        self.transport.call(route.as_deref().unwrap_or(address), kind, envelope, timeout)
    }

    fn snapshot(&self, address: &str, mut parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        let (routes, address) = (self.clone(), address.to_owned());
        async move {
            let first = parts.next().await;
            let route = match &first {
                Some(Ok(SnapshotPart::Begin(envelope))) => routes.route(envelope.to),
                _ => None,
            };
            let parts = futures::stream::iter(first).chain(parts).boxed();
            routes.transport.snapshot(&route.unwrap_or(address), parts).await
        }
        .boxed()
    }
}

/// Chooses a route to each `recorded` member. `answers` has the id of the member that answered at each address.
///
/// The recorded address wins, and then the `previous` route, so that a copy of a member's directory cannot take the
/// place of the running original. A member that has not answered keeps its route.
pub(crate) fn choose_routes(
    recorded: &Addresses,
    previous: &Addresses,
    answers: &[(&str, u64)],
) -> Addresses {
    let route = |id: u64| {
        let known = [recorded.get(&id), previous.get(&id)].into_iter().flatten();
        let confirmed = known.map(String::as_str).find(|address| answers.contains(&(*address, id)));
        let any = answers.iter().find(|(_, member)| *member == id).map(|(address, _)| *address);
        confirmed.or(any).map(str::to_owned).or_else(|| previous.get(&id).cloned())
    };
    recorded.keys().filter_map(|id| Some((*id, route(*id)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(list: &[(u64, &str)]) -> Addresses {
        list.iter().map(|(id, address)| (*id, (*address).to_owned())).collect()
    }

    #[test]
    fn members_are_found_by_id_and_copies_are_ignored() {
        let (recorded, none) = (addresses(&[(1, "a"), (2, "b")]), Addresses::new());
        let swapped = choose_routes(&recorded, &none, &[("a", 2), ("b", 1), ("c", 3)]);
        assert_eq!(swapped, addresses(&[(1, "b"), (2, "a")]));
        assert_eq!(choose_routes(&recorded, &swapped, &[]), swapped);
        assert_eq!(choose_routes(&recorded, &swapped, &[("copy", 1), ("b", 1)]), swapped);
        assert_eq!(choose_routes(&recorded, &none, &[("copy", 1), ("a", 1)]), addresses(&[(1, "a")]));
    }
}
