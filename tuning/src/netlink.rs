//! Requests to a family of generic netlink, and the encoding of their messages. Callers: `ethtool.rs`, `netdev.rs`.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, NlasIterator,
};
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
        let message = request(self.family, command, NLM_F_REQUEST | flags, attributes);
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
    // The header of generic netlink: the command, version 1 and two unused bytes.
    let body = DefaultMessage::new(family, [&[command, 1, 0, 0], attributes].concat());
    encode(&NetlinkMessage::new(NetlinkHeader::new(flags, 1, 0), NetlinkPayload::InnerMessage(body)))
}

/// One attribute, padded to four bytes.
pub(crate) fn put(id: u16, value: &[u8]) -> Vec<u8> {
    encode(&[DefaultNla::new(id, value.to_vec())])
}

fn encode(part: &impl Emitable) -> Vec<u8> {
    let mut bytes = Vec::new();
    part.emit(&mut bytes).expect("requests hold only numbers and short names");
    bytes
}

/// The attributes of a response; empty for an acknowledgement.
pub(crate) fn payload(message: &[u8]) -> io::Result<Vec<u8>> {
    match NetlinkMessage::<DefaultMessage>::deserialize(message).map(|message| message.payload) {
        Ok(NetlinkPayload::Error(error)) if error.code == 0 => Ok(Vec::new()),
        Ok(NetlinkPayload::Error(error)) => Err(error.to_io()),
        Ok(NetlinkPayload::InnerMessage(body)) if body.payload().len() >= 4 => Ok(body.payload()[4..].to_vec()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// The attributes of a list: id without flags, and value. An invalid list has none.
pub(crate) fn attributes(list: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    NlasIterator::new(list).into_iter().flatten().map(|attribute| (attribute.kind_bare(), attribute.value()))
}
