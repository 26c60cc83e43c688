//! The fuzz target of the frames between nodes and of their Hello. See `net/fuzz_input.rs`.

use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

use coreline_wire::cluster::frame::FRAME_BYTES_MAX;

use super::link::Stream;
use super::{Frame, Hello, frame_head};
use crate::net::fuzz_input::{Input, pattern};
use crate::net::memory::MemorySocket;
use crate::net::transport::Transport;

/// Frames arrive whole in any cut, up to the first one with a changed header or body. Other bytes cause no panic.
pub fn frames(bytes: &[u8]) -> usize {
    let mut input = Input(bytes);
    let (count, changed) = (1 + input.below(6), input.below(8));
    let (mut stream, mut sound) = (Vec::new(), Vec::new());
    for index in 0..count {
        let (kind, request) = (input.below(1 << 16) as u16, input.below(1 << 16) as u32);
        let (body, raw) = (input.bytes(), pattern(index, input.length()));
        let mut head = frame_head(kind, request, &body, raw.len()).to_vec();
        if index == changed {
            let at = input.below(head.len());
            head[at] ^= input.byte().max(1);
        }
        stream.extend([&head[..], &raw].concat());
        if index < changed {
            sound.push((kind, request, body, raw));
        }
    }
    let frames = receive(&stream, &mut input);
    let arrived = frames.iter().map(|frame| (frame.kind, frame.request, frame.decode::<&[u8]>().expect("bytes"), frame.raw.to_vec()));
    assert!(arrived.eq(sound), "{} frames of {count} have arrived, and number {changed} was changed", frames.len());
    receive(bytes, &mut input);

    let own = Hello { cluster_id: "a".into(), ..Hello::new("n1:9093".into(), [1; 16], 2) };
    while let Some(other) = input.message::<Hello>() {
        let may_talk = other.wanted_shard < 2 && ["", "a"].contains(&other.cluster_id.as_str());
        assert!(may_talk || own.accepts(&other).is_err(), "{other:?}");
    }
    frames.len()
}

/// The frames up to the first error. The receiver gives up after each piece, and begins again.
fn receive(mut bytes: &[u8], input: &mut Input<'_>) -> Vec<Frame> {
    let (ours, theirs) = MemorySocket::pair(1 << 20);
    let (stream, mut frames) = (Stream::new(Transport::Memory(ours)), Vec::new());
    while !bytes.is_empty() {
        let len = if input.0.is_empty() { bytes.len() } else { input.length().clamp(1, bytes.len()) };
        bytes = &bytes[theirs.send(&[IoSlice::new(&bytes[..len])]).expect("the socket has room")..];
        while let Poll::Ready(frame) = std::pin::pin!(stream.receive(FRAME_BYTES_MAX)).poll(&mut Context::from_waker(Waker::noop())) {
            let Ok(frame) = frame else { return frames };
            frames.push(frame);
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    #[test]
    fn seeded_frames_arrive_until_one_is_changed() {
        assert!(crate::net::fuzz_input::seeded(300, super::frames) > 200);
    }
}
