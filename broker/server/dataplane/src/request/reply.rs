//! `Reply`: a response from its first field to the socket. It is not moved on the way, and its memory serves a later one.

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use coreline_wire::api::ApiKey;
use coreline_wire::header;

use super::{Chunk, Outgoing, RequestContext};
use crate::error::HandlerError;
use crate::limits::{SPARE_LIST_BYTES, SPARES_MAX};
use crate::metrics::slow_log::Spans;
use crate::spare;
use crate::stage::StageStamps;

/// The size of a response comes before its header.
const PREFIX_BYTES: usize = 4;
/// So few bytes cost less to copy among the fields than to send as a part of their own,
const COPIED_BYTES_MAX: usize = 1024;
/// as long as the fields are shorter than this.
const COPIED_UNTIL_BYTES: usize = 16 * 1024;

thread_local! {
    #[allow(clippy::vec_box, reason = "a reply is large, and keeps its box")]
    static SPARES: RefCell<Vec<Box<Reply>>> = const { RefCell::new(Vec::new()) };
}

/// The bytes of one response. It is empty if the request has none.
#[derive(Debug, Default)]
pub(crate) struct Reply {
    /// Size prefix, header and fields.
    pub(crate) fields: Vec<u8>,
    /// What is sent from elsewhere, each with the number of field bytes before it.
    inserts: Vec<(usize, Chunk)>,
    inserted_bytes: usize,
    /// Those of them that only this response keeps in memory, and that no other limit counts.
    inserted_own_bytes: usize,
    /// The API, if the request counts in the metrics, and the time that it has taken so far.
    pub(crate) api: Option<ApiKey>,
    pub(crate) stamps: StageStamps,
    /// The records that the request has stored or delivers.
    pub(crate) spans: Spans,
}

impl Reply {
    #[inline]
    pub(crate) fn empty() -> Box<Reply> {
        SPARES.with_borrow_mut(Vec::pop).unwrap_or_else(Reply::allocate)
    }

    #[cold]
    fn allocate() -> Box<Reply> {
        Box::default()
    }

    pub(crate) fn of(outgoing: Outgoing) -> Box<Reply> {
        let mut reply = Reply::empty();
        reply.insert(Chunk::Bytes(outgoing.head));
        outgoing.chunks.into_iter().for_each(|chunk| reply.insert(chunk));
        let own = reply.inserts.iter().filter(|(_, chunk)| matches!(chunk, Chunk::Bytes(_)));
        reply.inserted_own_bytes = own.map(|(_, chunk)| chunk.len()).sum();
        if let Some((api, stamps)) = outgoing.request {
            reply.api = Some(api);
            reply.stamps = stamps;
        }
        reply
    }

    /// Writes what comes before a body of about so many bytes of fields. [`Reply::seal`] must follow the body.
    #[inline(always)]
    pub(crate) fn begin(&mut self, api: ApiKey, ctx: &RequestContext, body_bytes: usize) {
        self.fields.reserve(Reply::head_bytes(api, ctx) + body_bytes);
        self.fields.extend_from_slice(&[0; PREFIX_BYTES]);
        header::encode_response_header(&mut self.fields, api, ctx.api_version, ctx.correlation_id);
    }

    /// Where the body begins among the fields.
    #[inline]
    pub(crate) fn head_bytes(api: ApiKey, ctx: &RequestContext) -> usize {
        PREFIX_BYTES + header::response_header_len(api, ctx.api_version)
    }

    /// Adds bytes after the fields so far.
    #[inline(always)]
    pub(crate) fn insert(&mut self, chunk: Chunk) {
        match chunk.memory() {
            Some(bytes) if bytes.len() <= COPIED_BYTES_MAX && self.fields.len() < COPIED_UNTIL_BYTES => {
                self.fields.extend_from_slice(bytes)
            }
            _ => {
                self.inserted_bytes += chunk.len();
                self.inserts.push((self.fields.len(), chunk));
            }
        }
    }

