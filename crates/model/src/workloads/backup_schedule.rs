//! When backups are due: a cron expression in UTC, or `@every DURATION`.

use std::str::FromStr;

use croner::Cron;
use croner::parser::{CronParser, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::quantity::Millis;
use crate::time::WallTime;

/// The `schedule` of backups or tests that run only on request.
pub const MANUAL: &str = "manual";
/// The schedule of a `backup` that sets none.
pub const DEFAULT_SCHEDULE: &str = "@daily";

/// The cron search ends in the year 5000. The forty years before it have every kind of date.
const LAST_FORTY_YEARS: WallTime = WallTime((4960 - 1970) * 31_556_952_000);

/// A parsed schedule.
#[derive(Debug)]
pub struct Schedule(Rule);

#[derive(Debug)]
enum Rule {
    Cron(Box<Cron>),
    Every(Millis),
}

impl FromStr for Schedule {
    /// The rest of a sentence that starts with the field's name.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(period) = text.strip_prefix("@every") {
            let period = period
                .trim()
                .parse::<Millis>()
                .ok()
                .filter(|it| it.0 >= 1000);
            return Ok(Self(Rule::Every(
                period.ok_or("needs an interval of at least 1s")?,
            )));
        }
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .sloppy_ranges(true)
            .build();
        let cron = parser
            .parse(text)
            .map_err(|error| format!("is not a cron expression: {error}"))?;
        let schedule = Self(Rule::Cron(Box::new(cron)));
        schedule.after(LAST_FORTY_YEARS).ok_or("matches no date")?;
        Ok(schedule)
    }
}

impl Schedule {
    /// Its first instant that is later than `time`.
    pub fn after(&self, time: WallTime) -> Option<WallTime> {
        let next = match &self.0 {
            Rule::Every(period) => (time.0 / period.0 + 1).checked_mul(period.0)?,
            Rule::Cron(cron) => {
                let from = Timestamp::from_second(i64::try_from(time.0 / 1000).ok()?).ok()?;
                let next = cron.find_next_occurrence(&from.to_zoned_datetime(TimeZone::UTC), false);
                u64::try_from(next.ok()?.timestamp().as_millisecond()).ok()?
            }
        };
        Some(WallTime(next))
    }
}
