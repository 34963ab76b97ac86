//! The options, the steps and the result of a conversion.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::workload::Application;
use crate::{compose, input, kubernetes, mesos, network, pending, render, secrets};

/// A source format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Docker Compose.
    Compose,
    /// Kubernetes objects.
    Kubernetes,
    /// Marathon apps, groups and pods.
    Marathon,
    /// Chronos jobs.
    Chronos,
}

/// What to convert, and how.
#[derive(Default)]
pub struct Options {
    /// Files and directories; `-` stands for `stdin`.
    pub paths: Vec<PathBuf>,
    /// The content of standard input.
    pub stdin: Vec<u8>,
    /// The format, instead of detecting it.
    pub format: Option<Format>,
    /// The namespace of workloads that name none.
    pub namespace: Option<String>,
    /// The registry for images that Compose builds.
    pub registry: Option<String>,
    /// The Compose profiles to enable.
    pub profiles: Vec<String>,
    /// Variables for Compose interpolation, which override `.env`.
    pub environment: BTreeMap<String, String>,
    /// The output directory relative to the repository root, for `run.files[].source`.
    pub directory: String,
    /// The canonical path of the output directory, which is neither searched nor copied.
    pub output: PathBuf,
    /// The repository's directory of secrets.
    pub secrets: Option<PathBuf>,
    /// Files of variables for Compose interpolation, in place of `.env`.
    pub env_files: Vec<PathBuf>,
    /// Further input, such as a rendered chart, with its name for the report.
    pub rendered: Vec<(String, Vec<u8>)>,
    /// Paths of a Compose project that stay mounted from this machine.
    pub host_paths: Vec<String>,
    /// Paths of a Compose project to copy although they may hold data.
    pub copied: Vec<String>,
    /// The objects to deploy although they would be pending.
    pub accepted: Vec<String>,
    /// Whether the caller runs [`Conversion::builds`].
    pub builds_images: bool,
    /// The reference to write for each [`Build::image`].
    pub images: BTreeMap<String, String>,
}

impl Options {
    /// Whether a directory below the input is the output, its repository or its secrets.
    pub(crate) fn is_output(&self, path: &Path) -> bool {
        let depth = Path::new(&self.directory).iter().count();
        let top = self.output.ancestors().nth(depth).unwrap_or(&self.output);
        let is_generated = |it: PathBuf| {
            it == self.output
                || it == top
                || (it == top.join("secrets") && it.join("recipients").exists())
        };
        path.is_dir() && path.canonicalize().is_ok_and(is_generated)
    }
}

/// The category of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// A value was inferred or changed.
    Note,
    /// A field has no counterpart in the output.
    Unconverted,
    /// The user must act before deploying.
    Action,
    /// The input cannot be converted.
    Error,
}

/// A remark about a position in the input. It never contains a secret value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The category.
    pub level: Level,
    /// The input file.
    pub file: String,
    /// Starts at 1; 0 for the whole file.
    pub line: usize,
    /// The path of an unconverted field; otherwise empty.
    pub field: String,
    /// The reason or the instruction; may be empty for an unconverted field.
    pub message: String,
}

/// A file to write.
#[derive(Debug)]
pub struct OutputFile {
    /// Relative to the output directory.
    pub path: String,
    /// The content.
    pub bytes: Vec<u8>,
    /// Whether it has the executable bit.
    pub is_executable: bool,
}

/// A secret that the manifests refer to.
pub struct Secret {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The plaintext, if the input contains it.
    pub value: Option<Vec<u8>>,
    /// Where the value is, or was expected: `FILE:LINE`.
    pub origin: String,
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Secret({}/{})", self.namespace, self.name)
    }
}

/// An image that a Compose service builds.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// The reference that the manifests use.
    pub image: String,
    /// A directory or a URL.
    pub context: String,
    /// The path of the Dockerfile, unless it is the default.
    pub dockerfile: Option<String>,
    /// The text of the Dockerfile, if the Compose file contains it.
    pub inline: Option<String>,
    /// Options that docker and buildah both accept. They hold no secret.
    pub options: Vec<String>,
    /// Variables for the builder, which may be secret.
    pub environment: Vec<(String, String)>,
}

impl fmt::Debug for Build {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Build({})", self.image)
    }
}

/// The result of [`convert`]. With an error among the findings, it has no files or secrets.
#[derive(Debug, Default)]
pub struct Conversion {
    /// Manifests, and the files that they refer to.
    pub files: Vec<OutputFile>,
    /// Secrets, for the caller to encrypt.
    pub secrets: Vec<Secret>,
    /// Sorted by level and position.
    pub findings: Vec<Finding>,
    /// The canonical paths of the definitions, which the caller must not overwrite.
    pub inputs: Vec<PathBuf>,
    /// The objects whose files end in `.pending`, which the reconciler ignores.
    pub pending: Vec<String>,
    /// The images to build.
    pub builds: Vec<Build>,
    /// What a namespace must grant: its name, a list of `security.grants`, and an item.
    pub grants: Vec<(String, &'static str, String)>,
}

/// Converts the input.
#[must_use]
pub fn convert(options: &Options) -> Conversion {
    let mut app = Application::new(options);
    let documents = input::read(options, &mut app);
    let of = |format| -> Vec<_> {
        let matching = documents.iter().filter(|it| it.0 == format);
        matching.map(|it| it.1.clone()).collect()
    };
    let mut roots = Vec::from_iter(compose::convert(&of(Format::Compose), options, &mut app));
    kubernetes::convert(&of(Format::Kubernetes), &mut app);
    let (first, mut names) = (app.workloads.len(), BTreeMap::new());
    mesos::marathon::convert(&of(Format::Marathon), &mut names, &mut app);
    mesos::chronos::convert(&of(Format::Chronos), &mut app);
    mesos::names::translate_all(&names, first, &mut app);
    for format in [Format::Kubernetes, Format::Marathon, Format::Chronos] {
        roots.extend(of(format));
    }
    if app.workloads.is_empty() && !app.has_failed() {
        let file = options.paths.first().map(|it| it.display().to_string());
        let message = "the input defines no workload; pass the files that define the workloads too";
        app.about_file(Level::Error, &file.unwrap_or_default(), 0, message);
        kubernetes::explain_no_workload(&of(Format::Kubernetes), &mut app);
    }
    network::connect(&mut app);
    secrets::extract(&mut app);
    secrets::reuse(&mut app, options.secrets.as_deref());
    let pending = pending::decide(&mut app, &options.accepted);
    let files = render::all(&mut app, &options.directory, &pending);
    if app.has_failed() {
        app.findings.retain(|it| it.level == Level::Error);
        app.findings.dedup();
        return Conversion {
            findings: app.findings,
            ..Conversion::default()
        };
    }
    for root in &roots {
        root.report_unread("", &mut app.findings);
    }
    app.findings.sort();
    app.findings.dedup();
    Conversion {
        files,
        secrets: app.secrets,
        pending: pending.into_keys().map(|it| it.1).collect(),
        builds: app.builds,
        grants: Vec::from_iter(app.grants),
        inputs: documents
            .iter()
            .filter_map(|it| Path::new(it.1.file()).canonicalize().ok())
            .collect(),
        findings: app.findings,
    }
}
