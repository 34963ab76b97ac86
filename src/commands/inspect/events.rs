//! `kelson events`: lists or streams cluster events.

use std::convert::Infallible;

use anyhow::Result;
use clap::Args;
use kelson_api_client::{Client, WatchBatch};
use kelson_model::object::Namespace;
use kelson_model::time::WallTime;
use kelson_model::view::{EventView, List};
use serde_json::Value;

use super::log_selection::parse_since;
use crate::commands::options::lists::scope;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::connect::OutageRetry;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{
    Cell, Format, Palette, Table, Tint, age, emit, eprint_line, json_line, now, print, sanitize,
    time_of_day, to_yaml,
};

const MISSED: &str = "events may be missing here: the kernel no longer retains them";

/// The arguments of `events`.
#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Filter by object
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    /// Show only events after a state index (42), within a duration (10m) or since an RFC 3339 time
    #[arg(long, value_name = "WHEN", default_value = "0", value_parser = Since::parse)]
    since: Since,
    /// Stream new events (one per line with -o json)
    #[arg(short, long, short_alias = 'f', alias = "follow")]
    watch: bool,
    #[command(flatten)]
    freshness: Freshness,
}

/// The start of a listing. A plain number is an index.
#[derive(Debug, Clone, Copy)]
struct Since {
    index: u64,
    time: WallTime,
}

impl Since {
    fn parse(text: &str) -> Result<Self, String> {
        let (index, time) = match text.parse() {
            Ok(index) => (index, WallTime(0)),
            Err(_) => (
                0,
                parse_since(text).map_err(|error| format!("{error}, or an event index"))?,
            ),
        };
        Ok(Self { index, time })
    }

    fn includes(self, event: &EventView) -> bool {
        parse_since(&event.at).ok().is_none_or(|at| at >= self.time)
    }
}

/// The latest events whose message has one of `names` as a whole word.
pub(super) fn mentioning(mut list: EventList, names: &[&str]) -> Vec<EventView> {
    const LIMIT: usize = 20;
    list.items.retain(|event| {
        let mut words = event
            .message
            .split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
        words.any(|word| names.contains(&word.trim_end_matches('.')))
    });
    list.items.split_off(list.items.len().saturating_sub(LIMIT))
}

/// The kernel's events, oldest first.
pub(crate) type EventList = List<EventView>;

pub(crate) async fn run(arguments: &Events, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let palette = context.palette();
    let (limit, named) = (
        context.namespace_filter()?,
        context.explicit_namespace_filter()?,
    );
    if let Some(target) = &arguments.object
        && let Err(missing) = target.ensure_exists(&client, limit.as_ref()).await
    {
        // A deleted object may still have events.
        let mut query = scope(named.as_ref());
        query.push(("q", &target.name));
        let all: EventList = client.get_as("/v1/events", &query).await?;
        let is_match = |event: &EventView| is_wanted(event, limit.as_ref(), arguments);
        if !all.items.iter().any(is_match) {
            return Err(missing);
        }
    }
    if !arguments.watch {
        let list = fetch(&client, context, arguments).await?;
        print(context.format(), &list, |is_wide| {
            table(&list.items, is_wide, palette)
        })?;
        return Ok(Exit::Success);
    }
    let mut resume = arguments.since.index;
    let mut cursor = EventCursor {
        shown: (arguments.since.index, u32::MAX),
        has_synced: false,
    };
    let mut retry = OutageRetry::default();
    loop {
        let listening = async {
            let watch = client.watch("event", named.as_ref(), Some(resume));
            let mut batches = watch.await?;
            while let Some(batch) = batches.line::<WatchBatch>().await? {
                retry.reset();
                if cursor.has_gap(&batch) {
                    eprint_line(MISSED);
                }
                let index = batch.index;
                for row in cursor.advance(batch) {
                    let event: EventView = client.parsed("/v1/watch", row)?;
                    if is_wanted(&event, limit.as_ref(), arguments)
                        && arguments.since.includes(&event)
                    {
                        emit(&line(&event, context.format(), palette)?)?;
                    }
                }
                resume = index;
            }
            Err::<Infallible, anyhow::Error>(client.stream_closed().into())
        };
        let Err(error) = listening.await;
        retry.backoff(error).await?;
    }
}

/// Which events of a watch have been shown.
struct EventCursor {
    /// The position of the newest shown event: its log index, and its ordinal within that entry.
    shown: (u64, u32),
    has_synced: bool,
}

impl EventCursor {
    /// Whether events may have been missed: the watch restarted, and the oldest retained event has
    /// not been shown.
    fn has_gap(&self, batch: &WatchBatch) -> bool {
        let oldest = batch.rows.first().and_then(|row| parse_position(&row.key));
        batch.restart && self.has_synced && oldest.is_none_or(|oldest| oldest > self.shown)
    }

    /// The events of a batch that are new, as JSON, oldest first.
    fn advance(&mut self, batch: WatchBatch) -> Vec<Value> {
        self.has_synced |= batch.current;
        let named = batch.rows.into_iter().filter_map(|row| {
            let name = parse_position(&row.key)?;
            (!row.json.is_null()).then_some((name, row.json))
        });
        let mut new = Vec::new();
        for (name, json) in named {
            if name > self.shown {
                self.shown = name;
                new.push(json);
            }
        }
        new
    }
}

