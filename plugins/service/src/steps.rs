//! Canary and blue-green steps: which slots the new version may reach, and what it then waits for.
//!
//! Slots in scope target the new version and the others the good one, in one plan and so with one
//! budget. Passed steps are stored with the template that passed them.

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{
    Amount, BySlot, Call, Check, Health, Rollout, Span, Status, Task, Turn, Work, Workload,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::analysis::{Analysis, DEFAULT_SOAK};
use crate::analysis_run::{ANALYSIS, AnalysisRun, Outcome};
use crate::desired_slots::DesiredSlots;
use crate::gates::{GateProgress, Gates, Verdict};
use crate::spec::Spec;

/// The state key of a rollout's progress.
const PROGRESS: &str = "steps";

/// A share of the instances and the conditions for advancing past it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(description = "")]
pub struct Step {
    /// Instances to update: a number, or a percentage such as "25%".
    pub share: Amount,
    /// How long they must stay healthy before the rollout advances. Without soak, gates or
    /// analysis, it waits for `kelson rollout promote`.
    pub soak: Option<Span>,
    /// Keeps the replaced tasks running until the step completes.
    #[serde(default)]
    pub keep_old: bool,
    /// With false, both versions get traffic during a blue-green step, which has keepOld, a share
    /// of 100% and no analysis.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub hold_traffic: Option<bool>,
    /// Actions to run once the instances are healthy. All must succeed; otherwise onFailure
    /// applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4), extend("items" = {"type": "string", "format": "name"}))]
    pub gates: Vec<String>,
    /// Compares the new version's error rate and latency at the ingress with the old one's during
    /// the soak, which then defaults to 1m. If it is worse, onFailure applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Analysis")]
    pub analysis: Option<Analysis>,
}

impl Step {
    /// The instances to run at a given count. An analysis needs one of each version.
    pub(crate) fn instances(&self, spec: &Spec, count: u32) -> u32 {
        let may_surge = spec.update.leeway.surge > 0;
        count + u32::from(count == 1 && may_surge && self.analysis.is_some())
    }

    /// Whether its share is other than 100%.
    pub(crate) fn is_partial(&self) -> bool {
        self.share != Amount::Percent(100)
    }

    /// How many slots get the new version. An analysis, or a partial step under autoscaling, leaves
    /// one to the old version, unless old tasks run beside their replacements.
    pub(crate) fn new_slots(&self, spec: &Spec, has_kept_tasks: bool) -> u32 {
        let instances = spec.instances;
        let needs_baseline = (self.analysis.is_some()
            || spec.autoscale.is_some() && self.is_partial())
            && !has_kept_tasks
            && instances > 1;
        self.share
            .ceil_of(instances)
            .min(instances - u32::from(needs_baseline))
    }
}

/// How many steps keep all traffic on the old version: the blue-green ones at the start. After any
/// other step, the new version already serves.
pub(crate) fn held_steps(steps: &[Step]) -> usize {
    let is_held = |it: &&Step| {
        it.keep_old && !it.is_partial() && it.hold_traffic.unwrap_or(it.analysis.is_none())
    };
    steps.iter().take_while(is_held).count()
}

/// The stored progress of a rollout.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Progress {
    template_id: u64,
    /// The generation with which it began.
    generation: u64,
    /// The steps that it has passed.
    passed: Vec<Step>,
    /// When it reached the current step or pause, in cluster time.
    reached: Option<u64>,
    /// The step that `reached` refers to.
    awaited: Option<Step>,
    /// When it last resumed, which starts the deadline.
    since: u64,
    paused_by: Option<String>,
    /// The newest task when this step began. Gate tasks up to it belong to earlier steps.
    after: u64,
    /// The newest gate task during which an instance failed.
    witness: u64,
    /// The analysis of the step `awaited`. It has a key of its own, which the leader reads.
    #[serde(skip)]
    analysis: Option<AnalysisRun>,
}

