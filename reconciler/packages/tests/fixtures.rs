//! Small catalogs, and a repository to apply changes to.

use std::sync::Arc;

use kelson_model::framework::{Description, Limits};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::view::FrameworkRow;
use kelson_package_manager::{Catalog, Change, Error, Files, InstallRequest, Repository, scaffold};
use kelson_reconciler::{Components, ManifestChecker, Problem};
use serde_json::Value;

/// Leaves validation to the schemas.
struct NoSandbox;

impl Components for NoSandbox {
    fn describe(&self, _: &Digest, _: &[u8], _: &Limits) -> Result<Description, String> {
        Err("no sandbox".to_owned())
    }

    fn validate(&self, _: &Digest, _: &str, _: &Spec, _: Option<&Spec>) -> Vec<Problem> {
        Vec::new()
    }
}

pub(crate) fn checker() -> ManifestChecker {
    let rows = kelson_plugins_bundle::ALL.iter().map(|it| FrameworkRow {
        built_in: true,
        component: Some(Digest::of(it.name.as_bytes())),
        description: Some(serde_json::from_str(it.description).unwrap()),
        ..FrameworkRow::new(&ObjectKey::new(
            "Framework",
            Namespace::default_namespace(),
            it.name,
        ))
    });
    ManifestChecker::new(Arc::new(NoSandbox), rows.collect())
}

/// A file, a part of it, and what replaces that.
pub(crate) type Replacement<'a> = (&'a str, &'a str, &'a str);

/// The scaffold with replacements, in `folder`: `NAME` or `NAME/VERSION`.
pub(crate) fn package(folder: &str, replacements: &[Replacement<'_>]) -> Files {
    let mut files = scaffold(folder.split('/').next().unwrap()).unwrap();
    for (path, from, to) in replacements {
        let text = String::from_utf8(files.remove(*path).unwrap_or_default().to_vec()).unwrap();
        assert!(text.contains(from), "{path} has no {from}");
        files.insert((*path).to_owned(), text.replacen(from, to, 1).into());
    }
    files
        .into_iter()
        .map(|(path, it)| (format!("{folder}/{path}"), it))
        .collect()
}

/// A package that depends on another through an option of that name.
pub(crate) fn dependent(name: &str, on: &str, more: &str) -> Files {
    let spec = format!(
        "  dependencies: [{{package: {on}, option: {on}{more}}}]\n  options:\n    \
         {on}: {{type: string, description: Its instance.}}\n"
    );
    package(
        name,
        &[
            ("package.yaml", "  options:\n", &spec),
            (
                "profiles/dev.yaml",
                "  vars:\n",
                &format!("  vars:\n    {on}: {on}\n"),
            ),
            (
                "base/server.yaml",
                "  run:\n",
                &format!("  run:\n    env: {{PEER: $(vars.{on})}}\n"),
            ),
        ],
    )
}

pub(crate) fn catalog<const N: usize>(packages: [Files; N]) -> Catalog {
    Catalog::of_files(packages.into_iter().flatten().collect())
}

pub(crate) fn settings(set: &[&str]) -> Vec<(String, String)> {
    let pairs = set.iter().map(|it| it.split_once('=').unwrap());
    pairs
        .map(|(key, text)| (key.to_owned(), text.to_owned()))
        .collect()
}

pub(crate) fn request(package: &str, set: &[&str]) -> InstallRequest {
    InstallRequest {
        package: package.to_owned(),
        version: None,
        name: None,
        namespace: Namespace::default_namespace(),
        profile: "dev".to_owned(),
        set: settings(set),
    }
}

pub(crate) fn install(
    repository: &Repository,
    catalog: &Catalog,
    request: &InstallRequest,
) -> Result<Change, Error> {
    kelson_package_manager::install(repository, catalog, &checker(), request)
}

pub(crate) fn installed(catalog: &Catalog, request: &InstallRequest) -> Repository {
    let empty = Repository::empty();
    empty.edited(install(&empty, catalog, request).unwrap().files)
}

pub(crate) fn text(repository: &Repository, path: &str) -> String {
    String::from_utf8(repository.read(path).unwrap().unwrap().to_vec()).unwrap()
}

pub(crate) fn with_file(repository: &Repository, path: &str, content: &str) -> Repository {
    repository.edited([(path.to_owned(), Some(content.to_owned().into()))].into())
}

/// The specification of a deployed object, in a repository without errors.
pub(crate) fn spec(repository: &Repository, name: &str) -> Value {
    let checked = checker().check(
        &*repository.files(),
        &Default::default(),
        Default::default(),
    );
    let desired = checked.unwrap().desired;
    assert_eq!(desired.errors(), []);
    let mut objects = desired.loaded.objects.iter().map(|it| &it.desired);
    objects.find(|it| it.key.name == name).unwrap().spec.value()
}

/// The message and the hint of a refusal.
pub(crate) fn refusal(outcome: Result<Change, Error>) -> String {
    let error = outcome.map(|it| it.message).unwrap_err();
    format!("{}; {}", error.message, error.hint)
}
