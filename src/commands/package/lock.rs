//! `kelson package lock`: resolves task dependencies and prints their lockfile.

use anyhow::Result;
use clap::Args;
use kelson_dependencies::{Client, Error};
use serde_json::json;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, print};

/// The arguments of `package lock`.
#[derive(Debug, Args)]
pub(super) struct Lock {
    /// maven, pip, conda or debian
    #[arg(value_name = "CLIENT")]
    client: Client,
    /// Packages in the client's syntax, such as junit:junit:4.13.2 or postgresql=18
    #[arg(value_name = "SPEC", required = true)]
    specs: Vec<String>,
}

pub(super) async fn run(arguments: &Lock, context: &Context) -> Result<Exit> {
    let (client, specs) = (arguments.client, arguments.specs.clone());
    let resolved = tokio::task::spawn_blocking(move || {
        let progress = Progress::start("Resolving");
        kelson_dependencies::lock(client, &specs, &|line| progress.set(line))
    });
    let lockfile = resolved.await?.map_err(|error| match error {
        Error::Invalid(_) | Error::MissingClient(_) => Failure::usage(error.to_string()),
        _ => Failure::new(Exit::CheckFailed, error.to_string()),
    })?;
    let answer = json!({"client": client, "lockfile": lockfile});
    print(context.format(), &answer, |_| lockfile.clone())?;
    Ok(Exit::Success)
}
