//! A Compose project, and which services become which workloads.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use super::load::{Loader, Scope, directory_of, files_of, variables_in};
use super::variables::{Variables, interpolate};
use super::{lifecycle, networks, service, storage};
use crate::tree::Node;
use crate::workload::Application;
use crate::{Options, text};

pub(super) struct Project<'a> {
    pub(super) root: Node,
    pub(super) name: String,
    /// The services of the enabled profiles.
    pub(super) services: Vec<(String, Node)>,
    /// Absolute.
    pub(super) directory: PathBuf,
    directories: BTreeMap<String, PathBuf>,
    pub(super) variables: Variables,
    pub(super) options: &'a Options,
}

/// Resolves `..` and the symbolic links in the part of a path that exists.
pub(super) fn absolute(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or_default().components() {
        if part == Component::ParentDir {
            result.pop();
        } else {
            result.push(part);
            result = result.canonicalize().unwrap_or(result);
        }
    }
    result
}

impl Project<'_> {
    /// Resolves a path that is written at `at`.
    pub(super) fn path(&self, at: &Node, written: &str) -> PathBuf {
        if let Some((rest, home)) = written
            .strip_prefix('~')
            .zip(self.options.environment.get("HOME"))
        {
            return Path::new(home)
                .join(rest.trim_start_matches('/'))
                .components()
                .collect();
        }
        let base = self.directories.get(at.file()).unwrap_or(&self.directory);
        base.join(written).components().collect()
    }

    pub(super) fn service(&self, name: &str) -> Option<&Node> {
        self.services.iter().find(|it| it.0 == name).map(|it| &it.1)
    }

    /// The service that `NAME`, `service:NAME` or `container:NAME` refers to.
    pub(super) fn referenced(&self, reference: &str) -> Option<&(String, Node)> {
        self.services
            .iter()
            .find(|(name, node)| match reference.strip_prefix("container:") {
                Some(container) => node.get("container_name").peek().as_deref() == Some(container),
                None => name == reference.trim_start_matches("service:"),
            })
    }

    /// The value of an entry of `environment` or `args`, which defaults to the variable `name`.
    pub(super) fn value(&self, name: &str, node: &Node) -> Option<String> {
        node.text().or_else(|| {
            let variable = self.variables.get(name)?;
            node.add_secrets(variable.secrets());
            variable.peek()
        })
    }
}

fn accept_extensions(node: &Node) {
    node.entries()
        .filter(|it| it.0.starts_with("x-"))
        .for_each(|it| it.1.accept());
}

fn project_name(documents: &[Node], directory: &Path, variables: &Variables) -> String {
    let declared = documents.iter().rev().filter_map(|it| {
        let name = it.get("name").duplicate();
        interpolate(&name, variables, &mut Application::default());
        name.peek()
    });
    let exported = variables.get("COMPOSE_PROJECT_NAME").and_then(Node::peek);
    let name = exported
        .into_iter()
        .chain(declared)
        .find(|it| !it.is_empty());
    let mut name = name.unwrap_or_else(|| text::base_name(&directory.to_string_lossy()).to_owned());
    name.retain(|it| text::is_identifier(it) || it == '-');
    name.trim_start_matches(['_', '-']).to_ascii_lowercase()
}

fn enabled(root: &Node, variables: &Variables, options: &Options) -> Vec<(String, Node)> {
    let mut wanted = options.profiles.clone();
    if let Some(list) = variables
        .get("COMPOSE_PROFILES")
        .and_then(Node::peek)
        .filter(|_| wanted.is_empty())
    {
        wanted.extend(list.split(',').map(|it| it.trim().to_owned()));
    }
    let mut services = Vec::from_iter(root.get("services").owned_entries());
    services.retain(|(_, node)| {
        let profiles = node.get("profiles").texts();
        let is_wanted = wanted.iter().any(|it| it == "*" || profiles.contains(it));
        let missing = profiles.first().filter(|_| !is_wanted);
        missing
            .inspect(|it| node.reject(&format!("pass --profile {it} to import it")))
            .is_none()
    });
    services
}

/// Returns the directory in which Compose would run, and reports files that do not belong together.
fn working_directory(
    documents: &[Node],
    first: &Node,
    options: &Options,
    app: &mut Application,
) -> PathBuf {
    let is_read = |path: &PathBuf| {
        documents
            .iter()
            .any(|it| absolute(it.file().as_ref()) == absolute(path))
    };
    let mut given = options.paths.iter().filter(|it| it.is_dir());
    let given = given.find(|it| files_of(it, options).first().is_some_and(is_read));
    let directory = given.cloned().unwrap_or_else(|| directory_of(first));
    let usual = files_of(&directory, options);
    if let Some(missed) = usual
        .iter()
        .find(|it| !is_read(it))
        .filter(|_| usual.first().is_some_and(is_read))
    {
        let message = format!(
            "{} was not read; name the directory to import what `docker compose up` runs there",
            missed.display()
        );
        app.action(first, &message);
    }
    let is_other = |it: &&Node| {
        let (path, name) = (absolute(it.file().as_ref()), text::base_name(it.file()));
        name.trim_start_matches("docker-").starts_with("compose.y")
            && directory_of(it) != directory_of(first)
            && usual
                .iter()
                .chain(&options.paths)
                .all(|it| absolute(it) != path)
    };
    if let Some(other) = documents.iter().find(is_other) {
        app.error(
            other,
            "this is a second Compose project; import each project separately",
        );
    }
    directory
}

/// Converts the files as one project, and returns their merged tree.
pub(crate) fn convert(
    documents: &[Node],
    options: &Options,
    app: &mut Application,
) -> Option<Node> {
    let first = documents.first()?;
    let directory = directory_of(first);
    let mut variables = variables_in(&directory, options, app);
    let working = working_directory(documents, first, options, app);
    if absolute(&working) != absolute(&directory) {
        variables.extend(variables_in(&working, options, app));
    }
    let name = project_name(documents, &absolute(&directory), &variables);
    variables.insert("COMPOSE_PROJECT_NAME".to_owned(), first.with_text(&name));
    let mut loader = Loader {
        app,
        directories: BTreeMap::new(),
        loads: 0,
    };
    let root = loader.project(
        documents,
        &Scope {
            directory: &directory,
            variables: &variables,
            depth: 0,
        },
    )?;
    let project = Project {
        services: enabled(&root, &variables, options),
        root,
        name,
        directory: absolute(&directory),
        directories: loader.directories,
        variables,
        options,
    };
    if !app.has_capacity(project.services.len(), first) {
        return None;
    }
    project.root.get("version").accept();
    project.root.get("name").accept();
    accept_extensions(&project.root);
    // In the order of `project.services`, until sidecars are merged.
    let mut workloads = Vec::new();
    for (name, node) in &project.services {
        accept_extensions(node);
        workloads.push(service::convert(name, node, &project, app));
    }
    super::build::convert(&project, &mut workloads, app);
    lifecycle::convert(&project, &mut workloads, app);
    storage::convert(&project, &mut workloads, app);
    networks::convert(&project, &mut workloads, app);
    storage::colocate(&project, &mut workloads, app);
    app.volumes
        .iter_mut()
        .for_each(|it| it.project = Some(project.name.clone()));
    workloads.into_iter().for_each(|it| app.push(it));
    Some(project.root)
}
