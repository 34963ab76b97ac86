//! `kelson import`: converts other systems' definitions, validates the result, and writes it.

mod build;
mod changes;
mod declared;
mod grants;
mod helm;
mod report;
mod secrets;
mod vendor;
mod volumes;

use std::collections::BTreeSet;
use std::io::Read as _;
use std::ops::Not;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use kelson_images::LOCAL_REGISTRY;
use kelson_importer::{Conversion, Format, Level, MAX_FILE_BYTES, Options, OutputFile, convert};
use serde::{Deserialize, Serialize};

use self::build::Builder;
pub(super) use self::changes::Layout;
use self::changes::{Changes, PENDING};
use self::declared::Declared;
use self::grants::Grants;
pub(super) use self::report::{Report, render};
use self::secrets::Secrets;
use self::vendor::Lock;
use crate::context::Context;
use crate::dev_assets::DevAssets;
use crate::exit::{Exit, Failure};
use crate::output::print;

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Source {
    Compose,
    Kubernetes,
    Marathon,
    Chronos,
}

/// The arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Files, directories or Helm charts; - reads standard input [default: those of the vendored
    /// import in DIR]
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Directory for the manifests
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Input format [default: detected]
    #[arg(long, value_name = "FORMAT")]
    from: Option<Source>,
    /// Write a base that later imports replace, and an overlay for your changes
    #[arg(long)]
    vendor: bool,
    /// Build Compose's images, and push them to --registry or keep them for `kelson dev`
    #[arg(long)]
    build: bool,
    #[command(flatten)]
    flags: Flags,
}

// The flags that `init --from` shares.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(super) struct Flags {
    #[command(flatten)]
    input: Input,
    /// Program that builds images [default: the first that is installed]
    #[arg(long, value_name = "PROGRAM")]
    builder: Option<Builder>,
    /// Add the capabilities, sysctls and devices that the input uses to the Namespace's grants
    #[arg(long)]
    grant: bool,
    /// Replace this stored secret with the input's value; repeatable
    #[arg(long, value_name = "NAME")]
    replace_secret: Vec<String>,
    /// Let the import remove this volume, or mount another in its place; repeatable
    #[arg(long, value_name = "NAME")]
    replace_volume: Vec<String>,
    /// Overwrite existing files, except secrets
    #[arg(long)]
    force: bool,
}

// What decides the output. A vendored import records it.
#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Input {
    #[arg(skip)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    paths: Vec<PathBuf>,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<Source>,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    #[arg(skip)]
    #[serde(skip_serializing_if = "Not::not")]
    build: bool,
    /// Registry for the images that Compose builds [default: none if Kelson builds them, otherwise
    /// localhost:5000]
    #[arg(long, value_name = "HOST[/PATH]")]
    #[serde(skip_serializing_if = "Option::is_none")]
    registry: Option<String>,
    /// Also import the Compose services of this profile; repeatable
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    profile: Vec<String>,
    /// Read Compose variables from this file instead of .env; repeatable
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env_file: Vec<PathBuf>,
    /// Values for the chart; repeatable
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    values: Vec<PathBuf>,
    /// Release name of the chart [default: the name of the output directory]
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    /// Version of a chart from a repository [default: the newest]
    #[arg(long, value_name = "VERSION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    chart_version: Option<String>,
    /// Deploy this pending object as it was converted; repeatable
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accept: Vec<String>,
    /// Keep this path of a Compose project mounted from this machine; repeatable
    #[arg(long, value_name = "PATH")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    host_path: Vec<String>,
    /// Copy this path of a Compose project into git although it may hold data; repeatable
    #[arg(long, value_name = "PATH")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    copy: Vec<String>,
    /// One value for the chart, unless the import is vendored; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    #[serde(skip)]
    set: Vec<String>,
}

impl Input {
    fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.paths
            .iter_mut()
            .chain(&mut self.env_file)
            .chain(&mut self.values)
    }

    /// Takes what was not given from the last import.
    fn or(self, last: Self) -> Self {
        fn either<T>(given: Vec<T>, last: Vec<T>) -> Vec<T> {
            if given.is_empty() { last } else { given }
        }
        let accept = BTreeSet::from_iter(self.accept.into_iter().chain(last.accept));
        Self {
            paths: either(self.paths, last.paths),
            format: self.format.or(last.format),
            namespace: self.namespace.or(last.namespace),
            build: self.build || last.build,
            registry: self.registry.or(last.registry),
            profile: either(self.profile, last.profile),
            env_file: either(self.env_file, last.env_file),
            values: either(self.values, last.values),
            release: self.release.or(last.release),
            chart_version: self.chart_version.or(last.chart_version),
            accept: accept.into_iter().collect(),
            host_path: Vec::from_iter(BTreeSet::from_iter(
                [self.host_path, last.host_path].concat(),
            )),
            copy: Vec::from_iter(BTreeSet::from_iter([self.copy, last.copy].concat())),
            set: self.set,
        }
    }
}

