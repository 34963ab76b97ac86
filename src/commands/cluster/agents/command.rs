//! What may be typed behind `agents`.

use anyhow::Result;
use clap::{Args, Subcommand};

use super::change::{Change, Drain, Gone, Limit, Resume};
use super::list;
use crate::commands::options::stale::Freshness;
use crate::commands::options::watch::Watching;
use crate::context::Context;
use crate::exit::Exit;

/// What may be typed behind `agents`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Agents {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Show also those that are gone and have no tasks
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    watching: Watching,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Offers an agent no more, and lets its tasks move off at the pace of their rollouts
    Drain(Drain),
    /// Lets tasks go to an agent again
    Resume(Resume),
    /// Says that an agent will not come back: what ran there is lost, and replaced at once
    Gone(Gone),
    /// Sets how large a share of all agents may be lost at once and have its tasks replaced
    Limit(Limit),
}

pub(crate) async fn run(arguments: &Agents, context: &Context) -> Result<Exit> {
    let Some(verb) = &arguments.verb else {
        let client = arguments.freshness.of(context.client().await?);
        return list::run(&client, arguments.watching, arguments.all, context).await;
    };
    let change = Change::new(context).await?;
    match verb {
        Verb::Drain(drain) => change.drain(drain).await,
        Verb::Resume(resume) => change.resume(resume).await,
        Verb::Gone(gone) => change.gone(gone).await,
        Verb::Limit(limit) => change.limit(limit).await,
    }
}
