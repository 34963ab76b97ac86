//! Implements the kernel's `SchedulerHost` interface with wasmtime.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kelson_model::framework::{Description, Limits, LogLevel, SeatUsage};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::text;
use kelson_scheduler_api::{
    ComponentLoadError, ForkTurns, LogLine, Problem, RecordingFormat, SchedulerHost, SeatId,
    SharedBytes, StandbyInstance, TurnError, TurnOutcome, TurnRequest, UnsupportedImport,
};
use parking_lot::{Mutex, MutexGuard};
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::cache::{CachedResult, CompileCache};
use crate::compiler::{CompileFailure, Compiler};
use crate::component::{self, Code, LoadedScheduler, Residence};
use crate::description;
use crate::engine::{self, Ticker};
use crate::instance::{Budget, Instance, WarmInstance};
use crate::limits;
use crate::log_store::LogStore;
use crate::precompiled;
use crate::question::{self, Question};
use crate::recordings::Recordings;
use crate::seats::{Seats, Standby};
use crate::template;
use crate::unsandboxed::Native;
use crate::usage::{TurnUsage, Usage};

/// The configuration of a host.
#[derive(Debug, Clone)]
pub struct HostConfig {
    /// The compile cache directory. It is created if necessary and made private to the user.
    pub cache_dir: PathBuf,
    /// Fuel for a turn, a query or a validation. Each input row adds to it.
    pub turn_fuel: u64,
    /// Fuel of `restore`, of `describe`, and of what a component runs when it is instantiated.
    pub restore_fuel: u64,
    /// The CPU time limit of a turn. Each input row adds to it.
    pub turn_cpu_limit: Duration,
    /// The same for `restore`.
    pub restore_cpu_limit: Duration,
    /// How often the CPU time limit is checked.
    pub tick: Duration,
    /// Maximum number of seats whose instance is kept between turns.
    pub warm_instances: usize,
    /// Where components are compiled.
    pub compiler: Compiler,
}

impl HostConfig {
    /// Uses the documented limits, and compiles in this process.
    pub fn new(cache_dir: impl Into<PathBuf>) -> Self {
        Self {
            cache_dir: cache_dir.into(),
            turn_fuel: limits::TURN_FUEL,
            restore_fuel: limits::RESTORE_FUEL,
            turn_cpu_limit: limits::TURN_CPU_LIMIT,
            restore_cpu_limit: limits::RESTORE_CPU_LIMIT,
            tick: limits::TICK,
            warm_instances: limits::WARM_INSTANCES,
            compiler: Compiler::InProcess,
        }
    }

    /// Raises the CPU time limits so far that only fuel matters, however busy the host is.
    #[must_use]
    pub fn with_relaxed_cpu_limits(self) -> Self {
        Self {
            turn_cpu_limit: Duration::from_secs(600),
            restore_cpu_limit: Duration::from_secs(600),
            ..self
        }
    }
}

/// Why a host could not be made.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The compile cache directory cannot be used.
    #[error("cannot use the scheduler compile cache {}: {source}", directory.display())]
    Cache {
        /// The directory.
        directory: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The sandbox cannot run on this machine.
    #[error("cannot create the scheduler sandbox: {0}")]
    Engine(String),
    /// The epoch ticker thread could not be started.
    #[error("cannot start the scheduler watchdog: {0}")]
    Ticker(std::io::Error),
}

/// A host of scheduler components; see the crate's documentation.
pub struct WasmHost {
    engine: Engine,
    cache: CompileCache,
    compiler: Compiler,
    components: Mutex<BTreeMap<Digest, Arc<ComponentSlot>>>,
    seats: Arc<Seats>,
    logs: Mutex<LogStore>,
    usage: Usage,
    recordings: Recordings,
    turn: Budget,
    restore: Budget,
    shows_unknown: AtomicBool,
    _ticker: Ticker,
}

/// Locked while a component is compiled, so that concurrent loads share the result.
type ComponentSlot = Mutex<Residence>;