/// An object name from the last part of a path, without a version or an extension.
fn name_for(path: &Path) -> String {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_ascii_lowercase();
    let words = name
        .trim_end_matches(".tgz")
        .split(|it: char| !it.is_ascii_alphanumeric());
    let words = words.filter(|it| it.starts_with(char::is_alphabetic));
    match format!("{:.40}", Vec::from_iter(words).join("-")).trim_end_matches('-') {
        "" => "app".to_owned(),
        name => name.to_owned(),
    }
}

/// One run of the importer.
struct Importer<'a> {
    flags: &'a Flags,
    layout: &'a Layout,
    input: Input,
    /// Set if the import is vendored.
    lock: Option<Lock>,
    creates_key: bool,
}

impl Importer<'_> {
    /// The directory of the converted manifests, relative to the repository root.
    fn directory(&self) -> PathBuf {
        let out = &self.layout.out;
        if self.lock.is_some() {
            out.join(vendor::BASE)
        } else {
            out.clone()
        }
    }

    fn options(&self, report: &mut Report) -> Result<Options> {
        let (input, output) = (&self.input, self.layout.top.join(&self.layout.out));
        let (charts, paths): (Vec<_>, Vec<_>) = input
            .paths
            .iter()
            .cloned()
            .partition(|it| helm::is_chart(it));
        if charts.is_empty() && !(input.values.is_empty() && input.set.is_empty()) {
            bail!(Failure::usage("--values and --set need a Helm chart"));
        }
        let (mut stdin, mut rendered) = (Vec::new(), Vec::new());
        for chart in charts {
            match helm::render(&chart, &name_for(&output), input) {
                Ok(documents) => rendered.extend(documents),
                Err(message) => report.add(Level::Error, &chart.to_string_lossy(), message),
            }
        }
        if paths.iter().any(|it| it.as_os_str() == "-") {
            std::io::stdin()
                .take(MAX_FILE_BYTES + 1)
                .read_to_end(&mut stdin)?;
        }
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Ok(Options {
            paths,
            stdin,
            rendered,
            secrets: Some(self.layout.top.join(&self.layout.secrets)),
            format: input.format.map(|it| match it {
                Source::Compose => Format::Compose,
                Source::Kubernetes => Format::Kubernetes,
                Source::Marathon => Format::Marathon,
                Source::Chronos => Format::Chronos,
            }),
            namespace: input.namespace.clone(),
            registry: input
                .registry
                .clone()
                .or_else(|| input.build.then(|| LOCAL_REGISTRY.to_owned())),
            builds_images: input.build,
            profiles: input.profile.clone(),
            host_paths: input.host_path.clone(),
            copied: input.copy.clone(),
            env_files: input.env_file.clone(),
            accepted: input.accept.clone(),
            environment: environment.collect(),
            directory: self.directory().display().to_string(),
            output,
            ..Options::default()
        })
    }

    /// The manifests name built images by digest, so that a new build is a change in git.
    fn convert(&self, mut options: Options) -> Result<Conversion> {
        let (conversion, top) = (convert(&options), &self.layout.top);
        if !self.input.build || conversion.builds.is_empty() {
            return Ok(conversion);
        }
        let builder = self.flags.builder.map_or_else(Builder::find, Ok)?;
        for build in &conversion.builds {
            let image = match &self.input.registry {
                _ if options.images.contains_key(&build.image) => continue,
                Some(_) => builder.push(build)?,
                None if top.join(".git").exists() => builder.store(build, &DevAssets::of(top))?,
                None => bail!(Failure::usage(
                    "--build needs --registry, or an --out inside a git repository"
                )),
            };
            options.images.insert(build.image.clone(), image);
        }
        Ok(convert(&options))
    }

    fn write(&self, conversion: Conversion, report: &mut Report) -> Result<()> {
        let (layout, flags, directory) = (self.layout, self.flags, self.directory());
        let (grants, mut earlier) = (Grants::of(&conversion), None);
        let (top, mut changes) = (&layout.top, Changes::default());
        for file in conversion.files {
            let path = directory.join(&file.path).display().to_string();
            if !file.path.starts_with("files/") {
                let deployed = file.path.trim_end_matches(PENDING);
                let plain = layout.out.join(deployed);
                if self.lock.is_some() && deployed != vendor::OVERLAY && top.join(&plain).exists() {
                    earlier = Some(plain);
                }
                let pending = Some(format!("{path}{PENDING}")).filter(|it| top.join(it).exists());
                changes.is_repeated |= pending.is_some()
                    || earlier.is_some()
                    || top.join(&path).exists()
                    || top.join(&directory).join(deployed).exists();
                changes.removals.extend(pending);
            }
            changes.writes.push(OutputFile { path, ..file });
        }
        let assets = DevAssets::of(top);
        let needs_key = self.creates_key && !conversion.secrets.is_empty();
        let keys = if needs_key {
            assets.ensure_key()?
        } else {
            assets.keys()?
        };
        Secrets {
            layout,
            flags,
            keys,
        }
        .add_all(conversion.secrets, &mut changes, report)?;
        changes.validate(top, &directory, &grants.assumed(&directory)?, report)?;
        if !report.valid {
            report.missing_secrets.clear();
            return Ok(());
        }
        let declared = Declared::load(layout).unwrap_or_else(|error| {
            report.add(
                Level::Action,
                "",
                format!("cannot read the other manifests: {error}; run `kelson validate`"),
            );
            Declared::default()
        });
        grants.apply(layout, &declared, flags.grant, &mut changes, report)?;
        let has_overlay = top.join(&layout.out).join(vendor::OVERLAY).exists();
        if let Some(lock) = &self.lock {
            lock.update(self.input.clone(), layout, flags.force, &mut changes)?;
        }
        changes.refuse_conflicts(top, &conversion.inputs, flags.force)?;
        volumes::compare(layout, &directory, &changes, &flags.replace_volume, report)?;
        if let Some(plain) = earlier.as_ref().filter(|_| !report.has_failed()) {
            bail!(
                changes::exists_already(plain).with_hint(
                    "delete the earlier manifests, and pass --force to keep their secrets"
                )
            );
        }
        // Plain manifests are there to be edited, and an overlay may rename its objects.
        if self.lock.is_none() {
            declared.report_duplicates(&directory, &changes, Level::Action, report);
        } else if !has_overlay && earlier.is_none() {
            declared.report_duplicates(&directory, &changes, Level::Error, report);
        }
        if report.has_failed() {
            report.valid = false;
            report.findings.retain(|it| it.level == Level::Error);
            report.missing_secrets.clear();
            return Ok(());
        }
        changes.write(top)?;
        report.files = changes.writes.into_iter().map(|it| it.path).collect();
        (report.removed, report.kept, report.pending) =
            (changes.removals, changes.kept, conversion.pending);
        // The user's patches may name files anywhere in the repository, so a copy would not do.
        if has_overlay && self.lock.is_some() {
            changes::validate(top, layout.manifests(), report)?;
            let is_own = |file: &str| Path::new(file).starts_with(&layout.out);
            for faults in [&mut report.errors, &mut report.warnings] {
                faults
                    .retain(|it| is_own(&it.file) || it.related.iter().any(|it| is_own(&it.file)));
            }
            report.valid = report.errors.is_empty();
        }
        Ok(())
    }
}

