//! Measures the link to another node for the self-test: its round trip, the other clock, full-size packets, and the rate.
//!
//! It sends the probes of `probe.rs`, only more and larger ones, on a connection of its own.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_dataplane::peer::{Link, Purpose};
use coreline_dataplane::runtime::credits::WakerCell;
use coreline_dataplane::runtime::{clock, task_queue};
use coreline_dataplane::time;
use coreline_health::self_test::{LinkFigures, Outcome, STEP_WITHIN};
use coreline_storage::io::Disk;
use coreline_wire::ids::BrokerId;
use futures_lite::future::or;
use socket2::SockRef;

use super::probe::PADDING;
use crate::cluster::Node;
use crate::cluster::rpc::messages::{CONTROL, Call, Reply, exchange};

/// Small probes are sent for this long, but at least and at most so many.
const SMALL_FOR: Duration = Duration::from_millis(200);
const SMALL_PROBES: (usize, usize) = (5, 200);
/// Time for the answer to one probe. It allows for a few lost packets.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// The rate is measured for so many round trips, within these times. The first half is for TCP to find it.
const LOAD_ROUND_TRIPS: u32 = 30;
const LOAD_FOR: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
const PIECE_BYTES: usize = 64 << 10;
/// Pieces in flight at the start. Each answer allows one more.
const FIRST_PIECES: usize = 4;
/// No piece is sent while an earlier one has queued for this long. A long queue in a port would delay heartbeats, and cause elections.
const QUEUED_MAX: Duration = Duration::from_millis(50);

impl<D: Disk> Node<D> {
    pub(in crate::cluster) async fn measure_link(&self, peer: BrokerId) -> Outcome {
        let Some(member) = self.image().broker(peer).and_then(|broker| Some(broker.node.as_ref()?.member)) else {
            return Outcome::Skipped(format!("there is no node {peer}"));
        };
        let measuring = async {
            let link = self.dial_member(member, Purpose::Control).await?;
            // What is left in the socket at the end must not go on loading the link.
            link.transport().socket().map(|socket| SockRef::from(&socket).set_linger(Some(Duration::ZERO))).transpose()?;
            measure(&link).await.map(Outcome::Link)
        };
        let outcome = clock::within(STEP_WITHIN, measuring).await.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
        outcome.unwrap_or_else(|error| Outcome::Broken(error.to_string()))
    }
}

async fn measure(link: &Link) -> io::Result<LinkFigures> {
    let (began, mut probes) = (time::now(), Vec::new());
    while probes.len() < SMALL_PROBES.0 || probes.len() < SMALL_PROBES.1 && time::now() - began < SMALL_FOR {
        let (sent_at, sent_ms) = (time::now(), time::system_ms());
        let Reply::Probed { now_ms } = exchange(link, &Call::Probe, ANSWERED_WITHIN).await? else {
            return Err(io::Error::other("the node answers as one of another cluster"));
        };
        let round_trip = time::now() - sent_at;
        probes.push((round_trip, now_ms.saturating_sub(sent_ms + round_trip.as_millis() as i64 / 2)));
    }
    probes.sort_unstable();
    // The quickest probe reads the other clock best.
    let ((_, clock_ahead_ms), (round_trip, _)) = (probes[0], probes[probes.len() / 2]);
    let bytes_per_s = if passes_full_packets(link).await? { Some(rate(link, round_trip).await?) } else { None };
    Ok(LinkFigures { round_trip_us: round_trip.as_micros() as u64, bytes_per_s, clock_ahead_ms })
}

async fn passes_full_packets(link: &Link) -> io::Result<bool> {
    let acknowledged = || link.counts().map(|counts| counts.acknowledged);
    let before = acknowledged();
    let asking = async {
        link.send(CONTROL, 0, &Call::Probe, &[Bytes::from_static(&PADDING)]).await?;
        link.receive().await
    };
    match clock::within(ANSWERED_WITHIN, asking).await {
        Some(answer) => answer.map(|_| true),
        None if acknowledged() == before => Ok(false),
        None => Err(io::Error::other("the other host takes packets, but its node does not answer")),
    }
}

/// The pieces of one measurement.
#[derive(Default)]
struct Flow {
    /// When each piece in flight was sent.
    open: VecDeque<Instant>,
    answered: usize,
    /// The first and the last answer of the second half, each with its number.
    counted: Option<[(Instant, usize); 2]>,
}

/// Bytes per second.
async fn rate(link: &Link, round_trip: Duration) -> io::Result<u64> {
    let (began, duration) = (time::now(), (LOAD_ROUND_TRIPS * round_trip).clamp(LOAD_FOR.0, LOAD_FOR.1));
    let (flow, sender, piece) = (RefCell::new(Flow::default()), WakerCell::default(), [Bytes::from(vec![0; PIECE_BYTES])]);
    let has_room = || {
        let Flow { open, answered, .. } = &*flow.borrow();
        open.len() < FIRST_PIECES + answered && open.front().is_none_or(|sent_at| time::now() - *sent_at < 2 * round_trip + QUEUED_MAX)
    };
    let sending = async {
        loop {
            sender.wait_until(has_room).await;
            flow.borrow_mut().open.push_back(time::now());
            link.send(CONTROL, 0, &Call::Probe, &piece).await?;
            task_queue::reactor_turn().await;
        }
    };
    let receiving = async {
        loop {
            link.receive().await?;
            let flow = &mut *flow.borrow_mut();
            flow.open.pop_front();
            flow.answered += 1;
            let answer = (time::now(), flow.answered);
            if answer.0 - began >= duration / 2 {
                flow.counted = Some([flow.counted.map_or(answer, |[first, _]| first), answer]);
            }
            sender.wake();
        }
    };
    clock::within(duration, or::<io::Result<Infallible>, _, _>(sending, receiving)).await.transpose()?;
    let (pieces, time) = match *flow.borrow() {
        // A few answers in one burst would look fast.
        Flow { counted: Some([first, last]), .. } if last.0 - first.0 >= duration / 4 => (last.1 - first.1, last.0 - first.0),
        Flow { answered, .. } => (answered, duration),
    };
    Ok(((pieces * PIECE_BYTES) as f64 / time.as_secs_f64()) as u64)
}
