//! `kelson version`: prints the binary's version and commit.

use std::sync::LazyLock;

use anyhow::Result;
use clap::Args;
use kelson_model::view::VersionInfo;

use crate::context::Context;
use crate::exit::Exit;
use crate::output::print;

/// The arguments of `version`.
#[derive(Debug, Args)]
pub(crate) struct Version {}

/// Set by the build script, and empty if it is not known.
const COMMIT: &str = env!("KELSON_BUILT_FROM");

/// What follows the program's name: `0.2.0 (4f1c9a0b)`.
pub(crate) fn description() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| match COMMIT.is_empty() {
        true => kelson_kernel::version().to_owned(),
        false => format!("{} ({COMMIT:.8})", kelson_kernel::version()),
    });
    &TEXT
}

pub(crate) fn run(_: &Version, context: &Context) -> Result<Exit> {
    let answer = VersionInfo {
        version: kelson_kernel::version().to_owned(),
        commit: (!COMMIT.is_empty()).then(|| COMMIT.to_owned()),
    };
    print(context.format(), &answer, |_| {
        format!("kelson {}\n", description())
    })?;
    Ok(Exit::Success)
}
