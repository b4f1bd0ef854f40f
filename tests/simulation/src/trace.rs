//! A digest of all events in order. Two runs of a seed are identical if their digests match.

use std::fmt;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::clock::Time;

/// A fast, non-cryptographic 64-bit digest, sufficient for comparing two runs of one program. It uses the
/// FxHash step from Firefox and rustc.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest(u64);

impl Digest {
    pub fn add_number(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    pub fn add(&mut self, bytes: &[u8]) {
        self.add_number(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        words.iter().for_each(|word| self.add_number(u64::from_le_bytes(*word)));
        rest.iter().for_each(|byte| self.add_number(u64::from(*byte)));
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The events of one run.
pub struct Trace {
    time: Arc<Time>,
    state: Mutex<TraceState>,
}

struct TraceState {
    digest: Digest,
    events: u64,
    /// Optional text log of the events, for finding the first one that differs.
    text: Option<BufWriter<File>>,
}

impl Trace {
    /// Creates an empty trace. If `HAY_TRACE=FILE` is set, events are also written to that file.
    pub fn new(time: Arc<Time>) -> Arc<Self> {
        let text = std::env::var_os("HAY_TRACE").map(|path| BufWriter::new(File::create(path).unwrap()));
        Arc::new(Self { time, state: Mutex::new(TraceState { digest: Digest::default(), events: 0, text }) })
    }

    /// Records an event at the current simulated time.
    pub fn record(&self, event: fmt::Arguments<'_>) {
        let line = event.to_string();
        self.add(line.as_bytes(), format_args!("{line}"));
    }

    /// Records received bytes. This is the most frequent event, so it is formatted only if the text log is
    /// enabled.
    pub fn record_received(&self, remote: SocketAddr, local: SocketAddr, bytes: &[u8]) {
        let mut digest = Digest::default();
        digest.add(bytes);
        let mut endpoints = Digest::default();
        for address in [remote, local] {
            match address.ip() {
                std::net::IpAddr::V4(ip) => endpoints.add_number(u64::from(ip.to_bits())),
                std::net::IpAddr::V6(ip) => endpoints.add(&ip.octets()),
            }
            endpoints.add_number(u64::from(address.port()));
        }
        let event = [digest.0.to_le_bytes(), endpoints.0.to_le_bytes()].concat();
        self.add(&event, format_args!("{remote} to {local}: {} bytes {digest}", bytes.len()));
    }

    fn add(&self, event: &[u8], text: fmt::Arguments<'_>) {
        let now = self.time.now();
        let mut state = self.state.lock();
        state.digest.add_number(now.as_micros() as u64);
        state.digest.add(event);
        state.events += 1;
        if let Some(file) = &mut state.text {
            writeln!(file, "{:>9.3} {text}", now.as_secs_f64()).unwrap();
        }
    }

    /// Returns the digest and the number of the events so far.
    pub fn digest(&self) -> (Digest, u64) {
        let mut state = self.state.lock();
        if let Some(text) = &mut state.text {
            text.flush().unwrap();
        }
        (state.digest, state.events)
    }
}