impl WasmHost {
    /// Creates a host with its engine, its cache and its ticker thread, which stops when it is
    /// dropped.
    ///
    /// # Errors
    /// The cache directory cannot be used, or this platform cannot run the sandbox.
    pub fn new(config: HostConfig) -> Result<Self, HostError> {
        let engine = engine::make().map_err(|error| HostError::Engine(format!("{error:#}")))?;
        let cache =
            CompileCache::open(&config.cache_dir, &engine).map_err(|source| HostError::Cache {
                directory: config.cache_dir.clone(),
                source,
            })?;
        let ticker = Ticker::spawn(&engine, config.tick).map_err(HostError::Ticker)?;
        let budget = |fuel, cpu_limit: Duration| Budget {
            fuel,
            cpu: cpu_limit,
        };
        Ok(Self {
            turn: budget(config.turn_fuel, config.turn_cpu_limit),
            restore: budget(config.restore_fuel, config.restore_cpu_limit),
            seats: Arc::new(Seats::new(config.warm_instances)),
            components: Mutex::default(),
            logs: Mutex::default(),
            usage: Usage::default(),
            recordings: Recordings::default(),
            engine,
            cache,
            compiler: config.compiler,
            shows_unknown: AtomicBool::new(false),
            _ticker: ticker,
        })
    }

