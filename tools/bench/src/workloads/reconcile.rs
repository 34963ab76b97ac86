//! `reconcile`: a repository of 10,000 manifests, through the reconciler's own loader, plan and
//! drift scan, without a kernel.
//!
//! Cold: nothing is remembered, every manifest is read from git, parsed, checked and judged by its
//! framework. Nothing changed: what one beat of the watcher costs. One file changed: from a new
//! commit to a plan. Drift scan: all objects against what is. The reference is serde reading the
//! same YAML from memory into typed structs.

use std::io::{BufWriter, Seek as _, Write as _};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use crate::{Bar, Measure, Options, Plot, Report, Series, peak_memory, timed};
use anyhow::{Context as _, Result, bail, ensure};
use kelson_model::drift::ManualChanges;
use kelson_model::framework::Limits;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::{DesiredObject, Health, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::time::WallTime;
use kelson_plugin_host::{HostConfig, WasmHost};
use kelson_reconciler::source::{GitSource, ManifestSource, Tip};
use kelson_reconciler::{DesiredState, Loader, Problem, SchemaOnly, Validator};
use kelson_reconciler_core::drift::{ScanInput, scan};
use kelson_reconciler_core::manifest::Kinds;
use kelson_reconciler_core::observed::{Observed, ObservedObject};
use kelson_reconciler_core::plan::{
    Comparison, Plan as SyncPlan, PlanContext, SourceControls, apply_gates, plan, release,
};
use kelson_scheduler_api::SchedulerHost;
use kelson_testkit::TestRepo;
use kelson_testkit::manifest::service;
use serde::Deserialize;
use serde_json::json;

const SOURCE: &str = "dev";
const PER_FOLDER: usize = 100;
const MEGABYTE: f64 = 1e6;

pub(super) fn main() -> Result<()> {
    let (options, [size]) = Options::with_sizes([("manifests", 10_000, 1_000)])?;
    let bench = Bench::prepare(options, size)?;
    // First: what others have given back would be used again, and not be counted.
    let held = bench.memory()?;
    let samples = options.pick(5, 2);
    let reference = bench.reference(samples)?;
    let foreign = foreign(size, samples, &bench.kinds)?;

    let cold = bench.cold(samples, &bench.asked)?;
    let schema_only: Arc<dyn Validator> = Arc::new(SchemaOnly);
    let unasked = bench.cold(samples, &schema_only)?;
    let (beat, beat_cpu) = bench.nothing_changed(options.pick(200, 50))?;
    let warm = bench.warm(options.pick(50, 20))?;

    let what = format!(
        "{size} Services in folders of {PER_FOLDER} of a packed git repository, all in the process of the bench; peak memory is its own, samples and reference included"
    );
    let mut report = Report::new("reconcile", what, options);
    let reference = Measure::of("serde_yaml into typed structs, from memory", &reference);
    report.measures = vec![
        Measure::of("cold load", &cold.wall)
            .p50_at_most(size as f64 * 0.12)
            .against(&reference),
        Measure::of_unit("cold load, memory", "MB", &held).p50_at_most(size as f64 * 0.01),
        Measure::of("nothing changed, CPU time", &beat_cpu)
            .p50_at_most(0.1)
            .against(&reference),
        Measure::of("one file changed, to a plan", &warm.total)
            .p50_at_most(5.0)
            .against(&reference),
        Measure::of("drift scan, CPU time", &warm.scan_cpu)
            .p50_at_most(100.0)
            .against(&reference),
    ];
    report.breakdown = vec![
        Measure::of("cold load, CPU time", &cold.cpu),
        Measure::of("cold load: listing the tree", &cold.listing),
        Measure::of("cold load without framework validation", &unasked.wall),
        Measure::of(
            "cold load without framework validation, CPU time",
            &unasked.cpu,
        ),
        Measure::of("as many files of Flux and Argo", &foreign.wall),
        Measure::of("as many files of Flux and Argo, CPU time", &foreign.cpu),
        Measure::of("nothing changed, wall", &beat),
        Measure::of("one file changed, CPU time", &warm.total_cpu),
        Measure::of("one file changed: tip and history", &warm.tip),
        Measure::of("one file changed: listing the tree", &warm.listing),
        Measure::of("one file changed: loading", &warm.loading),
        Measure::of("one file changed: planning", &warm.planning),
        Measure::of("drift scan, wall", &warm.scan),
    ];
    report.peak_memory = peak_memory(std::process::id());
    report.details =
        json!({"objects": size, "yamlBytes": bench.texts.iter().map(String::len).sum::<usize>()});
    report.note("cold: a new source and loader each time; the repository is in the page cache");
    report.note("memory: the growth of peak memory during the first load");
    report.note("one file changed: approval is required, so the plan's digest is computed too; includes comparing the rows from the previous change");
    report.note("nothing changed: one poll of the branch tip without a new commit; it makes no request and writes no log entry");
    report.note("drift scan: exactly one object differs, and the scan must find it");
    report.reference = vec![reference];

    let mut bars: Vec<Bar> = report
        .measures
        .iter()
        .chain(&report.breakdown)
        .filter(|measure| measure.unit == "ms")
        .map(Bar::from)
        .collect();
    bars.extend(report.reference.iter().map(|measure| Bar {
        is_reference: true,
        ..Bar::from(measure)
    }));
    let title = format!("reconcile: {size} manifests");
    let plot = Plot::new(
        &title,
        "bar: median; line: 99th percentile; red: goal; grey: reference",
    )
    .bars("time", "ms", &bars);
    report.publish(&plot)
}

/// A repository with two commits that differ in one file, and what is needed to load it.
struct Bench {
    repo: TestRepo,
    texts: Vec<String>,
    /// The older and the newer commit.
    revisions: [Revision; 2],
    kinds: Kinds,
    asked: Arc<dyn Validator>,
    _cache: tempfile::TempDir,
}

#[derive(Default)]
struct Cold {
    wall: Series,
    cpu: Series,
    listing: Series,
}

#[derive(Default)]
struct Warm {
    total: Series,
    total_cpu: Series,
    tip: Series,
    listing: Series,
    loading: Series,
    planning: Series,
    scan: Series,
    scan_cpu: Series,
}

impl Bench {
    fn prepare(options: Options, size: usize) -> Result<Bench> {
        let cache = tempfile::tempdir_in(options.scratch()?)?;
        let host = WasmHost::new(HostConfig::new(cache.path()))?;
        let component = kelson_plugins_bundle::component("service")
            .context("there is no service in the box")?;
        let digest = Digest::of(component);
        let description = host.load(&digest, component, &Limits::default())?;
        let (kinds, _) = Kinds::new([(description.name.as_str(), &description)]);
        let repo = TestRepo::init()?;
        let texts = (0..size).map(|place| service(&format!("s{place:05}")).yaml());
        let texts: Vec<String> = texts.collect();
        let files = texts.iter().enumerate();
        let first = import(
            repo.path(),
            files.map(|(place, it)| (file(place), it.clone())),
        )?;
        let edited = texts.get(size / 2).context("there are no manifests")?;
        let edited = edited.replace("instances: 1", "instances: 2");
        let second = import(repo.path(), [(file(size / 2), edited)].into_iter())?;
        let parse = |text: &str| {
            text.parse::<Revision>()
                .context("git names a commit otherwise")
        };
        Ok(Bench {
            revisions: [parse(&first)?, parse(&second)?],
            repo,
            texts,
            kinds,
            asked: Arc::new(Asked { host, digest }),
            _cache: cache,
        })
    }

    fn open(&self) -> Result<Arc<GitSource>> {
        Ok(Arc::new(GitSource::open(self.repo.path(), None, None)?))
    }

    /// What a load from nothing takes at the most, in megabytes.
    fn memory(&self) -> Result<Series> {
        let unknown = "the system does not say how much memory is held";
        crate::machine::return_freed_memory();
        // Has the system count the most from here on.
        std::fs::write("/proc/self/clear_refs", "5").context(unknown)?;
        let before = peak_memory(std::process::id()).context(unknown)?;
        self.cold(1, &self.asked)?;
        let most = peak_memory(std::process::id()).context(unknown)?;
        let mut held = Series::default();
        held.push_value(most.saturating_sub(before) as f64 / MEGABYTE);
        Ok(held)
    }

    /// Reads all texts into structs.
    fn reference(&self, samples: usize) -> Result<Series> {
        Series::take(samples, |_| {
            let (parsed, wall, _) = timed(|| {
                let texts = self.texts.iter();
                texts
                    .map(|text| serde_yaml::from_str(text))
                    .collect::<Result<Vec<Manifest>, _>>()
            });
            let parsed = parsed?;
            ensure!(
                parsed.iter().all(Manifest::is_whole),
                "the reference has read something else"
            );
            Ok(wall)
        })
    }

    /// From opening the repository to all objects.
    fn cold(&self, samples: usize, validator: &Arc<dyn Validator>) -> Result<Cold> {
        let mut cold = Cold::default();
        for _ in 0..samples {
            let (desired, wall, cpu) = timed(|| -> Result<_> {
                let source = self.open()?;
                let revision = tip(&source)?;
                let files = source.at(revision);
                let (listing, took, _) = timed(|| files.files());
                cold.listing.push(took);
                drop(listing?);
                let mut loader = Loader::new(Arc::clone(validator));
                // A loop keeps both, so that their end is not on the clock.
                Ok((loader.load(&files, &self.kinds)?, loader, source))
            });
            self.check(&desired?.0)?;
            cold.wall.push(wall);
            cold.cpu.push(cpu);
        }
        Ok(cold)
    }

    /// What the sync loop does at a beat without a change.
    fn nothing_changed(&self, samples: usize) -> Result<(Series, Series)> {
        let source = self.open()?;
        let (mut wall, mut cpu) = (Series::default(), Series::default());
        for _ in 0..samples {
            let (found, took, used) = timed(|| tip(&source));
            let [_, newest] = &self.revisions;
            ensure!(found? == *newest, "the tip is another commit");
            wall.push(took);
            cpu.push(used);
        }
        Ok((wall, cpu))
    }

    /// Goes from one commit to the other and back: loads, plans, and scans for drift.
    fn warm(&self, samples: usize) -> Result<Warm> {
        let source = self.open()?;
        let mut loader = Loader::new(Arc::clone(&self.asked));
        let [first, second] = &self.revisions;
        let desired = loader.load(&source.at(first.clone()), &self.kinds)?;
        let all = desired
            .loaded
            .objects
            .iter()
            .map(|it| accepted(&it.desired));
        let observed: Observed = all.map(|live| (live.key.clone(), live)).collect();
        let mut compared = Comparison::new(&desired.loaded, &observed, context(first, first));
        let mut applied = (first, observed);
        let mut warm = Warm::default();
        for sample in 0..samples {
            let next = if sample % 2 == 0 { second } else { first };
            let before = loader.parsed();
            let (made, total, total_cpu) = timed(|| -> Result<(DesiredState, SyncPlan)> {
                let (looked, took, _) = timed(|| -> Result<bool> {
                    tip(&source)?;
                    Ok(source.is_ancestor(applied.0, next)?)
                });
                looked?;
                warm.tip.push(took);
                let files = source.at(next.clone());
                let (listing, took, _) = timed(|| files.files());
                drop(listing?);
                warm.listing.push(took);
                let (desired, took, _) = timed(|| loader.load(&files, &self.kinds));
                let desired = desired?;
                warm.loading.push(took);
                let context = context(next, applied.0);
                let (made, took, _) = timed(|| {
                    let loaded = &desired.loaded;
                    compared.update(loaded, &applied.1, context);
                    let made =
                        apply_gates(plan(loaded, &compared, context), loaded, &compared, context);
                    release(made, loaded, &compared, context)
                });
                warm.planning.push(took);
                Ok((desired, made))
            });
            let (desired, made) = made?;
            ensure!(
                loader.parsed() == before + 1,
                "one file has changed, and {} were parsed",
                loader.parsed() - before
            );
            ensure!(
                made.steps.len() == 1,
                "one file has changed, and there are {} steps",
                made.steps.len()
            );
            warm.total.push(total);
            warm.total_cpu.push(total_cpu);
            self.check(&desired)?;
            applied.0 = next;
            for object in made.to_stage(&desired.loaded) {
                applied.1.insert(object.key.clone(), accepted(object));
            }
            self.scan(&desired, &applied, &mut warm)?;
        }
        Ok(warm)
    }

    /// Scans for drift when one object was changed manually.
    fn scan(
        &self,
        desired: &DesiredState,
        applied: &(&Revision, Observed),
        warm: &mut Warm,
    ) -> Result<()> {
        let mut observed = applied.1.clone();
        let (key, mut live) = observed.get_min().context("nothing is observed")?.clone();
        live.by_hand = Some(Arc::new(ManualChanges {
            accepted: live.spec.clone(),
            fields: Vec::new(),
        }));
        let mut spec = live.spec.value();
        if let Some(instances) = spec.get_mut("instances") {
            *instances = json!(9);
        }
        live.spec = spec.into();
        let manual = Observed::unit(key.clone(), live.clone());
        observed.insert(key, live);
        let (found, wall, cpu) = timed(|| {
            scan(ScanInput {
                moved_tags: &[],
                source: SOURCE,
                manifests: Some(&desired.loaded),
                kinds: None,
                observed: &observed,
                manually_changed: &manual,
                tasks: &[],
                agents: &[],
                ledger: &[],
                now: WallTime(1),
            })
        });
        ensure!(
            found.items.len() == 1,
            "one object differs, and {} were found",
            found.items.len()
        );
        warm.scan.push(wall);
        warm.scan_cpu.push(cpu);
        Ok(())
    }

    /// Fails where not all of it is good.
    fn check(&self, desired: &DesiredState) -> Result<()> {
        let loaded = &desired.loaded;
        if let Some(fault) = loaded.faults.first() {
            bail!("{}:{}: {}", fault.file, fault.line, fault.message);
        }
        ensure!(
            loaded.objects.len() == self.texts.len(),
            "{} objects were loaded",
            loaded.objects.len()
        );
        Ok(())
    }
}

/// What a kernel has once an object is accepted, and does well.
fn accepted(desired: &DesiredObject) -> ObservedObject {
    ObservedObject {
        key: desired.key.clone(),
        labels: desired.labels.clone(),
        lifecycle: desired.lifecycle.clone(),
        // Each row has its own string.
        spec: desired.spec.value().into(),
        generation: 1,
        origin: Some(desired.origin.clone()),
        revision: None,
        source: Some(SOURCE.to_owned()),
        by_hand: None,
        written: desired.written.clone(),
        changed_by: Some(Principal::new("reconciler", "git")),
        quarantined: false,
        is_word_unknown: false,
        has_left_volumes: false,
        served_ports: Vec::new(),
        ingress_addresses: Vec::new(),
        image_pins: Default::default(),
        good_generation: 0,
        health: Health::Healthy,
    }
}

fn file(place: usize) -> String {
    format!("kelson/team-{:03}/s{place:05}.yaml", place / PER_FOLDER)
}

/// Commits files on top of what the branch has, into a pack as a fetch leaves them; the commit.
fn import(repo: &Path, files: impl Iterator<Item = (String, String)>) -> Result<String> {
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.arg("-C").arg(repo).args(arguments);
        git
    };
    let ask = |arguments: &[&str]| -> Result<String> {
        let output = git(arguments).output()?.stdout;
        Ok(String::from_utf8(output)?.trim().to_owned())
    };
    let newest = || ask(&["rev-parse", "--quiet", "--verify", "HEAD"]);
    let mut stream = BufWriter::new(tempfile::tempfile()?);
    writeln!(stream, "commit {}", ask(&["symbolic-ref", "HEAD"])?)?;
    writeln!(stream, "committer a <a@example.org> 0 +0000\ndata 0")?;
    if let Some(parent) = Some(newest()?).filter(|it| !it.is_empty()) {
        writeln!(stream, "from {parent}")?;
    }
    for (path, text) in files {
        writeln!(
            stream,
            "M 100644 inline {path}\ndata {}\n{text}",
            text.len()
        )?;
    }
    let mut stream = stream.into_inner()?;
    stream.rewind()?;
    let done = git(&["fast-import", "--quiet"]).stdin(stream).status()?;
    ensure!(done.success(), "git fast-import has failed");
    newest()
}

