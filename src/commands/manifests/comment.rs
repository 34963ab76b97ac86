//! `kelson comment`: posts a plan to a merge request, replacing the previous comment.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kelson_model::report::API_VERSION;
use kelson_reconciler::notify::{DeliveryError, Forge, ForgeKind, Posted};
use kelson_trust::{Fetcher, Secret};
use serde_json::json;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::print;

/// The variable with the token. A flag would be visible to every local user.
const TOKEN_VARIABLE: &str = "KELSON_FORGE_TOKEN";
/// GitHub's size limit for a comment.
const MAX_BYTES: u64 = 65_536;

/// The arguments of `comment`.
#[derive(Debug, Args)]
#[command(after_help = "The forge's token is read from KELSON_FORGE_TOKEN.")]
pub(crate) struct Comment {
    /// Output of `kelson plan -o markdown`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// github, gitlab or gitea
    #[arg(long, value_name = "FORGE")]
    forge: ForgeKind,
    /// Base URL of the forge's API
    #[arg(long, value_name = "URL")]
    api: String,
    /// The repository
    #[arg(long, value_name = "OWNER/NAME")]
    repository: String,
    /// The number of the merge request
    #[arg(long, value_name = "NUMBER")]
    request: u64,
}

pub(crate) async fn run(arguments: &Comment, context: &Context) -> Result<Exit> {
    let token = std::env::var(TOKEN_VARIABLE)
        .ok()
        .filter(|it| !it.trim().is_empty());
    let token =
        token.ok_or_else(|| Failure::usage(format!("{TOKEN_VARIABLE} is not set to a token")))?;
    let text = files::read_text(&arguments.file, MAX_BYTES)?;
    let forge = Forge::new(
        arguments.forge,
        &arguments.api,
        &arguments.repository,
        Secret::new(token.trim()),
    );
    let fetcher = Fetcher::with_system_roots()?;
    let request = arguments.request;
    let posted = forge.comment(&fetcher, request, &text).await;
    let posted = posted.map_err(failure)?;
    let answer = json!({"apiVersion": API_VERSION, "kind": "Comment", "posted": posted});
    print(context.format(), &answer, |_| match posted {
        Posted::Created => format!("created a comment in request {request}\n"),
        Posted::Updated => format!("updated the comment in request {request}\n"),
    })?;
    Ok(Exit::Success)
}

fn failure(why: DeliveryError) -> Failure {
    let message = format!("cannot post the comment: {why}");
    match why {
        DeliveryError::Permanent(_) => Failure::usage(message),
        DeliveryError::Transient(_) => Failure::new(Exit::CannotConnect, message),
        DeliveryError::Rejected { .. } => Failure::new(Exit::Refused, message).with_hint(
            "check that the repository and the request exist, and that the token may comment",
        ),
    }
}
