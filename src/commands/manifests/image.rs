//! `kelson image set`: changes the version of an image in an overlay of the working tree. It
//! contacts neither a cluster nor a registry.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::{Args, Subcommand};
use kelson_model::source::Fault;
use kelson_reconciler::source::{EditedSource, Edits, ManifestSource, WorkTree};
use kelson_reconciler::{DesiredState, ManifestChecker, overlay_of};
use kelson_reconciler_core::manifest::{ImageReference, OverlayImages, decode_lossy, set_image};
use serde_json::json;

use super::image_git::{Checkout, Pushed};
use super::local::{open_checker, overlay_options};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{Palette, Progress, eprint_line, print, render_diagnostic, sanitize};

/// How often the edit is made, while other pushes come first.
const MAX_ATTEMPTS: usize = 10;
const MAX_SHOWN_ERRORS: usize = 5;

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
    let mut edit = arguments.prepare(&checker)?;
    let from = edit.overlay.version_of(&image.name).cloned();
    for _ in 0..MAX_ATTEMPTS {
        let commit = arguments.write(&edit, &root, &checkout)?;
        let pushed = target.as_ref().map(|it| checkout.push(it)).transpose()?;
        let Some(target) = target.as_ref().filter(|_| pushed == Some(Pushed::Behind)) else {
            return arguments.report(&edit, from.as_ref(), commit.as_deref(), &root, context);
        };
        eprint_line("another push came first; repeating the edit on top of it");
        checkout.catch_up(target, commit.is_some())?;
        edit = arguments.prepare(&checker)?;
        let theirs = edit.overlay.version_of(&image.name);
        if let Some(theirs) = theirs.filter(|it| Some(*it) != from.as_ref() && *it != image) {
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

    fn prepare(&self, checker: &ManifestChecker) -> Result<Edit> {
        let _progress = Progress::start("Checking the manifests");
        let load = |source: &dyn ManifestSource, overlay: Option<&str>| {
            let checked = checker.check(source, &Default::default(), overlay_options(overlay));
            checked.map(|it| it.desired)
        };
        let tree = self.open()?;
        let name = match &self.env {
            Some(name) => overlay_of(&load(&tree, None)?.loaded, name)
                .map_err(|error| Failure::usage(error.to_string()))?,
            None => self.overlay.clone(),
        };
        let name = name.context("the Environment has no overlay")?;
        let known = load(&tree, Some(name.as_str()))?;
        let Some((overlay, before)) = find_overlay(&tree, &name)? else {
            show(&known.errors());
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
        let edited = EditedSource::new(Some(Arc::new(tree)), &directory, edits);
        let result = load(&edited, Some(name.as_str()))?;
        self.check(&known, &result)
            .map_err(|it| refusal(it.to_owned()))?;
        Ok(Edit {
            overlay,
            before,
            after,
        })
    }

    /// Accepts an edit that adds no error and reaches an object. Otherwise it prints the errors.
    fn check(&self, before: &DesiredState, after: &DesiredState) -> Result<(), &'static str> {
        let (known, errors) = (before.errors(), after.errors());
        // The edit may move an old error to another line.
        let is_known = |error: &Fault| {
            let mut known = known.iter();
            known.any(|it| it.file == error.file && it.message == error.message)
        };
        let written = json!(self.image.to_string()).to_string();
        let mut objects = after.loaded.objects.iter();
        let is_used = objects.any(|it| it.desired.spec.text().contains(&written));
        if is_used && errors.iter().all(is_known) {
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
