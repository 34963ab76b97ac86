//! Fetches what a task needs: files and secrets from the kernel, images, artifacts and packages.

use std::fs;
use std::io::{Cursor, Read};
use std::path::PathBuf;
use std::time::Duration;

use kelson_agent_core::{
    FileContent, LaunchPlan, PlannedDependency, StepPlan, TaskOrder, interpolate,
};
use kelson_dependencies::{Lockfile, MAX_LOCKFILE_BYTES};
use kelson_images::{CachedArtifact, Image, Pull};
use kelson_model::template::Artifact;
use kelson_shim::SecretBundle;

use crate::launch::Launcher;
use crate::restart::{read_images, save_images};

/// Maximum size of a file template, in bytes.
const MAX_TEMPLATE: u64 = 16 << 20;
/// How long a restart waits for current secrets before it uses those of the previous run.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// The content of a task's file.
#[derive(Debug)]
pub(crate) enum Content {
    Text(Cursor<Vec<u8>>),
    Blob(fs::File),
}

impl Content {
    /// Reads the content into a string of bounded length.
    fn text(&mut self) -> std::io::Result<String> {
        let mut text = String::new();
        self.take(MAX_TEMPLATE + 1).read_to_string(&mut text)?;
        if text.len() as u64 > MAX_TEMPLATE {
            let message = format!("a template has at most {MAX_TEMPLATE} bytes");
            return Err(std::io::Error::other(message));
        }
        Ok(text)
    }
}

impl Read for Content {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Text(text) => text.read(into),
            Self::Blob(file) => file.read(into),
        }
    }
}

/// What one program of a task needs.
pub(crate) struct Fetched {
    /// The files that go to the disk, by their paths.
    pub(crate) files: Vec<(String, Content)>,
    pub(crate) secrets: SecretBundle,
    pub(crate) artifacts: Vec<(Artifact, CachedArtifact)>,
    /// The cache's directory for each of the step's dependencies.
    pub(crate) dependencies: Vec<(PlannedDependency, PathBuf)>,
    /// The Java and Python that were fetched for those, because the node has none.
    pub(crate) runtimes: Vec<PathBuf>,
    pub(crate) image: Option<Image>,
}

/// What a program had in the previous run of its task.
struct Previous {
    image: Option<Image>,
    secrets: Option<SecretBundle>,
    /// Whether the kernel is likely to answer a request for current secrets.
    is_connected: bool,
}

/// Shows a message in the task's status.
type Report<'a> = &'a (dyn Fn(String) + Send + Sync);

impl Launcher {
    /// Fetches for each step. It may wait for the network, so it does not count against the
    /// concurrent starts. The task's directory must exist: it keeps the images in the cache.
    pub(crate) async fn fetch(
        &self,
        order: &TaskOrder,
        plan: &LaunchPlan,
        is_connected: bool,
        report: Report<'_>,
    ) -> Result<Vec<Fetched>, String> {
        self.drivers.for_order(order).check()?;
        if is_connected {
            self.cluster.await_first_sync().await;
        }
        let mut all = Vec::new();
        let directory = self.layout.task(order.task);
        let mut images = read_images(&directory).into_iter();
        for (index, step) in plan.steps().enumerate() {
            let init = step.name.as_ref().and(Some(index));
            let previous = Previous {
                image: step.run.image.as_ref().and_then(|_| images.next()),
                secrets: self.secrets.copy(order.task).map(|it| it.for_step(init)),
                is_connected,
            };
            let fetched = self.fetch_step(order, step, previous, report).await;
            all.push(fetched.map_err(|error| step.annotate_error(error))?);
        }
        if order.template.run.certificate().is_some() {
            report("requesting its certificate".to_owned());
            self.certificates
                .provide(order.task, order.original())
                .await?;
        }
        if order.is_container() {
            let images = all.iter().filter_map(|it| it.image.clone()).collect();
            save_images(&directory, images).map_err(|error| error.to_string())?;
        }
        Ok(all)
    }

