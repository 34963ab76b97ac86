//! `kelson framework new`, `build`, `test`, `inspect` and `certify`: offline commands for framework
//! authors. `dev` and `replay` need a kernel and have their own files.

use std::fmt::Write as _;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use kelson_model::certification::Level;
use kelson_model::quantity::Bytes;
use kelson_model::text::pluralize;
use kelson_plugin_host::{HostConfig, WasmHost, command_cache_dir};
use kelson_reconciler::source::Limits;
use kelson_trust::Signer;
use kelson_workbench::{
    Certificate, CertifyOptions, Check, Inspection, Project, Scenario, Subject, TEMPLATES, Verdict,
};
use serde_json::{Value, json};

use super::dev;
use super::replay::{self, Replay};
use crate::commands::manifests::init::init_repository;
use crate::commands::manifests::local::open_checker;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{Format, Palette, Progress, Tint, emit, eprint_line, print, sanitize_lines};
use crate::processes::compile::compiler;

/// The number of transcript lines shown before a failure.
const TRANSCRIPT_TAIL_LINES: usize = 20;

/// What the author of a framework does.
#[derive(Debug, Subcommand)]
pub(crate) enum Authoring {
    /// Create a framework project with a working scheduler and tests
    New {
        /// Name of the framework and its directory
        name: String,
        /// Programming language
        #[arg(long, default_value = "rust", value_parser = PossibleValuesParser::new(TEMPLATES.map(|it| it.0)))]
        lang: String,
    },
    /// Build the current project into frameworks/NAME.wasm
    ///
    /// It exits with 2 on a toolchain error, and with 1 if the component cannot be loaded.
    Build {
        /// Only extract the SDK into .kelson/, for editors and native tests
        #[arg(long)]
        sdk: bool,
    },
    /// Run scenarios in a simulated cluster
    ///
    /// It exits with 1 if a scenario fails.
    Test(Test),
    /// Show a component's kinds, imports, size and digest; -o json adds schemas
    ///
    /// `-o wide` lists each imported function.
    Inspect {
        /// Component file [default: build the current project]
        file: Option<PathBuf>,
    },
    /// Test a component under injected faults and rate it alpha, beta or production
    ///
    /// It exits with 1 if the component does not reach --level, or else alpha, or if the upgrade
    /// from --previous fails.
    Certify(Certify),
    /// Print a key's signer ID for manifests, creating the key if missing
    Signer {
        /// The private key; keep it out of the repository
        key: PathBuf,
    },
    /// Rebuild on every save and run the result in place of the committed component
    Dev,
    /// Replay recorded turns locally, stopping at the first difference
    ///
    /// It exits with 1 if there is a difference.
    Replay(Replay),
}

/// Selects the scenarios and the component.
#[derive(Debug, Args)]
struct ScenarioFlags {
    /// The scenarios [default: scenarios/*.yaml]
    #[arg(value_name = "FILE")]
    scenarios: Vec<PathBuf>,
    /// Component file [default: build the current project]
    #[arg(
        long,
        env = "KELSON_COMPONENT",
        hide_env_values = true,
        value_name = "FILE"
    )]
    component: Option<PathBuf>,
}

/// The arguments of `test`.
#[derive(Debug, Args)]
pub(crate) struct Test {
    #[command(flatten)]
    tried: ScenarioFlags,
    /// Save each passing scenario's transcript as its expected output
    #[arg(long)]
    bless: bool,
    /// Print the transcripts
    #[arg(long)]
    show: bool,
    /// Test a scheduler in the parent process, over stdin and stdout
    #[arg(long, conflicts_with_all = ["scenarios", "bless", "show"])]
    serve: bool,
}

/// The arguments of `certify`.
#[derive(Debug, Args)]
pub(crate) struct Certify {
    #[command(flatten)]
    tried: ScenarioFlags,
    /// Required certification level: alpha, beta or production
    #[arg(long)]
    level: Option<Level>,
    /// Run only `scenarios` and this check, without awarding a level
    #[arg(long, value_name = "CHECK", conflicts_with_all = ["level", "sign"])]
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(Check::names()))]
    only: Option<String>,
    /// Number of random seeds for choosing which turns to restore
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    seeds: u32,
    /// Previous version to test the upgrade from
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    /// Sign the summary with this key, and write it to frameworks/NAME.certificate.json
    #[arg(long, value_name = "KEY")]
    sign: Option<PathBuf>,
}

