//! Prices: what tasks cost where they could go, so that the cheapest place is the best.
//!
//! A gpu may be shared, so what a task leaves of it matters: beside 0.65 there is room for 0.3,
//! beside 0.8 for next to nothing. What a free part is worth depends on what is asked for. So the
//! tasks that there are, all of them as one bill, are packed onto as few gpus as possible on paper
//! (the cutting-stock problem, by the column generation of Gilmore and Gomory). The prices that
//! come with the solution say for each share how much of a gpu it really takes: 0.8 a whole one
//! where nothing fits beside it, and 0.1 nothing where it finds room beside others anyway.
//!
//! A gpu without cpus serves nobody either. So an agent is to keep as many for what its gpus are
//! still worth as tasks need on average.

use std::collections::BTreeMap;

/// A whole gpu, in thousandths.
const WHOLE: u64 = 1000;
/// Parts of a gpu that are told apart.
const PARTS: usize = 100;
/// Thousandths in one of them.
const PART: u64 = 10;
/// After so many improvements a packing is good enough.
const MOST_PATTERNS: usize = 200;
/// Less than that is nothing.
const NOTHING: f64 = 1e-9;
/// By how much what is left of a shared gpu is worth less, since nobody may come for it: next to
/// nothing, so that it decides between places that cost the same.
const RISK: f64 = 1e-3;

/// What one task takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Shape {
    /// Thousandths of a cpu.
    pub(crate) cpus: u64,
    /// Thousandths of a gpu: whole ones, or a share of one.
    pub(crate) gpus: u64,
}

impl Shape {
    /// How many gpus it is on, and how many parts of each it takes.
    fn parts(self) -> (u64, usize) {
        let share = self.gpus.min(WHOLE);
        let parts = usize::try_from(share.div_ceil(PART)).unwrap_or(PARTS);
        (self.gpus.div_ceil(WHOLE), parts)
    }
}

/// What an agent has left.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Room {
    /// Thousandths of a cpu.
    pub(crate) cpus: u64,
    /// Thousandths of each gpu.
    pub(crate) gpus: Vec<u64>,
}

impl Room {
    /// What is left once a task of this shape is there. The kernel gives a share of the fullest gpu
    /// that has it.
    pub(crate) fn with(&self, shape: Shape) -> Self {
        let mut left = self.clone();
        left.cpus = left.cpus.saturating_sub(shape.cpus);
        left.gpus.sort_unstable();
        let share = shape.gpus.min(WHOLE);
        let (count, _) = shape.parts();
        let enough = left.gpus.iter_mut().filter(|free| **free >= share);
        for free in enough.take(usize::try_from(count).unwrap_or(usize::MAX)) {
            *free -= share;
        }
        left
    }
}

/// The tasks that there are.
#[derive(Debug, Default)]
pub(crate) struct Bill {
    /// By the parts of a gpu that they take, how often, and the cpus that go with them.
    shares: BTreeMap<usize, (u64, u64)>,
}

impl Bill {
    /// Counts a task.
    pub(crate) fn add(&mut self, shape: Shape) {
        let (count, parts) = shape.parts();
        if count > 0 {
            let (times, cpus) = self.shares.entry(parts).or_default();
            *times += count;
            *cpus += shape.cpus;
        }
    }

    /// Counts a task no more.
    pub(crate) fn remove(&mut self, shape: Shape) {
        let (count, parts) = shape.parts();
        if let Some((times, cpus)) = self.shares.get_mut(&parts) {
            *times = times.saturating_sub(count);
            *cpus = cpus.saturating_sub(shape.cpus);
        }
        self.shares.retain(|_, (times, _)| *times > 0);
    }
}

/// What a gpu is worth, as far as it is free.
#[derive(Debug, Default)]
pub(crate) struct Prices {
    /// The shares that they were made for, and how often each is asked for, roughly.
    wanted: Vec<(usize, u64)>,
    /// What each share takes of a gpu.
    shares: Vec<f64>,
    /// By the parts that are free, what fits there at the most.
    worth: Vec<f64>,
    /// Thousandths of a cpu that go with a whole gpu.
    cpus: f64,
}

