//! Asks the kernel which process owns a TCP socket.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use socket2::{Socket, Type};

/// Returns the name of the process that owns the socket connected from `from` to `to`.
pub(crate) fn caller_of(
    from: SocketAddr,
    to: SocketAddr,
    processes: &Mutex<HashMap<u32, String>>,
) -> Option<String> {
    let inode = format!("socket:[{}]", look_up_inode(from, to).or_else(|| search_inode(from, to))?);
    let processes: Vec<_> = processes.lock().unwrap().iter().map(|(p, n)| (*p, n.clone())).collect();
    processes.into_iter().find(|(pid, _)| owns_socket(*pid, &inode)).map(|(_, name)| name)
}

/// Uses sock_diag(7), which not every kernel has.
fn look_up_inode(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    const AF_NETLINK: i32 = 16;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else { return None };
    // `nlmsghdr`: the length, the type, the flag of a request, and no sequence number or sender.
    let header = [&72_u32.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY, &1_u16.to_ne_bytes(), &[0; 8]].concat();
    // `inet_diag_req_v2`: IPv4, TCP, any state, both ends, any interface, and no cookie.
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    let addresses = [&from.ip().octets()[..], &[0; 12], &to.ip().octets(), &[0; 12]].concat();
    let request = [&header[..], &[2, 6, 0, 0], &[0xff; 4], &ports, &addresses, &[0; 4], &[0xff; 8]].concat();
    let mut socket = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into())).ok()?;
    socket.send(&request).ok()?;
    let mut reply = [0; 512];
    let length = io::Read::read(&mut socket, &mut reply).ok()?;
    // The inode is the last field of `inet_diag_msg`.
    let inode = reply[..length].get(84..88).filter(|_| reply[4..6] == SOCK_DIAG_BY_FAMILY)?;
    Some(u32::from_ne_bytes(inode.try_into().ok()?))
}

/// Reads the table of all sockets, which is slow after many tests.
fn search_inode(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let table = io::BufReader::new(std::fs::File::open("/proc/net/tcp").ok()?);
    let (from, to) = (hex(from), hex(to));
    io::BufRead::lines(table).map_while(Result::ok).find_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let (local, remote) = (fields.next()?, fields.next()?);
        fields.nth(6).filter(|_| local == from && remote == to)?.parse().ok()
    })
}

fn owns_socket(pid: u32, socket: &str) -> bool {
    let Ok(open) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    open.flatten().any(|fd| std::fs::read_link(fd.path()).is_ok_and(|target| target.as_os_str() == socket))
}

/// Formats an IPv4 address as in /proc/net/tcp.
fn hex(address: SocketAddr) -> String {
    let SocketAddr::V4(address) = address else { return String::new() };
    format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
}
