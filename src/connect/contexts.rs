//! Named contexts: saved values of `--addr`, `--credentials` and `--namespace`.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::ArgMatches;
use clap::parser::ValueSource;
use kelson_model::object::is_valid_name;
use kelson_reconciler_core::manifest::decode_text;
use serde::{Deserialize, Serialize};

use super::credentials_lookup::default_file;
use super::discovery::local_dev;
use crate::arguments::Common;
use crate::exit::Failure;
use crate::files;

const FILE: &str = "contexts.json";
const MAX_BYTES: u64 = 1 << 20;

/// The content of `contexts.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    pub(crate) current: Option<String>,
    pub(crate) contexts: BTreeMap<String, NamedContext>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedContext {
    pub(crate) addr: Option<String>,
    pub(crate) credentials: Option<PathBuf>,
    pub(crate) namespace: Option<String>,
}

impl NamedContext {
    /// Sets the global options that have no value yet.
    pub(crate) fn fill(self, common: &mut Common) {
        common.addr = common.addr.take().filter(|it| !it.is_empty()).or(self.addr);
        common.credentials = common.credentials.take().or(self.credentials);
        if common.namespace.is_none() && !common.all_namespaces {
            common.namespace = self.namespace;
        }
    }
}

fn directory() -> Result<PathBuf> {
    let file = default_file().context("contexts need HOME or XDG_CONFIG_HOME")?;
    Ok(file.with_file_name(""))
}

/// Checks a context name, which also becomes part of a file name.
pub(crate) fn check_name(name: &str) -> Result<(), Failure> {
    is_valid_name(name).then_some(()).ok_or_else(|| {
        Failure::usage(format!("invalid context name {name:?}"))
            .with_hint("use 1 to 63 characters of a-z, 0-9 and -")
    })
}

/// Where `kelson login --context NAME` stores the credentials.
pub(crate) fn credentials_file(name: &str) -> Result<PathBuf> {
    check_name(name)?;
    Ok(directory()?.join(format!("{name}.credentials")))
}

impl Contexts {
    pub(crate) fn load() -> Result<Self> {
        let Some(file) = directory()
            .ok()
            .map(|it| it.join(FILE))
            .filter(|it| it.exists())
        else {
            return Ok(Self::default());
        };
        let bytes = files::read_bounded(&file, MAX_BYTES)?;
        let parse = || -> Result<Self> { Ok(serde_json::from_str(&decode_text(&bytes)?)?) };
        parse().map_err(|error| {
            let message = format!("cannot read {}: {error}", file.display());
            Failure::usage(message)
                .with_hint("correct or delete the file")
                .into()
        })
    }

    /// Changes the file under a lock, so that concurrent commands lose no update.
    pub(crate) fn update(change: impl FnOnce(&mut Self) -> Result<()>) -> Result<Self> {
        let directory = directory()?;
        files::create_private_dir(&directory)?;
        let lock = File::open(&directory).and_then(|it| it.lock().map(|()| it));
        let _lock = lock.with_context(|| format!("cannot lock {}", directory.display()))?;
        let mut contexts = Self::load()?;
        change(&mut contexts)?;
        let json = serde_json::to_string_pretty(&contexts)? + "\n";
        files::replace(&directory.join(FILE), json.as_bytes())?;
        Ok(contexts)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&NamedContext, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::usage(format!("unknown context {name:?}"))
                .with_hint("`kelson context` lists them; `kelson login --context NAME` adds one")
        })
    }
}

/// Drops the global options that come from environment variables and that a context can hold.
pub(crate) fn keep_only_flags(common: &mut Common, matches: &ArgMatches) {
    common.addr.take_if(|_| !is_flag(matches, "addr"));
    common
        .credentials
        .take_if(|_| !is_flag(matches, "credentials"));
    common.namespace.take_if(|_| !is_flag(matches, "namespace"));
}

fn is_flag(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Fills the global options from a context. A named context overrides environment variables, so
/// that one cluster's address never meets another's credentials. The current context applies only
/// if nothing else selects a cluster.
pub(crate) fn apply(common: &mut Common, matches: &ArgMatches) -> Result<()> {
    let named = common.context_name().map(str::to_owned);
    let has_cluster =
        common.addr.as_ref().is_some_and(|it| !it.is_empty()) || common.credentials.is_some();
    let is_overridden = is_flag(matches, "credentials") && !is_flag(matches, "context");
    if is_overridden || named.is_none() && has_cluster {
        return Ok(());
    }
    let contexts = Contexts::load()?;
    let saved = match (&named, &contexts.current) {
        (Some(name), _) => {
            keep_only_flags(common, matches);
            contexts.get(name)?.clone()
        }
        (None, Some(current)) if local_dev().is_none() => contexts.get(current)?.clone(),
        (None, _) => return Ok(()),
    };
    saved.fill(common);
    Ok(())
}
