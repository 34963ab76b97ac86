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
    /// Include gone agents that have no tasks, as `-o json` always does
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
    ///
    /// The agent gets no new tasks until `kelson agents resume`.
    Drain(Drain),
    /// Stop scheduling on an agent, and leave its tasks running
    Cordon(Cordon),
    /// Allow scheduling on an agent again
    #[command(visible_alias = "uncordon")]
    Resume(Resume),
    /// Mark an agent as permanently lost and replace its tasks immediately
    ///
    /// If tasks may still be running, it lists them and exits with 1 unless you pass --yes. It is
    /// rejected while a fenced task may still be running. If the agent returns, its old tasks are
    /// stopped and it accepts new ones.
    Gone(Gone),
    /// Set the largest share of agents whose tasks are replaced when lost together
    ///
    /// If a larger share is lost at once, replacement pauses until enough agents return. Without a
    /// limit, a loss above 25% is replaced at a limited rate. One lost agent is always allowed.
    Limit(Limit),
    /// Show how many nodes each `AgentPool` needs
    ///
    /// The number grows for pending tasks that a new node would run, and shrinks for nodes whose
    /// tasks fit on others. It requires a cluster-wide reader.
    Pools,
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
    let admin = || AgentAdmin::new(context);
    match verb {
        Action::Drain(drain) => admin().await?.drain(drain).await,
        Action::Cordon(cordon) => admin().await?.cordon(cordon).await,
        Action::Resume(resume) => admin().await?.resume(resume).await,
        Action::Gone(gone) => admin().await?.gone(gone).await,
        Action::Limit(limit) => admin().await?.limit(limit).await,
        Action::Pools => super::pools::run(context).await,
    }
}