/// Whether the current step or pause is reached, and its gates.
pub(crate) type StepResult<'a> = (bool, &'a Gates<'a>);

/// The slots that the new version may reach for now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutScope {
    /// All slots below this one, plus the sorted slots that already have the version.
    below: u32,
    begun: Vec<u32>,
    /// How many old tasks keep running next to their replacements; 0 for none.
    pub(crate) kept: u32,
    /// The target of all other slots.
    pub(crate) good_generation: u64,
    pub(crate) good_template_id: u64,
}

impl RolloutScope {
    /// The scope in which every slot targets the new version, or none does.
    pub(crate) fn uniform(&self, is_new: bool) -> Self {
        Self {
            below: if is_new { u32::MAX } else { 0 },
            begun: Vec::new(),
            kept: 0,
            ..*self
        }
    }

    /// Whether it is the new side of a traffic hold.
    pub(crate) fn is_standby(&self) -> bool {
        self.below == u32::MAX
    }

    /// Whether a slot targets the new version.
    pub(crate) fn has(&self, slot: u32) -> bool {
        slot < self.below || self.begun.binary_search(&slot).is_ok()
    }
}

/// The good version of a Service, where another is being rolled out over it.
fn good_of(row: &Workload) -> Option<(u64, u64)> {
    let good = row.good_generation.zip(row.good_template_id)?;
    let is_quarantined = row.quarantined_generation == Some(row.generation);
    (good.1 != row.template_id && !is_quarantined).then_some(good)
}

impl Progress {
    /// The progress of the current rollout, if any. A step that changed after it was passed must be
    /// passed again.
    pub(crate) fn current(row: &Workload, steps: &[Step], turn: &Turn<'_>) -> Option<Self> {
        good_of(row)?;
        let mut progress = Self::load(row, turn).unwrap_or(Self {
            template_id: row.template_id,
            generation: row.generation,
            ..Self::default()
        });
        let same = progress.passed.iter().zip(steps);
        let same = same.take_while(|(passed, step)| passed == step).count();
        let is_changed =
            same < progress.passed.len() || progress.awaited.as_ref() != steps.get(same);
        if is_changed && progress.reached.is_some() {
            progress.restart_step(row.generation_since);
        }
        if !is_changed && steps.get(same).is_some_and(|it| it.analysis.is_some()) {
            progress.analysis = turn.read.kept(row.id, ANALYSIS).ok().flatten();
        }
        progress.passed.truncate(same);
        Some(progress)
    }

    fn load(row: &Workload, turn: &Turn<'_>) -> Option<Self> {
        good_of(row)?;
        let kept: Option<Self> = turn.read.kept(row.id, PROGRESS).ok().flatten();
        kept.filter(|kept| kept.template_id == row.template_id)
    }

    /// Deletes the stored progress of a rollout that is over.
    pub(crate) fn discard_stale(work: &mut Work<'_, '_>) {
        let is_stored = !matches!(work.kept::<Self>(PROGRESS), Ok(None));
        if is_stored && Self::load(&work.row, work.turn).is_none() {
            work.turn.discard(work.row.id, PROGRESS);
            work.turn.discard(work.row.id, ANALYSIS);
        }
    }

    fn store(&self, workload: u64, turn: &mut Turn<'_>) {
        turn.keep(workload, PROGRESS, self);
        match &self.analysis {
            Some(run) => turn.keep(workload, ANALYSIS, run),
            None => turn.discard(workload, ANALYSIS),
        }
    }

    /// The reason and the details, if a gate or the analysis has failed.
    pub(crate) fn failure(&self, gates: &Gates<'_>) -> Option<(&'static str, String)> {
        if let Verdict::Failed(why) = &gates.verdict {
            return Some(("GateFailed", why.clone()));
        }
        let run = self.analysis.as_ref()?;
        (run.outcome() == Some(Outcome::Failed)).then(|| ("AnalysisFailed", run.describe()))
    }

