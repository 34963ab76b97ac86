//! `kelson image set`: changes the version of an image in an overlay of the working tree. It
//! contacts neither a cluster nor a registry.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::{Args, Subcommand};
use kelson_model::declared::{ENVIRONMENT, SourceSpec};
use kelson_model::source::Fault;
use kelson_reconciler::source::{EditedSource, Edits, ManifestSource, WorkTree};
use kelson_reconciler::{DesiredState, LoadOptions, ManifestChecker, environment_options};
use kelson_reconciler_core::manifest::{
    ImageReference, LoadedCommit, OverlayImages, decode_lossy, set_image,
};
use serde_json::json;

use super::image_git::{Checkout, Pushed};
use super::local::{environment_name, open_checker, overlay_options};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{Palette, Progress, eprint_line, print, render_diagnostic, sanitize};

/// How often the edit is made, while other pushes come first.
const MAX_ATTEMPTS: usize = 10;
const MAX_SHOWN_ERRORS: usize = 5;
/// How many Environments and instances are rendered to find one that uses the image.
const MAX_RENDERINGS: usize = 16;

/// The arguments of `image`.
#[derive(Debug, Args)]
pub(crate) struct ImageCommand {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Set the tag or digest of an image in an overlay
    ///
    /// It edits the working tree offline, and preserves comments, layout and encoding. A reference
    /// without a digest removes the old one. If the tag is a variable of the overlay, it sets the
    /// variable.
    ///
    /// If the result is invalid, or no object would use the image, it leaves the file unchanged and
    /// exits with 1. It exits with 5 if git refuses. `-o json` prints `overlay`, `file`, `from`,
    /// `to`, `changed`, `commit` and `pushed`.
    Set(Set),
}

#[derive(Debug, Args)]
struct Set {
    /// NAME:TAG, NAME@DIGEST or NAME:TAG@DIGEST
    #[arg(value_name = "REFERENCE")]
    image: ImageReference,
    /// The Overlay to edit
    #[arg(long, value_name = "NAME", required_unless_present = "env")]
    overlay: Option<String>,
    /// Edit this Environment's overlay
    #[arg(long, value_name = "NAME", conflicts_with = "overlay")]
    env: Option<String>,
    /// Commit the overlay's file, and nothing else
    #[arg(long)]
    commit: bool,
    /// Commit, and push the branch. If another push comes first, repeat the edit on top of it
    #[arg(long)]
    push: bool,
    /// Manifest directory [default: kelson/ if it exists, otherwise the repository root]
    #[arg(long, value_name = "FOLDER")]
    path: Option<String>,
}

/// A validated edit that is not written yet.
struct Edit {
    overlay: OverlayImages,
    before: Bytes,
    after: Vec<u8>,
}

pub(crate) fn run(command: &ImageCommand, context: &Context) -> Result<Exit> {
    let Verb::Set(arguments) = &command.verb;
    let image = &arguments.image;
    if image.tag.is_none() && image.digest.is_none() {
        let message = format!("\"{image}\" has neither a tag nor a digest");
        let hint = format!("write {image}:TAG");
        return Err(Failure::usage(message).with_hint(hint).into());
    }
    let checker = open_checker()?;
    let root = arguments.open()?.root().to_owned();
    let checkout = Checkout::new(&root);
    let target = arguments.push.then(|| checkout.push_target()).transpose()?;
    let mut edit = arguments.prepare(&checker, context)?;
    let from = edit.overlay.version_of(&image.name).cloned();
    // The working tree may already have the edit.
    let committed = checkout.committed(&edit.overlay.path);
    let committed = committed.and_then(|it| OverlayImages::read(&edit.overlay.path, &it));
    let base = committed.as_ref().and_then(|it| it.version_of(&image.name));
    for _ in 0..MAX_ATTEMPTS {
        let commit = arguments.write(&edit, &root, &checkout)?;
        let pushed = target.as_ref().map(|it| checkout.push(it)).transpose()?;
        let Some(target) = target.as_ref().filter(|_| pushed == Some(Pushed::Behind)) else {
            return arguments.report(&edit, from.as_ref(), commit.as_deref(), &root, context);
        };
        eprint_line("another push came first; repeating the edit on top of it");
        checkout.catch_up(target, commit.is_some())?;
        edit = arguments.prepare(&checker, context)?;
        let theirs = edit.overlay.version_of(&image.name);
        if let Some(theirs) = theirs.filter(|it| Some(*it) != base && *it != image) {
            let message = format!("a concurrent commit has set the image to \"{theirs}\"");
            let hint = "nothing was pushed; run this again to replace that version";
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        }
    }
    let message = format!("other pushes came first {MAX_ATTEMPTS} times");
    let hint = "nothing was pushed; run this again";
    Err(Failure::new(Exit::Refused, message).with_hint(hint).into())
}

