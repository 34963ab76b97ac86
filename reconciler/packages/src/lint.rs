//! Checks a package without a cluster, by installing it into an empty repository in memory.

use kelson_model::code::Code;
use kelson_model::object::{Namespace, PrunePolicy};
use kelson_model::source::Fault;
use kelson_reconciler::{ManifestChecker, PredictedSource, validation};
use kelson_reconciler_core::manifest::{
    LoadedObject, decode_lossy, diagnostic_at, pointer_join, sort_and_truncate,
};
use serde::Serialize;
use serde_json::Value;

use crate::catalog::Catalog;
use crate::change::Change;
use crate::confinement::source_faults;
use crate::document::Document;
use crate::drill_format::Episode;
use crate::error::Error;
use crate::image::IMAGE;
use crate::install::{InstallRequest, Setting, install};
use crate::options::{NAME, Values, fill, holds, text_of, variables_in};
use crate::package::{DEV, PRODUCTION, Package, SPEC_FILE, profile_path};
use crate::render::render;
use crate::repository::Repository;
use crate::test_format::{PackageTest, Step};
use crate::test_needs::{TestNeeds, placeholders};

/// The instance that is rendered. It differs from every default, to reveal a fixed name.
const INSTANCE: &str = "lint-instance";

/// The findings about one package. Paths are relative to its folder.
#[derive(Debug, Clone, Default, Serialize)]
pub struct LintReport {
    /// What makes it invalid.
    pub errors: Vec<Fault>,
    /// Likely mistakes.
    pub warnings: Vec<Fault>,
}

/// Lints a package of a catalog, which also provides its dependencies.
pub fn lint(package: &Package, catalog: &Catalog, checker: &ManifestChecker) -> LintReport {
    let mut linter = Linter {
        package,
        catalog,
        checker,
        report: LintReport::default(),
    };
    linter.run();
    let finish = |mut faults: Vec<Fault>| {
        faults.iter_mut().for_each(|it| relocate(it, package));
        // Each profile and variant repeats an error of the base.
        faults.sort_by(|a, b| place(a).cmp(&place(b)));
        faults.dedup_by(|a, b| place(a) == place(b));
        sort_and_truncate(faults)
    };
    LintReport {
        errors: finish(linter.report.errors),
        warnings: finish(linter.report.warnings),
    }
}

fn place(fault: &Fault) -> (&str, u32, u32, &str) {
    (&fault.file, fault.line, fault.column, &fault.message)
}

/// A path of the rendered repository as one of the package, if it is in there.
fn in_package(path: &str) -> Option<String> {
    let vendored = path.strip_prefix(&format!("kelson/packages/{INSTANCE}/"));
    vendored
        .or(path.strip_prefix("package/"))
        .map(str::to_owned)
}

/// Makes paths relative to the package. An error in a base is reported at the overlay that deploys
/// it, which an author never sees, so it moves to its first related place.
fn relocate(fault: &mut Fault, package: &Package) {
    fault
        .related
        .retain_mut(|it| in_package(&it.file).map(|path| it.file = path).is_some());
    if let Some(path) = in_package(&fault.file) {
        fault.file = path;
    } else if !package.files.contains_key(&fault.file) && !fault.related.is_empty() {
        let place = fault.related.remove(0);
        let text = package
            .files
            .get(&place.file)
            .map(|it| decode_lossy(it))
            .unwrap_or_default();
        let line = text.lines().nth(place.line.saturating_sub(1) as usize);
        *fault = Fault {
            line: place.line,
            column: place.column,
            source_line: line.unwrap_or_default().to_owned(),
            related: std::mem::take(&mut fault.related),
            ..Fault::for_file(fault.code.clone(), place.file, &fault.message, &fault.hint)
        };
    }
}

struct Linter<'a> {
    package: &'a Package,
    catalog: &'a Catalog,
    checker: &'a ManifestChecker,
    report: LintReport,
}

