//! Names the images of services with `build`, and describes how to build them.

use std::path::Path;

use super::merge::pairs;
use super::project::Project;
use crate::text::{self, quote};
use crate::tree::Node;
use crate::workload::{Application, Workload};
use crate::{Build, secrets};

fn is_remote(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@")
}

fn add_options(node: &Node, project: &Project<'_>, build: &mut Build, app: &Application) {
    let mut add = |option: &str, value: String| build.options.extend([option.to_owned(), value]);
    for (key, option) in [
        ("target", "--target"),
        ("network", "--network"),
        ("shm_size", "--shm-size"),
        ("platforms", "--platform"),
        ("ssh", "--ssh"),
        ("extra_hosts", "--add-host"),
    ] {
        node.get(key)
            .texts()
            .into_iter()
            .for_each(|it| add(option, it));
    }
    for (name, at) in pairs(&node.get("args")) {
        let Some(value) = project.value(&name, &at) else {
            continue;
        };
        if at.has_secrets()
            || secrets::is_secret_field(&name, &value)
            || secrets::is_known(&value, app)
        {
            // Without a value, the builder takes the argument from its environment.
            add("--build-arg", name.clone());
            build.environment.push((name, value));
        } else {
            add("--build-arg", format!("{name}={value}"));
        }
    }
    for (name, at) in pairs(&node.get("labels"))
        .iter()
        .filter(|it| !it.1.has_secrets())
    {
        add(
            "--label",
            format!("{name}={}", at.text().unwrap_or_default()),
        );
    }
    for (name, at) in pairs(&node.get("additional_contexts")) {
        let written = at.text().unwrap_or_default();
        if written.starts_with("service:") {
            node.get("additional_contexts")
                .reject("name that service's image in the Dockerfile");
        } else if is_remote(&written) {
            add("--build-context", format!("{name}={written}"));
        } else {
            add(
                "--build-context",
                format!("{name}={}", project.path(&at, &written).display()),
            );
        }
    }
    for entry in node.get("secrets").items() {
        let name = entry
            .text()
            .or(entry.get("source").text())
            .unwrap_or_default();
        let (definition, id) = (
            project.root.get("secrets").key(&name),
            entry.get("target").text().unwrap_or(name),
        );
        if let Some(file) = definition.get("file").text() {
            add(
                "--secret",
                format!("id={id},src={}", project.path(&definition, &file).display()),
            );
        } else if let Some(variable) = definition.get("environment").text() {
            add("--secret", format!("id={id},env={variable}"));
            let value = project.variables.get(&variable).and_then(Node::peek);
            build.environment.extend(value.map(|it| (variable, it)));
        }
    }
    for (key, option) in [("no_cache", "--no-cache"), ("pull", "--pull")] {
        build
            .options
            .extend(node.get(key).is_true().then(|| option.to_owned()));
    }
}

fn describe(node: &Node, image: String, project: &Project<'_>, app: &mut Application) -> Build {
    let at = if node.peek().is_some() {
        node.clone()
    } else {
        node.get("context")
    };
    let (mut context, mut dockerfile) = (
        at.text().unwrap_or_else(|| ".".to_owned()),
        node.get("dockerfile").text(),
    );
    if context.starts_with("http") && context.contains("://") && context.contains('@') {
        app.error(
            node,
            "the build context is a URL with credentials; remove them",
        );
    }
    if !is_remote(&context) {
        let directory = project.path(&at, &context);
        dockerfile = dockerfile.map(|it| directory.join(it).display().to_string());
        context = directory.display().to_string();
    }
    let mut build = Build {
        image,
        context,
        dockerfile,
        inline: node.get("dockerfile_inline").text(),
        ..Build::default()
    };
    add_options(node, project, &mut build, app);
    build
}

fn instruction(build: &Build) -> String {
    if build.inline.is_some() {
        return format!(
            "import with --build, which builds {} from dockerfile_inline",
            build.image
        );
    }
    let mut words = vec!["-t", &build.image];
    words.extend(build.dockerfile.iter().flat_map(|it| ["-f", it]));
    words.extend(
        build
            .options
            .iter()
            .chain([&build.context])
            .map(String::as_str),
    );
    let words = Vec::from_iter(words.into_iter().map(quote)).join(" ");
    format!(
        "import with --build, or run: docker build {words} && docker push {}",
        quote(&build.image)
    )
}

pub(super) fn convert(project: &Project<'_>, workloads: &mut [Workload], app: &mut Application) {
    let options = project.options;
    let registry = options
        .registry
        .as_deref()
        .map(|it| it.trim_end_matches('/'));
    // Other services can name the image that one builds.
    let mut built: Vec<(String, String)> = Vec::new();
    let untagged = |it: &str| it.trim_end_matches(":latest").to_owned();
    for workload in workloads.iter_mut() {
        let node = workload.main.at.get("build");
        if !node.exists() {
            continue;
        }
        let generated = || {
            format!(
                "{}:latest",
                text::name(&format!("{}-{}", project.name, workload.name))
            )
        };
        let can_pull = workload.main.image.is_some();
        let named = workload.main.image.get_or_insert_with(generated);
        if built.iter().any(|it| it.0 == untagged(named)) {
            node.accept();
            continue;
        }
        let image = match registry {
            None if named.contains('/') => named.clone(),
            _ => format!(
                "{}/{}",
                registry.unwrap_or("localhost:5000"),
                text::base_name(named)
            ),
        };
        let build = describe(&node, image, project, app);
        let dockerfile = build
            .dockerfile
            .clone()
            .unwrap_or_else(|| format!("{}/Dockerfile", build.context));
        if can_pull
            && build.inline.is_none()
            && !is_remote(&build.context)
            && !Path::new(&dockerfile).exists()
        {
            app.note(
                &node,
                &format!("{dockerfile} does not exist, so {named} is pulled"),
            );
            continue;
        }
        built.push((
            untagged(named),
            options
                .images
                .get(&build.image)
                .unwrap_or(&build.image)
                .clone(),
        ));
        if !options.builds_images {
            app.action(&node, &instruction(&build));
        }
        app.builds.push(build);
    }
    for image in workloads.iter_mut().filter_map(|it| it.main.image.as_mut()) {
        if let Some((_, reference)) = built.iter().find(|it| it.0 == untagged(image)) {
            image.clone_from(reference);
        }
    }
}
