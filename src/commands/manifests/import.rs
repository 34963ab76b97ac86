//! `kelson import`: converts other systems' definitions, validates the result, and writes it.

use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use kelson_importer::{
    Conversion, Finding, Format, Level, MAX_FILE_BYTES, Options, OutputFile, Secret, convert,
};
use kelson_model::object::Namespace;
use kelson_model::secret::{MAX_FILE, SecretName};
use kelson_model::source::Fault;
use kelson_model::text::pluralize;
use kelson_node_lifecycle::files;
use kelson_reconciler::source::WorkTree;
use kelson_trust::{Plaintext, encrypt, on_members};
use serde::Serialize;

use super::local::open_checker;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, print, render_diagnostic, sanitize};

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Source {
    Compose,
    Kubernetes,
    Marathon,
    Chronos,
}

/// The arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Files or directories; - reads standard input
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Directory for the manifests
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Input format [default: detected]
    #[arg(long, value_name = "FORMAT")]
    from: Option<Source>,
    /// Registry for the images that Compose builds [default: localhost:5000]
    #[arg(long, value_name = "HOST[/PATH]")]
    registry: Option<String>,
    /// Also import the Compose services of this profile; repeatable
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    api_version: &'static str,
    kind: &'static str,
    valid: bool,
    files: Vec<String>,
    findings: Vec<Finding>,
    /// What the validator found in the converted manifests.
    errors: Vec<Fault>,
    warnings: Vec<Fault>,
    missing_secrets: Vec<MissingSecret>,
    /// Whether a value in the input was not encrypted for lack of a key.
    #[serde(skip)]
    needs_recipients: bool,
}

#[derive(Serialize)]
struct MissingSecret {
    command: String,
    origin: String,
}

/// Where the output goes. All but `top` are relative to `top`.
struct Layout {
    /// The repository root, or the output directory outside a repository.
    top: PathBuf,
    out: PathBuf,
    secrets: PathBuf,
}

impl Layout {
    fn for_output(out: &Path) -> Result<Self> {
        let absolute = std::path::absolute(out)?;
        let existing = absolute
            .ancestors()
            .find(|it| it.exists())
            .unwrap_or(&absolute);
        let new = absolute.strip_prefix(existing)?;
        if !existing.is_dir() || new.iter().any(|it| it == "..") {
            bail!(Failure::usage(format!(
                "cannot create the directory {}",
                out.display()
            )));
        }
        let out: PathBuf = existing.canonicalize()?.join(new).components().collect();
        let top = out
            .ancestors()
            .find(|it| it.join(".git").exists())
            .unwrap_or(&out)
            .to_owned();
        let out = out.strip_prefix(&top)?.to_owned();
        let mut candidates = out.ancestors().map(|it| it.join("secrets"));
        let secrets = candidates
            .find(|it| top.join(it).is_dir())
            .unwrap_or_else(|| "secrets".into());
        Ok(Self { top, out, secrets })
    }

    fn recipients(&self, namespace: &str) -> Result<Vec<String>> {
        let directory = self.top.join(&self.secrets);
        let mut lists = Path::new(namespace)
            .ancestors()
            .map(|it| directory.join(it).join("recipients"));
        let Some(list) = lists.find(|it| it.exists()) else {
            return Ok(Vec::new());
        };
        let bytes = files::read_bounded(&list, MAX_FILE as u64)?;
        let text = String::from_utf8_lossy(&bytes);
        let keys = text
            .lines()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !it.starts_with('#'));
        Ok(keys.map(str::to_owned).collect())
    }
}

/// The changes to the repository, with paths relative to its root.
#[derive(Default)]
struct Changes {
    writes: Vec<OutputFile>,
    /// Existing secrets that the manifests refer to.
    kept: Vec<String>,
    /// Markers that an encrypted value replaces.
    removals: Vec<String>,
    /// Whether a manifest exists already, so that existing secrets are this application's.
    is_repeated: bool,
}

