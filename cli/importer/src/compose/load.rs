//! Finds a project's files and variables, and resolves `include` and `extends`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::merge::{merge, pairs, without_resets};
use super::variables::{Variables, interpolate, read_file};
use crate::tree::Node;
use crate::workload::Application;
use crate::{Level, Options, input, secrets};

const MAX_CHAIN: usize = 16;
const MAX_LOADS: usize = 500;
const SECTIONS: [&str; 9] = [
    "version", "name", "include", "services", "networks", "volumes", "secrets", "configs", "models",
];

/// Whether a Compose file can have this key at its top level.
pub(crate) fn is_section(key: &str) -> bool {
    SECTIONS.contains(&key) || key.starts_with("x-")
}

pub(super) fn directory_of(node: &Node) -> PathBuf {
    let parent = Path::new(node.file())
        .parent()
        .filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}

/// Adds the variables of these files, or else of `.env`, to those that take precedence over them.
fn layered(
    outer: &Variables,
    files: &[PathBuf],
    directory: &Path,
    app: &mut Application,
) -> Variables {
    let default = Some(directory.join(".env")).filter(|it| files.is_empty() && it.is_file());
    let mut all = outer.clone();
    for path in files.iter().chain(&default) {
        match read_file(path, outer, &all, false, app) {
            Ok(found) => all.extend(found.into_iter().filter(|it| !outer.contains_key(&it.0))),
            Err(message) => app.about_file(Level::Error, &path.display().to_string(), 0, &message),
        }
    }
    let sensitive = all
        .iter()
        .filter_map(|(name, it)| it.peek().filter(|it| secrets::is_secret_variable(name, it)));
    app.passwords.extend(sensitive);
    all
}

/// The variables that Compose has when it runs in a directory.
pub(super) fn variables_in(
    directory: &Path,
    options: &Options,
    app: &mut Application,
) -> Variables {
    let scalar = |text: &str| Node::default().with_text(text);
    let mut exported = Variables::from_iter(
        options
            .environment
            .iter()
            .map(|it| (it.0.clone(), scalar(it.1))),
    );
    let absolute = directory.canonicalize().unwrap_or_default();
    exported.insert("PWD".to_owned(), scalar(&absolute.to_string_lossy()));
    let mut files = options.env_files.clone();
    if let Some(list) = options
        .environment
        .get("COMPOSE_ENV_FILES")
        .filter(|_| files.is_empty())
    {
        files.extend(list.split_terminator(',').map(|it| directory.join(it)));
    }
    layered(&exported, &files, directory, app)
}

/// The files that Compose reads in a directory: `COMPOSE_FILE`, or its default and override files.
pub(crate) fn files_of(directory: &Path, options: &Options) -> Vec<PathBuf> {
    // The conversion reads the variables again, and reports their errors.
    let variables = variables_in(directory, options, &mut Application::default());
    let value = |name: &str| variables.get(name)?.peek().filter(|it| !it.is_empty());
    if let Some(list) = value("COMPOSE_FILE") {
        let separator = value("COMPOSE_PATH_SEPARATOR");
        return list
            .split(separator.as_deref().unwrap_or(":"))
            .map(|it| directory.join(it))
            .collect();
    }
    let first = |names: &str| {
        names
            .split(' ')
            .map(|it| directory.join(it))
            .find(|it| it.is_file())
    };
    let Some(main) = first("compose.yaml compose.yml docker-compose.yml docker-compose.yaml")
    else {
        return Vec::new();
    };
    let over = first(
        "compose.override.yml compose.override.yaml docker-compose.override.yml docker-compose.override.yaml",
    );
    [main].into_iter().chain(over).collect()
}

/// How Compose prints an unquoted number or boolean, such as `1.1` for `1.10`.
fn retyped(text: &str) -> Option<String> {
    if ["True", "TRUE", "False", "FALSE"].contains(&text) {
        return Some(text.to_ascii_lowercase());
    }
    text.trim_start_matches(['+', '-', '.'])
        .chars()
        .next()
        .filter(char::is_ascii_digit)?;
    let digits = text.replace('_', "");
    let integer = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)]
        .into_iter()
        .find_map(|(prefix, radix)| {
            let rest = digits
                .strip_prefix(prefix)
                .filter(|it| prefix.is_empty() || !it.starts_with(['+', '-']))?;
            i128::from_str_radix(rest, radix).ok()
        });
    let float = || {
        digits
            .parse::<f64>()
            .ok()
            .filter(|it| *it == 0.0 || (1e-4..1e6).contains(&it.abs()))
    };
    integer
        .map(|it| it.to_string())
        .or_else(|| float().map(|it| it.to_string()))
}

fn with_field(node: &Node, key: &str, value: Option<Node>) -> Node {
    let others = node.owned_entries().filter(|it| it.0 != key);
    node.with_entries(others.chain(value.map(|it| (key.to_owned(), it))))
}

/// What the files of one project, or of one `include`, are read with.
pub(super) struct Scope<'a> {
    pub(super) directory: &'a Path,
    pub(super) variables: &'a Variables,
    pub(super) depth: usize,
}

