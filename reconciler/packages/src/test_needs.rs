//! Renders a test ahead of its run, to find what its cluster must provide.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::template::{Dependency, DependencyClient};
use kelson_reconciler::{ManifestChecker, PredictedSource};
use kelson_reconciler_core::manifest::{LoadedObject, decode_lossy};
use serde_json::Value;

use crate::catalog::Catalog;
use crate::change::Change;
use crate::error::Error;
use crate::install::{InstallRequest, install};
use crate::options::Values;
use crate::package::Package;
use crate::render::render;
use crate::repository::Repository;
use crate::test_format::{PackageTest, Step, TestEnvironment};

/// What the instance and the client of a test use, with any of the options that it sets.
#[derive(Debug, Default)]
pub struct TestNeeds {
    /// The clients and lockfiles of each task's dependencies.
    pub dependencies: BTreeSet<Vec<(DependencyClient, String)>>,
    /// The keys of the package's own secrets, and whether each can be rotated.
    pub secrets: BTreeMap<String, bool>,
    /// Whether a task has a workload certificate.
    pub has_certificates: bool,
}

/// Stands in for a cluster's values while a test is only rendered.
pub(crate) fn placeholders() -> TestEnvironment {
    TestEnvironment {
        scratch: "/tmp".to_owned(),
        address: "http://127.0.0.1:1".to_owned(),
    }
}

impl PackageTest {
    /// Installs the package with these options, and the client, into an empty repository.
    pub(crate) fn render(
        &self,
        (package, instance): (&Package, &str),
        (catalog, checker): (&Catalog, &ManifestChecker),
        set: &Values,
    ) -> Result<(Change, PredictedSource), Error> {
        let request = InstallRequest {
            package: package.name.clone(),
            version: Some(package.spec.version.clone()),
            name: Some(instance.to_owned()),
            namespace: self.namespace.clone(),
            profile: self.profile.clone(),
            set: placeholders().settings(set),
        };
        let mut change = install(&Repository::empty(), catalog, checker, &request)?;
        if self.client.is_some() {
            let (values, client) = (change.instance.values()?, ("lint-client", &[][..]));
            let overlay =
                self.client_overlay((package, "../package"), client, &values, &placeholders())?;
            change
                .files
                .insert("kelson/client.yaml".to_owned(), Some(overlay.into()));
            let files = package.files.iter();
            change
                .files
                .extend(files.map(|(path, it)| (format!("package/{path}"), Some(it.clone()))));
        }
        let rendered = render(&Repository::empty().edited(change.files.clone()), checker)?;
        match rendered.desired.errors() {
            errors if errors.is_empty() => Ok((change, rendered)),
            errors => Err(Error::invalid("", errors)),
        }
    }

    /// Finds what it needs.
    ///
    /// # Errors
    /// The package is invalid with some of its options.
    pub fn needs(
        &self,
        package: &Package,
        catalog: &Catalog,
        checker: &ManifestChecker,
    ) -> Result<TestNeeds, Error> {
        let of_steps = self.steps.iter().filter_map(|it| match it {
            Step::Upgrade(set) => Some(set),
            _ => None,
        });
        let of_drill = self.drill.iter().flat_map(|it| it.changes()).map(|it| it.1);
        let (mut needs, mut set) = (TestNeeds::default(), Values::new());
        for changed in [&self.set].into_iter().chain(of_steps).chain(of_drill) {
            set.extend(changed.clone());
            let (change, rendered) =
                self.render((package, &package.name), (catalog, checker), &set)?;
            needs.add(&change, &rendered);
        }
        Ok(needs)
    }
}

impl TestNeeds {
    pub(crate) fn add(&mut self, change: &Change, rendered: &PredictedSource) {
        let instance = &change.instance;
        for object in rendered.desired.loaded.objects.iter() {
            let spec = object.desired.spec.value();
            for program in rendered.kinds.programs(&object.desired.key.kind, &spec) {
                let at = format!("{program}/run");
                let run = spec.pointer(&at).unwrap_or(&Value::Null);
                let path = run.pointer("/certificate/path").and_then(Value::as_str);
                self.has_certificates |= path.is_some_and(|it| !it.is_empty());
                self.dependencies
                    .insert(lockfiles(change, object, (&at, run)));
            }
            let used = object.file_refs.iter().filter_map(|it| it.secret.as_ref());
            for name in used {
                let mut own = instance.package.spec.secrets.iter();
                let found = own.find(|(key, it)| it.is_own() && instance.secret(key) == *name);
                self.secrets.extend(
                    found.map(|(key, it)| (key.clone(), it.can_rotate(&instance.record.profile))),
                );
            }
        }
    }
}

/// The dependencies of the `run` at this pointer. The agent reports one without a lockfile.
fn lockfiles(
    change: &Change,
    object: &LoadedObject,
    (at, run): (&str, &Value),
) -> Vec<(DependencyClient, String)> {
    let items = |field: &str| {
        run.get(field)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let lockfile = |dependency: &Value| {
        let dependency: Dependency = serde_json::from_value(dependency.clone()).ok()?;
        let is_lockfile = |it: &Value| it.get("path").is_some_and(|it| *it == dependency.lockfile);
        let (index, file) = items("files").enumerate().find(|it| is_lockfile(it.1))?;
        let pointer = format!("{at}/files/{index}/digest");
        let text = match object.file_refs.iter().find(|it| it.digest_at == pointer) {
            Some(source) => {
                let mut paths = source.paths.iter();
                let bytes = paths.find_map(|it| change.files.get(it)?.as_ref())?;
                decode_lossy(bytes)
            }
            None => file.get("content")?.as_str()?.to_owned(),
        };
        Some((dependency.client, text))
    };
    items("dependencies").filter_map(lockfile).collect()
}
