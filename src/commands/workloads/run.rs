//! `kelson run`: runs a Service's action once.

use anyhow::Result;
use clap::Args;
use serde_json::{Map, Value, json};

use super::jobs::parameter;
use crate::commands::framework::command::call_for_workload;
use crate::context::Context;
use crate::exit::Exit;

/// The arguments of `run`.
#[derive(Debug, Args)]
pub(crate) struct Run {
    /// A Service
    #[arg(value_name = "[KIND/]NAME")]
    name: String,
    /// Action name
    action: String,
    /// Override variables in the action's run.env
    #[arg(value_name = "NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
}

pub(crate) async fn run(arguments: &Run, context: &Context) -> Result<Exit> {
    let parameters = arguments.parameters.iter().cloned();
    let parameters: Map<String, Value> = parameters.map(|(name, it)| (name, it.into())).collect();
    let (name, action) = (&arguments.name, &arguments.action);
    let request = json!({"name": name, "action": action, "parameters": parameters});
    call_for_workload(context, "service", "run", request).await
}
