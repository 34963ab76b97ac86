//! `kelson endpoints`: services, their virtual IPs and the addresses of their tasks.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use kelson_api_client::object_query;
use kelson_model::discovery::{EndpointPort, ScopedName};
use kelson_model::endpoints::ServiceView;
use kelson_model::template::Protocol;
use kelson_model::view::List;

use crate::commands::options::agent::{AgentNames, agent_names};
use crate::commands::options::lists::scope;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, eprint_line, print, sanitize};

/// Maximum number of items in one cell of the summary.
const MAX_LISTED: usize = 3;

/// The arguments of `endpoints`.
#[derive(Debug, Args)]
pub(crate) struct Endpoints {
    /// Show each task and subset of this workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    #[command(flatten)]
    freshness: Freshness,
}

pub(crate) async fn run(arguments: &Endpoints, context: &Context) -> Result<Exit> {
    let (client, limit) = (
        arguments.freshness.apply(context.client().await?),
        context.namespace_filter()?,
    );
    let list: List<ServiceView> = match &arguments.object {
        Some(target) => {
            let key = target.find_workload(&client, context).await?;
            client.get_as("/v1/endpoints", &object_query(&key)).await?
        }
        None => {
            client
                .get_as("/v1/endpoints", &scope(limit.as_ref()))
                .await?
        }
    };
    let names = match arguments.object {
        Some(_) => {
            let endpoints = list.items.iter().flat_map(|it| &it.endpoints);
            agent_names(&client, context, endpoints.map(|it| &*it.agent).collect()).await
        }
        None => AgentNames::new(),
    };
    let palette = context.palette();
    print(context.format(), &list, |_| {
        let mut tables = vec![summary(&list.items, palette)];
        if let Some(service) = arguments.object.as_ref().and(list.items.first()) {
            tables.extend((!service.endpoints.is_empty()).then(|| tasks(service, &names, palette)));
            tables.extend((!service.subsets.is_empty()).then(|| subsets(service, palette)));
        }
        tables.join("\n")
    })?;
    if list.items.is_empty() {
        match limit {
            Some(namespace) => eprint_line(&format!(
                "no workload has ports in namespace {namespace}; -A shows all namespaces"
            )),
            None => eprint_line("no workload has ports"),
        }
    }
    for service in &list.items {
        for problem in &service.problems {
            eprint_line(&sanitize(&format!(
                "{}: {}",
                service.object, problem.message
            )));
        }
    }
    Ok(Exit::Success)
}

fn service_port(port: &EndpointPort) -> Option<String> {
    port.service_port.map(|number| match port.protocol {
        Protocol::Tcp => format!("{number}/tcp"),
        Protocol::Udp => format!("{number}/udp"),
    })
}

fn abridged(items: impl IntoIterator<Item = String>) -> Cell {
    let mut items = items.into_iter();
    let mut listed: Vec<String> = items.by_ref().take(MAX_LISTED).collect();
    if let more @ 1.. = items.count() {
        listed.push(format!("+{more}"));
    }
    Cell::optional((!listed.is_empty()).then(|| listed.join(",")))
}

fn summary(services: &[ServiceView], palette: Palette) -> String {
    let mut table = Table::new([
        "NAME",
        "DNS-NAME",
        "VIRTUAL-IP",
        "PORTS",
        "READY",
        "ENDPOINTS",
    ]);
    for service in services {
        let ready = || service.endpoints.iter().filter(|it| it.is_ready);
        let ports = service.endpoints.iter().flat_map(|it| &it.ports);
        table.push([
            Cell::plain(format!("{}/{}", service.object.kind, service.object.name)),
            Cell::optional(service.host_name.clone()),
            Cell::optional(service.virtual_ip.map(|it| it.to_string())),
            abridged(ports.filter_map(service_port).collect::<BTreeSet<_>>()),
            Cell::plain(format!("{}/{}", ready().count(), service.endpoints.len())),
            abridged(ready().flat_map(|it| {
                let own = it.task_address.filter(|_| it.ports.is_empty());
                it.ports
                    .iter()
                    .map(|port| match port.protocol {
                        Protocol::Tcp => it.target(port),
                        Protocol::Udp => format!("{}/udp", it.target(port)),
                    })
                    .chain(own.map(|it| it.to_string()))
            })),
        ]);
    }
    table.render(palette)
}

fn tasks(service: &ServiceView, names: &AgentNames, palette: Palette) -> String {
    let mut table = Table::new([
        "TASK",
        "SLOT",
        "AGENT",
        "PORT",
        "SERVICE-PORT",
        "ADDRESS",
        "STATE",
        "AGENT-NAME",
        "TASK-ADDRESS",
    ]);
    for endpoint in &service.endpoints {
        let tint = if endpoint.is_ready {
            Tint::Plain
        } else {
            Tint::Warn
        };
        for port in endpoint
            .ports
            .iter()
            .map(Some)
            .chain(endpoint.ports.is_empty().then_some(None))
        {
            table.push([
                Cell::plain(&endpoint.task),
                Cell::plain(endpoint.slot.to_string()),
                Cell::plain(&endpoint.agent),
                Cell::optional(port.map(|it| it.name.clone())),
                Cell::optional(port.and_then(service_port)),
                Cell::optional(port.map(|it| endpoint.target(it))),
                Cell::new(&endpoint.state, tint),
                Cell::optional(names.get(&endpoint.agent).cloned()),
                Cell::optional(endpoint.task_address.map(|it| it.to_string())),
            ]);
        }
    }
    table.render(palette)
}

fn subsets(service: &ServiceView, palette: Palette) -> String {
    let mut table = Table::new(["SUBSET", "VIRTUAL-IP", "SLOTS"]);
    let name = ScopedName::from_key(&service.object);
    for subset in &service.subsets {
        table.push([
            Cell::plain(name.subset_host_name(&subset.label)),
            Cell::optional(subset.virtual_ip.map(|it| it.to_string())),
            abridged(subset.slots.iter().cloned()),
        ]);
    }
    table.render(palette)
}