    /// The current step.
    pub(crate) fn step<'a>(&self, steps: &'a [Step]) -> Option<&'a Step> {
        steps.get(self.passed.len())
    }

    /// Whether a user has paused it.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_by.is_some()
    }

    /// Whether the current step keeps traffic from the new version.
    pub(crate) fn holds_traffic(&self, steps: &[Step]) -> bool {
        self.passed.len() < held_steps(steps)
    }

    /// The gates of the current step.
    pub(crate) fn gates<'a>(&self, steps: &'a [Step]) -> GateProgress<'a> {
        let step = steps.get(self.passed.len());
        GateProgress {
            names: step.map_or(&[], |step| &step.gates),
            after: self.after,
            witness: self.witness,
            since: self.reached,
        }
    }

    /// The current scope; `None` if no step or pause limits the rollout.
    pub(crate) fn reach(
        &self,
        spec: &Spec,
        roster: &DesiredSlots,
        row: &Workload,
        tasks: &[&Task],
    ) -> Option<RolloutScope> {
        let step = self.step(&spec.steps);
        if step.is_none() && self.paused_by.is_none() {
            return None;
        }
        let (good_generation, good_template_id) = good_of(row)?;
        let is_baseline = |it: &&Task| {
            it.template_id == good_template_id && it.is_live() && it.health == Check::Healthy
        };
        let share = step.map_or(0, |it| {
            it.new_slots(spec, it.keep_old && tasks.iter().any(is_baseline))
        });
        let is_new = |task: &&&Task| {
            // A terminated task from an earlier rollout of this version does not count.
            task.template_id == self.template_id
                && (task.is_live() || task.generation >= self.generation)
        };
        let begun = BySlot(tasks).filter_map(|tasks| tasks.last().filter(is_new));
        let mut begun: Vec<u32> = begun.map(|task| task.slot).collect();
        if step.is_some_and(|it| it.analysis.is_some()) && !self.is_paused() {
            // A scale-down may have stopped every task of the old version.
            let updated = roster.slots().filter(|it| begun.binary_search(it).is_ok());
            begun = updated
                .take(usize::try_from(share).unwrap_or(usize::MAX))
                .collect();
        }
        if spec.autoscale.is_some() && !self.is_paused() {
            roster.add_vacant(&mut begun, share, tasks);
        }
        // Slots that have the version count first, and the lowest others fill the share.
        let has = |slot: &u32| begun.binary_search(slot).is_ok();
        let missing = usize::try_from(share).unwrap_or(usize::MAX);
        let missing = missing.saturating_sub(roster.slots().filter(has).count());
        let last = roster.slots().filter(|it| !has(it)).take(missing).last();
        Some(RolloutScope {
            below: last.filter(|_| !self.is_paused()).map_or(0, |it| it + 1),
            begun,
            kept: step.filter(|step| step.keep_old).map_or(0, |_| share),
            good_generation,
            good_template_id,
        })
    }

    /// The earliest start of the deadline. Waiting at a step is not a lack of progress.
    pub(crate) fn counted_from(&self, now: u64) -> u64 {
        self.reached.map_or(self.since, |_| now)
    }

    /// Updates the progress from the result of a pass.
    pub(crate) fn advance(
        &mut self,
        steps: &[Step],
        found: StepResult<'_>,
        instances: &[&Task],
        work: &mut Work<'_, '_>,
    ) {
        let (before, now, (is_reached, gates)) = (self.clone(), work.turn.now, found);
        self.witness = gates.witness;
        if is_reached {
            let since = *self.reached.get_or_insert(now);
            self.awaited = steps.get(self.passed.len()).cloned();
            let may_pass = !self.is_paused() && gates.verdict == Verdict::Passed;
            self.analyze(instances, may_pass.then_some(since), work);
            let is_over = |step: &Step| match (&self.analysis, step.soak) {
                (Some(run), _) => run.outcome() == Some(Outcome::Passed),
                (None, Some(soak)) => work.has_passed(soak, since),
                (None, None) => !step.gates.is_empty(),
            };
            if may_pass && self.awaited.as_ref().is_some_and(is_over) {
                self.pass(steps, work.tasks.iter().map(|it| it.id).max().unwrap_or(0));
                self.restart_step(now);
                work.wake_at(now);
            }
        } else if self.reached.is_some() {
            self.analyze(instances, None, work);
            self.restart_step(now);
        }
        if *self != before {
            self.store(work.row.id, work.turn);
        }
    }

    /// Starts or updates the step's analysis. `soaking` is the start of the soak, unless something
    /// else blocks the step.
    fn analyze(&mut self, instances: &[&Task], soaking: Option<u64>, work: &mut Work<'_, '_>) {
        if let Some(step) = &self.awaited
            && let Some(analysis) = &step.analysis
        {
            let start = || AnalysisRun::new(analysis, self.passed.len(), work);
            let run = self.analysis.get_or_insert_with(start);
            let due = soaking.map(|it| it.saturating_add(step.soak.unwrap_or(DEFAULT_SOAK).0));
            let before = AnalysisRun::status(Some(run), "");
            run.update(instances, due, work);
            // This pass has already computed its status.
            if AnalysisRun::status(Some(run), "") != before {
                work.wake_at(work.turn.now);
            }
        }
    }

    /// Handles the leader's report on the analysis, and records a new finding in the timeline.
    fn accept_report(
        &mut self,
        row: &Workload,
        turn: &mut Turn<'_>,
        call: &Call,
    ) -> Result<Value, String> {
        let Some(run) = &mut self.analysis else {
            // Its step was edited or removed.
            turn.discard(row.id, ANALYSIS);
            return Ok(Value::Null);
        };
        if run.accept(call)? {
            let (generation, step) = (row.generation, self.passed.len() + 1);
            let note = format!("step {step} of generation {generation} {}", run.describe());
            turn.note(row.id, note);
        }
        turn.keep(row.id, ANALYSIS, run);
        Ok(Value::Null)
    }

    /// Passes the current step. `newest` is the ID of the Service's newest task.
    fn pass(&mut self, steps: &[Step], newest: u64) {
        self.passed.extend(steps.get(self.passed.len()).cloned());
        (self.after, self.analysis) = (newest, None);
    }

    fn restart_step(&mut self, now: u64) {
        (self.reached, self.since) = (None, now);
    }

    /// Adds what the rollout is waiting for to a status. `new` is the number of slots that target
    /// the new version.
    pub(crate) fn annotate_status(
        &self,
        steps: &[Step],
        found: StepResult<'_>,
        new: usize,
        status: &mut Status,
    ) {
        const PAUSED: (Health, Rollout) = (Health::Suspended, Rollout::Paused);
        const PROGRESSING: (Health, Rollout) = (Health::Progressing, Rollout::Progressing);
        let (is_reached, verdict) = (found.0, &found.1.verdict);
        let at = format!("step {} of {}", self.passed.len() + 1, steps.len());
        let step = steps.get(self.passed.len());
        let run = self.analysis.as_ref();
        let analyzing = || AnalysisRun::status(run, &at);
        let (state, reason, what) = match (&self.paused_by, verdict, step.and_then(|it| it.soak)) {
            (Some(by), ..) => {
                let what = format!("paused by {by} until `kelson rollout resume`");
                (PAUSED, "Paused", what)
            }
            (None, Verdict::Failed(why), _) => {
                let failed = (Health::Degraded, Rollout::Paused);
                (failed, "GateFailed", format!("{at} {why}"))
            }
            _ if run.is_some_and(|it| it.outcome() == Some(Outcome::Failed)) => analyzing(),
            _ if !is_reached => (PROGRESSING, "", at),
            (None, Verdict::Pending(gate), _) => (
                PROGRESSING,
                "Gated",
                format!("{at} waits for its gate {gate}"),
            ),
            _ if step.is_some_and(|it| it.analysis.is_some()) => analyzing(),
            (None, Verdict::Passed, Some(soak)) => {
                let what = format!("{at} must stay healthy for {soak}");
                (PROGRESSING, "Soaking", what)
            }
            _ if step.is_some_and(|step| !step.gates.is_empty()) => {
                (PROGRESSING, "Gated", format!("{at} has passed its gates"))
            }
            _ => {
                let what = format!("{at} waits for `kelson rollout promote`");
                (PAUSED, "Canary", what)
            }
        };
        status.message = format!("{what}; the new version targets {new}, {}", status.message);
        // Do not hide problems of the good version.
        if state.0 == Health::Degraded || is_reached && status.health != Health::Degraded {
            (status.health, status.rollout) = state;
            reason.clone_into(&mut status.reason);
        }
    }
}

