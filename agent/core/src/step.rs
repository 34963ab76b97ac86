//! Resolves one program of a task: an init step or the main program.

use std::collections::BTreeMap;

use kelson_model::interpolation::names;
use kelson_model::secret::MAX_SECRETS_PER_TASK;
use kelson_model::template::{DependencyClient, Run, Variable};

use crate::environment::{Environment, InterpolateError, MAX_INTERPOLATED, interpolate};
use crate::launch::{FileContent, LaunchError, PlannedFile, TaskOrder};

/// Maximum number of files per program.
const MAX_FILES: usize = 1000;
/// Maximum number of arguments per program.
const MAX_ARGUMENTS: usize = 10_000;

/// A fully resolved program. In a container, paths may also be absolute, and the image supplies
/// defaults for empty fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepPlan {
    /// The name of an init step; absent for the main program.
    pub name: Option<String>,
    /// Its part of the template.
    pub run: Run,
    /// A program, found on PATH or relative to the directory.
    pub program: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its environment, without secrets.
    pub environment: Environment,
    /// Secret names by environment variable.
    pub secrets: BTreeMap<String, String>,
    /// The templates of the variables that are composed with a secret.
    pub composed: Environment,
    /// `run.hostname`, expanded.
    pub hostname: Option<String>,
    /// Its directory, relative to the task's work directory, `.` or names with `/` between them.
    pub directory: String,
    /// The files to write before it starts.
    pub files: Vec<PlannedFile>,
    /// The packages to install.
    pub dependencies: Vec<PlannedDependency>,
}

/// One item of `run.dependencies`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedDependency {
    /// The package manager.
    pub client: DependencyClient,
    /// The list of packages, which is never a secret.
    pub lockfile: FileContent,
    /// Inside the work directory, or anywhere in a container.
    pub path: String,
}

impl StepPlan {
    /// Adds the composed variables to the values of its secret variables.
    ///
    /// # Errors
    /// Names the variable, and never contains a value.
    pub fn compose(&self, secrets: &mut Environment) -> Result<(), LaunchError> {
        let mut all = self.environment.clone();
        secrets.retain(|name, _| !self.composed.contains_key(name));
        all.extend(secrets.clone());
        expand_variables(self.composed.clone(), &mut all)?;
        secrets.extend(
            all.into_iter()
                .filter(|it| self.composed.contains_key(&it.0)),
        );
        Ok(())
    }

    /// What stands for an argument that expands a secret, until the shim replaces it. No other
    /// argument contains a NUL.
    pub fn placeholder(run: &Run, argument: &str) -> Option<String> {
        (run.secret_args && run.expands_secret(argument)).then(|| format!("\0{argument}"))
    }

    /// Names the init step in an error message.
    pub fn annotate_error(&self, message: String) -> String {
        in_step(self.name.as_deref(), message)
    }
}

pub(crate) fn in_step(step: Option<&str>, message: String) -> String {
    match step {
        Some(name) => format!("init step \"{name}\": {message}"),
        None => message,
    }
}

impl TaskOrder {
    /// Plans the init steps and the main program, over the variables that the agent sets.
    pub(crate) fn plan_steps(
        &self,
        base: &Environment,
    ) -> Result<(Vec<StepPlan>, StepPlan), LaunchError> {
        let main = self.plan_step(&self.template.run, base)?;
        let mut init: Vec<StepPlan> = Vec::new();
        for step in &self.template.init {
            let failed = |error| LaunchError::Step(step.name.clone(), Box::new(error));
            let mut plan = self.plan_step(&step.run, base).map_err(failed)?;
            plan.name = Some(step.name.clone());
            // Processes share one directory, so what several of them name is written once.
            for other in init.iter().chain([&main]).filter(|_| !self.is_container()) {
                plan.files.retain(|it| !other.files.contains(it));
                plan.dependencies
                    .retain(|it| !other.dependencies.contains(it));
                plan.run
                    .artifacts
                    .retain(|it| !other.run.artifacts.contains(it));
            }
            init.push(plan);
        }
        Ok((init, main))
    }

    fn plan_step(&self, run: &Run, base: &Environment) -> Result<StepPlan, LaunchError> {
        if (run.command.is_empty() && run.image.is_none()) || run.command.contains('\0') {
            return Err(LaunchError::Program);
        }
        if run.args.len() > MAX_ARGUMENTS || run.files.len() > MAX_FILES {
            return Err(LaunchError::Arguments(format!(
                "run has {} arguments and {} files; the limits are {MAX_ARGUMENTS} and {MAX_FILES}",
                run.args.len(),
                run.files.len()
            )));
        }
        if run.secrets().count() > MAX_SECRETS_PER_TASK {
            let message = format!("run references more than {MAX_SECRETS_PER_TASK} secrets");
            return Err(LaunchError::Arguments(message));
        }
        let (mut own, mut secrets) = (self.environment.clone(), BTreeMap::new());
        let mut templates = BTreeMap::new();
        for (name, variable) in &run.env {
            match variable {
                Variable::Text(_) | Variable::Template { .. } if own.contains_key(name) => None,
                Variable::Template { template } => templates.insert(name.clone(), template.clone()),
                Variable::Text(text) => own.insert(name.clone(), text.clone()),
                Variable::Secret(it) => secrets.insert(name.clone(), it.secret_ref.clone()),
            };
        }
        let mut environment = base.clone();
        if run.port_variables == Some(false) {
            environment.retain(|name, _| name != "HOST" && !name.starts_with("PORT"));
        }
        environment.extend(own);
        environment.retain(|name, _| !secrets.contains_key(name));
        let (composed, templates) = templates
            .into_iter()
            .partition(|(_, text)| names(text).any(|it| secrets.contains_key(it)));
        expand_variables(templates, &mut environment)?;
        if environment.iter().chain(&secrets).any(|(name, value)| {
            name.is_empty() || name.contains(['=', '\0']) || value.contains('\0')
        }) {
            return Err(LaunchError::Arguments(
                "run.env contains a NUL, or a name that is empty or contains '='".to_owned(),
            ));
        }
        let artifacts = run.artifacts.iter().map(|it| &it.path);
        for path in artifacts.chain(
            run.mounts
                .iter()
                .filter(|_| self.is_container())
                .map(|it| &it.path),
        ) {
            self.plan_path(path)?;
        }
        let files = self.plan_files(run)?;
        Ok(StepPlan {
            name: None,
            run: run.clone(),
            dependencies: self.plan_dependencies(run, &files)?,
            files,
            program: run.command.clone(),
            arguments: arguments("args", &run.args, run, &environment)?,
            hostname: run
                .hostname
                .as_ref()
                .map(|it| hostname(it, &environment))
                .transpose()?,
            composed,
            directory: self.plan_path(&run.workdir)?,
            environment,
            secrets,
        })
    }

