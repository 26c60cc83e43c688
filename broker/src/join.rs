//! `join_all` for rare callers: they share one copy of its machine code, and pay with an allocation for each future.

use futures_util::future::LocalBoxFuture;

/// Polls the futures as `futures_util::future::join_all` does, and returns their outputs in the same order.
pub(crate) fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> impl Future<Output = Vec<F::Output>> {
    join_listed(Vec::from_iter(futures))
}

async fn join_listed<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut outputs = Vec::new();
    outputs.resize_with(futures.len(), || None);
    let mut boxed: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
    for (future, output) in futures.into_iter().zip(&mut outputs) {
        boxed.push(Box::pin(async move { *output = Some(future.await) }));
    }
    join_boxed(boxed).await;
    outputs.into_iter().flatten().collect()
}

#[inline(never)]
fn join_boxed(futures: Vec<LocalBoxFuture<'_, ()>>) -> LocalBoxFuture<'_, Vec<()>> {
    Box::pin(futures_util::future::join_all(futures))
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, yield_now};

    use super::*;

    #[test]
    fn outputs_have_the_order_of_the_futures_whichever_ends_first() {
        let after = async |turns: u32| {
            for _ in 0..turns {
                yield_now().await;
            }
            turns
        };
        for count in [0, 3, 100] {
            assert_eq!(block_on(join_all((0..count).rev().map(after))), Vec::from_iter((0..count).rev()));
        }
    }
}
