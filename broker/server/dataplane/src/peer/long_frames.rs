//! Sends and receives a message of megabytes without holding the shard: a pool thread encodes or decodes it, and its bytes pass in pieces.
//!
//! On the wire it is an ordinary frame, so the other end may use either way. After an error or a dropped future the link is of no use.

use std::io;

use bytes::Bytes;
use coreline_wire::cluster::frame::FRAME_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::link::{Frame, Link, frame_head};
use crate::runtime::blocking::compute;
use crate::runtime::task_queue;

/// Bytes between two turns of the reactor.
const PIECE_BYTES: usize = 64 << 10;

impl Link {
    /// Sends a message of any length in pieces.
    pub async fn send_long<M: Serialize + Send + 'static>(&self, kind: u16, request: u32, body: M) -> io::Result<()> {
        let frame = compute(move || frame_head(kind, request, &body, 0)).await;
        for piece in frame.chunks(PIECE_BYTES) {
            self.stream.send(piece, &[]).await?;
            task_queue::reactor_turn().await;
        }
        Ok(())
    }

    /// Receives one.
    pub async fn receive_long<M: DeserializeOwned + Send + 'static>(&self) -> io::Result<M> {
        let header = self.stream.peek_header(FRAME_BYTES_MAX).await?;
        let mut pieces: Vec<Bytes> = Vec::new();
        for from in (0..header.frame_bytes()).step_by(PIECE_BYTES) {
            pieces.push(self.stream.take(PIECE_BYTES.min(header.frame_bytes() - from)).await?);
            task_queue::reactor_turn().await;
        }
        compute(move || Frame::verified(&header, pieces.concat().into())?.decode()).await
    }
}
