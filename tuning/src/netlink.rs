//! Requests to a family of generic netlink, and the encoding of their messages. Callers: `ethtool.rs`, `netdev.rs`.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recvmsg, sendmsg, setsockopt, socket, sockopt::ReceiveTimeout,
};
use nix::sys::time::TimeVal;

/// Time limit for a response, microseconds. The kernel answers before the request's system call returns.
const ANSWER_US_MAX: i64 = 50_000;
/// Largest response, bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

const CONTROL_FAMILY: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
const REQUEST: u16 = 1;
pub(crate) const ACK: u16 = 4;
pub(crate) const ERROR: u16 = 2;
pub(crate) const NESTED: u16 = 0x8000;

/// A netlink socket with the id of a family.
pub(crate) struct Channel {
    socket: OwnedFd,
    family: u16,
}

impl Channel {
    /// Fails with ENOENT if the kernel lacks the family.
    pub(crate) fn open(family: &str) -> io::Result<Channel> {
        let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkGeneric)?;
        setsockopt(&socket, ReceiveTimeout, &TimeVal::new(0, ANSWER_US_MAX))?;
        let mut channel = Channel { socket, family: CONTROL_FAMILY };
        let answer = channel.ask(GET_FAMILY, 0, &put(FAMILY_NAME, &[family.as_bytes(), &[0]].concat()))?;
        let id = attributes(&answer)
            .find(|(id, _)| *id == FAMILY_ID)
            .and_then(|(_, bytes)| Some(u16::from_ne_bytes(bytes.get(..2)?.try_into().ok()?)));
        channel.family = id.ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported))?;
        Ok(channel)
    }

    /// Sends a request and returns the attributes of the response.
    pub(crate) fn ask(&self, command: u8, flags: u16, attributes: &[u8]) -> io::Result<Vec<u8>> {
        let message = request(self.family, command, REQUEST | flags, attributes);
        let kernel = NetlinkAddr::new(0, 0);
        sendmsg(self.socket.as_raw_fd(), &[IoSlice::new(&message)], &[], MsgFlags::empty(), Some(&kernel))?;
        let mut buffer = vec![0; ANSWER_BYTES_MAX];
        let mut parts = [IoSliceMut::new(&mut buffer)];
        let received = recvmsg::<NetlinkAddr>(self.socket.as_raw_fd(), &mut parts, None, MsgFlags::empty())?.bytes;
        payload(&buffer[..received])
    }
}

/// A whole message.
pub(crate) fn request(family: u16, command: u8, flags: u16, attributes: &[u8]) -> Vec<u8> {
    let bytes = 16 + 4 + attributes.len();
    let mut message = Vec::with_capacity(bytes);
    message.extend(u32::try_from(bytes).unwrap_or(u32::MAX).to_ne_bytes());
    message.extend(family.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    message.extend(1_u32.to_ne_bytes());
    message.extend(0_u32.to_ne_bytes());
    message.extend([command, 1, 0, 0]);
    message.extend(attributes);
    message
}

/// One attribute, padded to four bytes.
pub(crate) fn put(id: u16, value: &[u8]) -> Vec<u8> {
    let mut attribute = Vec::new();
    attribute.extend(u16::try_from(4 + value.len()).unwrap_or(u16::MAX).to_ne_bytes());
    attribute.extend(id.to_ne_bytes());
    attribute.extend(value);
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    attribute
}

/// The attributes of a response; empty for an acknowledgement.
pub(crate) fn payload(message: &[u8]) -> io::Result<Vec<u8>> {
    let bad = || io::Error::from(io::ErrorKind::InvalidData);
    let kind = u16::from_ne_bytes(message.get(4..6).and_then(|b| b.try_into().ok()).ok_or_else(bad)?);
    let bytes = u32::from_ne_bytes(message.get(..4).and_then(|b| b.try_into().ok()).ok_or_else(bad)?) as usize;
    if kind == ERROR {
        let code = i32::from_ne_bytes(message.get(16..20).and_then(|b| b.try_into().ok()).ok_or_else(bad)?);
        return if code == 0 { Ok(Vec::new()) } else { Err(io::Error::from_raw_os_error(code.wrapping_neg())) };
    }
    Ok(message.get(20..bytes).ok_or_else(bad)?.to_vec())
}

/// The attributes of a list: id without flags, and value. Ends at an invalid one.
pub(crate) fn attributes(mut list: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let bytes = usize::from(u16::from_ne_bytes(list.get(..2)?.try_into().ok()?));
        let id = u16::from_ne_bytes(list.get(2..4)?.try_into().ok()?) & 0x3fff;
        let value = list.get(4..bytes)?;
        list = list.get(bytes.next_multiple_of(4)..).unwrap_or(&[]);
        Some((id, value))
    })
}
