//! The receive buffer of a connection: collects received bytes and returns whole request frames as slices, without a copy.
//!
//! Sans-I/O. The buffer grows with the bytes that arrive, not by the length that a frame claims. For a frame that does not fit, it grows to
//! four times the received bytes, up to the frame's exact size. It grows to that size at once if the connection has recently sent frames as
//! big. Frames share the buffer's memory, which is used again when they are answered. A quiet connection holds only the
//! kilobyte for short frames that arrive alone.

use bytes::{Buf, Bytes, BytesMut};

use crate::limits::{
    KERBEROS_FRAME_BYTES_MAX, RECEIVE_AWAITED_BYTES_MIN, RECEIVE_BUFFER_BYTES, RECEIVE_STEP_BYTES, RECEIVE_TRUST_BYTES,
    STRANGER_FRAME_BYTES_MAX,
};
use crate::spare;

/// Bytes of a frame's length prefix.
pub(super) const PREFIX_BYTES: usize = 4;
/// A connection keeps so much memory for frames that arrive whole and alone. A spare buffer for each would cost more than decoding it.
const SHORT_FRAMES_BYTES: usize = 1024;
/// How every TLS connection begins: the type of a handshake record and the major version.
pub(crate) const TLS_HANDSHAKE: [u8; 2] = [22, 3];

