//! `kelson version`: prints the binary's version.

use anyhow::Result;
use clap::Args;
use kelson_model::view::VersionInfo;

use crate::context::Context;
use crate::exit::Exit;
use crate::output::print;

/// The arguments of `version`.
#[derive(Debug, Args)]
pub(crate) struct Version {}

pub(crate) fn run(_: &Version, context: &Context) -> Result<Exit> {
    let answer = VersionInfo {
        version: kelson_kernel::version().to_owned(),
    };
    print(context.format(), &answer, |_| {
        format!("kelson {}\n", kelson_kernel::version())
    })?;
    Ok(Exit::Success)
}