    /// Sets the size, if there is a response, and takes over the times of the request.
    #[inline]
    pub(crate) fn seal(&mut self, api: ApiKey, ctx: &RequestContext) -> Result<(), HandlerError> {
        let bytes = self.len().saturating_sub(PREFIX_BYTES);
        let size =
            i32::try_from(bytes).map_err(|_| HandlerError::close(format!("a response of {bytes} bytes exceeds the frame size limit")))?;
        if let Some(prefix) = self.fields.first_chunk_mut() {
            *prefix = size.to_be_bytes();
        }
        self.api = Some(api);
        ctx.stamp(|stamps| self.stamps = *stamps);
        Ok(())
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.fields.len() + self.inserted_bytes
    }

    /// What it counts for `response_memory.rs`.
    #[inline]
    pub(crate) fn own_bytes(&self) -> usize {
        self.fields.len() + self.inserted_own_bytes
    }

    /// Passes on its bytes in order, until `take` refuses some or they are in a file. True if it has passed on all.
    #[inline]
    pub(crate) fn all_in_memory<'a>(&'a self, mut take: impl FnMut(&'a [u8]) -> bool) -> bool {
        let mut from = 0;
        for (at, chunk) in &self.inserts {
            if !(take(&self.fields[from..*at]) && chunk.memory().is_some_and(&mut take)) {
                return false;
            }
            from = *at;
        }
        take(&self.fields[from..])
    }

    /// Moves its bytes to the end of `parts`.
    pub(crate) fn move_into(&mut self, parts: &mut VecDeque<Chunk>) {
        let mut fields = if self.fields.len() > SPARE_LIST_BYTES {
            Bytes::from(std::mem::take(&mut self.fields))
        } else {
            let mut copy = spare::buffer(self.fields.len());
            copy.extend_from_slice(&self.fields);
            self.fields.clear();
            copy.freeze()
        };
        let mut from = 0;
        for (at, chunk) in self.inserts.drain(..) {
            parts.extend((at > from).then(|| Chunk::Bytes(fields.split_to(at - from))));
            parts.push_back(chunk);
            from = at;
        }
        parts.extend((!fields.is_empty()).then_some(Chunk::Bytes(fields)));
        self.inserted_bytes = 0;
    }

    /// Leaves its memory to a later one.
    #[inline]
    pub(crate) fn recycle(mut self: Box<Self>) {
        // Without `..`, so that a new field has to be named here. Stamps are read only with an API, and set with it.
        let Reply { fields, inserts, inserted_bytes, inserted_own_bytes, api, stamps: _, spans } = &mut *self;
        spans.clear();
        fields.clear();
        inserts.clear();
        *inserted_bytes = 0;
        *inserted_own_bytes = 0;
        *api = None;
        let is_small = self.fields.capacity() + self.inserts.capacity() * size_of::<(usize, Chunk)>() <= SPARE_LIST_BYTES;
        SPARES.with_borrow_mut(|spares| {
            if is_small && spares.len() < SPARES_MAX {
                spares.push(self);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn fields_and_inserts_leave_in_the_order_in_which_they_came_and_nothing_stays_for_the_next() {
        for seed in 0..200 {
            let (mut random, mut reply, mut expected) = (StdRng::seed_from_u64(seed), Reply::empty(), Vec::new());
            for step in 0..random.random_range(0..40u8) {
                let bytes = vec![step; [0, 7, COPIED_BYTES_MAX, COPIED_BYTES_MAX + 1, 30_000][random.random_range(0..5)]];
                expected.extend_from_slice(&bytes);
                if random.random_bool(0.5) { reply.fields.extend(bytes) } else { reply.insert(Chunk::Bytes(bytes.into())) }
            }
            let (mut seen, mut parts) = (Vec::new(), VecDeque::new());
            assert!(reply.all_in_memory(|bytes| {
                seen.extend_from_slice(bytes);
                true
            }));
            assert!(reply.len() == expected.len() && seen == expected, "seed {seed}");
            if seed % 2 == 0 {
                reply.move_into(&mut parts);
                assert!(Vec::from_iter(parts.iter().filter_map(Chunk::memory)).concat() == expected, "seed {seed}");
            }
            reply.recycle();
        }
    }
}
