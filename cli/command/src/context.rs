//! The client, output streams and clock that are passed to a command.

use hay_common::clock::SharedClock;
use hay_http_client::{Bandwidth, Client};

use crate::Output;

/// The resources of a command that calls a gateway.
pub struct Context {
    /// Sends requests with the user's token.
    pub client: Client,
    /// Writes to stdout and stderr.
    pub out: Output,
    /// The source of time.
    pub clock: SharedClock,
}

impl Context {
    /// Limits the combined rate of all uploads and downloads.
    pub fn with_bandwidth(self, bytes_per_s: Option<u64>) -> Self {
        let bandwidth = bytes_per_s.map(|bytes_per_s| Bandwidth::new(bytes_per_s, self.clock.clone()));
        Self { client: self.client.with_bandwidth(bandwidth), ..self }
    }
}