/// Loads a repository that was made for other programs, from nothing.
fn foreign(size: usize, samples: usize, kinds: &Kinds) -> Result<Cold> {
    const SORTS: [(&str, &str); 4] = [
        ("app", "argoproj.io/v1alpha1\nkind: Application"),
        ("deploy", "apps/v1\nkind: Deployment"),
        ("release", "helm.toolkit.fluxcd.io/v2\nkind: HelmRelease"),
        (
            "kustomization",
            "kustomize.config.k8s.io/v1beta1\nkind: Kustomization",
        ),
    ];
    let repo = TestRepo::init()?;
    let files = (0..size)
        .zip(SORTS.iter().cycle())
        .map(|(place, (name, head))| {
            let app = place / SORTS.len();
            let values = (0..12).map(|n| format!("    value{n}: app-{app}\n"));
            let values: String = values.collect();
            (
                format!("apps/team-{}/app-{app}/{name}.yaml", app / PER_FOLDER),
                format!(
                    "apiVersion: {head}\nmetadata:\n  name: app-{app}\nspec:\n  values:\n{values}"
                ),
            )
        });
    import(repo.path(), files)?;
    let mut cold = Cold::default();
    for _ in 0..samples {
        let (desired, wall, cpu) = timed(|| -> Result<DesiredState> {
            let source = Arc::new(GitSource::open(repo.path(), None, None)?);
            let files = source.at(tip(&source)?);
            Ok(Loader::new(Arc::new(SchemaOnly)).load(&files, kinds)?)
        });
        let lines = desired?.loaded.faults.len();
        ensure!(lines == SORTS.len(), "it is explained in {lines} lines");
        cold.wall.push(wall);
        cold.cpu.push(cpu);
    }
    Ok(cold)
}