impl Set {
    fn open(&self) -> Result<WorkTree> {
        Ok(WorkTree::open(Path::new("."), self.path.as_deref())?)
    }

    /// The options of each Environment or instance that deploys the overlay.
    fn deployments(
        &self,
        tree: &WorkTree,
        plain: &LoadedCommit,
        context: &Context,
    ) -> Result<Vec<LoadOptions>> {
        let objects = plain.objects.iter().map(|it| &it.desired);
        let mut environments = objects
            .filter(|it| it.key.kind == ENVIRONMENT)
            .map(|it| (format!("{}/{}", it.key.namespace, it.key.name), &it.spec));
        if let Some(name) = &self.env {
            let name = environment_name(plain, name, &context.namespace()?);
            let found = environment_options(tree, plain, &name)?;
            let all = found.map_err(|error| Failure::usage(error.to_string()))?;
            let is_instance = all.iter().any(|it| it.parameters.name.is_some())
                && !environments.any(|it| it.0 == name);
            if is_instance {
                let hint = "set a variable in the instance's file, or name the fleet for all";
                let failure = Failure::usage("the instances of a fleet share their overlay");
                return Err(failure.with_hint(hint).into());
            }
            return Ok(all);
        }
        let mut all = Vec::new();
        for (name, spec) in environments {
            if SourceSpec::from_spec(spec).is_ok_and(|it| it.overlay == self.overlay) {
                all.extend(environment_options(tree, plain, &name)?.unwrap_or_default());
            }
        }
        if all.is_empty() {
            all.push(overlay_options(self.overlay.as_deref()));
        }
        Ok(all)
    }

    fn prepare(&self, checker: &ManifestChecker, context: &Context) -> Result<Edit> {
        let _progress = Progress::start("Checking the manifests");
        let load = |source: &dyn ManifestSource, options: &LoadOptions| {
            let checked = checker.check(source, &Default::default(), options.clone());
            checked.map(|it| it.desired)
        };
        let tree = self.open()?;
        let plain = load(&tree, &LoadOptions::default())?;
        let deployments = self.deployments(&tree, &plain.loaded, context)?;
        let mut options = deployments.first().context("the fleet has no instances")?;
        let name = options.overlay.clone();
        let name = name.context("the Environment has no overlay")?;
        let Some((overlay, before)) = find_overlay(&tree, &name)? else {
            show(&load(&tree, options)?.errors());
            let message = format!("the working tree has no valid Overlay \"{name}\"");
            let hint = "run this in its repository";
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        };
        let refusal = |reason: String| {
            let image = &self.image;
            let message = format!("cannot set \"{image}\" in overlay \"{name}\": {reason}");
            let hint = format!("{} is unchanged", overlay.path);
            Failure::new(Exit::CheckFailed, message).with_hint(hint)
        };
        let after = set_image(&before, &self.image).map_err(|it| refusal(it.to_string()))?;
        let directory = tree.files()?.directory.clone();
        let edits = Edits::from([(overlay.path.clone(), Some(Bytes::from(after.clone())))]);
        let edited = EditedSource::new(Some(Arc::new(self.open()?)), &directory, edits);
        let mut result = load(&edited, options)?;
        // The variables of some may override the version.
        for other in deployments.iter().take(MAX_RENDERINGS).skip(1) {
            if self.is_used(&result) {
                break;
            }
            (options, result) = (other, load(&edited, other)?);
        }
        self.check(&load(&tree, options)?, &result)
            .map_err(|it| refusal(it.to_owned()))?;
        Ok(Edit {
            overlay,
            before,
            after,
        })
    }