impl Linter<'_> {
    fn run(&mut self) {
        let package = self.package;
        for path in [
            "README.md".to_owned(),
            profile_path(DEV),
            profile_path(PRODUCTION),
        ] {
            if !package.files.contains_key(&path) {
                let fault = Fault::for_file(Code::MissingFile, path, "this file is missing", "");
                self.report.errors.push(fault);
            }
        }
        for profile in package.profiles() {
            let outcome = self.check_profile(profile);
            self.take(outcome, SPEC_FILE);
        }
        let of_options = package.spec.options.values().flat_map(|it| &it.profiles);
        let of_rules = package
            .spec
            .upgrades
            .iter()
            .flat_map(|it| it.profiles.values().chain(&it.migrates));
        let of_secrets = &package.spec.accepts_new_secrets;
        for profile in of_options.chain(of_rules).chain(of_secrets) {
            self.take(package.defaults(profile), SPEC_FILE);
        }
        let tests = self.take(package.tests(), SPEC_FILE);
        if tests.as_ref().is_some_and(Vec::is_empty) {
            let (message, hint) = ("the package has no test", "add a PackageTest in tests/");
            self.report.warnings.push(Fault::for_file(
                Code::SuspiciousValue,
                SPEC_FILE,
                message,
                hint,
            ));
        }
        // The stages build on each other, so that one mistake gives one error.
        for profile in package.profiles() {
            self.check_variant(profile, Vec::new(), true);
        }
        for (key, option) in package.options() {
            for choice in &option.choices {
                let profile = option.profiles.first().map_or(DEV, String::as_str);
                self.check_variant(profile, vec![(key.to_owned(), text_of(choice))], false);
            }
        }
        if package.has_image_option() {
            let image = (IMAGE.to_owned(), "registry.example/image:1".to_owned());
            self.check_variant(PRODUCTION, vec![image], false);
        }
        for test in tests.unwrap_or_default() {
            if self.report.errors.is_empty() {
                let outcome = self.check_test(&test);
                self.take(outcome, &test.path);
            }
        }
    }

    /// Records an error; one without a position is attributed to `file`.
    fn take<T>(&mut self, outcome: Result<T, Error>, file: &str) -> Option<T> {
        let errors = &mut self.report.errors;
        let record = |error: Error| match error.faults.is_empty() {
            true => errors.push(Fault::for_file(
                Code::BadValue,
                file,
                error.message,
                error.hint,
            )),
            false => errors.extend(error.faults),
        };
        outcome.map_err(record).ok()
    }

    fn check_profile(&mut self, profile: &str) -> Result<(), Error> {
        let documents = self.package.profile_documents(profile)?;
        let errors = &mut self.report.errors;
        for document in &documents {
            for field in ["namespace", "deploy"] {
                let at = format!("/spec/{field}");
                if document.value.pointer(&at).is_some() {
                    let message = format!("a profile cannot set `{field}`");
                    errors.push(document.fault(&at, message, "the user's overlay sets it"));
                }
            }
        }
        let options = self
            .package
            .spec
            .options
            .iter()
            .filter(|(_, it)| it.check_profile(profile).is_ok())
            .map(|(key, it)| (key.as_str(), Some(it)));
        for (key, option) in options.chain([(NAME, None)]) {
            let at = pointer_join("/spec/vars", key);
            let found = documents
                .iter()
                .find_map(|it| Some((it, it.value.pointer(&at)?)));
            match (found, documents.last()) {
                (Some((document, value)), _) => {
                    let why = option.and_then(|it| it.check(value).err());
                    let message = why.map(|why| format!("invalid default of \"{key}\": {why}"));
                    errors.extend(message.map(|it| document.fault(&at, it, "")));
                }
                (None, Some(lowest)) => {
                    let message = format!("\"{key}\" has no default");
                    errors.push(lowest.fault("/spec/vars", message, "add it to `spec.vars`"));
                }
                (None, None) => {}
            }
        }
        Ok(())
    }

    fn install(
        &self,
        profile: &str,
        namespace: Namespace,
        set: Vec<Setting>,
    ) -> Result<Change, Error> {
        let request = InstallRequest {
            package: self.package.name.clone(),
            version: Some(self.package.spec.version.clone()),
            name: Some(INSTANCE.to_owned()),
            namespace,
            profile: profile.to_owned(),
            set,
        };
        install(&Repository::empty(), self.catalog, self.checker, &request)
    }

    fn render(&self, change: &Change) -> Result<PredictedSource, Error> {
        let rendered = render(
            &Repository::empty().edited(change.files.clone()),
            self.checker,
        )?;
        match rendered.desired.errors() {
            errors if errors.is_empty() => Ok(rendered),
            errors => Err(Error::invalid("", errors)),
        }
    }

    /// Renders one choice of options. `is_default`: it also applies the rules for packages.
    fn check_variant(&mut self, profile: &str, set: Vec<Setting>, is_default: bool) {
        if !self.report.errors.is_empty() {
            return;
        }
        let change = self.install(profile, Namespace::default_namespace(), set);
        let rendered = change.and_then(|mut change| {
            // Without the overlay's namespace, one that a base sets becomes visible.
            let text = change
                .instance
                .overlay_text()
                .replace("  namespace: \"default\"\n", "");
            change
                .files
                .insert(change.instance.overlay(), Some(text.into()));
            Ok((self.render(&change)?, change.instance.values()?, change))
        });
        let Some((rendered, values, change)) =
            self.take(rendered, SPEC_FILE).filter(|_| is_default)
        else {
            return;
        };
        let is_own =
            |it: &Fault| it.file == change.instance.overlay() || in_package(&it.file).is_some();
        let warnings = validation(&rendered.desired).warnings.into_iter();
        self.report.warnings.extend(warnings.filter(is_own));
        for object in rendered.desired.loaded.objects.iter() {
            if change.instance.owns(object) {
                let programs = rendered
                    .kinds
                    .programs(&object.desired.key.kind, &object.desired.spec.value());
                self.report.errors.extend(object_faults(object, &programs));
                self.report
                    .errors
                    .extend(source_faults(&change.instance, object));
                self.check_secrets(object, &change, &values);
            }
        }
        self.check_connections(&rendered, &values);
    }

    fn check_secrets(&mut self, object: &LoadedObject, change: &Change, values: &Values) {
        let generated = change.missing_secrets();
        for need in &object.file_refs {
            let Some(secret) = &need.secret else { continue };
            let is_option = values.values().any(|it| it.as_str() == Some(&secret.name));
            if !is_option && !generated.iter().any(|it| it.name == secret.name) {
                let message = "nothing generates this secret".to_owned();
                let hint = "declare KEY in `spec.secrets`, and refer to \"$(vars.name)-KEY\"";
                let fault =
                    diagnostic_at(object, &need.pointer, Code::BadSecret, message, hint.into());
                self.report.errors.push(fault);
            }
        }
    }

    fn check_connections(&mut self, rendered: &PredictedSource, values: &Values) {
        for (index, line) in self.package.spec.connect.iter().enumerate() {
            if !holds(line.when.as_deref(), values) {
                continue;
            }
            let texts = [&line.workload, &line.port, &line.subset, &line.text];
            let texts = texts.into_iter().flatten().chain([&line.label]);
            let mut variables = texts.flat_map(|it| variables_in(it));
            let why = match (
                variables.find(|it| !values.contains_key(*it)),
                &line.workload,
            ) {
                (Some(unknown), _) => Some(format!("there is no variable {unknown}")),
                (None, Some(workload)) => {
                    let port = line.port.as_ref().map(|it| fill(it, values));
                    missing(rendered, workload, values, port.as_deref())
                }
                (None, None) => None,
            };
            let at = format!("/spec/connect/{index}");
            self.report
                .errors
                .extend(why.map(|it| self.package.document.fault(&at, it, "")));
        }
    }

    fn check_test(&mut self, test: &PackageTest) -> Result<(), Error> {
        let (package, tools) = ((self.package, INSTANCE), (self.catalog, self.checker));
        let (change, rendered) = test.render(package, tools, &test.set)?;
        let values = change.instance.values()?;
        let invalid_option = |set: &Values| {
            let settings = placeholders().settings(set);
            let mut errors = settings
                .iter()
                .filter_map(|(key, text)| package.0.parse_option(key, text, &values).err());
            errors.next().map(|it| it.message)
        };
        let bytes = self
            .package
            .files
            .get(&test.path)
            .cloned()
            .unwrap_or_default();
        let document = Document::read(&test.path, &bytes).map_err(|it| Error::invalid("", it))?;
        for (index, step) in test.steps.iter().enumerate() {
            let why = match step {
                Step::Kill(it) | Step::Replace(it) => {
                    missing(&rendered, &it.workload, &values, None)
                }
                Step::Plan { workload, .. } | Step::KillAll(workload) => {
                    missing(&rendered, workload, &values, None)
                }
                Step::Rotate(key) if !self.package.spec.secrets.contains_key(key) => {
                    Some(format!("the package has no secret \"{key}\""))
                }
                Step::Upgrade(set) => invalid_option(set),
                Step::Profile(name) => self.package.defaults(name).err().map(|it| it.message),
                _ => None,
            };
            let at = format!("/spec/steps/{index}");
            self.report
                .errors
                .extend(why.map(|it| document.fault(&at, it, "")));
        }
        let Some(drill) = &test.drill else {
            return Ok(());
        };
        let mut wrong = |at: &str, why: Option<String>| {
            let fault = |why| document.fault(&format!("/spec/drill/{at}"), why, "");
            self.report.errors.extend(why.map(fault));
        };
        for (at, workload, port) in drill.workloads() {
            wrong(&at, missing(&rendered, workload, &values, port));
        }
        for (at, set) in drill.changes() {
            wrong(at, invalid_option(set));
        }
        if drill.episodes().contains(&Episode::Rotate) {
            let mut needs = TestNeeds::default();
            needs.add(&change, &rendered);
            for (key, _) in needs.secrets.iter().filter(|it| !it.1) {
                let message = format!("the secret \"{key}\" cannot be rotated in this profile");
                let hint = "list the profile in its `rotate`, or set `omit: [rotate]`";
                let fault = document.fault("/spec/drill", message, hint);
                self.report.errors.push(fault);
            }
        }
        Ok(())
    }
}

