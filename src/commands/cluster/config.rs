//! `kelson config`: the receivers, credentials, registries and log sinks of the cluster.

use std::collections::BTreeMap;
use std::io::Read;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::user;
use kelson_model::config::{
    ConfigAnswer, ConfigKind, ConfigReport, ConfigRequest, ConfigView, SinkStatus,
};
use kelson_model::principal::Principal;
use kelson_model::secret::MAX_VALUE;
use kelson_model::text::{pluralize, truncate};
use kelson_reconciler_core::manifest::decode_text;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Palette, Table, eprint_line, print, sanitize};

const PATH: &str = "/v1/config";
const MAX_SHOWN_BYTES: usize = 80;
const FIELDS: &str = "\
Fields (* is encrypted):
  receiver    sources, endpoint*, format, signing-key*, routing-key*; or
              sources, forge, api, repository, api-token*, app-id, app-key*,
              environment, branch
  git         url, sources, username*, token*, password*, ca.pem, identity*,
              known_hosts, insecure, commit-key*, commit-email
  webhook     secret*
  registry    mirrors, insecure, ca.pem, credentials*, namespaces
  log-sink    url, include, namespaces, labels, headers*, ca.pem, client.pem*,
              buffer, max-message, framing
  prometheus  url, namespaces, token*, username*, password*, ca.pem,
              client.pem*, headers*, aws-region, aws-access-key*,
              aws-secret-key*, aws-session-token*
  cluster     self=true, for this cluster; or url, token*, for another";

#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the entries and the status of log sinks and receivers (default)
    ///
    /// Secret values are never shown. `-o json` has the status of log sinks for each node.
    List,
    /// Create an entry, or change some of its fields
    ///
    /// Whitespace around a value is removed.
    #[command(after_help = FIELDS)]
    Set {
        #[command(flatten)]
        entry: Entry,
        /// FIELD=@FILE reads a file, FIELD=@- reads stdin, and FIELD= removes the field
        #[arg(required = true, value_name = "FIELD=VALUE")]
        fields: Vec<String>,
    },
    /// Delete an entry
    ///
    /// It also succeeds if the entry does not exist.
    Delete(Entry),
}

#[derive(Debug, Args)]
struct Entry {
    /// One of receiver, git, webhook, registry, log-sink, prometheus and cluster
    kind: ConfigKind,
    /// Name of the entry; for a registry, its host and optional port
    name: String,
}

pub(crate) async fn run(arguments: &Config, context: &Context) -> Result<Exit> {
    let (Entry { kind, name }, fields, delete) = match &arguments.command {
        None | Some(Command::List) => return list(context).await,
        Some(Command::Set { entry, fields }) => (entry, parse_fields(fields)?, false),
        Some(Command::Delete(entry)) => (entry, BTreeMap::new(), true),
    };
    if context.explicit_namespace_filter()?.is_some() {
        let failure =
            Failure::usage("the configuration belongs to the cluster, not to a namespace");
        return Err(failure
            .with_hint("remove -n, and set `namespaces` or `sources`")
            .into());
    }
    let request = ConfigRequest {
        principal: Principal::new(&user(), "cli"),
        kind: *kind,
        name: name.clone(),
        fields,
        delete,
    };
    let answer: ConfigAnswer = context.client().await?.post_as(PATH, &request).await?;
    let outcome = match (delete, answer.changed) {
        (false, true) => "was set",
        (false, false) => "is unchanged",
        (true, true) => "was deleted",
        (true, false) => "does not exist",
    };
    print(context.format(), &answer, |_| {
        format!("{} {outcome}\n", kind.key(name))
    })?;
    Ok(Exit::Success)
}

/// A repeated field gets one line for each value.
fn parse_fields(arguments: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let mut fields = BTreeMap::<String, String>::new();
    for (argument, number) in arguments.iter().zip(1..) {
        // Not quoted, since it may be a misplaced secret.
        let malformed =
            || Failure::usage(format!("field {number} must be FIELD=VALUE or FIELD=@FILE"));
        let (field, value) = argument.split_once('=').ok_or_else(malformed)?;
        let value = match value.strip_prefix('@') {
            Some(path) => read_value(path).map_err(|error| {
                Failure::usage(format!("cannot read `{field}` from {path:?}: {error}"))
            })?,
            // It may be the content of a file, as in `FIELD=$(cat FILE)`.
            None => decode_text(value.as_bytes())
                .map_err(|_| malformed())?
                .into_owned(),
        };
        let lines = fields.entry(field.to_owned()).or_default();
        lines.extend([value.trim(), "\n"]);
    }
    Ok(fields)
}

