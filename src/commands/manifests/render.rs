//! `kelson render`: prints the rendered manifests of an environment or overlay.

use anyhow::{Result, bail};
use clap::Args;
use kelson_model::report::API_VERSION;
use kelson_reconciler::{DesiredState, LoadOptions, environment_options};
use kelson_reconciler_core::manifest::sort_and_truncate;
use serde_json::{Value, json};

use super::local::{ManifestFlags, environment_name, open_checker, overlay_options};
use super::validate::render_warning;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Format, Palette, emit, eprint_line, print, render_diagnostic, to_yaml};

/// The arguments of `render`.
#[derive(Debug, Args)]
pub(crate) struct Render {
    #[command(flatten)]
    place: ManifestFlags,
    /// Render this Environment, or one instance or all instances of a fleet
    #[arg(long, value_name = "NAME", conflicts_with = "overlay")]
    env: Option<String>,
    /// Include default values, as a Policy sees them
    #[arg(long)]
    defaults: bool,
}

pub(crate) fn run(arguments: &Render, context: &Context) -> Result<Exit> {
    let (source, schedulers) = (arguments.place.open()?, open_checker()?);
    arguments.place.warn_if_outside(source.as_ref())?;
    let load = |options: LoadOptions| -> Result<DesiredState> {
        let checked = schedulers.check(source.as_ref(), &Default::default(), options)?;
        Ok(checked.desired)
    };
    let first = load(overlay_options(arguments.place.overlay.as_deref()))?;
    let found = match &arguments.env {
        Some(name) => {
            let name = environment_name(&first.loaded, name, &context.namespace()?);
            Some(environment_options(source.as_ref(), &first.loaded, &name)?)
        }
        None => None,
    };
    let all: Vec<DesiredState> = match found {
        None => vec![first],
        Some(Ok(options)) => options.into_iter().map(load).collect::<Result<_>>()?,
        // It may be defined in an invalid file, which is reported below.
        Some(Err(_)) if !first.loaded.faults.is_empty() => vec![first],
        Some(Err(why)) => bail!(
            Failure::usage(why.to_string())
                .with_hint("use --overlay NAME to select an overlay directly")
        ),
    };
    let errors = sort_and_truncate(all.iter().flat_map(DesiredState::errors).collect());
    let warnings = sort_and_truncate(all.iter().flat_map(|it| it.warnings.clone()).collect());
    let palette = Palette::for_stderr();
    for warning in &warnings {
        eprint_line(render_warning(warning, palette).trim_end());
    }
    // Partial output could be mistaken for the full set of manifests.
    if !errors.is_empty() {
        for error in &errors {
            eprint_line(&render_diagnostic(error, palette));
        }
        return Ok(Exit::CheckFailed);
    }
    let objects = all.iter().flat_map(|it| it.loaded.objects.iter());
    let items: Vec<Value> = match arguments.defaults {
        true => objects.map(|object| object.document()).collect(),
        false => objects.map(|object| object.manifest()).collect(),
    };
    if matches!(context.format(), Format::Json) {
        let list = json!({"apiVersion": API_VERSION, "kind": "List", "items": items});
        print(Format::Json, &list, |_| String::new())?;
    } else {
        let documents: Result<Vec<String>> = items.iter().map(to_yaml).collect();
        emit(&documents?.join("---\n"))?;
    }
    Ok(Exit::Success)
}
