//! `kelson context`: lists, saves and selects named contexts.

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_api_client::parse_addresses;
use kelson_model::view::List;
use kelson_trust::Credentials;
use serde::Serialize;
use serde_json::json;

use crate::connect::contexts::{Contexts, NamedContext, check_name};
use crate::connect::local_dev;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Table, eprint_line, print, sanitize};

/// The arguments of `context`.
#[derive(Debug, Args)]
pub(crate) struct ContextCommand {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List contexts (the default)
    List,
    /// Print the name of the current context
    ///
    /// It exits with 1 if there is none.
    Current,
    /// Create or update a context from --addr, --credentials and --namespace
    ///
    /// An empty address or namespace clears that value.
    #[command(visible_alias = "add")]
    Set(Name),
    /// Make a context the current one
    Use(Name),
    /// Stop using the current context
    Unset,
    /// Delete a context, but not its credentials file
    #[command(visible_alias = "remove")]
    Delete(Name),
}

#[derive(Debug, Args)]
struct Name {
    /// Context name
    name: String,
}

#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    current: bool,
    #[serde(flatten)]
    saved: &'a NamedContext,
}

pub(crate) fn run(arguments: &ContextCommand, context: &Context) -> Result<Exit> {
    let contexts = match arguments.action.as_ref().unwrap_or(&Action::List) {
        Action::List => Contexts::load()?,
        Action::Current => return current(context),
        Action::Set(Name { name }) => Contexts::update(|all| {
            check_name(name)?;
            set(all.contexts.entry(name.clone()).or_default(), context)
        })?,
        Action::Use(Name { name }) => Contexts::update(|all| {
            all.get(name)?;
            all.current = Some(name.clone());
            Ok(())
        })?,
        Action::Unset => Contexts::update(|all| {
            all.current = None;
            Ok(())
        })?,
        Action::Delete(Name { name }) => Contexts::update(|all| {
            all.get(name)?;
            all.contexts.remove(name);
            all.current.take_if(|current| current == name);
            Ok(())
        })?,
    };
    list(&contexts, context)?;
    if contexts.current.is_some() {
        warn_of_overrides();
    }
    Ok(Exit::Success)
}

fn current(context: &Context) -> Result<Exit> {
    let name = Contexts::load()?.current.ok_or_else(|| {
        Failure::new(Exit::CheckFailed, "there is no current context")
            .with_hint("select one with `kelson context use NAME`")
    })?;
    print(context.format(), &json!({"name": name}), |_| {
        sanitize(&name) + "\n"
    })?;
    warn_of_overrides();
    Ok(Exit::Success)
}

fn warn_of_overrides() {
    if local_dev().is_some() {
        eprint_line("warning: a running `kelson dev` overrides the current context here");
    }
    for variable in ["KELSON_CONTEXT", "KELSON_ADDR", "KELSON_CREDENTIALS"] {
        if std::env::var_os(variable).is_some_and(|it| !it.is_empty()) {
            eprint_line(&format!(
                "warning: {variable} is set, and overrides the current context"
            ));
        }
    }
}

/// An empty address or namespace clears the saved one.
fn set(saved: &mut NamedContext, context: &Context) -> Result<()> {
    let non_empty = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
    if let Some(address) = &context.common.addr {
        saved.addr = non_empty(address);
        saved.addr.as_deref().map(parse_addresses).transpose()?;
    }
    if let Some(file) = &context.common.credentials {
        Credentials::load(file)?;
        saved.credentials = Some(std::path::absolute(file)?);
    }
    if let Some(namespace) = &context.common.namespace {
        context.namespace()?;
        saved.namespace = non_empty(namespace);
    }
    if saved.addr.is_none() && saved.credentials.is_none() {
        let failure = Failure::usage("a context needs a cluster");
        return Err(failure
            .with_hint("pass --credentials FILE or --addr HOST:PORT")
            .into());
    }
    Ok(())
}

fn list(all: &Contexts, context: &Context) -> Result<()> {
    let rows = all.contexts.iter().map(|(name, saved)| Row {
        name,
        current: all.current.as_ref() == Some(name),
        saved,
    });
    let list = List::new("ContextList", rows.collect());
    if list.items.is_empty() {
        eprint_line(
            "no contexts; `kelson login --context NAME` or `kelson context set NAME` adds one",
        );
    }
    print(context.format(), &list, |_| {
        let mut table = Table::new(["CURRENT", "NAME", "ADDRESS", "NAMESPACE", "CREDENTIALS"]);
        for Row {
            name,
            current,
            saved,
        } in &list.items
        {
            let stored = || {
                Some(
                    Credentials::load(saved.credentials.as_ref()?)
                        .ok()?
                        .addresses
                        .to_string(),
                )
            };
            table.push([
                Cell::optional(current.then_some("*")),
                Cell::plain(name),
                Cell::optional(saved.addr.clone().or_else(stored)),
                Cell::optional(saved.namespace.as_ref()),
                Cell::optional(saved.credentials.as_ref().map(|it| it.to_string_lossy())),
            ]);
        }
        table.render(context.palette())
    })
}