impl Changes {
    /// Encrypts a secret. Without a key or a value, a marker keeps the manifests valid.
    fn add_secret(
        &mut self,
        secret: Secret,
        layout: &Layout,
        force: bool,
        report: &mut Report,
    ) -> Result<()> {
        let Secret {
            namespace,
            name,
            value,
            origin,
        } = secret;
        let path = |extension| {
            format!(
                "{}/{namespace}/{name}.{extension}",
                layout.secrets.display()
            )
        };
        let (encrypted, marker) = (path("age"), path("members"));
        let keys = layout.recipients(&namespace)?;
        let exists = |path: &str| layout.top.join(path).exists();
        if exists(&encrypted) && value.is_some() && !force && !self.is_repeated {
            bail!(exists_already(&layout.top.join(encrypted)));
        }
        let placeholder = on_members("import");
        let is_external = files::read_bounded(&layout.top.join(&marker), MAX_FILE as u64)
            .is_ok_and(|it| it != placeholder.as_bytes());
        let existing = if exists(&encrypted) {
            Some(encrypted.clone())
        } else {
            is_external.then(|| marker.clone())
        };
        let replaces = force && value.is_some() && !keys.is_empty();
        if let Some(file) = existing.filter(|_| !replaces) {
            if value.is_some() {
                report.findings.push(Finding {
                    level: Level::Action,
                    file: file.clone(),
                    line: 0,
                    field: String::new(),
                    message: format!("kept, although the value at {origin} may differ; to replace it, pass --force with a list of recipients"),
                });
            }
            self.kept.push(file);
            return Ok(());
        }
        report.needs_recipients |= value.is_some() && keys.is_empty();
        let (path, text) = match value.filter(|_| !keys.is_empty()) {
            Some(value) => {
                let failed = |error| {
                    Failure::usage(format!("cannot encrypt the secret at {origin}: {error}"))
                };
                let value = Plaintext::new(value).map_err(failed)?;
                let name = SecretName {
                    namespace: namespace_of(&namespace)?,
                    name,
                };
                self.removals.extend(Some(marker).filter(|it| exists(it)));
                (encrypted, encrypt(&name, &value, &keys).map_err(failed)?)
            }
            None => {
                let command = format!("kelson secret encrypt {name} -n {namespace}");
                report
                    .missing_secrets
                    .push(MissingSecret { command, origin });
                if exists(&marker) {
                    self.kept.push(marker);
                    return Ok(());
                }
                (marker, placeholder)
            }
        };
        self.writes.push(OutputFile {
            path,
            bytes: text.into_bytes(),
            is_executable: false,
        });
        Ok(())
    }

    fn refuse_conflicts(&self, top: &Path, inputs: &[PathBuf], force: bool) -> Result<()> {
        for file in &self.writes {
            let path = top.join(&file.path);
            if inputs.contains(&path) {
                bail!(
                    Failure::usage(format!(
                        "{} is an input file; nothing was written",
                        path.display()
                    ))
                    .with_hint("choose another --out")
                );
            }
            if let Some(link) = path.ancestors().find(|it| it.is_symlink()) {
                bail!(Failure::usage(format!(
                    "{} is a symbolic link",
                    link.display()
                )));
            }
            let is_same = || {
                files::read_bounded(&path, file.bytes.len() as u64).is_ok_and(|it| it == file.bytes)
            };
            if path.is_dir() || (!force && path.exists() && !is_same()) {
                bail!(exists_already(&path));
            }
        }
        Ok(())
    }

    fn write(&self, top: &Path) -> Result<()> {
        for file in &self.writes {
            let path = top.join(&file.path);
            let mode = Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 });
            fs::create_dir_all(path.parent().unwrap_or(top))
                .and_then(|()| fs::write(&path, &file.bytes))
                .and_then(|()| fs::set_permissions(&path, mode))
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    /// Validates a copy, so that invalid manifests never reach the repository.
    fn validate(&self, layout: &Layout, report: &mut Report) -> Result<()> {
        let copy = tempfile::tempdir()?;
        self.write(copy.path())?;
        for kept in &self.kept {
            let path = copy.path().join(kept);
            fs::create_dir_all(path.parent().unwrap_or(copy.path()))?;
            fs::copy(layout.top.join(kept), path)?;
        }
        let directory = layout.out.to_str().filter(|it| !it.is_empty());
        let (found, _) = open_checker()?.check_all(&WorkTree::open(copy.path(), directory)?)?;
        (report.valid, report.errors, report.warnings) =
            (found.valid, found.errors, found.warnings);
        Ok(())
    }
}

fn exists_already(path: &Path) -> Failure {
    Failure::usage(format!(
        "{} already exists; nothing was written",
        path.display()
    ))
    .with_hint("choose another --out or namespace, or pass --force to overwrite files")
}