impl Import {
    /// The import of `init --from` into the repository at `top`.
    pub(super) fn for_init(paths: &[PathBuf], top: &Path, flags: &Flags) -> Self {
        let first = paths.first().cloned().unwrap_or_default();
        let mut project = first.canonicalize().unwrap_or(first);
        if project.is_file() && !helm::is_chart(&project) {
            project.pop();
        }
        let name = name_for(&helm::name_of(&project).unwrap_or(project));
        let manifests = top.join("kelson");
        let out = Lock::find(&manifests, paths).unwrap_or_else(|| manifests.join(name));
        Self {
            paths: paths.to_vec(),
            out,
            from: None,
            vendor: true,
            build: true,
            flags: flags.clone(),
        }
    }

    /// Imports. With `creates_key`, the repository gets a development key if it needs one.
    pub(super) fn execute(&self, creates_key: bool, context: &Context) -> Result<(Report, Layout)> {
        let layout = Layout::for_output(&self.out)?;
        let lock = Lock::read(&layout)?.or_else(|| self.vendor.then(Lock::default));
        let given = Input {
            paths: self.paths.clone(),
            format: self.from,
            namespace: context.common.namespace.as_ref().map(ToString::to_string),
            build: self.build,
            ..self.flags.input.clone()
        };
        let input = given.or(lock.as_ref().map(|it| it.input.clone()).unwrap_or_default());
        if input.paths.is_empty() {
            bail!(
                Failure::usage(format!(
                    "{} has no vendored import to repeat",
                    self.out.display()
                ))
                .with_hint("name the files, directory or chart to import")
            );
        }
        if lock.is_some() && !input.set.is_empty() {
            bail!(
                Failure::usage("a vendored import cannot record --set, which may hold a password")
                    .with_hint("put the values in a file, and pass it with --values")
            );
        }
        let importer = Importer {
            flags: &self.flags,
            layout: &layout,
            input,
            lock,
            creates_key,
        };
        let mut report = Report {
            api_version: "kelson/v1",
            kind: "Import",
            ..Report::default()
        };
        let options = importer.options(&mut report)?;
        if report.findings.is_empty() {
            let mut conversion = importer.convert(options)?;
            report.findings.append(&mut conversion.findings);
            if !conversion.files.is_empty() {
                importer.write(conversion, &mut report)?;
                report.findings.sort();
            }
        }
        Ok((report, layout))
    }
}

pub(crate) fn run(arguments: &Import, context: &Context) -> Result<Exit> {
    let (report, layout) = arguments.execute(false, context)?;
    print(context.format(), &report, |_| {
        render(&report, &layout, context.palette())
    })?;
    Ok(if report.valid {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}
