//! `kelson package new` and `lint`.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;
use kelson_model::report::API_VERSION;
use kelson_model::text::pluralize;
use kelson_package_manager::write_files;
use kelson_package_manager::{Catalog, Error, LintReport, Package};
use serde_json::json;

use super::catalogs::CatalogFlags;
use crate::commands::manifests::local::open_checker;
use crate::commands::manifests::validate::render_warning;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, Tint, eprint_line, print, render_diagnostic, sanitize};

/// The arguments of `package new`.
#[derive(Debug, Args)]
pub(super) struct New {
    /// Directory to create; its last part is the package's name
    #[arg(value_name = "NAME|DIR")]
    directory: PathBuf,
}

/// The arguments of `package lint`, which `package test` shares.
#[derive(Debug, Args)]
pub(super) struct Lint {
    /// A package of the catalog, or the path of one
    #[arg(value_name = "NAME|DIR", default_value = ".")]
    package: String,
    /// Version of the package [default: the newest, preferring releases]
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    #[command(flatten)]
    catalog: CatalogFlags,
}

impl Lint {
    /// The package, its catalog and the findings.
    pub(super) async fn check(&self) -> Result<(Package, Catalog, LintReport)> {
        let (catalog, name) = self.catalog.locate(&self.package, None).await?;
        let package = catalog.package(&name, self.version.as_deref())?;
        let _progress = Progress::start("Linting");
        let report = kelson_package_manager::lint(&package, &catalog, &open_checker()?);
        Ok((package, catalog, report))
    }
}

pub(super) fn new(arguments: &New, context: &Context) -> Result<Exit> {
    let directory = &arguments.directory;
    let absolute = std::path::absolute(directory)?;
    let name = absolute.file_name().unwrap_or_default().to_string_lossy();
    let files = kelson_package_manager::scaffold(&name)?;
    if directory.read_dir().is_ok_and(|mut it| it.next().is_some()) {
        bail!(Failure::new(
            Exit::Refused,
            format!("{} is not empty", directory.display())
        ));
    }
    let written = write_files(directory, &files)?;
    let answer = json!({"name": name, "directory": absolute, "written": written});
    print(context.format(), &answer, |_| {
        let lines = written
            .iter()
            .map(|it| sanitize(&format!("wrote {}", it.display())) + "\n");
        lines.collect()
    })?;
    eprint_line(&sanitize(&format!(
        "try it with `kelson package test {}`",
        absolute.display()
    )));
    Ok(Exit::Success)
}

pub(super) async fn lint(arguments: &Lint, context: &Context) -> Result<Exit> {
    let (name, report) = match arguments.check().await {
        Ok((package, _, report)) => (format!("{} {}", package.name, package.spec.version), report),
        Err(error) => match error
            .downcast_ref::<Error>()
            .filter(|it| !it.faults.is_empty())
        {
            Some(invalid) => {
                let (errors, warnings) = (invalid.faults.clone(), Vec::new());
                (arguments.package.clone(), LintReport { errors, warnings })
            }
            None => return Err(error),
        },
    };
    let (valid, palette) = (report.errors.is_empty(), context.palette());
    let answer = json!({
        "apiVersion": API_VERSION, "kind": "PackageLint", "valid": valid,
        "errors": report.errors, "warnings": report.warnings,
    });
    print(context.format(), &answer, |_| {
        let mut text = String::from_iter(
            report
                .errors
                .iter()
                .map(|it| render_diagnostic(it, palette) + "\n"),
        );
        text.extend(report.warnings.iter().map(|it| render_warning(it, palette)));
        let (name, errors) = (
            sanitize(&name),
            pluralize(report.errors.len() as u64, "error"),
        );
        text + &match valid {
            true => format!("{}: {name}\n", palette.paint(Tint::Good, "valid")),
            false => format!(
                "{}: {errors} in {name}\n",
                palette.paint(Tint::Bad, "invalid")
            ),
        }
    })?;
    Ok(if valid {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}
