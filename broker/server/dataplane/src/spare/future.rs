//! Futures on the heap: a `BoxedFuture`, whose box is used again for the next future of the same type, and those of rare paths.
//!
//! A future has room for all that it may ever await, and each move copies the whole of it.

use std::pin::Pin;
use std::task::{Context, Poll};

/// See the module documentation.
#[must_use = "a future does nothing unless awaited"]
pub struct BoxedFuture<T>(Option<Pin<Box<dyn FutureSlot<T>>>>);

trait FutureSlot<T> {
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T>;
    /// Drops the future and keeps its box.
    fn vacate(self: Pin<Box<Self>>);
}

impl<F: Future + 'static> FutureSlot<F::Output> for Option<F> {
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.as_pin_mut().expect("only spare boxes are empty").poll(cx)
    }

    fn vacate(mut self: Pin<Box<Self>>) {
        self.set(None);
        super::keep(self);
    }
}

impl<T> BoxedFuture<T> {
    /// Moves a future into a spare box, or into a new one.
    #[inline]
    pub fn new<F: Future<Output = T> + 'static>(future: F) -> BoxedFuture<T> {
        let mut place = super::take().unwrap_or_else(empty_place);
        place.set(Some(future));
        BoxedFuture(Some(place))
    }

    /// The same for a large future, which is then copied only once and takes no room in the caller's stack frame.
    #[inline(never)]
    pub fn made_by<F: Future<Output = T> + 'static>(make: impl FnOnce() -> F) -> BoxedFuture<T> {
        let mut place = super::take().unwrap_or_else(empty_place);
        place.set(Some(make()));
        BoxedFuture(Some(place))
    }
}

#[cold]
fn empty_place<F>() -> Pin<Box<Option<F>>> {
    Box::pin(None)
}

/// Allocates the future of a rare path, so that it enlarges neither the caller's future nor its stack frame.
///
/// With `Box::pin` it would still be built in the caller's frame, each page of which is touched in every poll.
#[cold]
#[inline(never)]
pub(crate) fn rarely<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(make())
}

impl<T> Future for BoxedFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.0.as_mut().expect("taken only in drop").as_mut().poll(cx)
    }
}

impl<T> Drop for BoxedFuture<T> {
    fn drop(&mut self) {
        if let Some(place) = self.0.take() {
            place.vacate();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn a_dropped_future_releases_what_it_holds_and_leaves_no_state() {
        let boxed = |value: Rc<u8>| BoxedFuture::new(async move { *value });
        let first = Rc::new(1);
        drop(boxed(Rc::clone(&first)));
        assert_eq!(Rc::strong_count(&first), 1);
        assert_eq!(futures_lite::future::block_on(boxed(Rc::new(2))), 2);
    }
}