/// Why `KIND/NAME`, or its port, does not exist.
fn missing(
    rendered: &PredictedSource,
    workload: &str,
    values: &Values,
    port: Option<&str>,
) -> Option<String> {
    let filled = fill(workload, values);
    let mut objects = rendered.desired.loaded.objects.iter().map(|it| &it.desired);
    let Some(object) = objects.find(|it| format!("{}/{}", it.key.kind, it.key.name) == filled)
    else {
        return Some(format!(
            "there is no workload \"{workload}\"; write KIND/$(vars.name)"
        ));
    };
    let (port, spec) = (port?, object.spec.value());
    let programs = rendered.kinds.programs(&object.key.kind, &spec);
    let lists = programs
        .iter()
        .filter_map(|it| spec.pointer(&format!("{it}/ports"))?.as_array());
    let has_port = lists
        .flatten()
        .any(|it| it.get("name").and_then(Value::as_str) == Some(port));
    (!has_port).then(|| format!("{workload} has no port \"{port}\""))
}

/// The rules that let instances coexist, and keep their data.
fn object_faults(object: &LoadedObject, programs: &[String]) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut wrong = |at: &str, message: &str, hint: &str| {
        faults.push(diagnostic_at(
            object,
            at,
            Code::BadValue,
            message.to_owned(),
            hint.to_owned(),
        ));
    };
    let (key, document) = (&object.desired.key, object.document());
    if !key.name.starts_with(INSTANCE) {
        let hint = "start it with $(vars.name), so that instances can coexist";
        wrong(
            "/metadata/name",
            "this name is the same in every instance",
            hint,
        );
    }
    if object.spans.is_explicit("/metadata/namespace") {
        wrong(
            "/metadata/namespace",
            "a package cannot set a namespace",
            "remove it",
        );
    }
    let items = |at: &str| {
        document
            .pointer(at)
            .and_then(Value::as_array)
            .map_or(0, Vec::len)
    };
    for program in programs {
        let ports = format!("/spec{program}/ports");
        for at in (0..items(&ports)).map(|index| format!("{ports}/{index}/port")) {
            if object.spans.is_explicit(&at) {
                wrong(&at, "a package cannot fix a host port", "use `servicePort`");
            }
        }
        let volumes = format!("/spec{program}/volumes");
        if items(&volumes) > 0 && object.desired.lifecycle.prune == PrunePolicy::Auto {
            let hint = "set `metadata.lifecycle.prune: confirm`";
            wrong(
                &volumes,
                "an object with data is pruned without confirmation",
                hint,
            );
        }
    }
    faults
}
