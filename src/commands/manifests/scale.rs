//! `kelson scale`: changes a workload's count in the working tree. It neither commits nor contacts
//! a cluster.

use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Args;
use kelson_model::object::ObjectKey;
use kelson_package_manager::RECORD_FILE;
use kelson_reconciler::source::WorkTree;
use kelson_reconciler::{DesiredState, LoadOptions, environment_options};
use kelson_reconciler_core::manifest::{Kinds, LoadedObject, decode_text, encode_like, scaled};
use serde_json::{Value, json};

use super::local::{environment_name, open_checker, overlay_options};
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{Palette, Progress, eprint_line, print, render_diagnostic, sanitize};

/// The arguments of `scale`.
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// The workload
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Number of instances
    #[arg(required_unless_present = "instances")]
    count: Option<u32>,
    /// The same as COUNT
    #[arg(
        long,
        visible_alias = "replicas",
        conflicts_with = "count",
        value_name = "COUNT"
    )]
    instances: Option<u32>,
    /// Group of a Stateful [default: its only group]
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Edit this Environment's overlay
    #[arg(long, value_name = "NAME", conflicts_with = "overlay")]
    env: Option<String>,
    /// Edit this Overlay's variable or patch, or add a patch, and leave the base unchanged
    #[arg(long, value_name = "NAME")]
    overlay: Option<String>,
    /// Manifest directory [default: kelson/ if it exists, otherwise the repository root]
    #[arg(long, value_name = "FOLDER")]
    path: Option<String>,
}

pub(crate) fn run(arguments: &Scale, context: &Context) -> Result<Exit> {
    let count = arguments
        .count
        .or(arguments.instances)
        .context("COUNT is required")?;
    let _progress = Progress::start("Checking the manifests");
    let checker = open_checker()?;
    let open = || WorkTree::open(Path::new("."), arguments.path.as_deref());
    let load = |options: LoadOptions| checker.check(&open()?, &Default::default(), options);
    let mut has_selected_environment = false;
    let options = match &arguments.env {
        Some(name) => {
            let (plain, selected) = (
                load(LoadOptions::default())?.desired.loaded,
                context.namespace()?,
            );
            let name = environment_name(&plain, name, &selected);
            has_selected_environment = name
                .rsplit_once('/')
                .is_some_and(|it| it.0 == selected.as_str());
            let found = environment_options(&open()?, &plain, &name)?;
            let mut all = found.map_err(|error| Failure::usage(error.to_string()))?;
            all.pop()
                .filter(|it| it.parameters.name.is_none())
                .ok_or_else(|| {
                    Failure::usage("the instances of a fleet share their overlay").with_hint(
                        "set a variable in the instance's file, or use --overlay for all",
                    )
                })?
        }
        None => overlay_options(arguments.overlay.as_deref()),
    };
    let before = load(options.clone())?;
    let object = find(
        &arguments.object,
        &before.desired,
        has_selected_environment,
        context,
    )?;
    let key = &object.desired.key;
    let pointer = count_pointer(object, &before.kinds, arguments.group.as_deref())?;
    let previous = object
        .document()
        .pointer(&pointer)
        .cloned()
        .unwrap_or_default();
    let file = object.overlay().unwrap_or(&object.desired.origin.file);
    let path = open()?.root().join(file);
    let is_changed = previous != count;
    if is_changed {
        let edit = Edit {
            before: &before.desired,
            object,
            pointer: &pointer,
            count,
            is_package: path.with_extension("").join(RECORD_FILE).is_file(),
        };
        edit.apply(&path.canonicalize()?, || Ok(load(options.clone())?.desired))?;
    }
    let here = std::env::current_dir()?;
    let shown = quoted(&path.strip_prefix(here).unwrap_or(&path).to_string_lossy());
    let answer =
        json!({"object": key, "file": file, "from": previous, "to": count, "changed": is_changed});
    print(context.format(), &answer, |_| match is_changed {
        false => format!("{shown} already sets {key} to {count}\n"),
        true => format!(
            "edited {shown}: {key} from {previous} to {count}\n\
             To apply it, commit the file, and push if the cluster tracks a remote:\n  \
             git add {shown} && git commit -m 'Scale {} to {count}' {shown}\n",
            key.name
        ),
    })?;
    Ok(Exit::Success)
}

/// If `-n` has selected the Environment, the workload may be in another namespace.
fn find<'a>(
    target: &Target,
    desired: &'a DesiredState,
    has_selected_environment: bool,
    context: &Context,
) -> Result<&'a LoadedObject> {
    let limit = context.explicit_namespace_filter()?;
    let keys = desired
        .loaded
        .objects
        .iter()
        .map(|it| it.desired.key.clone());
    let mut keys = Vec::from_iter(keys);
    match &limit {
        Some(namespace) if has_selected_environment => {
            target.prefer_namespace(&mut keys, namespace)
        }
        Some(namespace) => keys.retain(|key| key.namespace == *namespace),
        None => {}
    }
    if let Some(object) = target
        .select(keys)?
        .and_then(|key| desired.loaded.object(&key))
    {
        return Ok(object);
    }
    for error in desired.errors().iter().take(5) {
        eprint_line(&render_diagnostic(error, Palette::for_stderr()));
    }
    let message = format!("the working tree has no valid manifest of \"{target}\"");
    let hint = "run this in its repository, and check -n; an object of an overlay needs --env or --overlay";
    Err(Failure::new(Exit::Refused, message).with_hint(hint).into())
}

