//! `Parking`: where the fetches of one connection wait. Its timer and its watch for the broker's stop outlast each of them.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;

use crate::metrics::Gauge;
use crate::request::RequestContext;
use crate::runtime::busy;
use crate::runtime::clock::Alarm;
use crate::runtime::parked::Spot;
use crate::shard::Shard;

/// See the head of the file.
pub(super) struct Parking {
    spot: Spot,
    alarm: Alarm,
    shard: Weak<Shard>,
    /// Its key among those who wait for the stop.
    stop_key: u64,
}

impl Parking {
    pub(super) fn new(shard: &Rc<Shard>) -> Parking {
        let spot = Spot::new(Arc::clone(&shard.pulse));
        let stop_key = shard.stopping.watch(1, spot.waker().clone());
        Parking { spot, alarm: Alarm::default(), shard: Rc::downgrade(shard), stop_key }
    }

    /// Waits for news; `None` at the deadline or when the broker stops. They come pinned, because each function that takes a future by
    /// value holds another copy of it.
    pub(super) async fn wait<T>(
        &mut self,
        shard: &Shard,
        ctx: &RequestContext,
        deadline_us: u64,
        mut news: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        let _counted = shard.metrics.held(Gauge::DelayedOperations);
        let released = ctx.begin_park();
        let taken = self.spot.take();
        let news = poll_fn(|cx| {
            let cx = &mut taken.context(cx);
            if let Poll::Ready(news) = news.as_mut().poll(cx) {
                return Poll::Ready(Some(news));
            }
            if shard.stopping.get() > 0 || busy::resumed_us() >= deadline_us {
                return Poll::Ready(None);
            }
            self.alarm.wake_by(deadline_us, cx.waker());
            Poll::Pending
        })
        .await;
        drop(taken);
        ctx.end_park(released);
        news
    }
}

impl Drop for Parking {
    fn drop(&mut self) {
        self.shard.upgrade().iter().for_each(|shard| shard.stopping.unwatch(self.stop_key));
    }
}
