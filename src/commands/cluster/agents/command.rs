//! Parses and dispatches the subcommands of `kelson agents`.

use anyhow::Result;
use clap::{Args, Subcommand};

use super::lifecycle::{AgentAdmin, Cordon, Drain, Gone, Limit, Resume};
use super::list;
use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::stale::Freshness;
use crate::commands::options::watch::WatchFlag;
use crate::context::Context;
use crate::exit::Exit;

/// The arguments of `agents`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Agents {
    #[command(subcommand)]
    verb: Option<Action>,
    /// Include gone agents that have no tasks
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    selecting: SelectorFlags,
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Stop scheduling on an agent and move its tasks within their disruption budgets
    Drain(Drain),
    /// Stop scheduling on an agent, and leave its tasks running
    Cordon(Cordon),
    /// Allow scheduling on an agent again
    #[command(visible_alias = "uncordon")]
    Resume(Resume),
    /// Mark an agent as permanently lost and replace its tasks immediately
    Gone(Gone),
    /// Set the largest share of agents whose tasks are replaced when lost together
    Limit(Limit),
}

pub(crate) async fn run(arguments: &Agents, context: &Context) -> Result<Exit> {
    let Some(verb) = &arguments.verb else {
        let client = arguments.freshness.apply(context.client().await?);
        return list::run(
            &client,
            arguments.watching,
            arguments.all,
            &arguments.selecting,
            context,
        )
        .await;
    };
    let change = AgentAdmin::new(context).await?;
    match verb {
        Action::Drain(drain) => change.drain(drain).await,
        Action::Cordon(cordon) => change.cordon(cordon).await,
        Action::Resume(resume) => change.resume(resume).await,
        Action::Gone(gone) => change.gone(gone).await,
        Action::Limit(limit) => change.limit(limit).await,
    }
}
