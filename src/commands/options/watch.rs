//! `--watch`: prints a result again whenever it changes.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::object::Namespace;
use serde::Serialize;
use serde_json::Value;
use tokio::time::timeout;

use crate::connect::OutageRetry;
use crate::context::Context;
use crate::output::{Format, emit, json_line, print, to_yaml};

/// The row kinds that can affect a result: all but events.
const WATCHED_KINDS: &str = "object,task,agent,framework,source,drift";

/// A member that has lost its quorum sends no changes, so a quiet watch is verified this often.
const VERIFY_INTERVAL: Duration = Duration::from_secs(10);

/// The `--watch` flag.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WatchFlag {
    /// Print again on every change (one line each with -o json)
    #[arg(short, long)]
    pub(crate) watch: bool,
}

impl WatchFlag {
    /// Prints and returns the result of `fetch`. With `--watch`, keeps printing it whenever a
    /// change in the namespace `limit`, or in any, alters it, and reconnects if a member fails.
    ///
    /// # Errors
    /// The kernel stays unreachable or rejects the request.
    pub(crate) async fn show<T: Serialize>(
        self,
        client: &Client,
        context: &Context,
        limit: Option<&Namespace>,
        fetch: impl AsyncFn() -> Result<T>,
        table: impl Fn(&T, bool) -> String,
    ) -> Result<T> {
        if !self.watch {
            let answer = fetch().await?;
            print(context.format(), &answer, |is_wide| table(&answer, is_wide))?;
            return Ok(answer);
        }
        let mut shown: Option<Value> = None;
        let mut retry = OutageRetry::default();
        loop {
            let listening = async {
                // Start the watch before the first read, so that no change is missed.
                let mut changes = client.changes(WATCHED_KINDS, limit).await?;
                loop {
                    let mut changed = pin!(changes.changed());
                    let is_open = loop {
                        match timeout(VERIFY_INTERVAL, &mut changed).await {
                            Ok(is_open) => break is_open?,
                            Err(_) => drop(fetch().await?),
                        }
                    };
                    if !is_open {
                        break;
                    }
                    let answer = fetch().await?;
                    retry.reset();
                    let content = content(&answer)?;
                    if shown.as_ref() != Some(&content) {
                        print_update(context.format(), &answer, &table, shown.is_some())?;
                        shown = Some(content);
                    }
                }
                Err::<Infallible, anyhow::Error>(client.stream_closed().into())
            };
            let Err(error) = listening.await;
            retry.backoff(error).await?;
        }
    }
}

/// A result without its log index, which alone does not count as a change.
fn content(answer: &impl Serialize) -> Result<Value> {
    let mut content = serde_json::to_value(answer)?;
    if let Value::Object(fields) = &mut content {
        fields.remove("index");
    }
    Ok(content)
}

fn print_update<T: Serialize>(
    format: Format,
    answer: &T,
    table: impl Fn(&T, bool) -> String,
    is_repeat: bool,
) -> Result<()> {
    let gap = if is_repeat { "\n" } else { "" };
    match format {
        Format::Json => emit(&json_line(answer)?),
        Format::Yaml => emit(&format!("---\n{}", to_yaml(answer)?)),
        Format::Table => emit(&format!("{gap}{}", table(answer, false))),
        Format::Wide => emit(&format!("{gap}{}", table(answer, true))),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_new_index_alone_is_not_a_change() {
        let one = content(&json!({"index": 1, "items": []})).unwrap();
        let two = content(&json!({"index": 2, "items": []})).unwrap();
        let three = content(&json!({"index": 2, "items": [1]})).unwrap();
        assert_eq!(one, two);
        assert_ne!(two, three);
    }
}
