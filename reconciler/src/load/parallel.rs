//! The same work on many things, on all processors.

use std::sync::{Mutex, PoisonError};

/// How many things a thread takes at a time; for fewer, another thread is not worth its start.
const PART: usize = 16;

/// Does `work` on each of `items`; the results come in their order.
pub(crate) fn side_by_side<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let count = items.len().div_ceil(PART);
    let threads = match count {
        0 | 1 => count,
        _ => std::thread::available_parallelism().map_or(1, |most| count.min(most.get())),
    };
    let parts = Mutex::new(items.chunks(PART).enumerate());
    let take = || parts.lock().unwrap_or_else(PoisonError::into_inner).next();
    let run = || {
        let mut done = Vec::new();
        while let Some((place, part)) = take() {
            done.push((place, part.iter().map(&work).collect::<Vec<R>>()));
        }
        done
    };
    let mut done = std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(run)).collect();
        let mut done = run();
        for other in others {
            match other.join() {
                Ok(more) => done.extend(more),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        done
    });
    done.sort_unstable_by_key(|(place, _)| *place);
    done.into_iter().flat_map(|(_, results)| results).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thing_has_its_result_at_its_place_however_many_there_are() {
        for count in [0, 1, PART, PART + 1, 1_000] {
            let items: Vec<usize> = (0..count).collect();
            let doubled: Vec<usize> = items.iter().map(|item| item * 2).collect();
            assert_eq!(side_by_side(&items, |item| item * 2), doubled);
        }
    }
}