impl Prices {
    /// Follows the bill. They are a function of it alone; what is costly is done again only where
    /// the counts have changed by much.
    pub(crate) fn follow(&mut self, bill: &Bill) {
        let rough = |times: u64| times.isqrt().pow(2);
        let shares = bill.shares.iter();
        let wanted: Vec<(usize, u64)> = shares
            .map(|(parts, (times, _))| (*parts, rough(*times)))
            .collect();
        if self.wanted != wanted {
            self.shares = shares_of(&wanted);
            self.worth = Filled::of(&wanted, &self.shares).worth;
            for (free, worth) in self.worth.iter_mut().take(PARTS).enumerate() {
                *worth -= RISK * free as f64 / PARTS as f64;
            }
            self.wanted = wanted;
        }
        let priced = || self.shares.iter().zip(bill.shares.values());
        let worth: f64 = priced()
            .map(|(price, (times, _))| price * *times as f64)
            .sum();
        let cpus: f64 = priced().map(|(_, (_, cpus))| *cpus as f64).sum();
        self.cpus = if worth > NOTHING { cpus / worth } else { 0.0 };
    }

    /// What a task of this shape takes away from an agent with this room, in gpus.
    pub(crate) fn cost(&self, room: &Room, shape: Shape) -> f64 {
        self.value(room) - self.value(&room.with(shape))
    }

    /// What the gpus of an agent are worth that have cpus to go with them.
    fn value(&self, room: &Room) -> f64 {
        let parts = |free: &u64| usize::try_from(free / PART).unwrap_or(PARTS).min(PARTS);
        let worth = room
            .gpus
            .iter()
            .filter_map(|free| self.worth.get(parts(free)));
        let worth: f64 = worth.sum();
        if self.cpus > 0.0 {
            worth.min(room.cpus as f64 / self.cpus)
        } else {
            worth
        }
    }
}

/// What fits into the free parts of a gpu, at these prices.
struct Filled {
    /// By the parts that are free.
    worth: Vec<f64>,
    /// The share that goes there first, by its place; none: the last part stays free.
    first: Vec<Option<usize>>,
}

impl Filled {
    fn of(wanted: &[(usize, u64)], prices: &[f64]) -> Self {
        let mut filled = Self {
            worth: vec![0.0],
            first: vec![None],
        };
        for free in 1..=PARTS {
            let without = filled.worth.last().copied().unwrap_or(0.0);
            let (mut worth, mut first) = (without, None);
            for (place, ((parts, _), price)) in wanted.iter().zip(prices).enumerate() {
                let rest = free.checked_sub(*parts);
                let rest = rest.and_then(|rest| filled.worth.get(rest));
                if let Some(with) = rest.map(|rest| rest + price)
                    && with > worth + NOTHING
                {
                    (worth, first) = (with, Some(place));
                }
            }
            filled.worth.push(worth);
            filled.first.push(first);
        }
        filled
    }

    /// How often each share is on a gpu that is filled as well as possible.
    fn pattern(&self, wanted: &[(usize, u64)]) -> Vec<f64> {
        let mut pattern = vec![0.0; wanted.len()];
        let mut free = PARTS;
        while free > 0 {
            let place = self.first.get(free).copied().flatten();
            let share =
                place.and_then(|place| Some((wanted.get(place)?.0, pattern.get_mut(place)?)));
            match share {
                Some((parts, times)) => {
                    *times += 1.0;
                    free = free.saturating_sub(parts);
                }
                None => free -= 1,
            }
        }
        pattern
    }
}

