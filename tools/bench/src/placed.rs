//! When tasks that were requested together started to run.

use std::time::Duration;

use crate::measure::Measure;
use crate::series::Series;

/// When the kernel knew that tasks run, from the moment at which they were asked for.
#[derive(Debug, Clone, PartialEq)]
pub struct Placed {
    /// How many ran at the latest at each of these moments, in their order.
    known: Vec<(Duration, u64)>,
    tasks: u64,
    /// Processor time of the kernel until then.
    cpu: Duration,
}

impl Placed {
    /// Takes how many tasks more were known to run at each moment, in their order.
    #[must_use]
    pub fn new(running: &[(Duration, u64)], tasks: u64, cpu: Duration) -> Placed {
        let mut sum = 0;
        let known = running.iter().map(|(at, more)| {
            sum += more;
            (*at, sum)
        });
        Placed {
            known: known.collect(),
            tasks,
            cpu,
        }
    }

    /// The first moment at which so many tasks ran, and how many did.
    fn reached(&self, tasks: u64) -> (Duration, u64) {
        let found = self.known.iter().find(|(_, known)| *known >= tasks);
        found.or(self.known.last()).copied().unwrap_or_default()
    }

    /// Until all tasks ran.
    #[must_use]
    pub fn took(&self) -> Duration {
        self.reached(self.tasks).0
    }

    /// The time for each task between the moments at which so many tasks ran, in ms; 0 where they
    /// are the same moment.
    fn pace(&self, from: u64, to: u64) -> f64 {
        let (begun, before) = self.reached(from);
        let (ended, after) = self.reached(to);
        match after.saturating_sub(before) {
            0 => 0.0,
            more => (ended - begun).as_secs_f64() * 1e3 / more as f64,
        }
    }

    /// The results: the time per task, with the goal in ms; how long each waited; the last tenth
    /// relative to the first; and the kernel's cost per task.
    #[must_use]
    pub fn measures(&self, name: &str, goal: f64) -> Vec<Measure> {
        let all = self.tasks.max(1);
        let one = |value: f64| Series::from_iter([value]);
        let mut waited = Series::default();
        let mut before = 0;
        for (at, known) in &self.known {
            (before..*known).for_each(|_| waited.push(*at));
            before = *known;
        }
        let each = self.took().as_secs_f64() * 1e3 / all as f64;
        // The first tenth counts from the first task on: what comes before is no pace.
        let first = self.pace(1, all / 10);
        let last = self.pace(all - all / 10, all);
        let first = Measure::of(
            format!("{name}: time for each task of the first tenth"),
            &one(first),
        );
        let last = Measure::of(
            format!("{name}: time for each task of the last tenth"),
            &one(last),
        );
        let last = last.against(&first).ratio_at_most(1.0 / 0.9);
        let cpu = self.cpu.as_secs_f64() * 1e6 / all as f64;
        vec![
            Measure::of(format!("{name}: time for each task"), &one(each)).p50_at_most(goal),
            Measure::of(format!("{name}: request to running, each task"), &waited),
            first,
            last,
            Measure::of_unit(format!("{name}: kernel CPU time per task"), "µs", &one(cpu)),
        ]
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_pace_that_falls_shows_in_the_last_tenth() {
        // A hundred tasks: one a millisecond, and the last ten of them one every two.
        let moments = (1..=100).map(|task: u64| {
            let late = task.saturating_sub(90);
            (Duration::from_millis(10 + task + late), 1)
        });
        let moments: Vec<(Duration, u64)> = moments.collect();
        let placed = Placed::new(&moments, 100, Duration::from_millis(5));
        assert_eq!(placed.took(), Duration::from_millis(120));
        let measures = placed.measures("x", 1.0);
        let [each, waited, first, last, cpu] = measures.try_into().unwrap();
        assert_eq!(
            (each.p50, each.goals.first().unwrap().is_reached),
            (1.2, false)
        );
        assert_eq!((waited.samples, waited.p50, waited.max), (100, 60.0, 120.0));
        assert_eq!((first.p50, last.p50), (1.0, 2.0));
        assert_eq!(last.ratio.unwrap().value, 2.0);
        assert!(!last.goals.first().unwrap().is_reached);
        assert_eq!(cpu.p50, 50.0);
    }

    #[test]
    fn tasks_that_all_run_at_one_moment_have_no_pace() {
        let placed = Placed::new(&[(Duration::from_millis(8), 20)], 20, Duration::ZERO);
        assert_eq!(placed.took(), Duration::from_millis(8));
        let paces = placed.measures("x", 1.0);
        assert!(paces.iter().all(|measure| measure.ratio.is_none()));
        assert_eq!(Placed::new(&[], 20, Duration::ZERO).took(), Duration::ZERO);
    }
}