fn tip(source: &GitSource) -> Result<Revision> {
    match source.tip()? {
        Tip::Commit(revision) => Ok(revision),
        other => bail!("the branch has no commit: {other:?}"),
    }
}

fn context<'a>(revision: &'a Revision, applied: &'a Revision) -> PlanContext<'a> {
    PlanContext {
        source: SOURCE,
        revision: Some(revision),
        applied: Some(applied),
        controls: SourceControls {
            is_gated: true,
            is_manual: true,
            ..SourceControls::default()
        },
        ..PlanContext::default()
    }
}

/// Asks the framework in its sandbox, as the reconciler of a cluster does.
struct Asked {
    host: WasmHost,
    digest: Digest,
}

impl Validator for Asked {
    fn validate(&self, key: &ObjectKey, spec: &kelson_model::spec::Spec) -> Vec<Problem> {
        let problem = |pointer: String, message: String| Problem { pointer, message };
        match self.host.validate(&self.digest, &key.kind, spec.text()) {
            Ok(found) => found
                .into_iter()
                .map(|found| problem(found.pointer, found.message))
                .collect(),
            Err(fault) => vec![problem(String::new(), fault.to_string())],
        }
    }
}

/// The same manifest as plain structs, for the reference.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Manifest {
    api_version: String,
    kind: String,
    metadata: Metadata,
    spec: Spec,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Metadata {
    name: String,
    namespace: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Spec {
    run: Run,
    instances: u32,
    resources: Resources,
    ports: Vec<Port>,
    health: Check,
    stop: Stop,
    restart: Restart,
    update: Update,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Run {
    command: String,
    args: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Resources {
    cpus: f64,
    memory: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Port {
    name: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Check {
    http: Http,
    interval: String,
    timeout: String,
    grace: String,
    failures: u32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Http {
    port: String,
    path: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stop {
    grace: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Restart {
    backoff: Backoff,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Backoff {
    initial: String,
    max: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Update {
    min_healthy_time: String,
    progress_deadline: String,
}

impl Manifest {
    /// Whether every field has come, so that none is read in vain.
    fn is_whole(&self) -> bool {
        let Spec {
            run,
            instances,
            resources,
            ports,
            health,
            stop,
            restart,
            update,
        } = &self.spec;
        let texts = [
            &self.api_version,
            &self.kind,
            &self.metadata.name,
            &self.metadata.namespace,
            &run.command,
            &resources.memory,
            &health.http.port,
            &health.http.path,
            &health.interval,
            &health.timeout,
            &health.grace,
            &stop.grace,
            &restart.backoff.initial,
            &restart.backoff.max,
            &update.min_healthy_time,
            &update.progress_deadline,
        ];
        texts.iter().all(|text| !text.is_empty())
            && ports.iter().all(|port| !port.name.is_empty())
            && !run.args.is_empty()
            && *instances > 0
            && resources.cpus > 0.0
            && health.failures > 0
    }
}
