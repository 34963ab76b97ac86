//! `kelson get`: prints a stored object, or lists objects.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::object::ObjectKey;
use kelson_model::view::{KindView, List, ObjectView};
use kelson_reconciler_core::manifest::Kinds;

use super::tasks::{self, Tasks};
use crate::commands::cluster::agents;
use crate::commands::options::kind::{find_kind, nearest_kind};
use crate::commands::options::lists::{keys, scope, status, status_named};
use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::commands::options::watch::WatchFlag;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Palette, Table, eprint_line, to_yaml};

/// What `get` lists besides the objects of a kind.
const OTHER_LISTS: [&str; 3] = ["task", "agent", "node"];

/// The arguments of `get`.
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// Object to print, or else a kind to list [default: all objects]
    #[arg(value_name = "[KIND/]NAME|KIND", value_parser = parse_subject)]
    object: Option<Target>,
    /// Object of that kind to print
    #[arg(conflicts_with = "selector")]
    name: Option<String>,
    #[command(flatten)]
    selecting: SelectorFlags,
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

/// Unlike a name, a kind may contain capital letters.
fn parse_subject(text: &str) -> Result<Target, String> {
    match !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric()) {
        true => Ok(Target {
            kind: None,
            name: text.to_owned(),
        }),
        false => text.parse(),
    }
}

pub(crate) async fn run(arguments: &Get, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let Some(target) = &arguments.object else {
        return list(None, arguments, &client, context).await;
    };
    let limit = context.namespace_filter()?;
    let keys = match arguments.name {
        None => target.candidates(&client, limit.as_ref()).await?,
        Some(ref name) => match keys(&status_named(&client, limit.as_ref(), name).await?)? {
            named if named.is_empty() => keys(&status(&client, limit.as_ref()).await?)?,
            named => named,
        },
    };
    if arguments.name.is_none()
        && let Some(key) = target.select(keys.iter().cloned())?
    {
        return show(&key, arguments, &client, context).await;
    }
    let installed: List<KindView> = client.get_as("/v1/kinds", &[]).await?;
    let (core, _) = Kinds::new([]);
    let kinds = installed.items.iter().map(|it| it.kind.kind.as_str());
    let kinds = kinds
        .chain(core.names())
        .chain(keys.iter().map(|it| it.kind.as_str()));
    let (word, kinds) = (target.to_string(), Vec::from_iter(kinds));
    let suggestion = nearest_kind(&word, &[&kinds[..], &OTHER_LISTS[..]].concat());
    let unknown_kind = |otherwise: &str| {
        let hint = suggestion.map_or(otherwise.to_owned(), |it| format!("did you mean {it}?"));
        Failure::usage(format!("unknown kind {word:?}")).with_hint(hint)
    };
    let (selecting, watching) = (&arguments.selecting, arguments.watching);
    match (find_kind(&word, kinds.iter().copied()), &arguments.name) {
        (Some(kind), None) => list(Some(kind), arguments, &client, context).await,
        (Some(kind), Some(name)) => {
            let target: Target = format!("{kind}/{name}").parse().map_err(Failure::usage)?;
            show(
                &target.find(&client, context).await?,
                arguments,
                &client,
                context,
            )
            .await
        }
        (None, Some(_)) => Err(unknown_kind("for one task or agent, use `kelson describe`").into()),
        (None, None) => match find_kind(&word, OTHER_LISTS) {
            Some("task") => {
                tasks::run(
                    &Tasks::all(selecting.clone(), watching, arguments.freshness),
                    context,
                )
                .await
            }
            Some(_) => agents::list::run(&client, watching, false, selecting, context).await,
            // It is no name either, because of its capital letters.
            None if word.parse::<Target>().is_err() => {
                let hint = match target.suggestions(&keys).as_slice() {
                    [] => "`kelson get` lists all objects with their kinds".to_owned(),
                    objects => format!("did you mean {}?", objects.join(" or ")),
                };
                Err(unknown_kind(&hint).into())
            }
            None => {
                let failure = target.not_found(limit.as_ref(), &keys);
                Err(
                    match suggestion.filter(|_| target.suggestions(&keys).is_empty()) {
                        Some(kind) => failure.with_hint(format!("did you mean the kind {kind}?")),
                        None => failure,
                    }
                    .into(),
                )
            }
        },
    }
}

async fn list(
    kind: Option<&str>,
    arguments: &Get,
    client: &Client,
    context: &Context,
) -> Result<Exit> {
    let limit = context.namespace_filter()?;
    let filters = Vec::from_iter(kind.map(|it| ("kind", it)));
    let fetch = async || {
        let mut list: List<ObjectView> = client.list(&scope(limit.as_ref()), &filters).await?;
        list.items.retain(|it| {
            kind.is_none_or(|kind| it.kind == kind)
                && arguments.selecting.matches(&it.metadata.labels)
        });
        Ok(list)
    };
    let list = arguments
        .watching
        .show(client, context, limit.as_ref(), fetch, |list, _| {
            table(list, context.palette())
        })
        .await?;
    if list.items.is_empty() {
        let is_filtered = kind.is_some() || arguments.selecting.is_set();
        let verb = if is_filtered { " match" } else { "" };
        eprint_line(&format!("no objects{verb}; -A shows all namespaces"));
    }
    Ok(Exit::Success)
}

async fn show(
    key: &ObjectKey,
    arguments: &Get,
    client: &Client,
    context: &Context,
) -> Result<Exit> {
    if arguments.selecting.is_set() {
        let failure = Failure::usage(format!("--selector filters lists, but {key} is one object"));
        return Err(failure
            .with_hint("name a kind, such as Service, or nothing")
            .into());
    }
    let fetch = async || {
        let view: ObjectView = client.get_as("/v1/object", &object_query(key)).await?;
        Ok(view)
    };
    arguments
        .watching
        .show(client, context, Some(&key.namespace), fetch, |view, _| {
            document(view)
        })
        .await?;
    Ok(Exit::Success)
}

fn table(list: &List<ObjectView>, palette: Palette) -> String {
    let mut table = Table::new([
        "KIND",
        "NAMESPACE",
        "NAME",
        "GENERATION",
        "SYNC",
        "HEALTH",
        "CHANGED BY",
    ]);
    for item in &list.items {
        table.push([
            Cell::plain(&item.kind),
            Cell::plain(item.metadata.namespace.as_str()),
            Cell::plain(&item.metadata.name),
            item.status.generation.to_string().into(),
            Cell::plain(item.status.sync.to_string()),
            Cell::plain(item.status.health.to_string()),
            Cell::plain(&item.changed_by.actor),
        ]);
    }
    table.render(palette)
}

/// Renders an object as a manifest followed by the kernel's fields. The table format uses it too,
/// since nothing shows one object better.
fn document(view: &ObjectView) -> String {
    to_yaml(view).unwrap_or_else(|error| format!("{error:#}\n"))
}
