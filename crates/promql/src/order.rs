//! A sort that can be canceled. Sorting a million series takes about a second, which is too long to
//! continue after a query is canceled.

use std::cmp::Ordering;

/// Number of items sorted between calls to `pause`. At 50 ns per comparison, this takes a few
/// milliseconds.
const RUN_LEN: usize = 1 << 13;

/// Sorts `items` with a stable sort, and calls `pause` every few milliseconds. The caller can use
/// `pause` to yield to the runtime or to check for cancellation.
///
/// # Errors
/// Stops sorting and returns the error if `pause` fails.
pub async fn sorted<T, E, F: Future<Output = Result<(), E>>>(
    mut items: Vec<T>,
    order: impl Fn(&T, &T) -> Ordering,
    mut pause: impl FnMut() -> F,
) -> Result<Vec<T>, E> {
    for run in items.chunks_mut(RUN_LEN) {
        pause().await?;
        run.sort_by(&order);
    }
    if items.len() <= RUN_LEN {
        return Ok(items);
    }
    let mut items = items.into_iter();
    let mut runs = Vec::new();
    while items.len() > 0 {
        runs.push(items.by_ref().take(RUN_LEN).collect::<Vec<T>>());
    }
    while runs.len() > 1 {
        let mut longer = Vec::with_capacity(runs.len().div_ceil(2));
        let mut each = runs.into_iter();
        while let Some(a) = each.next() {
            let b = each.next().unwrap_or_default();
            longer.push(merged(a, b, &order, &mut pause).await?);
        }
        runs = longer;
    }
    Ok(runs.pop().unwrap_or_default())
}

/// Merges two sorted runs.
async fn merged<T, E, F: Future<Output = Result<(), E>>>(
    a: Vec<T>,
    b: Vec<T>,
    order: &impl Fn(&T, &T) -> Ordering,
    pause: &mut impl FnMut() -> F,
) -> Result<Vec<T>, E> {
    let mut out = Vec::with_capacity(a.len() + b.len());
    let (mut a, mut b) = (a.into_iter().peekable(), b.into_iter().peekable());
    loop {
        if out.len().is_multiple_of(RUN_LEN) {
            pause().await?;
        }
        let (Some(x), Some(y)) = (a.peek(), b.peek()) else { break };
        let next = if order(x, y) == Ordering::Greater { b.next() } else { a.next() };
        out.extend(next);
    }
    out.extend(a);
    out.extend(b);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::executor::block_on;

    use super::*;

    #[test]
    fn sort_is_stable() {
        for n in [0, 1, 5, RUN_LEN, RUN_LEN + 1, 5 * RUN_LEN + 3] {
            let items: Vec<(usize, usize)> = (0..n).map(|i| (i * 7919 % 1009, i)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            let never_cancel = || ready(Ok::<_, ()>(()));
            let result = block_on(sorted(items, |a, b| a.0.cmp(&b.0), never_cancel));
            assert!(result == Ok(expected), "{n} items");
        }
    }

    #[test]
    fn sort_stops_when_the_pause_callback_returns_an_error() {
        let mut left = 20;
        let end = || {
            left -= 1;
            ready(if left > 0 { Ok(()) } else { Err("enough") })
        };
        let result = block_on(sorted((0..10 * RUN_LEN).rev().collect(), usize::cmp, end));
        assert_eq!(result, Err("enough"));
    }
}