    async fn fetch_step(
        &self,
        order: &TaskOrder,
        step: &StepPlan,
        previous: Previous,
        report: Report<'_>,
    ) -> Result<Fetched, String> {
        let image = match previous.image {
            Some(image) => Some(image),
            None => self.pull(order, step, report).await?,
        };
        let mut artifacts = Vec::new();
        for artifact in &step.run.artifacts {
            // Not its URL, which may contain a token.
            report(format!("fetching the artifact \"{}\"", artifact.path));
            let cached =
                self.images
                    .fetch_artifact(&artifact.url, &artifact.sha256, &order.namespace);
            artifacts.push((
                artifact.clone(),
                cached.await.map_err(|error| error.to_string())?,
            ));
        }
        let (dependencies, runtimes) = self.install(order, step, report).await?;
        let mut current = None;
        if previous.secrets.is_some() && previous.is_connected {
            let fetched =
                tokio::time::timeout(REFRESH_TIMEOUT, self.fetch_files(order, step, None));
            current = fetched.await.ok().transpose()?;
        }
        let (files, secrets) = match current {
            Some(current) => current,
            None => self.fetch_files(order, step, previous.secrets).await?,
        };
        Ok(Fetched {
            files,
            secrets,
            artifacts,
            dependencies,
            runtimes,
            image,
        })
    }

    /// Returns [`Fetched::dependencies`] and [`Fetched::runtimes`].
    async fn install(
        &self,
        order: &TaskOrder,
        step: &StepPlan,
        report: Report<'_>,
    ) -> Result<(Vec<(PlannedDependency, PathBuf)>, Vec<PathBuf>), String> {
        let label =
            |it: &PlannedDependency| format!("the {} dependency \"{}\"", it.client, it.path);
        let mut lockfiles = Vec::new();
        for dependency in &step.dependencies {
            let read = self.read_lockfile(dependency).await;
            lockfiles
                .push(read.map_err(|it| format!("cannot install {}: {it}", label(dependency)))?);
        }
        Lockfile::link(&mut lockfiles);
        let (mut dependencies, mut runtimes) = (Vec::new(), Vec::new());
        for (dependency, lockfile) in step.dependencies.iter().zip(lockfiles) {
            let (label, runtime) = (
                label(dependency),
                self.dependencies.host().missing_runtime(&lockfile),
            );
            let directory = self
                .install_lockfile(order, lockfile, &label, report)
                .await?;
            dependencies.push((dependency.clone(), directory));
            // A container uses its image's runtimes.
            if let Some(runtime) = runtime.filter(|_| step.run.image.is_none()) {
                let label = format!("the runtime of {label}");
                runtimes.push(
                    self.install_lockfile(order, runtime, &label, report)
                        .await?,
                );
            }
        }
        Ok((dependencies, runtimes))
    }

    async fn install_lockfile(
        &self,
        order: &TaskOrder,
        lockfile: Lockfile,
        label: &str,
        report: Report<'_>,
    ) -> Result<PathBuf, String> {
        let progress = |line: &str| report(format!("installing {label}: {line}"));
        let holder = self.layout.task(order.task);
        let installed = self.dependencies.get(lockfile, &holder, &progress).await;
        installed.map_err(|error| format!("cannot install {label}: {error}"))
    }

    async fn read_lockfile(&self, dependency: &PlannedDependency) -> Result<Lockfile, String> {
        let mut text = String::new();
        match &dependency.lockfile {
            FileContent::Text(content) => text.push_str(content),
            FileContent::Blob(digest) => {
                let blob = self
                    .blobs
                    .get(digest)
                    .await
                    .map_err(|error| error.to_string())?;
                let read = blob
                    .take(MAX_LOCKFILE_BYTES as u64 + 1)
                    .read_to_string(&mut text);
                read.map_err(|error| format!("its lockfile: {error}"))?;
            }
            FileContent::Secret(_) => return Err("its lockfile is a secret".to_owned()),
        }
        Lockfile::parse(dependency.client, &text).map_err(|error| error.to_string())
    }