/// What each share takes of a gpu where all that is wanted is on as few as possible.
///
/// It begins with gpus that hold one share each, as often as it fits, and takes in a pattern as
/// long as one is worth more than the gpu that it needs.
fn shares_of(wanted: &[(usize, u64)]) -> Vec<f64> {
    // How many gpus have a pattern, and what of a share's price comes from it: a row of the inverse
    // of the matrix of patterns.
    let begin = wanted.iter().enumerate().map(|(place, (parts, times))| {
        let fit = (PARTS / (*parts).max(1)) as f64;
        let row = (0..wanted.len()).map(|at| if at == place { 1.0 / fit } else { 0.0 });
        (*times as f64 / fit, row.collect())
    });
    let mut patterns: Vec<(f64, Vec<f64>)> = begin.collect();
    let prices_of = |patterns: &[(f64, Vec<f64>)]| {
        let mut prices = vec![0.0; wanted.len()];
        for (_, row) in patterns {
            add(&mut prices, row, 1.0);
        }
        prices
    };
    for _ in 0..MOST_PATTERNS {
        let prices = prices_of(&patterns);
        let filled = Filled::of(wanted, &prices);
        if filled
            .worth
            .last()
            .is_none_or(|worth| *worth <= 1.0 + NOTHING)
        {
            return prices;
        }
        let new = filled.pattern(wanted);
        let used = |row: &[f64]| row.iter().zip(&new).map(|(one, other)| one * other).sum();
        let uses: Vec<f64> = patterns.iter().map(|(_, row)| used(row)).collect();
        // The one that is needed no more first makes room for it.
        let ends = patterns.iter().zip(&uses).enumerate();
        let ends = ends.filter(|(_, (_, used))| **used > NOTHING);
        let ends = ends.map(|(place, ((gpus, _), used))| (place, gpus / used));
        let Some((out, gpus)) = ends.min_by(|one, other| one.1.total_cmp(&other.1)) else {
            return prices;
        };
        let (Some((_, row)), Some(by)) = (patterns.get(out).cloned(), uses.get(out)) else {
            return prices;
        };
        let row: Vec<f64> = row.iter().map(|part| part / by).collect();
        for (pattern, used) in patterns.iter_mut().zip(&uses) {
            pattern.0 -= gpus * used;
            add(&mut pattern.1, &row, -used);
        }
        if let Some(pattern) = patterns.get_mut(out) {
            *pattern = (gpus, row);
        }
    }
    prices_of(&patterns)
}

/// Adds another row, so many times.
fn add(row: &mut [f64], other: &[f64], times: f64) {
    for (part, other) in row.iter_mut().zip(other) {
        *part += other * times;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(cpus: u64, gpus: u64) -> Shape {
        Shape { cpus, gpus }
    }

    fn prices(tasks: &[(u64, Shape)]) -> Prices {
        let mut bill = Bill::default();
        for (times, shape) in tasks {
            (0..*times).for_each(|_| bill.add(*shape));
        }
        let mut prices = Prices::default();
        prices.follow(&bill);
        prices
    }

    fn room(cpus: u64, gpus: &[u64]) -> Room {
        let gpus = gpus.to_vec();
        Room { cpus, gpus }
    }

    /// In hundredths, so that they can be compared.
    fn cost(prices: &Prices, room: &Room, shape: Shape) -> i64 {
        (prices.cost(room, shape) * 100.0).round() as i64
    }

    #[test]
    fn a_share_costs_what_others_could_have_had_of_its_gpu() {
        // Nothing but the small ones fits beside the large ones, and there are fewer of these.
        let (large, half, small) = (task(1, 810), task(1, 470), task(1, 160));
        let prices = prices(&[(100, large), (100, half), (25, small)]);
        let (empty, rest) = (room(1000, &[1000]), room(1000, &[190]));
        assert_eq!(cost(&prices, &empty, large), 100);
        assert_eq!(cost(&prices, &empty, half), 50);
        assert_eq!(cost(&prices, &rest, small), 0);
        assert_eq!(cost(&prices, &room(1000, &[530]), small), 50);
    }

    #[test]
    fn a_gpu_is_worth_nothing_without_cpus() {
        let whole = task(10_000, 1000);
        let prices = prices(&[(10, whole)]);
        let plain = task(8000, 0);
        assert_eq!(cost(&prices, &room(20_000, &[1000; 2]), plain), 80);
        assert_eq!(cost(&prices, &room(20_000, &[1000, 0]), plain), 0);
        assert_eq!(cost(&prices, &room(20_000, &[0; 2]), plain), 0);
        // What needs few itself goes where few are left.
        let modest = task(1000, 1000);
        assert_eq!(cost(&prices, &room(11_000, &[1000; 2]), modest), 10);
        assert_eq!(cost(&prices, &room(40_000, &[1000; 2]), modest), 100);
    }

    #[test]
    fn whoever_is_gone_counts_no_more() {
        let mut bill = Bill::default();
        let shapes = [task(1, 470), task(2, 3000), task(3, 0)];
        shapes.iter().for_each(|shape| bill.add(*shape));
        assert_eq!(bill.shares.get(&100), Some(&(3, 2)));
        shapes.iter().for_each(|shape| bill.remove(*shape));
        assert!(bill.shares.is_empty());
    }
}