pub(super) struct Loader<'a> {
    pub(super) app: &'a mut Application,
    /// Where the relative paths of each file start.
    pub(super) directories: BTreeMap<String, PathBuf>,
    pub(super) loads: usize,
}

impl Loader<'_> {
    fn load(&mut self, path: &Path, at: &Node) -> Vec<Node> {
        self.loads += 1;
        if self.loads > MAX_LOADS {
            self.app
                .error(at, "include and extends load more than 500 files");
            return Vec::new();
        }
        let name = path.strip_prefix(".").unwrap_or(path).display().to_string();
        input::load(&name, input::bytes_of(path), self.app)
    }

    fn normalize(&mut self, root: &Node, scope: &Scope<'_>) -> Node {
        self.directories
            .entry(root.file().to_owned())
            .or_insert_with(|| scope.directory.to_owned());
        // The first Compose format has its services at the top level.
        let root = if root.entries().any(|it| is_section(it.0)) {
            root.clone()
        } else {
            root.with_entries([("services".to_owned(), root.clone())])
        };
        for service in root.get("services").children() {
            for (_, node) in ["environment", "build.args"]
                .map(|it| service.get(it))
                .iter()
                .flat_map(Node::entries)
            {
                if node.is_plain()
                    && let Some(text) = node.peek().as_deref().and_then(retyped)
                {
                    node.replace_text(text);
                }
            }
        }
        interpolate(&root, scope.variables, self.app);
        root
    }

    fn extended(&mut self, root: &Node, service: &Node, scope: &Scope<'_>) -> Node {
        let extends = service.get("extends");
        let Some(name) = extends.text().or_else(|| extends.get("service").text()) else {
            return service.clone();
        };
        let file = extends
            .get("file")
            .text()
            .map(|it| scope.directory.join(it));
        let inner = Scope {
            directory: file
                .as_deref()
                .and_then(Path::parent)
                .unwrap_or(scope.directory),
            depth: scope.depth + 1,
            ..*scope
        };
        let other = file
            .as_ref()
            .and_then(|it| self.load(it, &extends).into_iter().next());
        let root = other.map_or_else(|| root.clone(), |it| self.normalize(&it, &inner));
        let base = root.get("services").key(&name);
        if !base.exists() || scope.depth > MAX_CHAIN {
            self.app.error(
                &extends,
                &format!("cannot extend {name}: it is missing, or extends itself"),
            );
            return service.clone();
        }
        let base = without_resets(&self.extended(&root, &base.duplicate(), &inner));
        service.with_value_of(&with_field(&merge("", &base, service), "extends", None))
    }

    fn included(&mut self, entry: &Node, scope: &Scope<'_>) -> Option<Node> {
        if scope.depth > MAX_CHAIN {
            self.app.error(entry, "the file includes itself");
            return None;
        }
        let paths =
            |node: &Node| Vec::from_iter(node.texts().iter().map(|it| scope.directory.join(it)));
        let files = [paths(entry), paths(&entry.get("path"))].concat();
        let documents = Vec::from_iter(files.iter().flat_map(|it| self.load(it, entry)));
        let directory = paths(&entry.get("project_directory"))
            .pop()
            .or(documents.first().map(directory_of))?;
        let variables = layered(
            scope.variables,
            &paths(&entry.get("env_file")),
            &directory,
            self.app,
        );
        let root = self.project(
            &documents,
            &Scope {
                directory: &directory,
                variables: &variables,
                depth: scope.depth + 1,
            },
        )?;
        // Compose fills in the list form of `environment` from the included project's variables.
        let services = root.get("services");
        let resolved = services.entries().map(|(name, service)| {
            let environment = service.get("environment");
            let entries = pairs(&environment).into_iter().map(|(name, it)| {
                let inherited = variables
                    .get(&name)
                    .filter(|_| !it.exists() && !environment.has_entries())
                    .map(Node::duplicate);
                (name, inherited.unwrap_or(it))
            });
            (
                name.clone(),
                with_field(
                    service,
                    "environment",
                    Some(environment.with_entries(entries)),
                ),
            )
        });
        Some(with_field(
            &root,
            "services",
            Some(services.with_entries(resolved)),
        ))
    }

    /// Merges the files of a project, with their `include` and `extends` resolved.
    pub(super) fn project(&mut self, documents: &[Node], scope: &Scope<'_>) -> Option<Node> {
        let mut project = Node::default();
        for document in documents {
            let mut root = self.normalize(document, scope);
            for entry in root.get("include").items() {
                if let Some(included) = self.included(entry, scope) {
                    root = merge("", &included, &root);
                }
            }
            let services = root.get("services");
            let all = services
                .entries()
                .map(|(name, it)| (name.clone(), self.extended(&root, it, scope)));
            let root = with_field(&root, "services", Some(services.with_entries(all)));
            project = without_resets(&merge("", &project, &root));
        }
        project.exists().then_some(project)
    }
}
