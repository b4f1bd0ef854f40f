//! The protocol between the node plugin and the mounter. A connection carries one byte, with the descriptor of a
//! new mount if there is one, then an [`Order`] and a [`Reply`] as JSON.
//!
//! A mounter outlives upgrades of the plugin, so new fields must be optional.

use std::io::{self, BufReader, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::limits::{HANDOVER_TIMEOUT, MESSAGE_BYTES_MAX};

/// With a descriptor, starts a mount. Without one, renews its token.
#[derive(Serialize, Deserialize)]
pub struct Order {
    pub target: String,
    pub path: String,
    pub flags: Vec<String>,
    pub token: String,
}

#[derive(Serialize, Deserialize)]
pub enum Reply {
    Serving,
    /// No process serves the target.
    Dead,
    Failed(Failure),
}

/// An error as `hay --json` prints it.
#[derive(Serialize, Deserialize)]
pub struct Failure {
    pub code: Option<String>,
    pub message: String,
}

pub fn call(socket: &Path, order: &Order, device: Option<OwnedFd>) -> io::Result<Reply> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(HANDOVER_TIMEOUT))?;
    stream.set_write_timeout(Some(HANDOVER_TIMEOUT))?;
    send_device(&stream, device)?;
    write(&stream, order)?;
    read(&stream)
}

/// Closes this process's copy. With it open, calls on a dead mount would hang instead of failing.
fn send_device(stream: &UnixStream, device: Option<OwnedFd>) -> io::Result<()> {
    let borrowed = device.as_ref().map(AsFd::as_fd);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if borrowed.is_some() {
        control.push(SendAncillaryMessage::ScmRights(borrowed.as_slice()));
    }
    sendmsg(stream, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

pub fn receive(stream: &UnixStream) -> io::Result<(Order, Option<OwnedFd>)> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(HANDOVER_TIMEOUT))?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    rustix::io::retry_on_intr(|| {
        recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    let device = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    Ok((read(stream)?, device))
}

pub fn write(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&serde_json::to_vec(message)?)
}

/// Reads one JSON value, without waiting for the end of the input.
pub fn read<T: DeserializeOwned>(input: impl Read) -> io::Result<T> {
    let mut parser = serde_json::Deserializer::from_reader(BufReader::new(input.take(MESSAGE_BYTES_MAX)));
    Ok(T::deserialize(&mut parser)?)
}