pub(crate) fn run(command: &Authoring, context: &Context) -> Result<Exit> {
    let config = HostConfig {
        compiler: compiler(),
        ..HostConfig::new(command_cache_dir()?)
    };
    let host = Arc::new(WasmHost::new(config.with_relaxed_cpu_limits())?);
    match command {
        Authoring::New { name, lang } => new(name, lang),
        Authoring::Build { sdk: true } => Project::open(Path::new(".")).map(|_| Exit::Success),
        Authoring::Build { sdk: false } => build(&host).map(|_| Exit::Success),
        Authoring::Test(arguments) if arguments.serve => {
            let component = arguments.tried.component.as_deref();
            let component = component.map(|file| load(&host, file)).transpose()?;
            let subject = component.as_ref().map(|(subject, _)| subject);
            let (input, output) = (BufReader::new(std::io::stdin()), std::io::stdout());
            kelson_workbench::serve(&host, subject, input, output).map_err(Failure::usage)?;
            Ok(Exit::Success)
        }
        Authoring::Test(arguments) => test(arguments, &host, context),
        Authoring::Inspect { file } => {
            let (subject, bytes) = load_or_build(&host, file.as_deref())?;
            let found = kelson_workbench::inspect(&subject, &bytes).map_err(check_failure)?;
            print(context.format(), &found, |is_wide| {
                render_inspection(&found, is_wide)
            })?;
            Ok(Exit::Success)
        }
        Authoring::Certify(arguments) => certify(arguments, &host, context),
        Authoring::Signer { key } => {
            emit(&format!("{}\n", Signer::read_or_create(key)?.name()))?;
            Ok(Exit::Success)
        }
        Authoring::Dev => dev::run(host, context),
        Authoring::Replay(arguments) => replay::run(arguments, &host, context),
    }
}

pub(crate) fn check_failure(message: String) -> Failure {
    Failure::new(Exit::CheckFailed, message)
}

/// Returns a predicate for names that a built-in kind or framework uses.
fn built_in_name_check() -> Result<impl Fn(&str) -> bool> {
    let kinds = open_checker()?.kinds();
    Ok(move |word: &str| {
        kinds.schema(word).is_some() || kelson_plugins_bundle::component(word).is_some()
    })
}

fn new(name: &str, template: &str) -> Result<Exit> {
    let project =
        kelson_workbench::scaffold(Path::new(name), name, template, built_in_name_check()?)?;
    init_repository(Path::new(name))?;
    let mut next = vec![format!("cd {name}")];
    next.extend(project.missing().iter().map(|(_, it)| (*it).to_owned()));
    next.dedup();
    eprint_line(&format!(
        "created {name}; next, run\n  {}\n  kelson framework test",
        next.join("\n  ")
    ));
    Ok(Exit::Success)
}

/// Loads a component as a kernel would, and also returns its bytes.
fn load(host: &Arc<WasmHost>, file: &Path) -> Result<(Subject, Vec<u8>)> {
    let bytes = files::read_bounded(file, Limits::default().artifact_bytes)?;
    let subject = Subject::load(host, &bytes);
    let subject = subject.map_err(|why| check_failure(format!("{}: {why}", file.display())))?;
    Ok((subject, bytes))
}

/// What a build does with an existing `frameworks/NAME.wasm`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Replace,
    Keep,
}

/// Builds the project in the current directory. A component that a kernel would reject is not
/// saved.
pub(crate) fn build(host: &Arc<WasmHost>) -> Result<(Subject, Vec<u8>)> {
    build_with(host, Existing::Replace)
}

fn build_with(host: &Arc<WasmHost>, existing: Existing) -> Result<(Subject, Vec<u8>)> {
    let project = Project::open(Path::new("."))?;
    let bytes = project.build()?;
    let subject = Subject::load(host, &bytes)
        .map_err(|why| check_failure(format!("invalid build output: {why}")))?;
    let (described, is_taken) = (subject.description(), built_in_name_check()?);
    let kinds = described.kinds.iter().map(|it| &it.kind);
    if let Some(word) = kinds.chain([&described.name]).find(|word| is_taken(word)) {
        return Err(check_failure(format!("{word:?} is a built-in name; choose another")).into());
    }
    let (name, size) = (&described.name, format_size(bytes.len()));
    if existing == Existing::Keep
        && let Some(file) = project.save_aside(name, &bytes)?
    {
        eprint_line(&format!(
            "built {file}, {size}; `kelson framework build` updates frameworks/{name}.wasm"
        ));
    } else {
        eprint_line(&format!(
            "built {}, {size}",
            project.save_component(name, &bytes)?
        ));
    }
    Ok((subject, bytes))
}

