//! The volumes, bind mounts, configs and secrets of a Compose service.

use super::project::Project;
use crate::text::base_name;
use crate::tree::Node;
use crate::workload::{Application, Content, Origin, Task};
use crate::yaml::map;
use crate::{files, input, secrets, sharing};

/// The source, the target and whether it is read-only.
fn parse(node: &Node) -> Option<(Option<String>, String, bool)> {
    let Some(short) = node.peek() else {
        if node.get("type").exists() && !node.get("type").is(&["bind", "volume"]) {
            return None;
        }
        return Some((
            node.get("source").text(),
            node.get("target").text()?,
            node.get("read_only").is_true(),
        ));
    };
    let parsed = match Vec::from_iter(short.split(':')).as_slice() {
        [target] => (None, (*target).to_owned(), false),
        [source, target] => (Some((*source).to_owned()), (*target).to_owned(), false),
        [source, target, mode] => (
            Some((*source).to_owned()),
            (*target).to_owned(),
            mode.split(',').any(|it| it == "ro"),
        ),
        _ => return None,
    };
    node.accept();
    Some(parsed)
}

/// Whether a mount point is where servers usually keep their data.
fn holds_data(target: &str) -> bool {
    let parts = Vec::from_iter(target.split('/').filter(|it| !it.is_empty()));
    matches!(
        parts.as_slice(),
        ["var", "lib" | "opt", _] | ["data" | "bitnami", ..] | [.., "data" | "pgdata"]
    )
}

pub(super) fn volumes(
    service: &Node,
    project: &Project<'_>,
    task: &mut Task,
    app: &mut Application,
) {
    let reason = format!("a volume belongs to one task; {}", sharing::ADVICE);
    service.get("volumes_from").reject(&reason);
    let replicas = service.first(&["deploy.replicas", "scale"]).peek();
    let is_replicated = replicas.is_some_and(|it| it != "0" && it != "1");
    for node in service.get("volumes").items() {
        let Some((source, target, is_read_only)) =
            parse(node).filter(|it| it.1.starts_with('/') && it.1 != "/")
        else {
            node.reject("only volumes and bind mounts at an absolute path are converted");
            continue;
        };
        let earlier = task.volumes.len();
        let origin = |name: String, is_copy: bool| Origin {
            name,
            path: target.clone(),
            is_copy,
            is_replicated,
            at: node.clone(),
        };
        match source.as_deref() {
            None if holds_data(&target) => task.add_volume(base_name(&target), &target, None, node),
            None => node.reject("an anonymous volume; the container's file system is writable"),
            Some("") => node.reject("the source is empty"),
            Some(source) if source.ends_with("docker.sock") => {
                node.reject("nodes have no Docker daemon")
            }
            Some(source) if source.starts_with('~') => {
                node.reject("a home directory; use run.files or run.mounts")
            }
            Some(source) if source.starts_with('/') => {
                task.mounts.push(map! {"hostPath" => source, "path" => &target, "readOnly" => is_read_only.then_some(true)});
                app.action(
                    node,
                    &format!(
                        "{source} must exist on every node that can run {}",
                        task.name
                    ),
                );
            }
            Some(source) if source.starts_with('.') || source.contains('/') => {
                let path = project.path(node, source);
                let canonical = path.canonicalize().unwrap_or_else(|_| path.clone());
                let name = format!("directory {}", canonical.display());
                if path.is_dir() && !is_read_only && holds_data(&target) {
                    app.action(node, &format!("{source} became a volume, which starts empty; restore its data there, or mount it with :ro to copy it into the repository"));
                    task.add_volume(base_name(source), &target, None, node);
                    task.origins.push(origin(name, false));
                    continue;
                }
                let copied = files::copy(&path, &target, task, node, project.options);
                if copied == Ok(true) && !project.contains(&path) {
                    app.action(
                        node,
                        &format!(
                            "copied {source} from outside the project; review it before you commit"
                        ),
                    );
                }
                match copied {
                    Ok(true) if is_read_only => {}
                    Ok(true) => app.note(
                        node,
                        &format!("copied {source}; writes to {target} are lost when the task ends"),
                    ),
                    Ok(false)
                        if base_name(&target).trim_start_matches('.').contains('.')
                            && !target.ends_with(".d") =>
                    {
                        node.reject("the file does not exist")
                    }
                    Ok(false) => {
                        app.note(
                            node,
                            &format!("{source} is missing or empty, so it became a volume"),
                        );
                        task.add_volume(base_name(source), &target, None, node);
                    }
                    Err(reason) => node.reject(&reason),
                }
                task.origins
                    .push(origin(name, task.volumes.len() == earlier));
            }
            Some(name) => {
                let definition = project.root.get("volumes").key(name);
                definition.accept_defaults(&[("driver", "local")]);
                if definition.children().count() == 0 {
                    definition.accept();
                }
                task.origins.push(origin(format!("volume {name}"), false));
                task.add_volume(name, &target, None, node);
            }
        }
        if is_read_only && task.volumes.len() > earlier {
            app.writable(node, &target);
        }
    }
}

/// The service's `configs` or `secrets`.
pub(super) fn granted(
    section: &str,
    service: &Node,
    project: &Project<'_>,
    task: &mut Task,
    app: &mut Application,
) {
    for node in service.get(section).items() {
        let Some(name) = node.text().or_else(|| node.get("source").text()) else {
            continue;
        };
        let definition = project.root.get(section).key(&name);
        let file = definition.get("file");
        // A file that a secret was substituted into becomes a secret file.
        let at = node.with_text(&name);
        at.add_secrets(definition.get("content").secrets());
        let variable = || {
            let name = definition.get("environment").text()?;
            let variable = project.variables.get(&name)?;
            let value = variable.peek()?;
            at.add_secrets(variable.secrets());
            if secrets::is_secret_variable(&name, &value) {
                at.add_secrets(vec![value.clone()]);
            }
            Some(value)
        };
        let value = match file.text() {
            Some(path) => input::bytes_of(&project.path(&file, &path)).ok(),
            None => definition
                .get("content")
                .text()
                .or_else(variable)
                .map(String::into_bytes),
        };
        let target = node.get("target").text().unwrap_or_else(|| name.clone());
        let directory = if section == "secrets" {
            "/run/secrets"
        } else {
            ""
        };
        let path = if target.starts_with('/') {
            target
        } else {
            format!("{directory}/{target}")
        };
        if section == "secrets" {
            definition.get("external").accept();
            let namespace = app.namespace.clone();
            let secret = app.secret(
                &namespace,
                &name,
                value,
                if file.exists() { &file } else { &definition },
            );
            task.add_file(&path, Content::Secret(secret), node);
        } else if let Some(bytes) = value {
            task.add_file(
                &path,
                Content::Bytes {
                    bytes,
                    is_executable: false,
                },
                &at,
            );
        } else {
            node.reject("its content is external or unreadable; add it to run.files");
        }
    }
}