/// Invalid framing; the connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// A negative or zero length.
    #[error("a frame of {0} bytes")]
    BadLength(i32),
    /// More than `socket.request.max.bytes`.
    #[error("a frame of {len} bytes is larger than the {max} bytes of socket.request.max.bytes")]
    TooLarge {
        /// The length that the frame claims.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// More than a client may send before it has logged in.
    #[error("a frame of {0} bytes before the login: is the client set up for SASL (security.protocol)?")]
    TooLargeForStranger(usize),
    /// The first bytes of a TLS handshake.
    #[error("the client speaks TLS, but this listener does not: check its security.protocol and the port")]
    Tls,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct ReceiveBuffer {
    bytes: BytesMut,
    short_frames: Option<BytesMut>,
    /// A frame that was taken and not started, or has arrived alone; it comes next.
    pub put_back: Option<Bytes>,
    frame_bytes_max: usize,
    /// Only small frames are accepted.
    pub is_of_stranger: bool,
    /// A stranger may send the frames of GSSAPI: larger ones, and after SaslHandshake v0 an empty one.
    pub(super) takes_tickets: bool,
    /// Size of the largest recent frame, prefix included. The buffer may grow to this size at once.
    recent_frame_bytes: usize,
}

impl ReceiveBuffer {
    /// Creates an empty buffer that accepts frames of up to `frame_bytes_max` bytes.
    pub(crate) fn new(frame_bytes_max: usize) -> Self {
        ReceiveBuffer {
            bytes: BytesMut::new(),
            short_frames: None,
            put_back: None,
            frame_bytes_max,
            is_of_stranger: false,
            takes_tickets: false,
            recent_frame_bytes: 0,
        }
    }

    /// Size of the first frame, prefix included; `None` until its length has arrived.
    #[inline]
    pub(crate) fn frame_bytes(&self) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = self.bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let len = i32::from_be_bytes(*prefix);
        match usize::try_from(len) {
            Ok(0) if self.is_of_stranger && self.takes_tickets => Ok(Some(PREFIX_BYTES)),
            Err(_) | Ok(0) => Err(FrameError::BadLength(len)),
            Ok(len) if len > self.frame_bytes_max && prefix.starts_with(&TLS_HANDSHAKE) => Err(FrameError::Tls),
            Ok(len) if self.is_of_stranger && len > self.stranger_bytes_max() => Err(FrameError::TooLargeForStranger(len)),
            Ok(len) if len > self.frame_bytes_max => Err(FrameError::TooLarge { len, max: self.frame_bytes_max }),
            Ok(len) => Ok(Some(PREFIX_BYTES + len)),
        }
    }

    #[cold]
    fn stranger_bytes_max(&self) -> usize {
        if self.takes_tickets { KERBEROS_FRAME_BYTES_MAX } else { STRANGER_FRAME_BYTES_MAX }
    }

    /// Takes the next whole frame, without its prefix.
    #[inline]
    pub(crate) fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        if self.put_back.is_some() || self.bytes.is_empty() {
            return Ok(self.put_back.take());
        }
        self.split_frame()
    }

    fn split_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        match self.frame_bytes()? {
            Some(size) if self.bytes.len() >= size => {
                let mut frame = self.bytes.split_to(size).freeze();
                frame.advance(PREFIX_BYTES);
                self.note_frame(size);
                Ok(Some(frame))
            }
            _ => Ok(None),
        }
    }

    /// Grows at once, shrinks by an eighth per frame.
    fn note_frame(&mut self, size: usize) {
        self.recent_frame_bytes = size.max(self.recent_frame_bytes - self.recent_frame_bytes / 8);
    }

    /// Received bytes that are not returned as frames yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The number of bytes that is worth a wake-up: the rest of a big frame, or a step of it; otherwise any.
    #[inline]
    pub(crate) fn awaited_bytes(&self) -> usize {
        let missing = self.frame_bytes().ok().flatten().map_or(0, |size| size.saturating_sub(self.bytes.len()));
        if missing < RECEIVE_AWAITED_BYTES_MIN { 1 } else { missing.min(RECEIVE_STEP_BYTES) }
    }

    /// Whether the next frame is probably larger than so many bytes, because recent ones were.
    pub(super) fn expects_more_than(&self, bytes: usize) -> bool {
        self.recent_frame_bytes > bytes
    }

    /// Reserves space and returns the buffer to read into, with the most bytes to read.
    pub(crate) fn room(&mut self) -> Result<(&mut BytesMut, usize), FrameError> {
        let (have, capacity) = (self.bytes.len(), self.bytes.capacity());
        let recent = self.recent_frame_bytes.max(PREFIX_BYTES);
        // A frame whose length has not arrived is expected to be like the recent ones.
        let size = self.frame_bytes()?.unwrap_or(recent).max(have + 1);
        let trusted = self.usual_bytes().max(4 * have);
        if capacity < size && (size <= trusted || capacity == have) {
            self.move_to(size.clamp(self.usual_bytes(), trusted));
        }
        // Read on into as many further frames as probably fit whole, so that none has to be moved.
        let capacity = self.bytes.capacity();
        let end = capacity - capacity.saturating_sub(size) % recent;
        Ok((&mut self.bytes, (end - have).min(RECEIVE_STEP_BYTES)))
    }

    /// Adds bytes that were received elsewhere; `emptied` if no more had arrived.
    #[inline]
    pub(crate) fn put(&mut self, received: &[u8], emptied: bool) {
        let Some(frame) = self.short_frame(received) else { return self.append(received, emptied) };
        self.put_back = Some(frame);
        self.note_frame(received.len());
    }

    /// A copy of the frame without its prefix, if these bytes are exactly the next one and `short_frames` has room for it.
    #[inline]
    fn short_frame(&mut self, received: &[u8]) -> Option<Bytes> {
        let (prefix, frame) = received.split_first_chunk::<PREFIX_BYTES>().filter(|_| self.bytes.is_empty() && self.put_back.is_none())?;
        let len = frame.len();
        if u32::from_be_bytes(*prefix) as usize != len || !(1..=self.frame_bytes_max.min(SHORT_FRAMES_BYTES)).contains(&len) {
            return None;
        }
        let memory = self.short_frames.get_or_insert_with(|| BytesMut::with_capacity(SHORT_FRAMES_BYTES));
        // It cannot be reclaimed while a request has an earlier frame.
        if memory.capacity() < len && !memory.try_reclaim(len) {
            return None;
        }
        memory.extend_from_slice(frame);
        Some(memory.split().freeze())
    }

    fn append(&mut self, received: &[u8], emptied: bool) {
        let (have, needed) = (self.bytes.len(), self.bytes.len() + received.len());
        if needed > self.bytes.capacity() {
            self.move_to(if emptied && have == 0 { needed } else { needed.max(2 * have).max(self.usual_bytes()) });
        }
        self.bytes.extend_from_slice(received);
    }

    /// Space for a few frames like the recent ones, and for at least one.
    fn usual_bytes(&self) -> usize {
        (8 * self.recent_frame_bytes).clamp(RECEIVE_BUFFER_BYTES, RECEIVE_STEP_BYTES).max(self.recent_frame_bytes)
    }

    fn move_to(&mut self, capacity: usize) {
        if self.bytes.is_empty() {
            // Released first, so that the same memory can be taken again.
            self.bytes = BytesMut::new();
        }
        let mut larger = spare::buffer(capacity);
        larger.extend_from_slice(&self.bytes);
        self.bytes = larger;
    }

    /// The memory that it holds while a frame arrives that is too big for the smallest buffer; otherwise 0.
    #[inline]
    pub(crate) fn big_frame_capacity(&self) -> usize {
        if matches!(self.frame_bytes(), Ok(Some(size)) if size > RECEIVE_BUFFER_BYTES) { self.bytes.capacity() } else { 0 }
    }

    /// When memory is short: gives up the space that was reserved ahead, and reserves none for the next frame.
    pub(crate) fn tighten(&mut self) {
        self.recent_frame_bytes = 0;
        if self.bytes.capacity() > (2 * self.bytes.len()).max(RECEIVE_BUFFER_BYTES) {
            self.bytes = BytesMut::from(&self.bytes[..]);
        }
    }

    /// Frees memory while the connection is quiet. Space for frames of up to [`RECEIVE_TRUST_BYTES`] is still reserved at once later, but
    /// only when bytes arrive.
    #[inline]
    pub(crate) fn shrink(&mut self) {
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
            self.recent_frame_bytes = self.recent_frame_bytes.min(RECEIVE_TRUST_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;
    use proptest::prelude::*;

    fn feed(buffer: &mut ReceiveBuffer, mut bytes: &[u8], mut step: impl FnMut() -> usize, out: &mut Vec<Bytes>) -> Result<(), FrameError> {
        while !bytes.is_empty() {
            let (target, most) = buffer.room()?;
            let n = most.min(step().max(1)).min(bytes.len());
            assert!(n > 0 && target.capacity() - target.len() >= n, "room was promised");
            target.put_slice(&bytes[..n]);
            bytes = &bytes[n..];
            while let Some(frame) = buffer.next_frame()? {
                out.push(frame);
            }
        }
        Ok(())
    }

    proptest! {
        #[test]
        fn any_cut_gives_the_same_frames(sizes in prop::collection::vec(1usize..60_000, 1..12), seed in 1u64..u64::MAX) {
            let mut wire = Vec::new();
            for (i, size) in sizes.iter().enumerate() {
                wire.extend_from_slice(&(*size as i32).to_be_bytes());
                wire.extend(std::iter::repeat_n(i as u8, *size));
            }
            let mut state = seed;
            let mut frames = Vec::new();
            let mut buffer = ReceiveBuffer::new(100_000);
            feed(&mut buffer, &wire, || { state = state.wrapping_mul(6364136223846793005).wrapping_add(1); (state >> 33) as usize % 20_000 }, &mut frames).unwrap();
            prop_assert_eq!(frames.len(), sizes.len());
            for (i, (frame, size)) in frames.iter().zip(&sizes).enumerate() {
                prop_assert_eq!(frame.len(), *size);
                prop_assert!(frame.iter().all(|b| *b == i as u8));
            }
            prop_assert_eq!(buffer.pending_bytes(), 0);
        }
    }

    #[test]
    fn short_frames_stay_whole_and_in_order_while_earlier_ones_are_held() {
        let (mut buffer, mut held) = (ReceiveBuffer::new(900), std::collections::VecDeque::new());
        for number in 1..=900 {
            let frame = vec![number as u8; number];
            let wire = [&(number as i32).to_be_bytes()[..], &frame].concat();
            // Alone, in two pieces, and twice.
            let pieces = [vec![&wire[..]], vec![&wire[..3], &wire[3..]], vec![&wire[..], &wire[..]]];
            pieces[number % 3].iter().for_each(|piece| buffer.put(piece, true));
            let before = held.len();
            held.extend(std::iter::from_fn(|| buffer.next_frame().unwrap()).map(|got| (got, frame.clone())));
            assert_eq!(held.len() - before, if number % 3 == 2 { 2 } else { 1 });
            assert!(held.iter().all(|(got, sent)| got == sent), "after {number}");
            held.drain(..held.len().saturating_sub(number % 5));
        }
        buffer.put(&[&901i32.to_be_bytes()[..], &[0; 901]].concat(), true);
        assert_eq!(buffer.next_frame(), Err(FrameError::TooLarge { len: 901, max: 900 }));
    }

    #[test]
    fn a_claimed_length_takes_no_memory() {
        let mut buffer = ReceiveBuffer::new(100 << 20);
        let mut frames = Vec::new();
        feed(&mut buffer, &(100i32 << 20).to_be_bytes(), || 4, &mut frames).unwrap();
        feed(&mut buffer, &[0; 100], || 100, &mut frames).unwrap();
        let (target, _) = buffer.room().unwrap();
        assert!(target.capacity() <= 2 * RECEIVE_BUFFER_BYTES, "{} bytes for 104 received", target.capacity());
    }

    #[test]
    fn memory_follows_what_arrived() {
        let mut buffer = ReceiveBuffer::new(100 << 20);
        let mut frames = Vec::new();
        let size = 10 << 20;
        feed(&mut buffer, &(size as i32).to_be_bytes(), || 4, &mut frames).unwrap();
        let mut sent = PREFIX_BYTES;
        while sent < size + PREFIX_BYTES {
            let n = 10_000.min(size + PREFIX_BYTES - sent);
            feed(&mut buffer, &vec![1; n], || n, &mut frames).unwrap();
            sent += n;
            if frames.is_empty() {
                let capacity = buffer.room().unwrap().0.capacity();
                assert!(capacity <= (8 * sent).max(2 * RECEIVE_BUFFER_BYTES), "{capacity} bytes for {sent} received");
            }
        }
        assert_eq!(frames.len(), 1);
        assert_eq!(frames[0].len(), size);
        drop(frames);
        buffer.shrink();
        assert_eq!(buffer.bytes.capacity(), 0);
    }

    #[test]
    fn large_frames_are_expected_after_one_and_until_small_ones_have_followed() {
        let mut buffer = ReceiveBuffer::new(100_000);
        let mut expects_large_after = |size: usize| {
            let frame = [&(size as i32).to_be_bytes()[..], &vec![0; size]].concat();
            feed(&mut buffer, &frame, || usize::MAX, &mut Vec::new()).unwrap();
            buffer.shrink();
            buffer.expects_more_than(8192)
        };
        assert!(!expects_large_after(8000));
        assert!(expects_large_after(65_000));
        assert_eq!((0..100).filter(|_| expects_large_after(100)).count(), 15);
    }

    #[test]
    fn bad_lengths_are_refused() {
        for (len, error) in [
            (-1, FrameError::BadLength(-1)),
            (0, FrameError::BadLength(0)),
            (i32::MIN, FrameError::BadLength(i32::MIN)),
            (1001, FrameError::TooLarge { len: 1001, max: 1000 }),
            (i32::MAX, FrameError::TooLarge { len: i32::MAX as usize, max: 1000 }),
        ] {
            let mut buffer = ReceiveBuffer::new(1000);
            assert_eq!(feed(&mut buffer, &i32::to_be_bytes(len), || 4, &mut Vec::new()), Err(error));
        }
    }
}
