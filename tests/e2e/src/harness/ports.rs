//! Allocates listen addresses that stay available across a process's restarts.
//!
//! Binding port 0 in advance would not work: while the process is down, the kernel could give the port to
//! another listener or to an outgoing connection. These ports lie outside the ephemeral range, in blocks
//! reserved by this test process.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::{Range, RangeInclusive};
use std::sync::Mutex;

const FIRST_PORT: u16 = 5_000;
const BLOCK_SIZE: u16 = 1_000;
const BLOCKS: u16 = 60;
/// A test process first tries one of this many highest blocks, since other services tend to use low ports.
const PREFERRED_BLOCKS: usize = 12;

struct Block {
    /// This listener reserves the block.
    _guard: TcpListener,
    unused: Range<u16>,
}

fn try_bind(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

/// The kernel's ephemeral port range.
fn ephemeral_range() -> RangeInclusive<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let ends: Vec<u16> = text.split_whitespace().filter_map(|end| end.parse().ok()).collect();
    match ends[..] {
        [first, last] => first..=last,
        _ => 32_768..=60_999,
    }
}

/// Returns the first port of each block, in the order in which the blocks are tried.
fn blocks(ephemeral: &RangeInclusive<u16>, pid: u32) -> Vec<u16> {
    let all = (0..BLOCKS).rev().map(|n| FIRST_PORT + n * BLOCK_SIZE);
    let is_outside = |first: &u16| first + BLOCK_SIZE <= *ephemeral.start() || first > ephemeral.end();
    let (mut outside, inside): (Vec<u16>, Vec<u16>) = all.partition(is_outside);
    // Vary the first choice, because children of a killed test process may still use its block.
    let preferred = PREFERRED_BLOCKS.min(outside.len());
    outside[..preferred].rotate_left(pid as usize % preferred.max(1));
    // Fall back to blocks inside the ephemeral range, in case it covers all ports.
    outside.extend(inside);
    outside
}

fn reserve_block() -> Block {
    let first_ports = blocks(&ephemeral_range(), std::process::id()).into_iter();
    let mut blocks = first_ports.filter_map(|first| Some((first, try_bind(first)?)));
    let (first, guard) = blocks.next().expect("a free block of ports");
    Block { _guard: guard, unused: first + 1..first + BLOCK_SIZE }
}

/// Returns an address that no other test will be given.
pub fn free_address() -> SocketAddr {
    static RESERVED: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut reserved = RESERVED.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    // Never wrap around, because a stopped process needs its port back.
    loop {
        match reserved.last_mut().and_then(|block| block.unused.find(|port| try_bind(*port).is_some())) {
            Some(port) => return (Ipv4Addr::LOCALHOST, port).into(),
            None => reserved.push(reserve_block()),
        }
    }
}

mod tests {
    use super::*;

    #[test]
    fn port_blocks_avoid_the_ephemeral_range() {
        for pid in 0..100 {
            assert!(!(32_000..61_000).contains(&blocks(&(32_768..=60_999), pid)[0]));
            assert!(blocks(&(10_000..=65_535), pid)[0] < 10_000);
            assert_eq!(blocks(&(1_024..=65_535), pid).len(), usize::from(BLOCKS));
        }
    }
}
