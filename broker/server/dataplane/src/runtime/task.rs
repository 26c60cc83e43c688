//! A task of a shard. Awaiting it returns its result; dropping it cancels it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::runtime::simulation::SimulatedTask;

/// See the head of the file.
#[must_use = "dropping a task cancels it: keep it, or `detach` it"]
pub enum Task<T> {
    /// On the executor of a shard's thread.
    Executor(coreline_reactor::Task<T>),
    /// In a simulation.
    Simulated(SimulatedTask<T>),
}

impl<T: 'static> Task<T> {
    /// Cancels the task and waits until it has ended; returns its result if it was already complete.
    pub async fn cancel(self) -> Option<T> {
        match self {
            Task::Executor(task) => task.cancel().await,
            Task::Simulated(task) => task.cancel(),
        }
    }

    /// Lets the task run to completion. Awaiting the result returns what the task returned, or `None` if it was cancelled.
    pub fn detach(self) -> Detached<T> {
        match self {
            Task::Executor(task) => Detached::Executor(task.detach()),
            Task::Simulated(task) => Detached::Simulated(task.detached()),
        }
    }
}

impl<T> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match &mut *self {
            Task::Executor(task) => Pin::new(task).poll(cx),
            // A cancelled task belongs to a killed node, and so does the waiting one.
            Task::Simulated(task) => match Pin::new(task).poll(cx) {
                Poll::Ready(Some(output)) => Poll::Ready(output),
                _ => Poll::Pending,
            },
        }
    }
}

/// See [`Task::detach`].
pub enum Detached<T> {
    /// On the executor of a shard's thread.
    Executor(coreline_reactor::Detached<T>),
    /// In a simulation.
    Simulated(SimulatedTask<T>),
}

impl<T> Future for Detached<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut *self {
            Detached::Executor(handle) => Pin::new(handle).poll(cx),
            Detached::Simulated(task) => Pin::new(task).poll(cx),
        }
    }
}
