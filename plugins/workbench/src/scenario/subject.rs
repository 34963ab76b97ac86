//! Loads the scheduler under test, and decides whether a scenario passes.

use std::sync::Arc;

use kelson_model::framework::{Ceiling, Description};
use kelson_model::id::Digest;
use kelson_plugin_host::{Native, WasmHost};
use kelson_reconciler_core::manifest::{Kinds, decode_lossy};
use kelson_scheduler_api::SchedulerHost as _;
use serde::Serialize;

use super::file::Scenario;
use super::runner::{RunMode, ScenarioRun};
use super::transcript::difference;

/// A loaded scheduler under test.
pub struct Subject {
    pub(crate) host: Arc<WasmHost>,
    pub(crate) digest: Digest,
    pub(crate) description: Description,
    pub(crate) kinds: Kinds,
}

/// The result of a scenario.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// Whether there is no failure.
    pub passed: bool,
    /// The transcript, from the failing mode if there is one.
    pub transcript: String,
    /// Where it has failed, and why.
    pub failure: Option<String>,
}

impl Verdict {
    pub(super) fn new(transcript: String, failure: Option<String>) -> Self {
        Self {
            passed: failure.is_none(),
            transcript,
            failure,
        }
    }

    /// Fails if the transcript differs from the scenario's `.out` file.
    #[must_use]
    pub fn against_golden(self, scenario: &Scenario) -> Self {
        let Some(file) = scenario.file().map(|file| file.with_extension("out")) else {
            return self;
        };
        let failure =
            self.failure
                .or_else(|| match std::fs::read(&file).map(|it| decode_lossy(&it)) {
                    Ok(golden) => {
                        difference(golden.lines(), self.transcript.lines()).map(|detail| {
                            let hint = "to accept this change, run: kelson framework test --bless";
                            format!("{}: {detail}; {hint}", file.display())
                        })
                    }
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
                    Err(error) => Some(format!("cannot read {}: {error}", file.display())),
                });
        Self::new(self.transcript, failure)
    }
}

impl Subject {
    /// Loads a component.
    ///
    /// # Errors
    /// The reason why a kernel would reject it.
    pub fn load(host: &Arc<WasmHost>, component: &[u8]) -> Result<Self, String> {
        let digest = Digest::of(component);
        // Each scenario sets the limits for its turns.
        let loaded = host.load(&digest, component, &Ceiling::default().each);
        Self::new(host, digest, loaded.map_err(|fault| fault.to_string())?)
    }

    /// Loads a scheduler that runs outside the sandbox.
    pub(super) fn native(host: &Arc<WasmHost>, native: Arc<dyn Native>) -> Result<Self, String> {
        let digest = Digest::of(b"native");
        let loaded = host.load_native(&digest, native);
        Self::new(host, digest, loaded.map_err(|fault| fault.to_string())?)
    }

    fn new(host: &Arc<WasmHost>, digest: Digest, description: Description) -> Result<Self, String> {
        let (kinds, errors) = Kinds::new([(description.name.as_str(), &description)]);
        match errors.first() {
            Some(error) => Err(format!("has a schema that cannot be used: {error}")),
            None => Ok(Self {
                host: Arc::clone(host),
                digest,
                description,
                kinds,
            }),
        }
    }

    /// Its self-description.
    pub fn description(&self) -> &Description {
        &self.description
    }

    /// Runs a scenario in all three modes.
    pub fn test(&self, scenario: &Scenario) -> Verdict {
        self.compare(scenario, &[RunMode::Restored, RunMode::Unknown])
    }

    /// Runs a scenario warm and then in these modes, which must give the same transcript.
    pub(crate) fn compare(&self, scenario: &Scenario, modes: &[RunMode]) -> Verdict {
        let mut warm = ScenarioRun::new(self, scenario, RunMode::Warm);
        if let Err(failure) = warm.perform() {
            return Verdict::new(warm.text(), Some(failure));
        }
        for mode in modes {
            let mut other = ScenarioRun::new(self, scenario, *mode);
            let failure = other.perform().err().or_else(|| {
                let detail = warm.transcript.difference(&other.transcript)?;
                Some(format!("{}: {detail}", scenario.location("")))
            });
            if let Some(failure) = failure {
                let failure = format!("{failure}\n  This happens {}.", mode.describe());
                return Verdict::new(other.text(), Some(failure));
            }
        }
        Verdict::new(warm.text(), None)
    }
}
