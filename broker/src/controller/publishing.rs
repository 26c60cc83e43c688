//! Publishes every metadata change to the shards, one publication at a time, including changes that other nodes wrote.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use coreline_dataplane::purgatory::Watermark;
use coreline_metadata::{MetadataImage, Publication, Publisher};

use crate::quorum::MetadataLog;

/// The publisher and its progress.
pub(super) struct Publishing {
    publisher: RefCell<Option<Rc<dyn Publisher>>>,
    /// 1 once there is a publisher.
    attached: Watermark<i64>,
    /// Index of the last entry that every shard has applied.
    published: Watermark<i64>,
}

impl Default for Publishing {
    fn default() -> Publishing {
        Publishing { publisher: RefCell::default(), attached: Watermark::new(0), published: Watermark::new(-1) }
    }
}

impl Publishing {
    /// Returns the image that the first publication will start from.
    pub(super) fn begin(&self, log: &dyn MetadataLog) -> Arc<MetadataImage> {
        let _ = log.take_delta();
        self.published.advance(log.applied().get());
        log.image()
    }

    /// Starts to publish the changes since `begin`.
    pub(super) fn attach(&self, publisher: Rc<dyn Publisher>) {
        *self.publisher.borrow_mut() = Some(publisher);
        self.attached.advance(1);
    }

    /// Waits until every shard has this entry. Without a publisher it returns at once, because no shard serves requests yet.
    pub(super) async fn reached(&self, index: u64) {
        if self.publisher.borrow().is_some() {
            self.published.at_least(index as i64).await;
        }
    }

    /// Publishes changes until the future is dropped.
    pub(super) async fn run<T>(&self, log: &dyn MetadataLog) -> T {
        self.attached.at_least(1).await;
        loop {
            log.applied().at_least(self.published.get() + 1).await;
            // There is no await between these calls, so the delta belongs to this image.
            let (index, image, delta) = (log.applied().get(), log.image(), Arc::new(log.take_delta()));
            let publisher = self.publisher.borrow().clone();
            if let Some(publisher) = publisher {
                publisher.publish(Publication { image, delta }).await;
            }
            self.published.advance(index);
        }
    }
}
