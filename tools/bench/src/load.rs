//! Load: clients that ask one thing after another, all at the same time, and what that costs those
//! who answer.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::clock::cpu_time_of;
use crate::measure::Measure;
use crate::series::Series;

/// How long the clients are at work before it counts.
const WARM_UP: Duration = Duration::from_millis(500);

/// A client.
pub trait Caller: Send + 'static {
    /// Asks once, and waits for the answer.
    ///
    /// # Errors
    /// There was none, or it was no.
    fn call(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// What came of a while under load.
#[derive(Debug, Clone, PartialEq)]
pub struct Load {
    /// How long each answer took.
    pub took: Series,
    /// The while, divided by the answers.
    pub each: Duration,
    /// Processor time of all servers for each answer.
    pub cpu: Duration,
}

impl Load {
    /// Lets all callers ask for a while; `servers` are the processes that answer.
    ///
    /// # Errors
    /// The first error of a caller; or nothing was answered.
    pub fn put_on<C: Caller>(
        runtime: &Runtime,
        callers: Vec<C>,
        span: Duration,
        servers: &[u32],
    ) -> Result<Load> {
        runtime.block_on(async {
            let from = Instant::now() + WARM_UP;
            let until = from + span;
            let mut callers: JoinSet<Result<Vec<Duration>>> = callers
                .into_iter()
                .map(|caller| ask_from_until(caller, from, until))
                .collect();
            sleep_until(from.into()).await;
            let before = cpu_time(servers);
            sleep_until(until.into()).await;
            let cpu = cpu_time(servers).saturating_sub(before);
            let mut took = Series::default();
            while let Some(ended) = callers.join_next().await {
                ended??.into_iter().for_each(|one| took.push(one));
            }
            let answers = u32::try_from(took.values().len())?;
            ensure!(answers > 0, "nothing was answered");
            anyhow::Ok(Load {
                took,
                each: span / answers,
                cpu: cpu / answers,
            })
        })
    }
}

/// What came of the same load, run by run.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Runs {
    /// Each run, divided by its answers, in milliseconds.
    pub each: Series,
    /// How long each answer of all runs took.
    pub took: Series,
    /// Processor time of all servers for each answer, in microseconds, of each run.
    pub cpu: Series,
}

impl Runs {
    /// Adds a run.
    pub fn take(&mut self, load: &Load) {
        self.each.push(load.each);
        let took = load.took.values().iter();
        took.for_each(|took| self.took.push_value(*took));
        self.cpu.push_value(load.cpu.as_secs_f64() * 1e6);
    }

    /// Sums it up: the time for each call, how long an answer takes, and what it costs the servers.
    #[must_use]
    pub fn measures(&self, name: &str, call: &str) -> [Measure; 3] {
        let cpu = format!("{name}: member CPU time per {call}");
        [
            Measure::of(format!("{name}: time for each {call}"), &self.each),
            Measure::of(format!("{name}: {call} latency"), &self.took),
            Measure::of_unit(cpu, "µs", &self.cpu),
        ]
    }
}

async fn ask_from_until<C: Caller>(
    mut caller: C,
    from: Instant,
    until: Instant,
) -> Result<Vec<Duration>> {
    let mut took = Vec::new();
    loop {
        let begun = Instant::now();
        if begun >= until {
            return Ok(took);
        }
        caller.call().await?;
        if begun >= from {
            took.push(begun.elapsed());
        }
    }
}

fn cpu_time(servers: &[u32]) -> Duration {
    servers.iter().copied().filter_map(cpu_time_of).sum()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use tokio::runtime::Builder;

    use super::*;

    /// Is answered so often, and then no more.
    struct Patient(u64);

    impl Caller for Patient {
        async fn call(&mut self) -> Result<()> {
            tokio::task::yield_now().await;
            ensure!(self.0 > 0, "no more");
            self.0 -= 1;
            Ok(())
        }
    }

    #[test]
    fn every_response_counts_and_a_refusal_is_reported() {
        let runtime = Builder::new_multi_thread().enable_all().build().unwrap();
        let load = |patience: Vec<u64>, millis| {
            let callers = patience.into_iter().map(Patient).collect();
            Load::put_on(&runtime, callers, Duration::from_millis(millis), &[])
        };
        // On a busy machine a short while may pass without a call.
        let found = (0..10).find_map(|more| load(vec![u64::MAX; 2], 20 << more).ok());
        let found = found.unwrap();
        assert!(found.each > Duration::ZERO && !found.took.values().is_empty());
        assert!(load(vec![u64::MAX, 3], 20).is_err());
    }
}
