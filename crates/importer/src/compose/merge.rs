//! Combines Compose files: override files, `include` and `extends`.

use std::path::{Path, PathBuf};

use super::variables::{Variables, interpolate};
use crate::input;
use crate::tree::{Node, Value};
use crate::workload::Application;

const MAX_CHAIN: usize = 16;
const MAX_LOADS: usize = 500;

pub(super) fn directory_of(node: &Node) -> PathBuf {
    let parent = Path::new(node.file())
        .parent()
        .filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_owned()
}

/// The entries of a field that may also be a list of `KEY=VALUE` or `KEY`.
pub(super) fn pairs(node: &Node) -> Vec<(String, Node)> {
    let listed = node.items().iter().filter_map(|item| {
        let text = item.text()?;
        Some(match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), item.with_text(value)),
            None => (text, item.with(Value::Null)),
        })
    });
    listed.chain(node.entries().iter().cloned()).collect()
}

/// What makes an item of a list replace an earlier one.
fn identity(key: &str, item: &Node) -> Option<String> {
    match (key, item.peek()) {
        ("volumes", Some(short)) => Some(short.split(':').nth(1).unwrap_or(&short).to_owned()),
        ("volumes" | "secrets" | "configs", None) => item.first(&["target", "source"]).peek(),
        (_, text) => text,
    }
}

pub(super) fn merge(key: &str, base: &Node, over: &Node) -> Node {
    if over.tag() == "reset" {
        return over.with(Value::Null);
    }
    if over.tag() == "override" || !base.exists() {
        return over.clone();
    }
    let is_keyed = [
        "environment",
        "labels",
        "depends_on",
        "networks",
        "args",
        "sysctls",
    ]
    .contains(&key);
    match (base.value(), over.value()) {
        (_, Value::Null) => base.clone(),
        (Value::List(_), Value::List(_)) if ["command", "entrypoint", "test"].contains(&key) => {
            over.clone()
        }
        (Value::Map(_), Value::Map(_)) => merge_entries(base, over),
        _ if is_keyed => merge_entries(base, over),
        _ if key == "env_file" => base.with(Value::List(
            [base.one_or_many(), over.one_or_many()].concat(),
        )),
        (Value::Scalar(_), Value::Map(_)) if key == "build" => merge_entries(
            &base.with(Value::Map(vec![("context".to_owned(), base.clone())])),
            over,
        ),
        (Value::List(old), Value::List(new)) => {
            let is_replaced = |it: &Node| {
                identity(key, it)
                    .is_some_and(|id| new.iter().any(|it| identity(key, it).as_ref() == Some(&id)))
            };
            base.with(Value::List(
                old.iter()
                    .filter(|it| !is_replaced(it))
                    .chain(new)
                    .cloned()
                    .collect(),
            ))
        }
        _ => over.clone(),
    }
}

fn merge_entries(base: &Node, over: &Node) -> Node {
    let mut entries = pairs(base);
    for (key, value) in pairs(over) {
        match entries.iter().position(|it| it.0 == key) {
            Some(index) if value.tag() == "reset" => drop(entries.remove(index)),
            Some(index) => entries
                .iter_mut()
                .skip(index)
                .take(1)
                .for_each(|it| it.1 = merge(&key, &it.1, &value)),
            None if value.tag() == "reset" => {}
            None => entries.push((key, value)),
        }
    }
    base.with(Value::Map(entries))
}

pub(super) struct Loader<'a> {
    pub(super) variables: &'a Variables,
    pub(super) app: &'a mut Application,
    pub(super) loads: usize,
}

impl Loader<'_> {
    fn load(&mut self, reference: &Node) -> Option<Node> {
        let path = directory_of(reference).join(reference.text()?);
        self.loads += 1;
        if self.loads > MAX_LOADS {
            self.app
                .error(reference, "include and extends load more than 500 files");
            return None;
        }
        let name = path
            .strip_prefix(".")
            .unwrap_or(&path)
            .display()
            .to_string();
        let root = input::load(&name, input::bytes_of(&path), self.app)
            .into_iter()
            .next()?;
        Some(self.normalize(&root))
    }

    fn normalize(&mut self, root: &Node) -> Node {
        interpolate(root, self.variables, self.app);
        if root
            .first(&["services", "include", "version", "volumes"])
            .exists()
        {
            return root.clone();
        }
        root.with(Value::Map(vec![("services".to_owned(), root.clone())]))
    }

    fn extended(&mut self, root: &Node, service: &Node, depth: usize) -> Node {
        let extends = service.get("extends");
        let Some(name) = extends.text().or_else(|| extends.get("service").text()) else {
            return service.clone();
        };
        let root = self
            .load(&extends.get("file"))
            .unwrap_or_else(|| root.clone());
        let base = root.get("services").key(&name);
        if !base.exists() || depth > MAX_CHAIN {
            self.app.error(
                &extends,
                &format!("cannot extend {name}: it is missing, or extends itself"),
            );
            return service.clone();
        }
        let base = self.extended(&root, &base.duplicate(), depth + 1);
        let merged = merge("", &base, service);
        merged.get("extends").accept();
        service.with(merged.value().clone())
    }

    fn resolved(&mut self, root: &Node, depth: usize) -> Node {
        let services = root.get("services");
        let all = services
            .entries()
            .iter()
            .map(|(name, it)| (name.clone(), self.extended(root, it, 0)));
        let services = services.with(Value::Map(all.collect()));
        let others = root
            .entries()
            .iter()
            .filter(|it| it.0 != "services")
            .cloned();
        let mut project = root.with(Value::Map(
            others.chain([("services".to_owned(), services)]).collect(),
        ));
        for entry in root.get("include").items() {
            let paths = if entry.peek().is_some() {
                entry.clone()
            } else {
                entry.get("path")
            };
            for path in paths.one_or_many().iter().rev() {
                if depth > MAX_CHAIN {
                    self.app.error(path, "the file includes itself");
                } else if let Some(included) = self.load(path) {
                    project = merge("", &self.resolved(&included, depth + 1), &project);
                }
            }
        }
        project
    }

    /// One file with its `include` and `extends` resolved.
    pub(super) fn project(&mut self, root: &Node) -> Node {
        let root = self.normalize(root);
        self.resolved(&root, 0)
    }
}