    fn is_used(&self, state: &DesiredState) -> bool {
        let written = json!(self.image.to_string()).to_string();
        let mut objects = state.loaded.objects.iter();
        objects.any(|it| it.desired.spec.text().contains(&written))
    }

    /// Accepts an edit that adds no error and reaches an object. Otherwise it prints the errors.
    fn check(&self, before: &DesiredState, after: &DesiredState) -> Result<(), &'static str> {
        let (known, errors) = (before.errors(), after.errors());
        // The edit may move an old error to another line.
        let is_known = |error: &Fault| {
            let mut known = known.iter();
            known.any(|it| it.file == error.file && it.message == error.message)
        };
        if self.is_used(after) && errors.iter().all(is_known) {
            return Ok(());
        }
        show(&errors);
        Err(match errors.is_empty() {
            true => "no object would use it, because a patch or a variable overrides it",
            false => "the result is invalid",
        })
    }

    /// Writes the file, and commits it if requested. Returns the new commit.
    fn write(&self, edit: &Edit, root: &Path, checkout: &Checkout) -> Result<Option<String>> {
        let file = &edit.overlay.path;
        let commits = self.commit || self.push;
        if commits && !self.is_only_change(edit, checkout) {
            let message = format!("{file} has other uncommitted changes");
            let hint = "commit or stash them first; nothing was changed";
            return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
        }
        if edit.before != edit.after {
            files::replace(&root.join(file).canonicalize()?, &edit.after)?;
        }
        let message = format!("Update {} to {}", edit.overlay.name, self.image);
        match commits {
            true => checkout.commit(file, &message),
            false => Ok(None),
        }
    }

    /// Whether the edited file differs from the last commit only by this image.
    fn is_only_change(&self, edit: &Edit, checkout: &Checkout) -> bool {
        // git may convert line endings.
        let text = |bytes: &[u8]| decode_lossy(bytes).replace('\r', "");
        let committed = checkout.committed(&edit.overlay.path);
        let edited = committed.and_then(|it| set_image(&it, &self.image).ok());
        edited.is_some_and(|it| text(&it) == text(&edit.after))
    }

    fn report(
        &self,
        edit: &Edit,
        from: Option<&ImageReference>,
        commit: Option<&str>,
        root: &Path,
        context: &Context,
    ) -> Result<Exit> {
        let (image, overlay) = (&self.image, &edit.overlay);
        let is_tracked = overlay
            .tracked
            .iter()
            .any(|it| it.current.name == image.name);
        if is_tracked {
            eprint_line("note: this image has `track`, so a higher tag will replace this one");
        }
        let (path, here) = (root.join(&overlay.path), std::env::current_dir()?);
        let shown = sanitize(&path.strip_prefix(here).unwrap_or(&path).to_string_lossy());
        let is_changed = edit.before != edit.after;
        let answer = json!({
            "overlay": overlay.name, "file": overlay.path, "from": from.map(ToString::to_string),
            "to": image.to_string(), "changed": is_changed, "commit": commit, "pushed": self.push,
        });
        let edited = match is_changed {
            true => format!("edited {shown}: {image}\n"),
            false => format!("{shown} already sets {image}\n"),
        };
        let next = match (commit, self.push) {
            (Some(commit), true) => format!("committed and pushed {commit}\n"),
            (Some(commit), false) => format!("committed {commit}\n"),
            (None, _) if is_changed && !self.commit && !self.push => {
                "To apply it, commit the file, or run this again with --commit or --push.\n".into()
            }
            (None, _) => String::new(),
        };
        print(context.format(), &answer, |_| format!("{edited}{next}"))?;
        Ok(Exit::Success)
    }
}

/// The overlay of this name, and the content of its file.
fn find_overlay(tree: &WorkTree, name: &str) -> Result<Option<(OverlayImages, Bytes)>> {
    let listing = tree.files()?;
    for file in &listing.files {
        let content = tree.read(file)?;
        if let Some(found) = OverlayImages::read(&file.path, &content).filter(|it| it.name == name)
        {
            return Ok(Some((found, content)));
        }
    }
    Ok(None)
}

fn show(errors: &[Fault]) {
    for error in errors.iter().take(MAX_SHOWN_ERRORS) {
        eprint_line(&render_diagnostic(error, Palette::for_stderr()));
    }
}
