//! Validates the volumes and mounts of a task template, and the modes, owners and seeds of files.

use std::collections::BTreeSet;

use kelson_model::template::parse_mode;
use kelson_model::template_reader::TemplateReader;
use kelson_scheduler_api::Problem;
use serde_json::Value;

use crate::run_fields::{NEEDS_IMAGE, has_image, is_account, paths};
use crate::template::{is_top, list, parts, path_error, problem, text};

/// Whether a field is present and not `false`.
fn sets(value: &Value, field: &str) -> bool {
    value.get(field).is_some_and(|it| *it != false)
}

/// Whether a mount or an item of `volumes` is a directory that Kelson manages.
fn is_managed(mount: &Value) -> bool {
    !sets(mount, "hostPath") && !sets(mount, "tmpfs")
}

/// Checks that each volume has a size, a unique name and a usable path.
pub(crate) fn check_volumes(spec: &Value, problems: &mut Vec<Problem>) {
    let is_container = has_image(spec);
    let files = list(spec, "/run/files").filter_map(|(_, file)| text(file, "/path"));
    // Each path, and whether it can contain others.
    let mut taken: Vec<_> = files.map(|path| (path, false)).collect();
    let (mut names, mut has_image_volumes) = (BTreeSet::new(), false);
    for (place, volume) in list(spec, "/volumes") {
        let mut report = |field: &str, message: &str| {
            problems.push(problem(format!("/volumes/{place}{field}"), message));
        };
        if let Some(name) = text(volume, "/name").filter(|it| !names.insert(*it)) {
            report(
                "/name",
                &format!("two volumes are named '{name}': rename one"),
            );
        }
        if text(volume, "/size") == Some("0") {
            report("/size", "must be greater than zero, such as 1Gi");
        }
        let size = text(volume, "/size").and_then(|it| it.parse().ok());
        if volume.get("enforceSize") == Some(&Value::Bool(true))
            && size.is_some_and(|it| kelson_model::volume::MIN_ENFORCED_SIZE > it)
        {
            report("/size", "must be at least 300Mi with `enforceSize`");
        }
        if sets(volume, "imageVolumes")
            && (std::mem::replace(&mut has_image_volumes, true) || sets(volume, "path"))
        {
            report(
                "/imageVolumes",
                "can be set on only one volume, which has no `path`",
            );
        }
        let Some(path) = text(volume, "/path") else {
            if !is_container {
                report(
                    "",
                    "needs a `path`, such as data: only a container can omit it",
                );
            } else if sets(volume, "copyImage") {
                report("/copyImage", "needs a `path`: set it on the mount instead");
            }
            continue;
        };
        if sets(volume, "copyImage") && !is_container {
            report("/copyImage", NEEDS_IMAGE);
        }
        let own = parts(path);
        let overlaps = |(other, can_contain): &&(&str, bool)| {
            let other = parts(other);
            own == other
                || own.starts_with(&other) && !can_contain
                || other.starts_with(&own) && !is_container
        };
        if let Some(error) = path_error(path, is_container) {
            report("/path", error);
        } else if is_container && !path.starts_with('/') {
            report(
                "/path",
                "must be absolute in a container: use the directory where the image stores its data, such as /data",
            );
        } else if is_top(path) {
            report(
                "/path",
                "must name a subdirectory of the task's directory, such as data",
            );
        } else if let Some((other, _)) = taken.iter().find(overlaps) {
            report("/path", &format!("overlaps '{other}': choose another path"));
        } else {
            taken.push((path, is_container));
        }
    }
}

/// Checks the mounts and files of a program, which is `template` itself or one of its init steps.
pub(crate) fn check_program(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    let mounted = list(program, "/run/files").filter(|(_, it)| !sets(it, "seed"));
    let mut taken = paths(template, "/volumes");
    taken.extend(mounted.filter_map(|(_, it)| text(it, "/path")).map(parts));
    for (index, mount) in list(program, "/run/mounts") {
        let mut report = |field: &str, message: &str| {
            problems.push(problem(format!("/run/mounts/{index}{field}"), message));
        };
        let path = text(mount, "/path").unwrap_or_default();
        let own = parts(path);
        let is_process_volume = !has_image(program) && sets(mount, "sharedVolume");
        if has_image(program) {
            check_options(mount, &mut report);
        } else {
            let fields = [
                "volume",
                "scratch",
                "tmpfs",
                "subPath",
                "copyImage",
                "create",
            ];
            let mut fields = fields
                .into_iter()
                .chain(is_process_volume.then_some("readOnly"));
            if let Some(field) = fields.find(|it| sets(mount, it)) {
                report(&format!("/{field}"), NEEDS_IMAGE);
            } else if !is_process_volume && text(template, "/run/sandbox") != Some("isolated") {
                report(
                    "",
                    "needs `run.image` or `run.sandbox: isolated`; other processes already see the node's files",
                );
            }
        }
        let is_invalid = |path: &str| !path.starts_with('/') || path_error(path, true).is_some();
        if text(mount, "/hostPath").is_some_and(is_invalid) {
            report("/hostPath", "must be an absolute path without '..'");
        }
        if let Some(message) = path_error(path, !is_process_volume) {
            report("/path", message);
        } else if is_top(path) {
            report(
                "/path",
                "must be below the root or the task's directory, such as /data",
            );
        } else if taken.contains(&own) {
            report(
                "/path",
                "is also the path of a file, a volume or another mount: choose another",
            );
        } else if is_process_volume
            && taken
                .iter()
                .any(|it| it.starts_with(&own) || own.starts_with(it))
        {
            report(
                "/path",
                "overlaps a file, a volume or another mount, which only a container allows: choose another path",
            );
        }
        taken.push(own);
    }
    check_files(program, template, problems);
}