pub(crate) fn load_or_build(
    host: &Arc<WasmHost>,
    file: Option<&Path>,
) -> Result<(Subject, Vec<u8>)> {
    file.map_or_else(|| build_with(host, Existing::Keep), |file| load(host, file))
}

fn format_size(bytes: usize) -> String {
    Bytes(u64::try_from(bytes).unwrap_or(u64::MAX)).humanize()
}

impl ScenarioFlags {
    /// Reads the scenarios before the build, which may take a minute.
    fn open(&self, host: &Arc<WasmHost>, existing: Existing) -> Result<(Subject, Vec<Scenario>)> {
        let mut files = self.scenarios.clone();
        if files.is_empty() {
            let entries = std::fs::read_dir("scenarios").into_iter().flatten();
            files.extend(entries.flatten().map(|entry| entry.path()));
            files.retain(|file| {
                file.extension()
                    .is_some_and(|it| it == "yaml" || it == "yml")
            });
            files.sort();
        }
        if files.is_empty() {
            let hint = "run this in a framework project, or pass the files as arguments";
            return Err(Failure::usage("no scenarios found in scenarios/*.yaml")
                .with_hint(hint)
                .into());
        }
        let scenarios = files
            .iter()
            .map(|file| Scenario::read(file).map_err(check_failure));
        let scenarios = scenarios.collect::<Result<_, _>>()?;
        let (subject, _) = match &self.component {
            Some(file) => load(host, file)?,
            None => build_with(host, existing)?,
        };
        Ok((subject, scenarios))
    }
}

