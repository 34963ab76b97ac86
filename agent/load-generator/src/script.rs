//! Scripts the behaviour of simulated tasks (start delay, failures, run time) and agents (latency,
//! crashes).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use kelson_model::quantity::Millis;

/// An invalid script value, with the expected format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not {wanted}")]
pub struct ParseScriptError {
    text: String,
    wanted: &'static str,
}

impl ParseScriptError {
    fn new(text: &str, wanted: &'static str) -> Self {
        Self {
            text: text.chars().take(80).collect(),
            wanted,
        }
    }
}

/// A duration or a range of durations: `10m`, `50ms..200ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    min: Millis,
    max: Millis,
}

impl Span {
    /// An inclusive range.
    #[must_use]
    pub fn new(min: Millis, max: Millis) -> Self {
        Self {
            min,
            max: max.max(min),
        }
    }

    /// Samples a duration from an arbitrary number.
    fn sample(self, random: u64) -> Duration {
        let width = self.max.0 - self.min.0;
        Duration::from_millis(self.min.0 + random % (width + 1))
    }
}

impl FromStr for Span {
    type Err = ParseScriptError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (min, max) = text.split_once("..").unwrap_or((text, text));
        match (min.parse::<Millis>(), max.parse::<Millis>()) {
            (Ok(min), Ok(max)) if min <= max => Ok(Self { min, max }),
            _ => Err(ParseScriptError::new(
                text,
                "a duration such as 10m, or two such as 50ms..200ms",
            )),
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { min, max } = self;
        if min == max {
            write!(f, "{min}")
        } else {
            write!(f, "{min}..{max}")
        }
    }
}

/// A share of all tasks, in millionths; written `1%`, `0.5%`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Share(u32);

/// 100%, in millionths.
const WHOLE: u32 = 1_000_000;

impl Share {
    fn holds(self, random: u64) -> bool {
        random % u64::from(WHOLE) < u64::from(self.0)
    }
}

impl FromStr for Share {
    type Err = ParseScriptError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = || ParseScriptError::new(text, "a percentage such as 1% or 0.5%");
        let number = text.strip_suffix('%').ok_or_else(wrong)?;
        let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
        let is_number = |digits: &str| {
            !digits.is_empty() && digits.len() <= 4 && digits.bytes().all(|b| b.is_ascii_digit())
        };
        if !is_number(whole) || !is_number(decimals) {
            return Err(wrong());
        }
        // Ten thousandths of a hundredth are millionths.
        let millionths: u32 = format!("{whole}{decimals:0<4}")
            .parse()
            .map_err(|_| wrong())?;
        match millionths {
            0..=WHOLE => Ok(Self(millionths)),
            _ => Err(wrong()),
        }
    }
}

/// The behaviour of simulated agents and tasks. A task's behaviour depends only on the script and
/// its ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Script {
    /// The delay from assignment to running. If it is zero, a task is reported running immediately;
    /// otherwise it is first reported starting, as by real agents.
    pub start: Span,
    /// How long a task runs before it finishes; `None` means until stopped.
    pub run: Option<Span>,
    /// The share of tasks that fail to start.
    pub failures: Share,
    /// The round-trip latency, applied to messages from the kernel. It is constant per agent.
    pub latency: Span,
    /// The time until an agent crashes with its tasks; `None` means never.
    pub up: Option<Span>,
    /// Its downtime after a crash; at least a second.
    pub down: Span,
    /// The random seed.
    pub seed: u64,
}

/// The scripted behaviour of one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskScript {
    /// From its assignment until it runs or fails.
    pub(crate) start: Duration,
    pub(crate) fails: bool,
    /// Its run time, if it finishes on its own.
    pub(crate) run: Option<Duration>,
}

/// The scripted behaviour of one agent, from one boot to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AgentScript {
    pub(crate) latency: Duration,
    /// The time until it crashes, if it does.
    pub(crate) up: Option<Duration>,
    /// The downtime that follows.
    pub(crate) down: Duration,
}

/// Incarnations must not grow faster than seconds, from which a later fleet with the same names
/// derives its own.
const MIN_DOWNTIME: Duration = Duration::from_secs(1);