fn check_options(mount: &Value, report: &mut impl FnMut(&str, &str)) {
    if let Some(path) = text(mount, "/subPath") {
        if sets(mount, "tmpfs") {
            report(
                "/subPath",
                "a tmpfs is always new and empty: remove it, or use `scratch`",
            );
        } else if path_error(path, false).is_some() {
            report(
                "/subPath",
                "must be a relative path without '..', such as uploads",
            );
        }
    }
    if sets(mount, "copyImage") && !is_managed(mount) {
        report("/copyImage", "needs `volume`, `sharedVolume` or `scratch`");
    }
    if sets(mount, "create") && !sets(mount, "hostPath") {
        report("/create", "applies only to `hostPath`: remove it");
    }
    if text(mount, "/tmpfs/mode").is_some_and(|it| parse_mode(it).is_none()) {
        report(
            "/tmpfs/mode",
            "must be three or four octal digits, such as \"1777\"",
        );
    }
    if text(mount, "/tmpfs/size") == Some("0") {
        report("/tmpfs/size", "must be greater than zero, such as 64Mi");
    }
}

fn check_files(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    let mounts = list(program, "/run/mounts").chain(list(template, "/volumes"));
    let mounts: Vec<_> = mounts
        .filter_map(|(_, it)| Some((parts(text(it, "/path")?), it)))
        .collect();
    for (index, file) in list(program, "/run/files") {
        let mut report = |field: &str, message: &str| {
            problems.push(problem(format!("/run/files/{index}/{field}"), message));
        };
        if !has_image(program) {
            let fields = ["mode", "owner", "seed"].into_iter();
            fields
                .filter(|it| sets(file, it))
                .for_each(|it| report(it, NEEDS_IMAGE));
            continue;
        }
        if text(file, "/mode").is_some_and(|it| parse_mode(it).is_none_or(|it| it > 0o777)) {
            report(
                "mode",
                "must be an octal mode from \"0000\" to \"0777\", such as \"0440\"",
            );
        }
        if text(file, "/owner").is_some_and(|it| !it.splitn(2, ':').all(is_account)) {
            report(
                "owner",
                "must be USER or USER:GROUP, each a name or a number, such as \"1000:1000\"",
            );
        }
        if !sets(file, "seed") {
            continue;
        }
        let own = parts(text(file, "/path").unwrap_or_default());
        let around = mounts.iter().filter(|(it, _)| own.starts_with(it));
        let nearest = around.max_by_key(|(it, _)| it.len());
        if sets(file, "template") {
            report(
                "seed",
                "would write a template, which can contain secrets, to the disk: remove it, and the file is mounted instead",
            );
        } else if !nearest
            .is_some_and(|(path, it)| is_managed(it) && (*path != own || sets(it, "subPath")))
        {
            report(
                "seed",
                "needs a `path` inside a volume, a sharedVolume or a scratch mount",
            );
        }
    }
}

/// Checks that each mounted volume is one that the workload declares.
pub(crate) fn check_mounted_volumes(
    spec: &Value,
    reader: TemplateReader<'_>,
    problems: &mut Vec<Problem>,
) {
    let mut declared = BTreeSet::new();
    for place in reader.pointers(spec) {
        declared.extend(
            list(spec, &format!("{place}/volumes")).filter_map(|(_, it)| text(it, "/name")),
        );
    }
    for program in reader.programs(spec) {
        let mounts = format!("{program}/run/mounts");
        for (index, mount) in list(spec, &mounts) {
            if let Some(name) = text(mount, "/volume").filter(|it| !declared.contains(it)) {
                let message =
                    format!("no volume is named '{name}': declare it in the main task's `volumes`");
                problems.push(problem(format!("{mounts}/{index}/volume"), message));
            }
        }
    }
}
