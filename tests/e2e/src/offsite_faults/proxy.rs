//! A proxy that pauses a bucket's client at a chosen step.
//!
//! Each request has the step `before METHOD PATH`. An upload also has `after PUT PATH`, when the object is
//! stored and the client does not know it yet.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};

use crate::harness::eventually;
use crate::tiers::admin::TIMEOUT;

#[derive(Default)]
struct State {
    passed: Vec<String>,
    /// The start of the step to pause at, and how many such steps pass first.
    trap: Option<(&'static str, usize)>,
    paused_at: Option<String>,
    resets: u32,
}

#[derive(Default)]
struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

impl Gate {
    fn pass(&self, step: String) -> io::Result<()> {
        let mut state = self.state.lock().unwrap();
        match &mut state.trap {
            Some((start, _)) if !step.starts_with(*start) => {}
            Some((_, 0)) => (state.trap, state.paused_at) = (None, Some(step.clone())),
            Some((_, skipped)) => *skipped -= 1,
            None => {}
        }
        let resets = state.resets;
        let mut state = self.changed.wait_while(state, |state| state.paused_at.is_some()).unwrap();
        state.passed.push(step);
        if state.resets == resets { Ok(()) } else { Err(io::ErrorKind::ConnectionReset.into()) }
    }

    /// Relays one request, and closes the connection.
    fn relay(&self, mut client: &TcpStream, bucket: SocketAddr) -> io::Result<()> {
        let (mut reader, mut head) = (BufReader::new(client), String::new());
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let (mut body, mut response) = (vec![0; length.unwrap_or(0)], Vec::new());
        reader.read_exact(&mut body)?;
        let request = head.split(" HTTP/").next().unwrap();
        self.pass(format!("before {request}"))?;
        let mut bucket = TcpStream::connect(bucket)?;
        bucket.write_all(&[head.trim_end().as_bytes(), b"\r\nconnection: close\r\n\r\n", &body].concat())?;
        bucket.read_to_end(&mut response)?;
        if request.starts_with("PUT") {
            self.pass(format!("after {request}"))?;
        }
        client.write_all(&response)
    }
}

pub struct Proxy {
    pub address: SocketAddr,
    gate: Arc<Gate>,
}

impl Proxy {
    pub fn start(bucket: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self { address: listener.local_addr().unwrap(), gate: Arc::default() };
        let gate = Arc::downgrade(&proxy.gate);
        std::thread::spawn(move || {
            while let (Ok((client, _)), Some(gate)) = (listener.accept(), gate.upgrade()) {
                std::thread::spawn(move || gate.relay(&client, bucket));
            }
        });
        proxy
    }

    /// Resumes, lets `skipped` steps that begin with `start` pass, and pauses all requests at the next one.
    pub fn pause_at(&self, start: &'static str, skipped: usize) {
        let mut state = self.gate.state.lock().unwrap();
        (state.trap, state.paused_at) = (Some((start, skipped)), None);
        self.gate.changed.notify_all();
    }

    pub fn paused_at(&self) -> Result<String, String> {
        let state = self.gate.state.lock().unwrap();
        state.paused_at.clone().ok_or_else(|| format!("{:?} after {:?}", state.trap, state.passed.last()))
    }

    pub fn wait_paused(&self) {
        println!("paused {}", eventually("the step is reached", TIMEOUT, || self.paused_at()));
    }

    /// Discards the paused requests, and relays new ones.
    pub fn reset(&self) {
        let mut state = self.gate.state.lock().unwrap();
        *state = State { resets: state.resets + 1, ..State::default() };
        self.gate.changed.notify_all();
    }

    /// The steps since the last reset that begin with `start`.
    pub fn count(&self, start: &str) -> usize {
        self.gate.state.lock().unwrap().passed.iter().filter(|step| step.starts_with(start)).count()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.reset();
        // The listener ends at its next connection once the gate is gone.
        self.gate = Arc::default();
        let _ = TcpStream::connect(self.address);
    }
}