    fn components(&self) -> MutexGuard<'_, BTreeMap<Digest, Arc<ComponentSlot>>> {
        self.components.lock()
    }

    fn slot(&self, digest: &Digest) -> Arc<ComponentSlot> {
        Arc::clone(self.components().entry(digest.clone()).or_default())
    }

    fn loaded(
        &self,
        digest: &Digest,
        call: &'static str,
    ) -> Result<Arc<LoadedScheduler>, TurnError> {
        let failed = |message| TurnError::Failed { call, message };
        let place = self.components().get(digest).cloned().unwrap_or_default();
        let mut residence = place.lock();
        match &*residence {
            Residence::Absent => Err(failed(format!("the component {digest} is not loaded"))),
            Residence::InMemory(loaded) => Ok(Arc::clone(loaded)),
            Residence::OnDisk {
                content, limits, ..
            } => {
                let loaded = self.load_component(digest, (**content).as_ref(), limits);
                let loaded = Arc::new(loaded.map_err(|error| failed(error.to_string()))?);
                *residence = Residence::InMemory(Arc::clone(&loaded));
                Ok(loaded)
            }
        }
    }

    /// Loads a component. With `kept`, its code may stay on disk.
    fn install(
        &self,
        digest: &Digest,
        content: &[u8],
        limits: &Limits,
        kept: Option<&SharedBytes>,
    ) -> Result<Description, ComponentLoadError> {
        let place = self.slot(digest);
        let mut residence = place.lock();
        match (&*residence, kept) {
            (Residence::InMemory(loaded), _) => return Ok(loaded.description.clone()),
            (Residence::OnDisk { description, .. }, Some(_)) => return Ok(description.clone()),
            (Residence::OnDisk { .. } | Residence::Absent, _) => {}
        }
        let on_disk = |content, description: &Description, pin| Residence::OnDisk {
            content: Arc::clone(content),
            limits: limits.clone(),
            description: description.clone(),
            _pin: pin,
        };
        if let Some(content) = kept
            && let Some(text) = self.cache.description(digest, limits)
            && let Ok(description) = description::parse(&text)
            && let Some(pin) = self.cache.pin(digest)
        {
            *residence = on_disk(content, &description, pin);
            self.components().insert(digest.clone(), Arc::clone(&place));
            return Ok(description);
        }
        let mut loaded = self
            .load_component(digest, content, limits)
            .inspect_err(|_| drop(self.components().remove(digest)))?;
        let description = loaded.description.clone();
        *residence = match kept.and_then(|it| Some((it, loaded.pin.take()?))) {
            Some((content, pin)) => on_disk(content, &description, pin),
            None => Residence::InMemory(Arc::new(loaded)),
        };
        // Another caller's failure may have removed the slot meanwhile.
        self.components().insert(digest.clone(), Arc::clone(&place));
        Ok(description)
    }

    fn load_component(
        &self,
        digest: &Digest,
        content: &[u8],
        limits: &Limits,
    ) -> Result<LoadedScheduler, ComponentLoadError> {
        let limits_key = self.compiler.limits_key();
        let cached = || self.cache.lookup(&self.engine, digest, &limits_key);
        let mut claim = None;
        let verdict = cached().or_else(|| {
            claim = self.cache.claim(digest);
            // Another process may have compiled it while this one waited.
            cached()
        });
        let compiled = match verdict {
            Some(CachedResult::Compiled(compiled)) => compiled,
            Some(CachedResult::Failure(failure)) => return Err(failure),
            None => self.compile(digest, content, &limits_key)?,
        };
        drop(claim);
        let code = component::link(&self.engine, &compiled)?;
        let (loaded, answer) = self.described(code, limits)?;
        let Description { name, version, .. } = &loaded.description;
        tracing::info!(component = %digest, framework = %name, %version, "loaded a scheduler");
        let pin = self.cache.pin(digest);
        if pin.is_some() {
            self.cache.put_description(digest, limits, &answer);
        }
        Ok(LoadedScheduler { pin, ..loaded })
    }

    /// Loads a scheduler that runs outside the sandbox, as the component of this digest.
    ///
    /// # Errors
    /// It does not describe itself.
    pub fn load_native(
        &self,
        digest: &Digest,
        native: Arc<dyn Native>,
    ) -> Result<Description, ComponentLoadError> {
        let (loaded, _) = self.described(Code::Native(native), &Limits::default())?;
        let description = loaded.description.clone();
        let place = Arc::new(Mutex::new(Residence::InMemory(Arc::new(loaded))));
        self.components().insert(digest.clone(), place);
        Ok(description)
    }

    /// Sets whether new instances receive enum values and flags that the scheduler API does not
    /// list, as a later kernel may send. For testing schedulers.
    pub fn show_unknown(&self, shows: bool) {
        self.shows_unknown.store(shows, Ordering::Relaxed);
    }

    /// Discards the retained scheduler logs.
    pub fn clear_logs(&self) {
        *self.logs.lock() = LogStore::default();
    }

    /// Also returns the text of the description.
    fn described(
        &self,
        code: Code,
        limits: &Limits,
    ) -> Result<(LoadedScheduler, String), ComponentLoadError> {
        let described = Instance::start(&self.engine, &code, limits, self.restore)
            .and_then(|mut instance| instance.describe(self.restore))
            .map_err(|failure| ComponentLoadError::BadDescription(failure.to_string()))?;
        let description = description::parse(&described)
            .map_err(|reason| ComponentLoadError::BadDescription(text::message(&reason)))?;
        let loaded = LoadedScheduler {
            code,
            limits: limits.clone(),
            description,
            validators: Mutex::default(),
            pin: None,
        };
        Ok((loaded, described))
    }

    /// Asks about one specification with a pooled instance. If a reused instance fails, a fresh one
    /// decides.
    fn ask_validator<T>(
        &self,
        loaded: &LoadedScheduler,
        question: Question,
        arguments: &str,
        read: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, TurnError> {
        let ask = |mut validator: Instance| {
            let answer = validator.ask_optional(question, arguments, read, self.turn)?;
            let mut validators = loaded.validators();
            if validators.len() < limits::VALIDATOR_POOL_SIZE {
                validators.push(validator);
            }
            Ok(answer)
        };
        let warm = loaded.validators().pop();
        if let Some(Ok(answer)) = warm.map(ask) {
            return Ok(answer);
        }
        let fresh = Instance::start(&self.engine, &loaded.code, &loaded.limits, self.restore)?;
        ask(fresh)
    }

    /// Runs one turn on an instance from `seats`. The scheduler's logs are retained unless the turn
    /// is a preview.
    fn run_turn(
        &self,
        seats: &Seats,
        loaded: &LoadedScheduler,
        request: &TurnRequest,
        retains_logs: bool,
        used: &mut TurnUsage,
    ) -> Result<TurnOutcome, TurnError> {
        if request.is_throw_away {
            return self
                .restored(loaded, request, false)?
                .turn(request, self.turn);
        }
        let mut lease = seats.lease(&request.seat);
        let mut instance = match lease.take() {
            Some(warm) if warm.is_reusable_for(request) => warm.instance,
            _ => {
                used.is_restored = true;
                self.restored(loaded, request, retains_logs)?
            }
        };
        let outcome = instance.turn(request, self.turn);
        used.fuel = outcome.as_ref().ok().map(|outcome| outcome.fuel);
        used.memory = instance.memory();
        if retains_logs {
            match &outcome {
                Ok(outcome) => self.retain_logs(request, outcome.log.clone(), None),
                Err(failure) => self.retain_logs(request, instance.take_logs(), Some(failure)),
            }
        }
        let outcome = outcome?;
        // After a truncated turn the instance assumes effects that were dropped, so it is not
        // reused.
        if !instance.is_full {
            lease.keep(WarmInstance::new(instance, request, &outcome));
        }
        Ok(outcome)
    }

    /// Compiles a component and caches the result.
    fn compile(
        &self,
        digest: &Digest,
        content: &[u8],
        limits_key: &str,
    ) -> Result<Component, ComponentLoadError> {
        let actual = Digest::of(content);
        if actual != *digest {
            return Err(ComponentLoadError::NotAComponent(format!(
                "its digest is {actual}, not {digest}"
            )));
        }
        tracing::info!(component = %digest, bytes = content.len(), "compiling a scheduler");
        let (input, output) = self.cache.scratch();
        let functions = self.cache.functions_for(content.len());
        let compiled = self
            .compiler
            .compile(content, &input, &output, &functions)
            .and_then(|code| {
                precompiled::component(&self.engine, &code)
                    .map(|component| (component, code))
                    .map_err(|error| CompileFailure::Host(format!("{error:#}")))
            });
        match compiled {
            Ok((component, code)) => {
                self.cache.put(digest, &code);
                Ok(component)
            }
            Err(failure) => {
                if let CompileFailure::Component(failure) = &failure {
                    self.cache.put_failure(digest, limits_key, failure);
                }
                Err(failure.into_load_error())
            }
        }
    }

    /// Makes an instance and restores it from the request's view.
    fn restored(
        &self,
        loaded: &LoadedScheduler,
        request: &TurnRequest,
        retains_logs: bool,
    ) -> Result<Instance, TurnError> {
        let mut instance =
            Instance::start(&self.engine, &loaded.code, &request.limits, self.restore)?;
        instance.show_unknown(self.shows_unknown.load(Ordering::Relaxed));
        if let Err(failure) = instance.restore(request, self.restore) {
            if retains_logs {
                self.retain_logs(request, instance.take_logs(), Some(&failure));
            }
            return Err(failure);
        }
        Ok(instance)
    }

    /// Retains log lines for the scheduler's author.
    fn retain_logs(
        &self,
        request: &TurnRequest,
        logs: Vec<(LogLevel, String)>,
        failure: Option<&TurnError>,
    ) {
        let mut kept = self.logs.lock();
        kept.append(request, logs, failure);
    }
}

