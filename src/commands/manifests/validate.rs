//! `kelson validate`: validates manifests offline, and applies unambiguous fixes with `--fix`.

use anyhow::{Result, bail};
use clap::Args;
use kelson_model::report::Validation;
use kelson_model::source::Fault;
use kelson_model::text::pluralize;
use kelson_reconciler::source::{ManifestSource, WorkTree};
use kelson_reconciler::validation;
use kelson_reconciler_core::manifest::{Kinds, fix, sort_and_truncate};
use kelson_reconciler_core::render::replacement;

use super::local::{ManifestFlags, open_checker, overlay_options};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{
    Output, Palette, Progress, Tint, emit, eprint_line, github, print, render_diagnostic, sanitize,
    sarif,
};

/// The arguments of `validate`.
#[derive(Debug, Args)]
#[command(
    after_help = "Additional formats: -o sarif prints SARIF 2.1.0, and -o \
github GitHub Actions annotations."
)]
pub(crate) struct Validate {
    #[command(flatten)]
    place: ManifestFlags,
    /// Apply unambiguous fixes to the files and report them
    ///
    /// It corrects field typos, missing quotes, missing spaces after colons and under-indented
    /// fields. It preserves all other text, and skips an edit that would add errors.
    #[arg(long, conflicts_with = "reference")]
    fix: bool,
}