fn count_pointer(
    object: &LoadedObject,
    kinds: &Kinds,
    group: Option<&str>,
) -> Result<String, Failure> {
    let key = &object.desired.key;
    if kinds.is_autoscaled(&key.kind, &object.desired.spec) {
        let message = format!("cannot scale {key}: the autoscaler sets its count");
        let hint = "edit spec.autoscale.min and spec.autoscale.max; equal bounds fix the count";
        return Err(Failure::new(Exit::Refused, message).with_hint(hint));
    }
    if let (Some(pointer), None) = (kinds.count_pointer(&key.kind), group) {
        return Ok(format!("/spec{pointer}"));
    }
    let document = object.document();
    let groups = document.pointer("/spec/groups").and_then(Value::as_array);
    let Some(groups) = groups.filter(|_| key.kind == "Stateful") else {
        let lacks = if group.is_some() {
            "groups"
        } else {
            "instance count"
        };
        let message = format!("cannot scale {key}: its kind has no {lacks}");
        let hint = format!("`kelson explain {}.spec` lists its fields", key.kind);
        return Err(Failure::new(Exit::Refused, message).with_hint(hint));
    };
    let names: Vec<&str> = groups
        .iter()
        .filter_map(|it| it.get("name")?.as_str())
        .collect();
    let index = names
        .iter()
        .position(|name| group.map_or(names.len() == 1, |it| it == *name));
    index
        .map(|index| format!("/spec/groups/{index}/count"))
        .ok_or_else(|| {
            Failure::usage(format!("{key} has the groups {}", names.join(", ")))
                .with_hint("choose one with --group")
        })
}

struct Edit<'a> {
    before: &'a DesiredState,
    object: &'a LoadedObject,
    pointer: &'a str,
    count: u32,
    /// Whether the overlay installs a package. A patch would override the package's option, which
    /// its other fields follow.
    is_package: bool,
}

impl Edit<'_> {
    /// Keeps the first candidate that changes only the count. Otherwise the file is restored.
    fn apply(&self, path: &Path, load: impl Fn() -> Result<DesiredState>) -> Result<()> {
        let failed = || format!("cannot edit {}", path.display());
        let original = std::fs::read(path).with_context(failed)?;
        let text = decode_text(&original).with_context(failed)?;
        let (known, mut errors) = (self.before.errors(), None);
        for candidate in scaled(
            self.object,
            &text,
            self.pointer,
            self.count,
            !self.is_package,
        ) {
            files::replace(path, &encode_like(&original, &candidate))?;
            let after = load();
            if after.as_ref().is_ok_and(|after| self.is_exact(after)) {
                return Ok(());
            }
            files::replace(path, &original)?;
            errors.get_or_insert(after?.errors());
        }
        let mut errors = errors.unwrap_or_default();
        errors.retain(|error| !known.contains(error));
        for error in &errors {
            eprint_line(&render_diagnostic(error, Palette::for_stderr()));
        }
        let reason = match (errors.is_empty(), self.is_package) {
            (true, true) => {
                "its package sets the count; use `kelson package upgrade NAME --set OPTION=COUNT`, \
                 with an option from `kelson package show`"
            }
            (true, false) => {
                "the count cannot be edited on its own, for example because of a YAML anchor"
            }
            (false, _) => "the result is invalid",
        };
        let message = format!(
            "cannot scale {} to {}: {reason}",
            self.object.desired.key, self.count
        );
        Err(Failure::new(Exit::CheckFailed, message)
            .with_hint(format!("{} is unchanged", path.display()))
            .into())
    }

    fn is_exact(&self, after: &DesiredState) -> bool {
        let document = |key: &ObjectKey| after.loaded.object(key).map(LoadedObject::document);
        self.before.loaded.objects.iter().all(|object| {
            let mut expected = object.document();
            if object.desired.key == self.object.desired.key
                && let Some((parent, field)) = self.pointer.rsplit_once('/')
                && let Some(Value::Object(parent)) = expected.pointer_mut(parent)
            {
                parent.insert(field.to_owned(), self.count.into());
            }
            document(&object.desired.key) == Some(expected)
        })
    }
}

/// A path as a shell argument.
fn quoted(path: &str) -> String {
    // Only a NUL cannot be quoted, and no path has one.
    shlex::try_quote(&sanitize(path))
        .unwrap_or_default()
        .into_owned()
}