impl SchedulerHost for WasmHost {
    fn load(
        &self,
        digest: &Digest,
        component: &[u8],
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.install(digest, component, limits, None)
    }

    fn load_on_demand(
        &self,
        digest: &Digest,
        component: SharedBytes,
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        self.install(digest, (*component).as_ref(), limits, Some(&component))
    }

    /// The compiled code stays in the disk cache.
    fn unload(&self, component: &Digest) {
        let unloaded = self.components().remove(component);
        drop(unloaded);
        self.seats.drop_component(component);
    }

    fn validate(
        &self,
        component: &Digest,
        kind: &str,
        spec: &str,
    ) -> Result<Vec<Problem>, TurnError> {
        self.validate_change(component, kind, spec, None)
    }

    fn validate_change(
        &self,
        component: &Digest,
        kind: &str,
        spec: &str,
        before: Option<&str>,
    ) -> Result<Vec<Problem>, TurnError> {
        let loaded = self.loaded(component, "validate")?;
        let arguments = question::validate_arguments(kind, spec, before);
        let own =
            self.ask_validator(&loaded, Question::Validate, &arguments, question::problems)?;
        let own = own.unwrap_or_default();
        let described = loaded.description.kinds.iter().find(|it| it.kind == kind);
        let (whole, mut failure) = (serde_json::from_str(spec).unwrap_or_default(), None);
        let mut problems = template::problems(&whole, described, |place| {
            if failure.is_some() {
                return None;
            }
            let arguments = question::variables_arguments(kind, spec, place);
            let given = self.ask_validator(
                &loaded,
                Question::Variables,
                &arguments,
                question::variables,
            );
            given.map_err(|it| failure = Some(it)).ok().flatten()
        });
        // A scheduler need not report the variables of a specification that it rejects.
        if let Some(failure) = failure.filter(|_| own.is_empty()) {
            return Err(failure);
        }
        problems.extend(own);
        if problems.is_empty() {
            problems = template::unreadable(&whole, described);
        }
        problems.truncate(limits::PROBLEMS);
        Ok(problems)
    }

    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let (began, mut used) = (Instant::now(), TurnUsage::default());
        let loaded = self.loaded(&request.component, "turn")?;
        let recording = self.recordings.status(&request.seat);
        let recorder = recording
            .filter(|_| !request.is_throw_away)
            .map(|(format, is_first)| {
                if is_first {
                    self.seats.drop_instance(&request.seat);
                }
                (format.begin)(request)
            });
        let shown = recorder.as_ref().map_or(request, |it| it.request());
        let outcome = self.run_turn(&self.seats, &loaded, shown, true, &mut used);
        if let Some(recorder) = recorder {
            self.recordings.add(recorder, used.is_restored, &outcome);
        }
        if !request.is_throw_away {
            self.usage.add(request, &used, began.elapsed());
        }
        outcome
    }

    fn standby(
        &self,
        request: &TurnRequest,
    ) -> Result<(TurnOutcome, Box<dyn StandbyInstance>), TurnError> {
        let loaded = self.loaded(&request.component, "turn")?;
        let mut instance = self.restored(&loaded, request, false)?;
        let outcome = crate::standby::settle(request, |it| instance.turn(it, self.turn))?;
        let standby = Standby {
            seats: Arc::clone(&self.seats),
            seat: request.seat.clone(),
            warm: WarmInstance::new(instance, request, &outcome),
        };
        Ok((outcome, Box::new(standby)))
    }

    fn record(&self, seat: &SeatId, format: Option<RecordingFormat>) -> bool {
        self.recordings.set_format(seat, format)
    }

    fn recording(&self, seat: &SeatId) -> Option<Vec<u8>> {
        self.recordings.export(seat)
    }

    fn usage(&self) -> Vec<(SeatId, SeatUsage)> {
        self.usage.all()
    }

    fn query(
        &self,
        request: &TurnRequest,
        command: &str,
        arguments: &str,
    ) -> Result<String, TurnError> {
        let loaded = self.loaded(&request.component, "query")?;
        self.restored(&loaded, request, false)?
            .query(request, command, arguments, self.turn)
    }

    fn log_lines(&self, framework: &ObjectKey, namespace: Option<&Namespace>) -> Vec<LogLine> {
        let kept = self.logs.lock();
        kept.for_framework(framework, namespace)
    }

    fn drop_instance(&self, seat: &SeatId) {
        self.seats.drop_instance(seat);
    }

    fn fork(&self) -> Box<dyn ForkTurns + '_> {
        Box::new(ForkHost {
            host: self,
            seats: Seats::new(limits::FORK_INSTANCES),
            own: BTreeMap::new(),
        })
    }
}