    async fn pull(
        &self,
        order: &TaskOrder,
        step: &StepPlan,
        report: Report<'_>,
    ) -> Result<Option<Image>, String> {
        let Some(image) = &step.run.image else {
            return Ok(None);
        };
        let secret = match &step.run.pull_secret {
            Some(secret) => Some(self.secrets.get(order, &secret.secret_ref).await),
            None => None,
        };
        let holder = self.layout.task(order.task);
        let pull = Pull {
            image,
            digest: step.run.image_digest.as_ref(),
            namespace: &order.namespace,
            // A login command can fail with its registry. An empty secret still finds the image
            // that the namespace has cached.
            secret: secret
                .as_ref()
                .map(|it| it.as_ref().map(|it| it.expose()).unwrap_or_default()),
            holder: Some(&holder),
            needs_healthcheck: step.name.is_none() && order.template.checks().any(|it| it.image),
        };
        let progress = |progress| report(format!("pulling {image}: {progress}"));
        let pulled = self.images.pull(pull, &progress).await;
        pulled.map(Some).map_err(|error| {
            secret
                .and_then(Result::err)
                .unwrap_or_else(|| error.to_string())
        })
    }

    async fn fetch_files(
        &self,
        order: &TaskOrder,
        plan: &StepPlan,
        known: Option<SecretBundle>,
    ) -> Result<(Vec<(String, Content)>, SecretBundle), String> {
        let (mut files, mut secrets) = (
            Vec::with_capacity(plan.files.len()),
            known.unwrap_or_default(),
        );
        for (variable, name) in &plan.secrets {
            if secrets.environment.contains_key(variable) {
                continue;
            }
            let value = self.secrets.get(order, name).await?;
            let no_text = || {
                format!("the secret '{name}' is not valid text, so it can only be used as a file")
            };
            let text = value.as_text().ok_or_else(no_text)?.to_owned();
            secrets.environment.insert(variable.clone(), text);
        }
        plan.compose(&mut secrets.environment)
            .map_err(|error| error.to_string())?;
        let mut environment = plan.environment.clone();
        environment.extend(secrets.environment.clone());
        let of_checks = order
            .template
            .exec_arguments()
            .filter(|_| plan.name.is_none());
        for text in plan.run.args.iter().chain(of_checks) {
            if let Some(placeholder) = StepPlan::placeholder(&plan.run, text) {
                let value = interpolate(text, &environment).map_err(|error| error.to_string())?;
                secrets.arguments.insert(placeholder, value);
            }
        }
        for file in &plan.files {
            if secrets.files.contains_key(&file.path) {
                continue;
            }
            let path = file.path.clone();
            let describe =
                |what: &dyn std::fmt::Display| format!("the file '{}': {what}", file.path);
            let mut content = match &file.content {
                FileContent::Text(text) => Content::Text(Cursor::new(text.clone().into_bytes())),
                FileContent::Blob(digest) => {
                    let fetched = self.blobs.get(digest).await;
                    Content::Blob(fetched.map_err(|error| describe(&error))?)
                }
                FileContent::Secret(name) => {
                    let value = self.secrets.get(order, name).await?;
                    secrets.add_file(path, value.expose().to_vec())?;
                    continue;
                }
            };
            if file.is_template {
                let text = content.text().map_err(|error| describe(&error))?;
                let done = interpolate(&text, &environment).map_err(|error| describe(&error))?;
                if plan.run.expands_secret(&text) {
                    secrets.add_file(path, done.into_bytes())?;
                    continue;
                }
                content = Content::Text(Cursor::new(done.into_bytes()));
            }
            files.push((path, content));
        }
        Ok((files, secrets))
    }
}
