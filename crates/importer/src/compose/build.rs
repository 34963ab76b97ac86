//! Names the image of a service with `build`, and reads its build context for ports.

use super::merge::pairs;
use super::project::Project;
use crate::input::{bytes_of, decode, is_visible, walk};
use crate::secrets;
use crate::text::quote;
use crate::tree::Node;
use crate::workload::{Application, Workload};

const MAX_SCANNED_FILES: usize = 200;
const MAX_SCANNED_BYTES: u64 = 64 << 10;

/// The `EXPOSE` arguments of the target stage and the stages that it is built from.
fn exposed(dockerfile: &str, target: Option<&str>) -> Vec<String> {
    let mut stages: Vec<(String, Vec<String>)> = Vec::new();
    for line in dockerfile.lines() {
        let mut words = line.split_whitespace().filter(|it| !it.starts_with("--"));
        match words.next().map(str::to_ascii_uppercase).as_deref() {
            Some("FROM") => {
                let base = words.next().unwrap_or_default();
                let inherited = stages.iter().find(|it| it.0 == base).map(|it| it.1.clone());
                stages.push((
                    words.nth(1).unwrap_or_default().to_owned(),
                    inherited.unwrap_or_default(),
                ));
            }
            Some("EXPOSE") => {
                if let Some(stage) = stages.last_mut() {
                    stage.1.extend(words.map(str::to_owned));
                }
            }
            _ => {}
        }
    }
    let stage = stages
        .iter()
        .find(|it| Some(it.0.as_str()) == target)
        .or(stages.last());
    stage.map(|it| it.1.clone()).unwrap_or_default()
}

/// Sets the image, and returns the ports that the Dockerfile exposes.
pub(super) fn convert(
    build: &Node,
    project: &Project<'_>,
    workload: &mut Workload,
    app: &mut Application,
) -> Vec<String> {
    let registry = project
        .options
        .registry
        .as_deref()
        .map(|it| it.trim_end_matches('/'));
    let named = workload.main.image.take();
    let image = match (named, registry) {
        (Some(image), None) if image.contains('/') => image,
        (named, _) => {
            let name = named.map_or_else(
                || format!("{}-{}:latest", project.name, workload.name),
                |it| crate::text::base_name(&it).to_owned(),
            );
            format!("{}/{name}", registry.unwrap_or("localhost:5000"))
        }
    };
    let context = build
        .text()
        .or_else(|| build.get("context").text())
        .unwrap_or_else(|| ".".to_owned());
    if context.contains("://") && context.contains('@') {
        app.error(
            build,
            "the build context is a URL with credentials; remove them",
        );
    }
    let is_remote = context.contains("://") || context.starts_with("git@");
    let directory = project.path(build, &context);
    let mut command = format!("docker build -t {}", quote(&image));
    let named_file = build.get("dockerfile").text();
    let dockerfile = directory.join(named_file.as_deref().unwrap_or("Dockerfile"));
    if let Some(file) = named_file {
        command += &format!(
            " -f {}",
            quote(&if is_remote {
                file
            } else {
                dockerfile.display().to_string()
            })
        );
    }
    let target = build.get("target").text();
    if let Some(target) = &target {
        command += &format!(" --target {}", quote(target));
    }
    for (name, value) in pairs(&build.get("args")) {
        // Without a value, Docker takes the argument from the environment.
        let value = value.text().filter(|it| {
            !value.has_secrets()
                && !secrets::is_secret_field(&name, it)
                && !secrets::is_known(it, app)
        });
        command += &format!(
            " --build-arg {}",
            quote(&value.map_or(name.clone(), |it| format!("{name}={it}")))
        );
    }
    let context = if is_remote {
        context
    } else {
        directory.display().to_string()
    };
    app.action(
        build,
        &format!(
            "build and push the image: {command} {} && docker push {}",
            quote(&context),
            quote(&image)
        ),
    );
    workload.main.image = Some(image);
    for path in walk(&directory, MAX_SCANNED_FILES, &is_visible) {
        let is_prose = path
            .extension()
            .is_some_and(|it| it == "md" || it == "lock");
        let is_compose = path
            .file_name()
            .is_some_and(|it| it.to_string_lossy().contains("compose."));
        if !is_prose
            && !is_compose
            && path
                .metadata()
                .is_ok_and(|it| it.len() <= MAX_SCANNED_BYTES)
        {
            let text = bytes_of(&path)
                .ok()
                .and_then(|it| String::from_utf8(it).ok());
            workload
                .built_in
                .extend(text.map(|it| (path.display().to_string(), it)));
        }
    }
    exposed(
        &bytes_of(&dockerfile)
            .and_then(|it| decode(&it))
            .unwrap_or_default(),
        target.as_deref(),
    )
}