fn read_value(path: &str) -> Result<String> {
    // A shell does not expand a tilde after the `@`.
    let in_home = path
        .strip_prefix("~/")
        .and_then(|it| Some(std::env::home_dir()?.join(it)));
    let input: Box<dyn Read> = match path {
        "-" => Box::new(std::io::stdin()),
        path => Box::new(std::fs::File::open(in_home.unwrap_or_else(|| path.into()))?),
    };
    let mut bytes = Vec::new();
    input.take(MAX_VALUE as u64 + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(bytes.len() <= MAX_VALUE, "it exceeds {MAX_VALUE} bytes");
    let text = decode_text(&bytes)?.into_owned();
    // Otherwise a failed command in a pipeline would remove the field.
    anyhow::ensure!(!text.trim().is_empty(), "it is empty");
    Ok(text)
}

async fn list(context: &Context) -> Result<Exit> {
    let report: ConfigReport = context.client().await?.get_as(PATH, &[]).await?;
    print(context.format(), &report, |_| {
        render(&report, context.palette())
    })?;
    if report.items.is_empty() {
        eprint_line("nothing is configured; see `kelson config set --help`");
    }
    for error in report.items.iter().filter_map(|it| it.error.as_ref()) {
        eprint_line(&format!("warning: {}", sanitize(error)));
    }
    for member in &report.unreachable {
        eprint_line(&format!(
            "warning: no status from {} and its agents",
            sanitize(member)
        ));
    }
    Ok(Exit::Success)
}

fn render(report: &ConfigReport, palette: Palette) -> String {
    let mut entries = Table::new(["KIND", "NAME", "FIELDS"]);
    for item in &report.items {
        entries.push([item.kind.name(), &item.name, &describe_fields(item)].map(Cell::plain));
    }
    let mut sinks = Table::new([
        "LOG-SINK",
        "NODES",
        "SENT",
        "DROPPED",
        "PENDING-BYTES",
        "STATUS",
    ]);
    for nodes in report.sinks.chunk_by(|a, b| a.sink == b.sink) {
        let sum = |of: fn(&SinkStatus) -> u64| {
            nodes
                .iter()
                .map(of)
                .fold(0, u64::saturating_add)
                .to_string()
        };
        let name = nodes.first().map(|it| it.sink.clone()).unwrap_or_default();
        sinks.push(
            [
                name,
                nodes.len().to_string(),
                sum(|it| it.sent_records),
                sum(|it| it.dropped_records),
                sum(|it| it.pending_bytes),
                describe_health(nodes),
            ]
            .map(Cell::plain),
        );
    }
    let mut receivers = Table::new(["RECEIVER", "SOURCE", "STATUS"]);
    for it in &report.failing_receivers {
        let status = format!("failing: {}", it.error);
        receivers.push([&it.receiver, &it.source, &status].map(|it| Cell::plain(it.as_str())));
    }
    let tables = [entries, sinks, receivers]
        .into_iter()
        .filter(|it| !it.is_empty());
    Vec::from_iter(tables.map(|it| it.render(palette))).join("\n")
}

fn describe_fields(item: &ConfigView) -> String {
    let public = item
        .fields
        .iter()
        .map(|(field, value)| match field.as_str() {
            "ca.pem" | "known_hosts" => format!("{field}=({} bytes)", value.len()),
            _ => format!(
                "{field}={}",
                truncate(&value.replace('\n', ","), MAX_SHOWN_BYTES)
            ),
        });
    let secret = item.secret_fields.iter().map(|it| format!("{it}=(secret)"));
    Vec::from_iter(public.chain(secret)).join(" ")
}

fn describe_health(nodes: &[SinkStatus]) -> String {
    let failing: Vec<_> = nodes
        .iter()
        .filter_map(|it| Some((&it.node, it.error.as_ref()?)))
        .collect();
    let dropped = nodes
        .iter()
        .find_map(|it| Some((&it.node, it.drop_reason.as_ref()?)));
    match (failing.first(), dropped) {
        (Some((node, error)), _) => format!(
            "failing on {}; on {node}: {error}",
            pluralize(failing.len() as u64, "node")
        ),
        (None, Some((node, reason))) => format!("ok; last drop on {node}: {reason}"),
        (None, None) => "ok".to_owned(),
    }
}