/// The instances of one fork.
struct ForkHost<'a> {
    host: &'a WasmHost,
    seats: Seats,
    /// Components loaded only for this fork.
    own: BTreeMap<Digest, Arc<LoadedScheduler>>,
}

impl ForkHost<'_> {
    fn loaded(&self, component: &Digest) -> Result<Arc<LoadedScheduler>, TurnError> {
        match self.own.get(component) {
            Some(own) => Ok(Arc::clone(own)),
            None => self.host.loaded(component, "turn"),
        }
    }
}

impl ForkTurns for ForkHost<'_> {
    fn load(
        &mut self,
        digest: &Digest,
        component: &[u8],
        limits: &Limits,
    ) -> Result<Description, ComponentLoadError> {
        let loaded = self.host.load_component(digest, component, limits)?;
        let description = loaded.description.clone();
        self.own.insert(digest.clone(), Arc::new(loaded));
        Ok(description)
    }

    fn unsupported_import(
        &self,
        digest: &Digest,
        cluster_version: u32,
    ) -> Result<Option<UnsupportedImport>, TurnError> {
        // The code stays on disk if the cluster supports every function.
        for import in component::unsupported_in(cluster_version) {
            if self.loaded(digest)?.code.imports(import.function) {
                return Ok(Some(import));
            }
        }
        Ok(None)
    }

    fn turn(&self, request: &TurnRequest) -> Result<TurnOutcome, TurnError> {
        let loaded = self.loaded(&request.component)?;
        (self.host).run_turn(
            &self.seats,
            &loaded,
            request,
            false,
            &mut TurnUsage::default(),
        )
    }
}
