//! `kelson frameworks`: lists, inspects and calls schedulers and their seats.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::Client;
use kelson_model::framework::{RecordRequest, SeatUsage};
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::request::{CallFramework, CallReport, Request, SkipWorkload};
use kelson_model::view::{
    FrameworkView, List, LogLineView, QueryReport, QueryRequest, ResetReport, ResetRequest,
    SeatState, SeatView,
};
use serde_json::Value;
use tokio::time::timeout;

use super::authoring::{self, Authoring};
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::commands::options::watch::WatchFlag;
use crate::connect::OutageRetry;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Palette, Table, Tint, emit, eprint_line, print, sanitize};
use crate::runtime;

/// How long to wait for a built-in framework's response.
const CALL_TIMEOUT: Millis = Millis(30_000);

/// The arguments of `frameworks`.
#[derive(Debug, Args)]
pub(crate) struct Frameworks {
    #[command(subcommand)]
    verb: Option<Action>,
    #[command(flatten)]
    listing: Listing,
}

/// How they are listed.
#[derive(Debug, Clone, Copy, Args)]
struct Listing {
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

/// What to do with frameworks; otherwise they are listed.
#[derive(Debug, Subcommand)]
enum Action {
    #[command(flatten)]
    OfCluster(FrameworkAction),
    #[command(flatten)]
    Authoring(Authoring),
}

/// What to do with those of a cluster.
#[derive(Debug, Subcommand)]
enum FrameworkAction {
    /// List frameworks and their seats
    List(Listing),
    /// Retry a failed seat immediately, skipping its backoff
    ///
    /// It applies to the seat of the current namespace.
    Reset {
        /// The framework's name
        framework: String,
    },
    /// Skip a workload that crashes its scheduler until it changes; its tasks keep running
    Skip {
        /// The workload: [Kind/]name
        object: Target,
        /// Resume scheduling a skipped or isolated workload
        #[arg(long)]
        undo: bool,
    },
    /// Record a seat's latest turns on the leader, for `replay`
    Record {
        /// The framework's name
        framework: String,
        /// Stop and discard the recording
        #[arg(long)]
        stop: bool,
    },
    /// Show scheduler logs, including aborted turns
    ///
    /// With -n, it shows only those of that namespace.
    Logs {
        /// The framework's name
        framework: String,
        /// Number of lines to show
        #[arg(long, default_value_t = 200, value_name = "LINES")]
        tail: usize,
    },
    /// Show each seat's time, fuel and memory usage, aborts and rejections
    ///
    /// The figures cover the time since the leader started.
    Top,
    /// Send a read-only query to a scheduler
    ///
    /// It goes to the seat of the current namespace, and prints the JSON response.
    Query {
        /// The framework's name
        framework: String,
        /// Command defined by the framework
        verb: String,
        /// Arguments for the command
        #[arg(default_value = "null", value_name = "JSON")]
        arguments: String,
    },
    /// Send a command to a scheduler and wait for the response
    ///
    /// The command's effects commit together with its JSON response. A rejection exits with 5. A
    /// timeout exits with 4, but the command may still run.
    Call {
        /// The framework's name
        framework: String,
        /// Command defined by the framework
        verb: String,
        /// Arguments for the command
        #[arg(default_value = "null", value_name = "JSON")]
        arguments: String,
        /// Maximum time to wait for the response (100ms, 30s, 10m)
        #[arg(long, value_name = "DURATION", default_value = "30s")]
        timeout: Millis,
    },
}

pub(crate) fn run(arguments: &Frameworks, context: &Context) -> Result<Exit> {
    match &arguments.verb {
        Some(Action::Authoring(verb)) => authoring::run(verb, context),
        Some(Action::OfCluster(verb)) => {
            runtime::run_command(run_on_cluster(arguments, Some(verb), context))
        }
        None => runtime::run_command(run_on_cluster(arguments, None, context)),
    }
}

async fn run_on_cluster(
    arguments: &Frameworks,
    verb: Option<&FrameworkAction>,
    context: &Context,
) -> Result<Exit> {
    let client = context.client().await?;
    let listing = match verb {
        Some(FrameworkAction::Reset { framework }) => {
            let namespace = context.namespace()?;
            let body = ResetRequest {
                framework: framework.clone(),
                namespace: Some(namespace.clone()),
            };
            let _: ResetReport = client.post_as("/v1/frameworks/reset", &body).await?;
            eprint_line(&format!(
                "framework {framework} will retry in namespace {namespace}"
            ));
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::Skip { object, undo }) => {
            let (object, skips) = (object.find_workload(&client, context).await?, !undo);
            let message = match skips {
                true => format!("{object} is skipped until it changes; its tasks keep running"),
                false => format!("{object} is scheduled again"),
            };
            let skip = SkipWorkload { object, skips };
            client.submit(Request::SkipWorkload(skip)).await?;
            eprint_line(&message);
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::Record { framework, stop }) => {
            let body = RecordRequest {
                framework: framework.clone(),
                namespace: context.namespace()?,
                records: !stop,
            };
            let _: RecordRequest = client.post_as("/v1/frameworks/recording", &body).await?;
            let how = if *stop {
                "stopped"
            } else {
                "starts at its next turn and lasts until the leader changes"
            };
            eprint_line(&format!(
                "recording of {framework}@{} {how}",
                body.namespace
            ));
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::Logs { framework, tail }) => {
            return logs(&client, context, framework, *tail).await;
        }
        Some(FrameworkAction::Top) => {
            let list: List<SeatUsage> = client.get_as("/v1/frameworks/usage", &[]).await?;
            print(context.format(), &list, |_| {
                top(&list.items, context.palette())
            })?;
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::Query {
            framework,
            verb,
            arguments,
        }) => {
            let arguments = parse_arguments(arguments)?;
            let answer = query(&client, context, framework, verb, arguments).await?;
            emit(&format!("{answer}\n"))?;
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::Call {
            framework,
            verb,
            arguments,
            timeout,
        }) => {
            let request = CallFramework {
                framework: framework.clone(),
                namespace: context.namespace()?,
                verb: verb.clone(),
                arguments: parse_arguments(arguments)?,
            };
            emit(&format!("{}\n", call(&client, request, *timeout).await?))?;
            return Ok(Exit::Success);
        }
        Some(FrameworkAction::List(listing)) => *listing,
        None => arguments.listing,
    };
    let client = listing.freshness.apply(client);
    let palette = context.palette();
    let fetch = async || {
        let list: List<FrameworkView> = client.get_as("/v1/frameworks", &[]).await?;
        Ok(list)
    };
    listing
        .watching
        .show(&client, context, None, fetch, |list, is_wide| {
            table(list, is_wide, palette)
        })
        .await?;
    Ok(Exit::Success)
}

async fn logs(client: &Client, context: &Context, framework: &str, tail: usize) -> Result<Exit> {
    let tail = tail.to_string();
    let mut parameters = vec![("name", framework), ("tail", tail.as_str())];
    let namespace = context.explicit_namespace_filter()?;
    let namespace = namespace.map(|namespace| namespace.to_string());
    if let Some(namespace) = &namespace {
        parameters.push(("namespace", namespace));
    }
    let answer: List<LogLineView> = client.get_as("/v1/frameworks/logs", &parameters).await?;
    print(context.format(), &answer, |_| {
        answer.items.iter().map(log_line).collect()
    })?;
    if answer.items.is_empty() {
        let place = namespace.map_or_else(String::new, |it| format!(" in namespace {it}"));
        eprint_line(&format!(
            "no log lines: the schedulers of {framework}{place} have logged nothing since the \
             kernel started"
        ));
    }
    Ok(Exit::Success)
}

fn top(seats: &[SeatUsage], palette: Palette) -> String {
    let mut table = Table::new([
        "SEAT", "TURNS", "TIME", "FUEL", "MAX-FUEL", "MEMORY", "RESTORES", "ABORTED", "REJECTED",
    ]);
    for usage in seats {
        let cells = [
            usage.seat.clone(),
            usage.turns.to_string(),
            Millis(usage.micros.div_ceil(1000)).rounded().to_string(),
            usage.fuel.to_string(),
            usage.most_fuel.to_string(),
            Bytes(usage.memory).humanize(),
            usage.restores.to_string(),
            usage.void.to_string(),
            usage.refusals.to_string(),
        ];
        table.push(cells.map(Cell::plain));
    }
    table.render(palette)
}

fn log_line(line: &LogLineView) -> String {
    let level = line.level.as_str();
    format!(
        "{} {} turn {} {level} {}\n",
        line.at, line.namespace, line.turn_no, line.text
    )
}

/// Sends a read-only query to a scheduler.
pub(crate) async fn query(
    client: &Client,
    context: &Context,
    framework: &str,
    verb: &str,
    arguments: Value,
) -> Result<Value> {
    let namespace = context.namespace()?;
    let body = QueryRequest {
        framework: framework.to_owned(),
        namespace,
        verb: verb.to_owned(),
        arguments,
    };
    let QueryReport { answer } = client.post_as("/v1/frameworks/query", &body).await?;
    Ok(answer)
}

fn parse_arguments(text: &str) -> Result<Value, Failure> {
    serde_json::from_str(text)
        .map_err(|error| Failure::usage(format!("the arguments are not JSON: {error}")))
}

/// Calls a built-in framework's command for the workload in the `name` argument, and prints the
/// response message.
pub(crate) async fn call_for_workload(
    context: &Context,
    framework: &str,
    verb: &str,
    arguments: Value,
) -> Result<Exit> {
    let word =
        |of: &Value, field: &str| sanitize(of.get(field).and_then(Value::as_str).unwrap_or(""));
    let name = word(&arguments, "name");
    let request = CallFramework {
        framework: framework.to_owned(),
        namespace: context.namespace()?,
        verb: verb.to_owned(),
        arguments,
    };
    let answer = call(&context.client().await?, request, CALL_TIMEOUT).await?;
    print(context.format(), &answer, |_| {
        format!("{name} {}\n", word(&answer, "message"))
    })?;
    Ok(Exit::Success)
}

/// Submits a call once, then waits for its response from any available member.
async fn call(client: &Client, request: CallFramework, wait: Millis) -> Result<Value> {
    let (framework, namespace) = (request.framework.clone(), request.namespace.to_string());
    let recorded = client.submit(Request::CallFramework(request)).await?;
    let call = recorded.index.to_string();
    let parameters = [
        ("framework", framework.as_str()),
        ("namespace", &namespace),
        ("call", &call),
    ];
    let answer = timeout(
        Duration::from_millis(wait.0),
        await_response(client, &parameters),
    );
    let Ok(answer) = answer.await else {
        let message = format!("framework {framework} did not respond within {wait}");
        let late = Failure::new(Exit::TimedOut, message);
        return Err(late
            .with_hint(
                "the call may still run within ten minutes, so a retry could run it twice; check \
                 the scheduler with `kelson frameworks`",
            )
            .into());
    };
    answer
}

async fn await_response(client: &Client, parameters: &[(&str, &str)]) -> Result<Value> {
    let mut wait = OutageRetry::default();
    wait.reset();
    loop {
        match client.get_as("/v1/frameworks/call", parameters).await {
            Ok(CallReport {
                is_waiting: false,
                answer,
            }) => return Ok(answer),
            Ok(_) => wait.reset(),
            Err(failure) => wait.backoff(failure.into()).await?,
        }
    }
}

fn table(list: &List<FrameworkView>, is_wide: bool, palette: Palette) -> String {
    let mut headers = vec!["FRAMEWORK", "FROM", "KINDS", "VERSION"];
    if is_wide {
        headers.push("COMPONENT");
    }
    headers.push("STATE");
    let mut frameworks = Table::new(headers);
    let mut seats = Table::new(["SEAT", "STATE", "TURNS", "DEMAND", "MESSAGE"]);
    for framework in &list.items {
        let mut row: Vec<Cell> = vec![
            framework.name.as_str().into(),
            if framework.built_in {
                "built in".into()
            } else {
                framework.namespace.as_str().into()
            },
            framework.kinds.join(",").into(),
            Cell::optional(framework.version.as_deref()),
        ];
        if is_wide {
            row.push(Cell::optional(
                framework.component.as_ref().map(ToString::to_string),
            ));
        }
        row.push(match &framework.fault {
            Some(fault) => Cell::new(fault, Tint::Bad),
            None => Cell::new("loaded", Tint::Good),
        });
        frameworks.push(row);
        for seat in &framework.seats {
            seats.push([
                format!("{}@{}", framework.name, seat.namespace).into(),
                Cell::new(seat.state.as_str(), seat_tint(seat)),
                seat.turn_no.to_string().into(),
                seat.demand.to_string().into(),
                Cell::plain(seat_message(seat)),
            ]);
        }
    }
    let mut text = frameworks.render(palette);
    if !seats.is_empty() {
        text.push('\n');
        text.push_str(&seats.render(palette));
    }
    text
}

fn seat_tint(seat: &SeatView) -> Tint {
    match seat.state {
        _ if seat.fault.is_some() => Tint::Bad,
        SeatState::Paused => Tint::Bad,
        SeatState::Waiting => Tint::Warn,
        SeatState::Idle => Tint::Plain,
    }
}

fn seat_message(seat: &SeatView) -> String {
    let Some(fault) = &seat.fault else {
        return String::new();
    };
    let mut text = fault.clone();
    if seat.failures > 1 {
        text.push_str(&format!(" ({} times in a row)", seat.failures));
    }
    if let Some(ms) = seat.retry_in_ms {
        text.push_str(&format!("; retrying in {} s", ms.div_ceil(1000)));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    #[test]
    fn a_failed_seat_shows_its_error() {
        let none = json!({"cpus": "0", "memory": "0", "disk": "0"});
        let answer = json!({"apiVersion": "kelson/v1", "kind": "FrameworkList", "items": [
            {"name": "service", "namespace": "kelson", "component": null, "version": "0.1.0", "kinds": ["Service"], "builtIn": true,
             "namespaces": [], "fault": null, "limits": {}, "seats": [{"namespace": "shop", "turnNo": 4, "state": "idle", "demand": 0, "used": none, "refusals": [], "fault": null, "failures": 0, "retryInMs": null}]},
            {"name": "birds", "namespace": "data", "component": format!("sha256:{}", "0".repeat(64)), "version": "0.1.0", "kinds": ["Flock"], "builtIn": false,
             "namespaces": ["data"], "fault": null, "limits": {}, "seats": [{"namespace": "data", "turnNo": 2, "state": "paused", "demand": 2, "used": none, "refusals": [], "fault": "trapped: unreachable", "failures": 3, "retryInMs": 1234}]}]});
        assert_eq!(
            table(
                &serde_json::from_value(answer).unwrap(),
                false,
                Palette::plain()
            ),
            "\
FRAMEWORK  FROM      KINDS    VERSION  STATE
service    built in  Service  0.1.0    loaded
birds      data      Flock    0.1.0    loaded

SEAT          STATE   TURNS  DEMAND  MESSAGE
service@shop  idle    4      0       -
birds@data    paused  2      2       trapped: unreachable (3 times in a row); retrying in 2 s
"
        );
    }
}
