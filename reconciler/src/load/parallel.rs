//! Maps a function over a slice in parallel, on all CPUs.

use parking_lot::Mutex;

/// The number of items that a thread takes at a time. Fewer do not justify starting a thread.
const CHUNK_SIZE: usize = 16;

/// Applies `work` to each item and returns the results in order.
pub(crate) fn parallel_map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let count = items.len().div_ceil(CHUNK_SIZE);
    let threads = match count {
        0 | 1 => count,
        _ => std::thread::available_parallelism().map_or(1, |cpus| count.min(cpus.get())),
    };
    let parts = Mutex::new(items.chunks(CHUNK_SIZE).enumerate());
    let take = || parts.lock().next();
    let run = || {
        let mut done = Vec::new();
        while let Some((index, part)) = take() {
            done.push((index, part.iter().map(&work).collect::<Vec<R>>()));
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
    done.sort_unstable_by_key(|(index, _)| *index);
    done.into_iter().flat_map(|(_, results)| results).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_for_any_length() {
        for count in [0, 1, CHUNK_SIZE, CHUNK_SIZE + 1, 1_000] {
            let items: Vec<usize> = (0..count).collect();
            let doubled: Vec<usize> = items.iter().map(|item| item * 2).collect();
            assert_eq!(parallel_map(&items, |item| item * 2), doubled);
        }
    }
}