    fn plan_dependencies(
        &self,
        run: &Run,
        files: &[PlannedFile],
    ) -> Result<Vec<PlannedDependency>, LaunchError> {
        let mut out = Vec::new();
        for dependency in &run.dependencies {
            let lockfile = self.plan_path(&dependency.lockfile)?;
            let is_plain = |it: &&PlannedFile| {
                !it.is_template && !matches!(it.content, FileContent::Secret(_))
            };
            let Some(file) = files.iter().filter(is_plain).find(|it| it.path == lockfile) else {
                return Err(LaunchError::Arguments(format!(
                    "the lockfile \"{lockfile}\" must be in run.files, and be neither a secret nor a template"
                )));
            };
            out.push(PlannedDependency {
                client: dependency.client,
                lockfile: file.content.clone(),
                path: self.plan_path(&dependency.path)?,
            });
        }
        Ok(out)
    }

    fn plan_files(&self, run: &Run) -> Result<Vec<PlannedFile>, LaunchError> {
        let mut out = Vec::new();
        for file in &run.files {
            let content = match (&file.secret_ref, &file.content, &file.digest) {
                (Some(name), _, _) => FileContent::Secret(name.clone()),
                (None, Some(content), _) => FileContent::Text(content.clone()),
                (None, None, Some(digest)) => FileContent::Blob(digest.clone()),
                (None, None, None) => {
                    return Err(LaunchError::Arguments(format!(
                        "the file '{}' has neither content nor a digest",
                        file.path
                    )));
                }
            };
            let path = self.plan_path(&file.path)?;
            if path == "." {
                return Err(LaunchError::Path(file.path.clone()));
            }
            out.push(PlannedFile {
                path,
                content,
                is_template: file.template,
            });
        }
        Ok(out)
    }

    /// Normalizes a path, which may be absolute only in a container.
    pub(crate) fn plan_path(&self, path: &str) -> Result<String, LaunchError> {
        if !self.is_container() || !path.starts_with('/') {
            return normalize_relative(path);
        }
        let relative = normalize_relative(&format!(".{path}"))?;
        Ok(format!("/{}", if relative == "." { "" } else { &relative }))
    }
}

/// Adds templated variables. None sees the result of another, so their order does not matter.
fn expand_variables(
    mut templates: Environment,
    environment: &mut Environment,
) -> Result<(), LaunchError> {
    let mut bytes = 0;
    for (name, text) in &mut templates {
        let failed = |source| LaunchError::Interpolate {
            place: format!("env.{name}"),
            source,
        };
        *text = interpolate(text, environment).map_err(failed)?;
        bytes += text.len();
        if bytes > MAX_INTERPOLATED {
            return Err(failed(InterpolateError::TooLong));
        }
    }
    environment.extend(templates);
    Ok(())
}

fn hostname(text: &str, environment: &Environment) -> Result<String, LaunchError> {
    let place = "hostname".to_owned();
    let name = interpolate(text, environment)
        .map_err(|source| LaunchError::Interpolate { place, source })?;
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !(1..=64).contains(&name.len()) || !name.chars().all(is_valid) {
        let message =
            "run.hostname must expand to 1 to 64 letters, digits, hyphens, underscores and dots";
        return Err(LaunchError::Arguments(message.to_owned()));
    }
    Ok(name)
}

pub(crate) fn arguments(
    place: &str,
    texts: &[String],
    run: &Run,
    environment: &Environment,
) -> Result<Vec<String>, LaunchError> {
    let mut out = Vec::with_capacity(texts.len());
    for (position, text) in texts.iter().enumerate() {
        if let Some(placeholder) = StepPlan::placeholder(run, text) {
            out.push(placeholder);
            continue;
        }
        let done = interpolate(text, environment).map_err(|source| LaunchError::Interpolate {
            place: format!("{place}[{position}]"),
            source,
        })?;
        if done.contains('\0') {
            return Err(LaunchError::Arguments(format!(
                "{place}[{position}] contains a NUL"
            )));
        }
        out.push(done);
    }
    Ok(out)
}

/// Normalizes a relative path, rejecting `..`, absolute paths and NUL. The directory itself is `.`.
fn normalize_relative(path: &str) -> Result<String, LaunchError> {
    let wrong = || LaunchError::Path(path.chars().take(200).collect());
    if path.is_empty() || path.starts_with('/') || path.contains('\0') || path.len() > 1024 {
        return Err(wrong());
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => return Err(wrong()),
            name if name.len() > 255 => return Err(wrong()),
            name => parts.push(name),
        }
    }
    if parts.is_empty() {
        return Ok(".".to_owned());
    }
    Ok(parts.join("/"))
}