/// Checks that the rollout is still where the caller saw it, if the call names that.
fn check_seen(call: &Call, name: &str, current: u64) -> Result<(), String> {
    match call.arguments.get(name).filter(|it| !it.is_null()) {
        Some(seen) if seen.as_u64() != Some(current) => Err(format!(
            "its rollout is at {name} {current}, not {seen}: review it, and retry"
        )),
        Some(_) | None => Ok(()),
    }
}

/// Handles `pause`, `resume`, `promote` and reports on an analysis. `newest` is the ID of the
/// Service's newest task.
///
/// # Errors
/// The command is unknown or does not apply now.
pub(crate) fn call(
    row: &Workload,
    steps: &[Step],
    newest: u64,
    turn: &mut Turn<'_>,
    call: &Call,
) -> Result<Value, String> {
    let mut progress =
        Progress::current(row, steps, turn).ok_or("no new version is being rolled out")?;
    if call.verb != ANALYSIS {
        check_seen(call, "generation", row.generation)?;
        check_seen(call, "step", progress.passed.len() as u64 + 1)?;
    }
    let message = match (call.verb.as_str(), &progress.paused_by) {
        (ANALYSIS, _) => return progress.accept_report(row, turn, call),
        ("pause", _) => {
            progress.paused_by = Some(call.caller.clone());
            "pauses its rollout: no more slots are updated".to_owned()
        }
        ("resume", Some(_)) => {
            progress.paused_by = None;
            "resumes its rollout".to_owned()
        }
        ("resume", None) if progress.analysis.is_some() => {
            (progress.after, progress.analysis) = (newest, None);
            "restarts the analysis of its current step".to_owned()
        }
        ("resume", None) if !progress.gates(steps).names.is_empty() => {
            progress.after = newest;
            "reruns the gates of its current step".to_owned()
        }
        ("resume", None) => return Err("it is not paused; use promote to pass a step".to_owned()),
        ("promote", Some(by)) => return Err(format!("{by} has paused it: resume it first")),
        ("promote", None) if progress.reached.is_none() || progress.passed.len() >= steps.len() => {
            return Err(
                "it is not waiting at a step: some new tasks are not healthy yet".to_owned(),
            );
        }
        ("promote", None) => {
            progress.pass(steps, newest);
            format!(
                "is promoted past step {} of {}",
                progress.passed.len(),
                steps.len()
            )
        }
        (other, _) => {
            return Err(format!(
                "unknown command '{other}': expected pause, resume, promote or run"
            ));
        }
    };
    if progress.paused_by.is_none() {
        progress.restart_step(turn.now);
    }
    progress.store(row.id, turn);
    // A client that waits after the answer must not see the previous paused status.
    let status = Status {
        generation: row.generation,
        health: Health::Progressing,
        rollout: Rollout::Progressing,
        reason: "Waiting".to_owned(),
        message: format!("it {message}"),
    };
    // In the call's group it would be applied after the next pass's status, and overwrite it.
    turn.alone(|turn| turn.set_status(row.id, status));
    Ok(json!({"message": message}))
}