/// Parses an event's key into its log index and its ordinal within that entry.
fn parse_position(key: &str) -> Option<(u64, u32)> {
    let (index, ordinal) = key.split_once('.')?;
    Some((index.parse().ok()?, ordinal.parse().ok()?))
}

fn is_wanted(event: &EventView, limit: Option<&Namespace>, arguments: &Events) -> bool {
    match (&event.object, &arguments.object) {
        // An event without an object, such as for a revision or an agent, concerns every namespace.
        (None, wanted) => wanted.is_none(),
        (Some(object), wanted) => {
            limit.is_none_or(|limit| object.namespace == *limit)
                && wanted
                    .as_ref()
                    .is_none_or(|target| target.matches(&object.kind, &object.name))
        }
    }
}

async fn fetch(client: &Client, context: &Context, arguments: &Events) -> Result<EventList> {
    // An event without an object is omitted only if a namespace was named explicitly.
    let (limit, named) = (
        context.namespace_filter()?,
        context.explicit_namespace_filter()?,
    );
    let since = arguments.since.index.to_string();
    let mut query = scope(named.as_ref());
    query.push(("since", &since));
    // Without a name, the kernel returns only the newest events.
    query.extend(arguments.object.as_ref().map(|it| ("q", it.name.as_str())));
    let mut list: EventList = client.get_as("/v1/events", &query).await?;
    list.items.retain(|event| {
        is_wanted(event, limit.as_ref(), arguments) && arguments.since.includes(event)
    });
    Ok(list)
}

fn line(event: &EventView, format: Format, palette: Palette) -> Result<String> {
    Ok(match format {
        Format::Json => json_line(event)?,
        Format::Yaml => format!("---\n{}", to_yaml(event)?),
        Format::Table | Format::Wide => {
            let object = event
                .object
                .as_ref()
                .map_or_else(String::new, |object| format!(" {object}:"));
            format!(
                "{} {}{object} {}\n",
                palette.paint(Tint::Dim, &time_of_day(&event.at)),
                palette.paint(reason_tint(&event.reason), &sanitize(&event.reason)),
                sanitize(&event.message)
            )
        }
    })
}

/// Renders the events as a table.
pub(crate) fn table(events: &[EventView], is_wide: bool, palette: Palette) -> String {
    let now = now();
    let mut headers = vec!["AGE", "REASON", "OBJECT", "BY"];
    if is_wide {
        headers.insert(0, "INDEX");
    }
    headers.push("MESSAGE");
    let mut table = Table::new(headers);
    for event in events {
        let mut row: Vec<Cell> = vec![
            age(&event.at, now).into(),
            Cell::new(&event.reason, reason_tint(&event.reason)),
            Cell::optional(event.object.as_ref().map(ToString::to_string)),
            event.by.actor.as_str().into(),
            event.message.as_str().into(),
        ];
        if is_wide {
            row.insert(0, event.index.to_string().into());
        }
        table.push(row);
    }
    table.render(palette)
}

/// The colour for an event's reason.
pub(crate) fn reason_tint(reason: &str) -> Tint {
    let has = |words: &[&str]| words.iter().any(|word| reason.contains(word));
    if has(&[
        "Refused",
        "Failed",
        "RolledBack",
        "Quarantined",
        "Gone",
        "Lost",
        "Degraded",
        "Fault",
    ]) {
        Tint::Bad
    } else if has(&[
        "Held",
        "Drift",
        "ByHand",
        "Unreachable",
        "Ended",
        "Paused",
        "Missing",
    ]) {
        Tint::Warn
    } else if has(&[
        "Accepted",
        "Healthy",
        "Complete",
        "Healed",
        "Ready",
        "Confirmed",
        "Installed",
    ]) {
        Tint::Good
    } else {
        Tint::Plain
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn batch(restart: bool, keys: &[&str]) -> WatchBatch {
        let rows: Vec<Value> = keys
            .iter()
            .map(|key| json!({"kind": "event", "key": key, "json": key}))
            .collect();
        let line = json!({"index": 9, "restart": restart, "current": true, "rows": rows});
        serde_json::from_value(line).unwrap()
    }

    #[test]
    fn each_event_is_shown_once_and_gaps_are_detected() {
        let mut cursor = EventCursor {
            shown: (3, u32::MAX),
            has_synced: false,
        };
        let first = batch(true, &["3.0", "4.0", "4.1"]);
        assert!(!cursor.has_gap(&first), "it is only the beginning");
        assert_eq!(cursor.advance(first), ["4.0", "4.1"]);
        assert_eq!(
            cursor.advance(batch(false, &["4.2", "10.0"])),
            ["4.2", "10.0"]
        );
        let again = batch(true, &["4.2", "10.0", "10.1"]);
        assert!(!cursor.has_gap(&again), "it goes on from what was shown");
        assert_eq!(cursor.advance(again), ["10.1"]);
        assert!(cursor.has_gap(&batch(true, &["70.0"])));
    }
}
