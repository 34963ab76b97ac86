//! `kelson virtual-ips`: the allocated virtual IPs and their range.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::Client;
use kelson_model::address_range::AddressRange;
use kelson_model::endpoints::VirtualIpReport;
use kelson_model::request::{Request, SetVirtualIpRange};
use serde_json::json;

use crate::commands::options::lists::scope;
use crate::commands::options::stale::Freshness;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Table, eprint_line, print};

/// The arguments of `virtual-ips`.
#[derive(Debug, Args)]
pub(crate) struct VirtualIps {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Change the cluster's range of virtual IPs
    ///
    /// It needs the admin role. If any address would change, it exits with 1 unless you pass --yes.
    SetRange {
        /// A private IPv4 network that no node has a route to (10.214.0.0/16)
        #[arg(value_name = "CIDR")]
        range: AddressRange,
        /// Confirm that services outside the new range get new addresses
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(arguments: &VirtualIps, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    if let Some(Command::SetRange { range, yes }) = arguments.command {
        return set_range(&client, context, range, yes).await;
    }
    let limit = context.namespace_filter()?;
    let report: VirtualIpReport = client
        .get_as("/v1/virtual-ips", &scope(limit.as_ref()))
        .await?;
    print(context.format(), &report, |_| {
        let mut table = Table::new(["VIRTUAL-IP", "DNS-NAME"]);
        for item in &report.items {
            table.push([
                Cell::plain(item.address.to_string()),
                Cell::plain(&item.host_name),
            ]);
        }
        format!(
            "range: {}\n{}",
            report.range,
            table.render(context.palette())
        )
    })?;
    Ok(Exit::Success)
}

async fn set_range(
    client: &Client,
    context: &Context,
    range: AddressRange,
    yes: bool,
) -> Result<Exit> {
    let report: VirtualIpReport = client.get_as("/v1/virtual-ips", &scope(None)).await?;
    let (all, size) = (report.items.len(), range.assignable().len());
    let changed = report
        .items
        .iter()
        .filter(|it| !range.is_assignable(it.address))
        .count();
    if changed > 0 {
        eprint_line(&format!(
            "{range} has {size} addresses and changes {changed} of {all} virtual IPs; clients that cached one fail until they resolve its name again"
        ));
    }
    let done = yes || changed == 0;
    if done {
        client
            .submit(Request::SetVirtualIpRange(SetVirtualIpRange { range }))
            .await?;
    } else {
        eprint_line("nothing was changed; add --yes to confirm");
    }
    let answer = json!({"range": range, "changed": changed, "done": done});
    print(context.format(), &answer, |_| match done {
        true => format!("virtual IPs are allocated from {range}\n"),
        false => String::new(),
    })?;
    Ok(if done {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}
