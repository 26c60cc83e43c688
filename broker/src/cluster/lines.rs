//! The quorum's connections: a line to each other member, and the answering of their lines.

use std::io;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use coreline_storage::io::Disk;
use futures_util::future::LocalBoxFuture;

use super::Node;
use super::calls::QUORUM;
use crate::peer::{Link, Purpose};
use crate::quorum::QuorumHandle;
use crate::quorum::network::{Answer, Message, QuorumLine, QuorumNetwork};
use crate::runtime::clock;
use crate::time;

/// A connection that brings no answer for this long is replaced.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The same for the installation of a snapshot.
const INSTALLED_WITHIN: Duration = Duration::from_secs(120);

/// Makes lines through a node.
pub(super) struct Lines<D: Disk>(pub(super) Weak<Node<D>>);

impl<D: Disk> QuorumNetwork for Lines<D> {
    fn line(&self, member: u64) -> Box<dyn QuorumLine> {
        Box::new(Line { node: Weak::clone(&self.0), member, dialling: None, link: None, request: 0, unanswered_since: None })
    }
}

/// The library drops a heartbeat's call after one interval, so what takes longer is kept here for the next call.
struct Line<D: Disk> {
    node: Weak<Node<D>>,
    member: u64,
    dialling: Option<LocalBoxFuture<'static, io::Result<Link>>>,
    link: Option<Link>,
    request: u32,
    unanswered_since: Option<Instant>,
}

impl<D: Disk> Line<D> {
    async fn exchange(&mut self, message: Message) -> io::Result<Answer> {
        let link = match &self.link {
            Some(link) => link,
            None => {
                let (node, member) = (self.node.upgrade().ok_or(io::ErrorKind::NotConnected)?, self.member);
                let dialled =
                    self.dialling.get_or_insert_with(|| Box::pin(async move { node.dial_member(member, Purpose::Quorum).await })).await;
                self.dialling = None;
                self.link.insert(dialled?)
            }
        };
        self.request = self.request.wrapping_add(1);
        link.send(QUORUM, self.request, &message, &[]).await?;
        loop {
            let frame = link.receive().await?;
            if frame.request == self.request {
                return frame.decode::<Result<Answer, String>>()?.map_err(io::Error::other);
            }
        }
    }
}

impl<D: Disk> QuorumLine for Line<D> {
    fn call(&mut self, message: Message) -> LocalBoxFuture<'_, io::Result<Answer>> {
        Box::pin(async move {
            let limit = if matches!(message, Message::Install { .. }) { INSTALLED_WITHIN } else { ANSWER_WITHIN };
            let waited = time::now() - *self.unanswered_since.get_or_insert_with(time::now);
            let answer = clock::within(limit.saturating_sub(waited), self.exchange(message)).await;
            let answer = answer.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
            self.unanswered_since = None;
            if answer.is_err() {
                (self.link, self.dialling) = (None, None);
            }
            answer
        })
    }
}

impl<D: Disk> Node<D> {
    /// Answers another member on the log that this node has named in its Hello.
    pub(super) fn accept_line(self: &Rc<Self>, link: Link) {
        self.met(link.other());
        if let Some(quorum) = self.member().filter(|_| !self.is_old_copy(link.other())).map(|member| member.quorum.clone()) {
            self.spawn(async move |_| drop(answer(&quorum, &link).await));
        }
    }
}

async fn answer<D: Disk>(quorum: &QuorumHandle<D>, link: &Link) -> io::Result<()> {
    let mut pieces = Vec::new();
    loop {
        let frame = link.receive().await?;
        let answer = quorum.answer(frame.decode()?, &mut pieces).await;
        link.send(QUORUM, frame.request, &answer, &[]).await?;
    }
}
