//! The subcommands of `kelson package`, and the exit codes of their refusals.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_package_manager::{Cause, Error};

use super::{authoring, browse, change, lock, testing};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, eprint_line, render_diagnostic};

/// The arguments of `package`.
#[derive(Debug, Args)]
pub(crate) struct Package {
    #[command(subcommand)]
    verb: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the catalog and the installed instances
    ///
    /// With -n, it lists only the instances in that namespace.
    List(browse::List),
    /// Search the catalog by name, description and keywords
    Search(browse::Search),
    /// Show the options of a package or an installed instance
    ///
    /// For an instance, it also shows their values and how to connect.
    Show(browse::Show),
    /// Install a package by committing it to this repository
    Install(change::Install),
    /// Upgrade an instance, or change its options
    Upgrade(change::Upgrade),
    /// Remove an instance, and keep its volumes and secrets
    Uninstall(change::Uninstall),
    /// Create a package with a test
    New(authoring::New),
    /// Check a package offline
    ///
    /// It exits with 1 if the package is invalid.
    Lint(authoring::Lint),
    /// Run a package's tests on temporary clusters
    ///
    /// It exits with 1 if a test fails. `-o json` prints `passed`, `level` and `tests`.
    Test(testing::Test),
    /// Resolve task dependencies and print their lockfile
    ///
    /// It exits with 1 if the client fails. `-o json` prints `lockfile`.
    Lock(lock::Lock),
}

pub(crate) async fn run(arguments: &Package, context: &Context) -> Result<Exit> {
    let outcome = match &arguments.verb {
        Action::List(list) => browse::list(list, context).await,
        Action::Search(search) => browse::search(search, context).await,
        Action::Show(show) => browse::show(show, context).await,
        Action::Install(install) => change::install(install, context).await,
        Action::Upgrade(upgrade) => change::upgrade(upgrade, context).await,
        Action::Uninstall(uninstall) => change::uninstall(uninstall, context).await,
        Action::New(new) => authoring::new(new, context),
        Action::Lint(lint) => authoring::lint(lint, context).await,
        Action::Test(test) => testing::run(test, context).await,
        Action::Lock(packages) => lock::run(packages, context).await,
    };
    outcome.map_err(|error| match error.downcast::<Error>() {
        Ok(refusal) => failure(refusal).into(),
        Err(other) => other,
    })
}

/// Prints the validation errors of a refusal, and returns the rest.
fn failure(error: Error) -> Failure {
    for one in &error.faults {
        eprint_line(&render_diagnostic(one, Palette::for_stderr()));
    }
    let exit = match error.cause {
        Cause::Request | Cause::Unreadable => Exit::Usage,
        Cause::NotFound | Cause::Conflict | Cause::Unverified => Exit::Refused,
        Cause::Invalid => Exit::CheckFailed,
    };
    Failure::new(exit, error.message).with_hint(error.hint)
}