fn test(arguments: &Test, host: &Arc<WasmHost>, context: &Context) -> Result<Exit> {
    let (subject, scenarios) = arguments.tried.open(host, Existing::Keep)?;
    let (format, palette) = (context.format(), context.palette());
    let (mut items, mut failed) = (Vec::new(), 0_u64);
    for scenario in &scenarios {
        let file = scenario.file().context("a scenario has no file")?;
        let mut verdict = subject.test(scenario);
        if arguments.bless && verdict.passed {
            let golden = std::path::absolute(file.with_extension("out"))?;
            files::replace(&golden, verdict.transcript.as_bytes())?;
        }
        verdict = verdict.against_golden(scenario);
        failed += u64::from(!verdict.passed);
        if is_human_readable(format) {
            emit(&render_verdict(file, &verdict, arguments.show, palette))?;
        }
        let mut item = json!(verdict);
        let fields = item.as_object_mut().into_iter();
        fields.for_each(|fields| drop(fields.insert("file".to_owned(), json!(file))));
        items.push(item);
    }
    let all = pluralize(u64::try_from(items.len())?, "scenario");
    let answer = json!({"passed": failed == 0, "items": Value::Array(items)});
    print(format, &answer, |_| match failed {
        0 => format!("{all} passed\n"),
        _ => format!("{failed} of {all} failed\n"),
    })?;
    Ok(if failed == 0 {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

pub(crate) fn is_human_readable(format: Format) -> bool {
    matches!(format, Format::Table | Format::Wide)
}

fn render_verdict(file: &Path, verdict: &Verdict, shows_all: bool, palette: Palette) -> String {
    let mark = match verdict.passed {
        true => palette.paint(Tint::Good, "ok    "),
        false => palette.paint(Tint::Bad, "FAILED"),
    };
    let shown = match (shows_all, verdict.passed) {
        (true, _) => usize::MAX,
        (false, true) => 0,
        (false, false) => TRANSCRIPT_TAIL_LINES,
    };
    let lines = verdict.transcript.lines();
    let lines = lines.clone().skip(lines.count().saturating_sub(shown));
    let lines = lines.chain(verdict.failure.iter().flat_map(|it| it.lines()));
    let lines: String = lines.map(|line| format!("    {line}\n")).collect();
    format!(
        "{mark} {}",
        sanitize_lines(&format!("{}\n{lines}", file.display()))
    )
}

fn certify(arguments: &Certify, host: &Arc<WasmHost>, context: &Context) -> Result<Exit> {
    let signer = arguments.sign.as_deref().map(Signer::read).transpose();
    let signer = signer.map_err(|error| {
        Failure::usage(error.to_string())
            .with_hint("create a key with `kelson framework signer KEY`")
    })?;
    // Load it first, since the build may overwrite it.
    let previous = arguments.previous.as_deref();
    let previous = previous.map(|file| load(host, file)).transpose()?;
    // A certificate is valid only for the exact bytes, and not every build is reproducible.
    let existing = signer
        .as_ref()
        .map_or(Existing::Keep, |_| Existing::Replace);
    let (subject, scenarios) = arguments.tried.open(host, existing)?;
    let terms = CertifyOptions {
        scenarios: &scenarios,
        level: arguments.level.unwrap_or(Level::Production),
        only: arguments.only.as_deref(),
        seeds: arguments.seeds,
        previous: previous.as_ref().map(|(subject, _)| subject),
    };
    let (format, palette) = (context.format(), context.palette());
    let _progress = Progress::start("Certifying");
    let certificate = kelson_workbench::certify(&subject, terms, |check| {
        if is_human_readable(format) {
            // A closed pipe is reported when the summary is printed.
            let _is_read = emit(&render_check(check, palette));
        }
    });
    print(format, &certificate, |_| match terms.only {
        Some(_) => String::new(),
        None => render_certificate(&certificate),
    })?;
    if terms.only.is_some() {
        let holds = certificate.checks.iter().all(|it| it.holds == Some(true));
        return Ok(if holds {
            Exit::Success
        } else {
            Exit::CheckFailed
        });
    }
    let fails = |it: &Check| it.name == Check::UPGRADE && it.holds == Some(false);
    let is_reached = certificate.level >= arguments.level.or(Some(Level::Alpha))
        && !certificate.checks.iter().any(fails);
    if let Some(signer) = signer.filter(|_| is_reached) {
        let file = format!("frameworks/{}.certificate.json", certificate.framework);
        std::fs::create_dir_all("frameworks").context("cannot create frameworks/")?;
        let signed = signer.sign(json!(certificate));
        files::replace(&std::path::absolute(&file)?, signed.as_bytes())?;
        eprint_line(&format!("{file} is signed by {}", signer.name()));
    }
    Ok(if is_reached {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn render_check(check: &Check, palette: Palette) -> String {
    let mark = match check.holds {
        Some(true) => palette.paint(Tint::Good, "passed"),
        Some(false) => palette.paint(Tint::Bad, "FAILED"),
        None => palette.paint(Tint::Warn, "not checked"),
    };
    let why = check.why.as_ref().map(|why| format!(": {why}"));
    let why = sanitize_lines(&why.unwrap_or_default());
    format!("{:<10}  {:<18}  {mark}{why}\n", check.level, check.name)
}

fn render_certificate(certificate: &Certificate) -> String {
    let mut text = "\n".to_owned();
    if let Some(cost) = certificate.cost {
        let (rows, fuel, memory) = (cost.rows, cost.fuel_per_task, cost.memory.humanize());
        let _ = writeln!(
            text,
            "{rows} rows: {fuel} fuel per task (at least {} tasks per turn), {memory} of memory",
            cost.throughput
        );
    }
    let level = certificate.level.map(|level| level.to_string());
    let level = level.as_deref().unwrap_or("no level");
    let Certificate {
        framework,
        version,
        component,
        ..
    } = certificate;
    sanitize_lines(&format!(
        "{text}{framework} {version} ({component}): {level}\n"
    ))
}

fn render_inspection(found: &Inspection, is_wide: bool) -> String {
    let described = &found.description;
    let memory = found.memory.map(Bytes::humanize);
    let mut text = format!(
        "framework  {} {}\ndigest     {}\nsize       {}\nmemory     {} at startup\n",
        described.name,
        described.version,
        found.digest,
        format_size(found.bytes),
        memory.as_deref().unwrap_or("over the limit"),
    );
    let limits = &found.limits;
    let _ = writeln!(
        text,
        "limits     memory {}, operations {}, stateWrites {}, state {}, unless its manifest overrides them",
        limits.memory, limits.operations, limits.state_writes, limits.state
    );
    let fields = |schema: &Value| {
        let fields = schema.get("properties").and_then(Value::as_object);
        let names = fields.into_iter().flat_map(|fields| fields.keys().cloned());
        names.collect::<Vec<_>>().join(", ")
    };
    for kind in &described.kinds {
        let _ = writeln!(text, "kind       {}: {}", kind.kind, fields(&kind.schema));
    }
    if let Some(schema) = &described.config_schema {
        let _ = writeln!(text, "config     {}", fields(schema));
    }
    for (interface, functions) in &found.imports {
        let functions = match is_wide {
            true => functions.join(", "),
            false => pluralize(u64::try_from(functions.len()).unwrap_or(0), "function"),
        };
        let _ = writeln!(text, "imports    {interface}: {functions}");
    }
    sanitize_lines(&text)
}
