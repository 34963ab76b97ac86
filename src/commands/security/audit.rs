//! `kelson audit`: shows the audit log of changes and denied requests.

use anyhow::Result;
use clap::Args;
use kelson_model::audit::{AuditList, AuditRow, RefusedList, RefusedRow};

use crate::connect::OutageRetry;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Format, Palette, Table, emit, eprint_line, json_line, print, sanitize};

const PATH: &str = "/v1/audit";

/// The arguments of `audit`.
#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// Show entries after this log index, oldest first [default: the latest entries]
    #[arg(long, value_name = "INDEX")]
    since: Option<u64>,
    /// Number of changes to show
    #[arg(long, default_value_t = 50, value_name = "CHANGES")]
    last: usize,
    /// Stream changes, starting at --since if given (one per line with -o json)
    ///
    /// To resume, pass the last `index` to --since.
    #[arg(long)]
    follow: bool,
    /// Show the denied requests of all members instead; exit with 1 if a member is unreachable
    #[arg(long, conflicts_with_all = ["since", "follow"])]
    refused: bool,
}

pub(crate) async fn run(arguments: &Audit, context: &Context) -> Result<Exit> {
    if arguments.refused {
        return list_denied(context).await;
    }
    if arguments.follow {
        return follow(arguments.since, context).await;
    }
    let client = context.client().await?;
    let since = arguments.since.map(|since| since.to_string());
    let limit = arguments.last.to_string();
    let mut query = vec![("limit", limit.as_str())];
    query.extend(since.as_deref().map(|since| ("since", since)));
    let list: AuditList = client.get_as(PATH, &query).await?;
    warn_of_gap(&list);
    let palette = context.palette();
    print(context.format(), &list, |_| table(&list.items, palette))?;
    Ok(Exit::Success)
}

fn warn_of_gap(list: &AuditList) {
    if list.gap {
        eprint_line("some changes are missing: they are no longer retained");
    }
}

/// Streams changes, and resumes from the last printed index after a disconnect.
async fn follow(since: Option<u64>, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let newest: AuditList = client.get_as(PATH, &[("limit", "0")]).await?;
    let mut since = since.unwrap_or(newest.index);
    let mut retry = OutageRetry::default();
    retry.reset();
    loop {
        let text = since.to_string();
        let query = [("since", text.as_str()), ("wait", "true")];
        let list: AuditList = match client.get_as(PATH, &query).await {
            Ok(list) => list,
            Err(failure) => {
                retry.backoff(failure.into()).await?;
                continue;
            }
        };
        retry.reset();
        warn_of_gap(&list);
        for row in &list.items {
            let line = if context.format() == Format::Json {
                json_line(row)?
            } else {
                format_row(row)
            };
            emit(&line)?;
        }
        since = list.index;
    }
}

fn format_row(row: &AuditRow) -> String {
    let from = row.from.as_ref().map(|from| format!(" from {from}"));
    let outcome = row
        .refused
        .as_ref()
        .map(|code| format!(", refused: {code}"));
    format!(
        "{} {} {} ({}{}): {} {}{}\n",
        row.index,
        row.at,
        sanitize(&row.actor),
        sanitize(&row.via),
        from.unwrap_or_default(),
        row.what,
        sanitize(&row.about),
        outcome.unwrap_or_default()
    )
}

fn table(rows: &[AuditRow], palette: Palette) -> String {
    let headers = [
        "INDEX", "AT", "USER", "VIA", "FROM", "ACTION", "OBJECT", "OUTCOME",
    ];
    let mut table = Table::new(headers.to_vec());
    for row in rows {
        table.push(vec![
            row.index.to_string().into(),
            row.at.as_str().into(),
            sanitize(&row.actor).into(),
            sanitize(&row.via).into(),
            row.from.as_deref().unwrap_or("-").into(),
            row.what.as_str().into(),
            sanitize(&row.about).into(),
            row.refused.as_deref().unwrap_or("done").into(),
        ]);
    }
    table.render(palette)
}

async fn list_denied(context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let list: RefusedList = client.get_as("/v1/audit/refused", &[]).await?;
    for member in &list.silent {
        eprint_line(&format!(
            "{member} does not respond, so the requests that it denied are missing"
        ));
    }
    let palette = context.palette();
    print(context.format(), &list, |_| {
        denied_table(&list.items, palette)
    })?;
    Ok(if list.silent.is_empty() {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn denied_table(rows: &[RefusedRow], palette: Palette) -> String {
    let headers = ["AT", "MEMBER", "USER", "FROM", "ACTION", "CODE", "REASON"];
    let mut table = Table::new(headers.to_vec());
    for row in rows {
        table.push(vec![
            row.at.as_str().into(),
            row.member.as_str().into(),
            sanitize(row.actor.as_deref().unwrap_or("-")).into(),
            row.from.as_deref().unwrap_or("-").into(),
            sanitize(&row.what).into(),
            row.code.as_str().into(),
            sanitize(&row.message).into(),
        ]);
    }
    table.render(palette)
}
