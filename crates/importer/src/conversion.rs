//! The options, the steps and the result of a conversion.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::workload::Application;
use crate::{compose, input, kubernetes, mesos, network, render, secrets, sharing};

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
}

impl Options {
    pub(crate) fn is_output(&self, path: &Path) -> bool {
        path.is_dir() && path.canonicalize().is_ok_and(|it| it == self.output)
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
    mesos::marathon::convert(&of(Format::Marathon), &mut app);
    mesos::chronos::convert(&of(Format::Chronos), &mut app);
    for format in [Format::Kubernetes, Format::Marathon, Format::Chronos] {
        roots.extend(of(format));
    }
    if app.workloads.is_empty() && !app.has_failed() {
        let file = options.paths.first().map(|it| it.display().to_string());
        let message = "the input defines no workload; pass the files that define the workloads too";
        app.about_file(Level::Error, &file.unwrap_or_default(), 0, message);
    }
    network::connect(&mut app);
    secrets::extract(&mut app);
    sharing::report(&mut app);
    let files = render::all(&mut app, &options.directory);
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
        inputs: documents
            .iter()
            .filter_map(|it| Path::new(it.1.file()).canonicalize().ok())
            .collect(),
        findings: app.findings,
    }
}
