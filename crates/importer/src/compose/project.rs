//! A Compose project, and which services become which workloads.

use std::path::{Path, PathBuf};

use super::merge::{Loader, directory_of, pairs};
use super::variables::Variables;
use super::{merge, service, variables};
use crate::tree::Node;
use crate::workload::Application;
use crate::{Level, Options, secrets, text};

pub(super) struct Project<'a> {
    pub(super) root: Node,
    pub(super) name: String,
    /// The files given by the user. Their relative paths start at the first one's directory.
    pub(super) files: Vec<String>,
    pub(super) directory: PathBuf,
    pub(super) variables: Variables,
    pub(super) options: &'a Options,
}

impl Project<'_> {
    pub(super) fn path(&self, at: &Node, relative: &str) -> PathBuf {
        let is_given = self.files.iter().any(|it| it == at.file());
        let base = if is_given {
            self.directory.clone()
        } else {
            directory_of(at)
        };
        base.join(relative).components().collect()
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        let both = path
            .canonicalize()
            .ok()
            .zip(self.directory.canonicalize().ok());
        both.is_some_and(|(path, directory)| path.starts_with(directory))
    }

    /// Whether another service waits for this one to complete.
    pub(super) fn is_awaited(&self, name: &str) -> bool {
        let condition = |it: &Node| it.get("depends_on").key(name).get("condition").peek();
        let services = self.root.get("services");
        services
            .children()
            .any(|it| condition(it).as_deref() == Some("service_completed_successfully"))
    }
}

fn accept_extensions(node: &Node) {
    node.entries()
        .iter()
        .filter(|it| it.0.starts_with("x-"))
        .for_each(|it| it.1.accept());
}

/// Converts the files as one project, and returns their merged tree.
pub(crate) fn convert(
    documents: &[Node],
    options: &Options,
    app: &mut Application,
) -> Option<Node> {
    let first = documents.first()?;
    let directory = directory_of(first);
    let scalar = |text: &str| Node::default().with_text(text);
    let exported = options.environment.iter();
    let mut variables: Variables = exported.map(|it| (it.0.clone(), scalar(it.1))).collect();
    let dotenv = directory.join(".env");
    if dotenv.is_file() {
        match variables::read_file(&dotenv, &variables, app) {
            Ok(found) => {
                let new = found
                    .into_iter()
                    .filter(|it| !options.environment.contains_key(&it.0));
                variables.extend(new);
            }
            Err(message) => {
                app.about_file(Level::Error, &dotenv.display().to_string(), 0, &message)
            }
        }
    }
    let sensitive = variables
        .iter()
        .filter_map(|(name, it)| it.peek().filter(|it| secrets::is_secret_variable(name, it)));
    app.passwords.extend(sensitive);
    let absolute = directory.canonicalize().unwrap_or_default();
    let fallback = text::name(&absolute.file_name().unwrap_or_default().to_string_lossy());
    variables
        .entry("COMPOSE_PROJECT_NAME".to_owned())
        .or_insert_with(|| scalar(&fallback));
    variables.insert("PWD".to_owned(), scalar("."));
    let mut loader = Loader {
        variables: &variables,
        app,
        loads: 0,
    };
    let projects = Vec::from_iter(documents.iter().map(|it| loader.project(it)));
    let root = projects
        .into_iter()
        .reduce(|base, over| merge::merge("", &base, &over))?;
    let is_default = |it: &&Node| {
        text::base_name(it.file())
            .trim_start_matches("docker-")
            .starts_with("compose.y")
    };
    if let Some(other) = documents
        .iter()
        .filter(is_default)
        .find(|it| directory_of(it) != directory)
    {
        app.error(
            other,
            "this is a second Compose project; import each project separately",
        );
    }
    let name = root
        .get("name")
        .text()
        .map_or(fallback, |it| text::name(&it));
    let files = documents.iter().map(|it| it.file().to_owned()).collect();
    let project = Project {
        root: root.clone(),
        name,
        files,
        directory,
        variables,
        options,
    };
    root.get("version").accept();
    accept_extensions(&root);
    root.get("networks")
        .reject("workloads share one network, without isolation");
    let services = root.get("services");
    if !app.has_capacity(services.entries().len(), first) {
        return None;
    }
    let listed = project
        .variables
        .get("COMPOSE_PROFILES")
        .and_then(Node::peek)
        .unwrap_or_default();
    let is_enabled = |profile: &str| {
        let mut enabled = options
            .profiles
            .iter()
            .map(String::as_str)
            .chain(listed.split(','));
        enabled.any(|it| it == profile || it == "*")
    };
    for (name, node) in services.entries() {
        let profiles = node.get("profiles").texts();
        if let Some(profile) = profiles
            .first()
            .filter(|_| !profiles.iter().any(|it| is_enabled(it)))
        {
            node.reject(&format!("pass --profile {profile} to import it"));
            continue;
        }
        accept_extensions(node);
        let mut workload = service::convert(name, node, &project, app);
        for other in services.children() {
            for link in other.get("links").items() {
                let text = link.peek().unwrap_or_default();
                let (target, alias) = text.split_once(':').unwrap_or((&text, &text));
                if target == name {
                    link.accept();
                    workload.alias(alias, true);
                }
            }
        }
        for (_, network) in pairs(&node.get("networks")) {
            network
                .get("aliases")
                .texts()
                .iter()
                .for_each(|it| workload.alias(it, true));
        }
        if workload.name != name.to_ascii_lowercase() {
            let message = format!(
                "{name} is now {}; change the name where an image has it built in",
                workload.name
            );
            app.action(node, &message);
        }
        app.push(workload);
    }
    Some(root)
}
