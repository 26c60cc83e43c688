//! Tracks the requests in the machine by token, and creates the topic for the first request.

use std::rc::{Rc, Weak};
use std::time::Duration;

use coreline_wire::error_code::ErrorCode;
use futures_channel::oneshot;

use super::{Driver, Inner};
use crate::machine::{Event, Machine, Token};
use crate::partition::partition_of;
use crate::{CoordinatorLog, Runtime};

/// How long the first `locate` waits for the partitions to be loaded.
const LOCATE_WAIT_MAX: Duration = Duration::from_secs(2);

/// A caller that waits for its response. Dropping it refuses the request.
pub(super) struct Caller<M: Machine> {
    /// The partition that the request concerns; `None` if it is not a single one.
    partition: Option<i32>,
    answer: oneshot::Sender<M::Response>,
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Driver<M, L, R> {
    /// Sends a request to the machine and waits for the response, possibly for minutes. Dropping the future cancels the request.
    pub async fn call(&self, request: M::Request) -> M::Response {
        let inner = &self.inner;
        if inner.stopped.get() {
            return M::refuse(&request, ErrorCode::CoordinatorNotAvailable);
        }
        let token = Token(inner.next_token.replace(inner.next_token.get() + 1));
        let partitions = inner.partition_count.get();
        let partition = M::key(&request).filter(|_| partitions > 0).map(|key| partition_of(key, partitions));
        let (caller, answer) = oneshot::channel();
        inner.callers.borrow_mut().insert(token, Caller { partition, answer: caller });
        let mut guard = CallGuard { inner: Rc::downgrade(inner), token, request: request.clone(), waits: true };
        let nonce = inner.runtime.random();
        inner.apply(Event::Request { token, request, nonce });
        let answer = answer.await;
        guard.waits = false;
        answer.unwrap_or_else(|_| {
            let is_stopped = inner.stopped.get();
            M::refuse(&guard.request, if is_stopped { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::NotCoordinator })
        })
    }

    /// Checks whether the coordinator's topic exists. Creates it on first use; concurrent callers wait for the same attempt.
    pub async fn locate(&self) -> ErrorCode {
        let inner = &self.inner;
        if inner.stopped.get() {
            return ErrorCode::CoordinatorNotAvailable;
        }
        if inner.partition_count.get() > 0 {
            return ErrorCode::None;
        }
        let (caller, answer) = oneshot::channel();
        let is_first = {
            let mut locating = inner.locating.borrow_mut();
            locating.push(caller);
            locating.len() == 1
        };
        if is_first {
            let inner = inner.clone();
            self.inner.runtime.spawn(Box::pin(async move {
                let outcome = inner.create_topic().await;
                for caller in inner.locating.take() {
                    let _ = caller.send(outcome);
                }
            }));
        }
        answer.await.unwrap_or(ErrorCode::CoordinatorNotAvailable)
    }
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Inner<M, L, R> {
    pub(super) fn answer(&self, token: Token, response: M::Response) {
        let caller = self.callers.borrow_mut().remove(&token);
        // The caller may have cancelled the request in the meantime.
        if let Some(caller) = caller {
            let _ = caller.answer.send(response);
        }
    }

    /// Refuses the pending requests of this partition.
    pub(super) fn refuse_callers(&self, partition: i32) {
        self.callers.borrow_mut().retain(|_, caller| caller.partition != Some(partition));
    }

    /// Creates the topic and waits until it is loaded, so that the next request is not refused because of loading.
    async fn create_topic(&self) -> ErrorCode {
        if let Err(error) = self.log.create_topic().await {
            tracing::warn!(topic = M::TOPIC, %error, "the topic of a coordinator could not be created");
            return ErrorCode::CoordinatorNotAvailable;
        }
        futures_util::future::select(self.loading.over(), self.runtime.sleep(LOCATE_WAIT_MAX)).await;
        ErrorCode::None
    }
}

/// Reports to the machine that a caller has gone away before its response.
struct CallGuard<M: Machine, L: CoordinatorLog, R: Runtime> {
    inner: Weak<Inner<M, L, R>>,
    token: Token,
    request: M::Request,
    waits: bool,
}

impl<M: Machine, L: CoordinatorLog, R: Runtime> Drop for CallGuard<M, L, R> {
    fn drop(&mut self) {
        if let (true, Some(inner)) = (self.waits, self.inner.upgrade()) {
            inner.callers.borrow_mut().remove(&self.token);
            inner.apply(Event::Cancelled { token: self.token, key: M::key(&self.request).unwrap_or_default().to_owned() });
        }
    }
}