impl Script {
    /// The behaviour of the agent at an index after `deaths` crashes.
    pub(crate) fn for_agent(&self, index: usize, deaths: u64) -> AgentScript {
        let own = mixed(!self.seed ^ mixed(u64::try_from(index).unwrap_or_default()));
        let random = |which: u64| mixed(own ^ mixed(deaths.wrapping_mul(2).wrapping_add(which)));
        AgentScript {
            latency: self.latency.sample(own),
            up: self.up.map(|up| up.sample(random(0))),
            down: self.down.sample(random(1)).max(MIN_DOWNTIME),
        }
    }

    /// The behaviour of a task.
    pub(crate) fn for_task(&self, task: u64) -> TaskScript {
        let random =
            |which: u64| mixed(self.seed ^ mixed(task.wrapping_mul(4).wrapping_add(which)));
        TaskScript {
            start: self.start.sample(random(0)),
            fails: self.failures.holds(random(1)),
            run: self.run.map(|run| run.sample(random(2))),
        }
    }
}

/// Maps nearby numbers to uncorrelated ones, with the SplitMix64 finalizer.
fn mixed(number: u64) -> u64 {
    let bits = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn spans_and_shares_are_read_as_they_are_written() {
        for text in ["10m", "50ms..200ms", "0s"] {
            assert_eq!(text.parse::<Span>().unwrap().to_string(), text);
        }
        let shares = ["0%", "1%", "0.5%", "12.25%", "100%"].map(|text| text.parse::<Share>());
        let millionths = [0, 10_000, 5_000, 122_500, 1_000_000]
            .map(|share| Ok::<_, ParseScriptError>(Share(share)));
        assert_eq!(shares, millionths);
    }

    #[test]
    fn invalid_spans_and_shares_are_explained() {
        for text in ["", "5", "2s..1s", "1s..", "1s...2s"] {
            let error = text.parse::<Span>().unwrap_err().to_string();
            assert!(error.contains("50ms..200ms"), "{error}");
        }
        for text in ["", "1", "%", "101%", "-1%", "1.%", "0.00001%"] {
            let error = text.parse::<Share>().unwrap_err().to_string();
            assert!(error.contains("0.5%"), "{text}: {error}");
        }
    }

    #[test]
    fn the_seed_determines_each_task_within_the_script() {
        let script = |seed| Script {
            start: "50ms..200ms".parse().unwrap(),
            run: Some("1s..3s".parse().unwrap()),
            failures: "10%".parse().unwrap(),
            seed,
            ..Script::default()
        };
        let fates = |seed| -> Vec<TaskScript> {
            (1..=10_000).map(|id| script(seed).for_task(id)).collect()
        };
        let all = fates(7);
        assert_eq!(all, fates(7));
        assert_ne!(all, fates(8));
        let starts = all.iter().map(|for_task| for_task.start.as_millis());
        assert_eq!(starts.clone().min(), Some(50));
        assert_eq!(starts.max(), Some(200));
        let runs = all
            .iter()
            .map(|for_task| for_task.run.unwrap().as_secs_f64());
        let mean = runs.sum::<f64>() / 10_000.0;
        assert!((1.95..2.05).contains(&mean), "{mean}");
        let failures = all.iter().filter(|for_task| for_task.fails).count();
        assert!((900..1100).contains(&failures), "{failures}");
    }

    #[test]
    fn latency_is_constant_per_agent_and_uptime_varies() {
        let script = Script {
            latency: "1ms..1s".parse().unwrap(),
            up: Some("1m..1h".parse().unwrap()),
            ..Script::default()
        };
        let (first, next, other) = (
            script.for_agent(0, 0),
            script.for_agent(0, 1),
            script.for_agent(1, 0),
        );
        assert_eq!(first.latency, next.latency);
        assert_ne!(first.latency, other.latency);
        assert!(first.up != next.up && first.up != other.up);
        assert_eq!(first.down, MIN_DOWNTIME);
        let plain = Script::default().for_agent(0, 0);
        assert_eq!((plain.latency, plain.up), (Duration::ZERO, None));
    }

    #[test]
    fn by_default_a_task_starts_immediately_and_runs_forever() {
        let for_task = Script::default().for_task(1);
        assert_eq!(
            (for_task.start, for_task.fails, for_task.run),
            (Duration::ZERO, false, None)
        );
    }
}