pub(crate) fn run(arguments: &Validate, context: &Context) -> Result<Exit> {
    let _progress = Progress::start("Validating");
    let schedulers = open_checker()?;
    let check_manifests = |source: &dyn ManifestSource| -> Result<(Validation, Kinds)> {
        let Some(overlay) = &arguments.place.overlay else {
            return anyhow::Ok(schedulers.check_all(source)?);
        };
        let checked =
            schedulers.check(source, &Default::default(), overlay_options(Some(overlay)))?;
        let mut found = validation(&checked.desired);
        found
            .warnings
            .extend(kelson_reconciler::extension_warnings(source)?);
        Ok((found, checked.kinds))
    };
    let check = |source: &dyn ManifestSource| -> Result<(Validation, Kinds)> {
        let (mut found, kinds) = check_manifests(source)?;
        for error in schedulers.permission_errors(&arguments.place.location())? {
            if !found.errors.contains(&error) {
                found.errors.push(error);
            }
        }
        found.errors = sort_and_truncate(found.errors);
        found.valid = found.errors.is_empty();
        Ok((found, kinds))
    };
    let source = arguments.place.open()?;
    let (mut validation, kinds) = check(source.as_ref())?;
    arguments.place.warn_if_outside(source.as_ref())?;
    if arguments.fix && !validation.valid {
        let tree = WorkTree::open(&arguments.place.repo, arguments.place.path.as_deref())?;
        if apply_fixes(&tree, &kinds)? {
            (validation, _) = check(arguments.place.open()?.as_ref())?;
        }
    }
    if arguments.fix {
        let errors = validation.errors.iter_mut();
        errors
            .chain(&mut validation.warnings)
            .for_each(mark_fix_skipped);
    }
    let mut fixes = validation.errors.iter().flat_map(|it| &it.replacement);
    if let Some(path) = &arguments.place.path
        && fixes.any(|it| it.certain)
    {
        eprint_line(&sanitize(&format!("--fix also needs --path {path}")));
    }
    if validation.files == 0 {
        let directory = match &arguments.place.path {
            Some(path) => arguments.place.repo.join(path),
            None => arguments.place.repo.clone(),
        };
        eprint_line(&sanitize(&format!(
            "no manifest was found in {}",
            directory.display()
        )));
    }
    match context.common.output {
        Output::Sarif => {
            let mut text = serde_json::to_string_pretty(&sarif(&validation))?;
            text.push('\n');
            emit(&text)?;
        }
        Output::Github => emit(&github(&validation))?,
        Output::Table | Output::Json | Output::Yaml | Output::Wide | Output::Markdown => {
            let palette = context.palette();
            print(context.format(), &validation, |_| {
                render(&validation, palette)
            })?;
        }
    }
    Ok(if validation.valid {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

/// Applies the unambiguous fixes file by file, and reports them on stderr. Returns whether any was
/// applied.
fn apply_fixes(tree: &WorkTree, kinds: &Kinds) -> Result<bool> {
    let mut has_fixed = false;
    for file in &tree.files()?.files {
        let bytes = tree.read(file)?;
        let Some(fixed) = fix(&file.path, &bytes, kinds) else {
            continue;
        };
        let path = tree.root().join(&*file.path);
        let limit = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if files::read_bounded(&path, limit).ok().as_deref() != Some(&*bytes) {
            bail!(
                Failure::usage(format!("{} changed while it was being fixed", file.path))
                    .with_hint("the file was not written; try again")
            );
        }
        files::replace(&path, &fixed.bytes)?;
        has_fixed = true;
        for fault in &fixed.applied {
            eprint_line(&describe_fix(fault));
        }
    }
    Ok(has_fixed)
}

/// Marks a fix as not automatic if its diagnostic remains after `--fix`.
fn mark_fix_skipped(fault: &mut Fault) {
    let Some(replacement) = fault.replacement.as_mut().filter(|it| it.certain) else {
        return;
    };
    replacement.certain = false;
    let why = "--fix skipped this: the suggested fix would cause another error";
    let parts = [fault.hint.as_str(), why];
    fault.hint = parts
        .iter()
        .copied()
        .filter(|it| !it.is_empty())
        .collect::<Vec<_>>()
        .join("; ");
}

/// Describes an applied fix in one line.
fn describe_fix(fault: &Fault) -> String {
    let place = format!("{}:{}:{}", fault.file, fault.line, fault.column);
    let what = replacement(fault).unwrap_or_default();
    sanitize(&format!(
        "fixed {place}: {} {}: {what}",
        fault.code, fault.message
    ))
}

fn render(validation: &Validation, palette: Palette) -> String {
    let mut text = String::new();
    for error in &validation.errors {
        text.push_str(&render_diagnostic(error, palette));
        text.push('\n');
    }
    for warning in &validation.warnings {
        text.push_str(&render_warning(warning, palette));
    }
    let files = pluralize(validation.files, "file");
    let objects = pluralize(validation.objects, "object");
    if validation.valid {
        let good = palette.paint(Tint::Good, "valid");
        text.push_str(&format!("{good}: {files}, {objects}\n"));
    } else {
        let bad = palette.paint(Tint::Bad, "invalid");
        let errors = u64::try_from(validation.errors.len()).unwrap_or(u64::MAX);
        text.push_str(&format!(
            "{bad}: {} in {files}\n",
            pluralize(errors, "error")
        ));
    }
    text
}

/// Renders a warning: valid input that is probably a mistake.
pub(crate) fn render_warning(warning: &Fault, palette: Palette) -> String {
    let label = palette.paint(Tint::Warn, "warning:");
    format!("{label} {}\n", render_diagnostic(warning, palette))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kelson_model::code::Code;
    use kelson_model::source::Replacement;

    #[test]
    fn a_skipped_fix_is_no_longer_automatic_and_explains_why() {
        let mut fault = Fault {
            replacement: Some(Replacement {
                line: 1,
                column: 1,
                end_line: 1,
                end_column: 1,
                text: " ".to_owned(),
                certain: true,
            }),
            ..Fault::for_file(Code::Syntax, "web.yaml", "no space", "put one in")
        };
        mark_fix_skipped(&mut fault);
        assert!(fault.replacement.is_some_and(|it| !it.certain));
        assert!(fault.hint.starts_with("put one in; --fix skipped this"));
    }

    #[test]
    fn the_verdict_counts_files_and_objects() {
        let validation = Validation {
            api_version: "kelson/v1".to_owned(),
            kind: "Validation".to_owned(),
            valid: true,
            files: 1,
            objects: 30,
            errors: Vec::new(),
            warnings: Vec::new(),
        };
        assert_eq!(
            render(&validation, Palette::plain()),
            "valid: 1 file, 30 objects\n"
        );
        let render_warning = Validation {
            warnings: vec![Fault::for_file(
                Code::SuspiciousValue,
                "web.yaml",
                "a line",
                "two words",
            )],
            ..validation
        };
        assert_eq!(
            render(&render_warning, Palette::plain()),
            "warning: web.yaml: K0129 a line\n  hint: two words\n\nvalid: 1 file, 30 objects\n"
        );
    }
}
