//! `kelson status --context eu,us`: one table for several clusters.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use kelson_model::declared::{ENVIRONMENT, source_key};
use kelson_model::object::Health;
use kelson_model::reason::HoldReason;
use kelson_model::report::{API_VERSION, ObjectStatus, StatusReport};
use serde::Serialize;
use serde_json::json;

use super::status::{
    Status, health_tint, message_cell, running_commit, short_revision, sync_tint, tasks_cell,
};
use crate::commands::options::lists::status;
use crate::connect::contexts::Contexts;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Palette, Table, eprint_line, print, sanitize};

/// How long a cluster that does not answer delays the table.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One cluster's status, or why there is none.
#[derive(Serialize)]
struct Answer {
    context: String,
    status: Option<StatusReport>,
    error: Option<String>,
}

pub(super) async fn run(arguments: &Status, context: &Context) -> Result<Exit> {
    if arguments.needs_one_cluster() || context.common.addr.is_some() {
        let message = "--watch, --by and --addr cannot be used with several contexts";
        return Err(Failure::usage(message).into());
    }
    let (saved, mut selected) = (Contexts::load()?, Vec::new());
    let names = context.common.context_name().unwrap_or_default().split(',');
    for name in names.map(str::trim).filter(|it| !it.is_empty()) {
        let mut common = context.common.clone();
        common.credentials = None;
        saved.get(name)?.clone().fill(&mut common);
        selected.push((name, Context { common }));
    }
    let answers = selected.iter().map(|(name, it)| ask(name, arguments, it));
    let answers = join_all(answers).await;
    let json = json!({"apiVersion": API_VERSION, "kind": "StatusList", "items": answers});
    print(context.format(), &json, |_| {
        table(&answers, context.palette())
    })?;
    let mut exit = Exit::Success;
    for answer in &answers {
        if let Some(error) = &answer.error {
            eprint_line(&sanitize(&format!(
                "error: context {}: {error}",
                answer.context
            )));
            exit = Exit::CannotConnect;
        }
    }
    Ok(exit)
}

async fn ask(name: &str, arguments: &Status, context: &Context) -> Answer {
    let fetch = async {
        let client = arguments.client(context).await?;
        let mut report = status(&client, context.namespace_filter()?.as_ref()).await?;
        report.objects.retain(|it| arguments.selects(it));
        anyhow::Ok(report)
    };
    let fetched = match tokio::time::timeout(TIMEOUT, fetch).await {
        Ok(fetched) => fetched.map_err(|it| it.to_string()),
        Err(_) => Err(format!("no answer within {} s", TIMEOUT.as_secs())),
    };
    Answer {
        context: name.to_owned(),
        error: fetched.as_ref().err().cloned(),
        status: fetched.ok(),
    }
}

fn identity(object: &ObjectStatus) -> (&str, &str, &str) {
    (&object.kind, &object.namespace, &object.name)
}

fn is_elsewhere(object: &ObjectStatus) -> bool {
    object.health == Health::Suspended
        && object.reason.as_deref() == Some(HoldReason::OtherCluster.word())
}

/// The revision that an Environment has applied, or the commit that another object runs.
fn revision<'a>(object: &'a ObjectStatus, report: &'a StatusReport) -> Option<&'a str> {
    if object.kind != ENVIRONMENT {
        return running_commit(object);
    }
    let mut sources = report.sources.iter();
    let own = sources.find(|it| {
        let key = source_key(&it.name);
        key.is_some_and(|it| (&*it.kind, it.namespace.as_str(), &*it.name) == identity(object))
    });
    own?.applied.as_deref()
}

/// The rows of one object are adjacent. An Environment is listed where it runs, if that is shown.
fn table(answers: &[Answer], palette: Palette) -> String {
    let mut rows = Vec::new();
    for answer in answers {
        if let Some(report) = &answer.status {
            rows.extend(
                report
                    .objects
                    .iter()
                    .map(|it| (it, &answer.context, report)),
            );
        }
    }
    rows.sort_by(|one, other| identity(one.0).cmp(&identity(other.0)));
    let headers = [
        "KIND",
        "NAMESPACE",
        "NAME",
        "CONTEXT",
        "REVISION",
        "SYNC",
        "HEALTH",
        "TASKS",
        "MESSAGE",
    ];
    let mut table = Table::new(headers);
    for same in rows.chunk_by(|one, other| identity(one.0) == identity(other.0)) {
        let is_shown = same.iter().any(|it| !is_elsewhere(it.0));
        for (object, context, report) in same.iter().filter(|it| !is_shown || !is_elsewhere(it.0)) {
            table.push([
                Cell::plain(&object.kind),
                Cell::plain(&object.namespace),
                Cell::plain(&object.name),
                Cell::plain(context),
                Cell::optional(revision(object, report).map(short_revision)),
                Cell::new(object.sync.to_string(), sync_tint(object.sync)),
                Cell::new(object.health.to_string(), health_tint(object.health)),
                tasks_cell(object),
                message_cell(object),
            ]);
        }
    }
    table.render(palette)
}