fn namespace_of(text: &str) -> Result<Namespace, Failure> {
    text.parse()
        .map_err(|_| Failure::usage(format!("{text} is not a valid namespace")))
}

fn options(arguments: &Import, layout: &Layout, context: &Context) -> Result<Options> {
    let mut stdin = Vec::new();
    if arguments.paths.iter().any(|it| it.as_os_str() == "-") {
        std::io::stdin()
            .take(MAX_FILE_BYTES + 1)
            .read_to_end(&mut stdin)?;
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    Ok(Options {
        paths: arguments.paths.clone(),
        stdin,
        format: arguments.from.map(|it| match it {
            Source::Compose => Format::Compose,
            Source::Kubernetes => Format::Kubernetes,
            Source::Marathon => Format::Marathon,
            Source::Chronos => Format::Chronos,
        }),
        namespace: context.common.namespace.as_ref().map(ToString::to_string),
        registry: arguments.registry.clone(),
        profiles: arguments.profile.clone(),
        environment: environment.collect(),
        directory: layout.out.display().to_string(),
        output: layout.top.join(&layout.out),
    })
}

pub(crate) fn run(arguments: &Import, context: &Context) -> Result<Exit> {
    let layout = Layout::for_output(&arguments.out)?;
    let Conversion {
        files,
        secrets,
        findings,
        inputs,
    } = convert(&options(arguments, &layout, context)?);
    let mut report = Report {
        api_version: "kelson/v1",
        kind: "Import",
        findings,
        ..Report::default()
    };
    if !files.is_empty() {
        let mut changes = Changes::default();
        for file in files {
            let path = layout.out.join(&file.path).display().to_string();
            changes.is_repeated |=
                !file.path.starts_with("files/") && layout.top.join(&path).exists();
            changes.writes.push(OutputFile { path, ..file });
        }
        for secret in secrets {
            changes.add_secret(secret, &layout, arguments.force, &mut report)?;
        }
        report.findings.sort();
        changes.refuse_conflicts(&layout.top, &inputs, arguments.force)?;
        changes.validate(&layout, &mut report)?;
        if report.valid {
            changes.write(&layout.top)?;
            for marker in &changes.removals {
                fs::remove_file(layout.top.join(marker))?;
            }
            report.files = changes.writes.into_iter().map(|it| it.path).collect();
        } else {
            report.missing_secrets.clear();
        }
    }
    print(context.format(), &report, |_| {
        render(&report, &layout, context.palette())
    })?;
    Ok(if report.valid {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn render(report: &Report, layout: &Layout, palette: Palette) -> String {
    let mut text = String::new();
    let headings = [
        (Level::Note, "Inferred or changed"),
        (Level::Unconverted, "Not converted"),
        (Level::Action, "Before you deploy"),
        (Level::Error, "Errors"),
    ];
    for (level, heading) in headings {
        let lines = report
            .findings
            .iter()
            .filter(|it| it.level == level)
            .map(|it| {
                let place = if it.line == 0 {
                    it.file.clone()
                } else {
                    format!("{}:{}", it.file, it.line)
                };
                let parts = [&place, &it.field, &it.message].map(String::as_str);
                sanitize(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(": "))
            });
        let lines = Vec::from_iter(lines);
        if !lines.is_empty() {
            let _ = writeln!(text, "{heading}:\n  {}\n", lines.join("\n  "));
        }
    }
    if !report.missing_secrets.is_empty() {
        let home = layout
            .top
            .join(layout.secrets.parent().unwrap_or(Path::new("")));
        let _ = writeln!(
            text,
            "Secrets without a value; their tasks cannot start until you run, in {}:",
            home.display()
        );
        for it in &report.missing_secrets {
            let _ = writeln!(text, "  {}  # see {}", it.command, sanitize(&it.origin));
        }
        if report.needs_recipients {
            text.push_str("Or, for the values that the input contains, run `kelson secret keys --public >> secrets/recipients` there and import again.\n");
        }
        text.push('\n');
    }
    for it in report.errors.iter().chain(&report.warnings) {
        let _ = writeln!(text, "{}", render_diagnostic(it, palette));
    }
    if report.valid {
        let files = pluralize(report.files.len() as u64, "file");
        let _ = writeln!(text, "valid: wrote {files} in {}", layout.top.display());
    } else {
        text.push_str("nothing was written; correct the input and import again\n");
    }
    text
}
