//! The members of a release: the objects of a source and those that they name, and how each stands.
//!
//! One that is settled, does well and depends on nothing keeps nobody waiting, and is left out.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kelson_model::lifecycle::{Condition, Lifecycle};
use kelson_model::object::{Health, ObjectKey};

use crate::manifest::{FRAMEWORK, Loaded};
use crate::observed::{Observed, ObservedObject};
use crate::order::{Part, Rank};
use crate::plan::comparison::Comparison;
use crate::plan::shape::{Context, ReportLine, Step, StepKind, Why, is_ours};

/// How an object stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State<'a> {
    /// The kernel has what git asks of it, and it does so.
    Is(Health),
    /// It has a step that makes or changes it.
    Changes,
    /// A hook that has a step only because it is due.
    Runs,
    /// It has a step that removes it.
    Goes,
    /// The same, and that waits for a person.
    Held,
    /// It is removed, and its tasks are ending.
    Ends,
    RolledBack,
    BadFile,
    /// The plan leaves it as it is although it differs, with this sentence.
    Left(&'a str),
    Missing,
}

impl State<'_> {
    fn of(live: &ObservedObject) -> Self {
        match live.quarantined {
            true => Self::RolledBack,
            false => Self::Is(live.health),
        }
    }

    /// Whether it has a step that sets it.
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Self::Changes | Self::Runs)
    }

    /// Whether it is on its way out.
    pub(super) fn is_going(self) -> bool {
        matches!(self, Self::Goes | Self::Held | Self::Ends)
    }

    /// Whether it was tried, and came to nothing.
    pub(super) fn has_failed(self) -> bool {
        matches!(self, Self::RolledBack | Self::Is(Health::Degraded))
    }

    /// Of several that are waited for the gravest is named: what needs a person, then what may
    /// wait for such a one, then what ends by itself.
    pub(super) fn gravity(self) -> u8 {
        match self {
            Self::Is(Health::Healthy | Health::Progressing) | Self::Ends => 0,
            Self::Changes | Self::Runs | Self::Goes | Self::Is(Health::Unknown) => 1,
            Self::Held | Self::Left(_) | Self::Is(Health::Suspended) => 2,
            Self::Is(Health::Degraded | Health::Missing)
            | Self::RolledBack
            | Self::BadFile
            | Self::Missing => 3,
        }
    }
}

/// One object.
#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) key: Cow<'a, ObjectKey>,
    pub(super) state: State<'a>,
    /// Absent: the source does not want it.
    pub(super) rank: Option<Rank>,
    pub(super) live: Option<&'a ObservedObject>,
    /// The members that its manifest depends on.
    pub(super) needs: Vec<(usize, Condition)>,
    /// The members that it depends on as the kernel has it.
    pub(super) uses: Vec<usize>,
    /// The download that its change waits for.
    pub(super) delay: Option<&'a str>,
}

impl Member<'_> {
    /// Whether it is as somebody waits for it to be.
    pub(super) fn is(&self, condition: Condition) -> bool {
        let state = match (self.state, self.live) {
            // It stays while it is depended on.
            (State::Goes | State::Held, Some(live)) => State::of(live),
            (state, _) => state,
        };
        match condition {
            Condition::Healthy => state == State::Is(Health::Healthy),
            Condition::Accepted => matches!(state, State::Is(_) | State::RolledBack),
        }
    }

    /// Its wave as the kernel has it.
    pub(super) fn accepted_wave(&self) -> i32 {
        self.live.map_or(0, |live| live.lifecycle.wave)
    }
}

/// All of them; a member is named by its place among them.
#[derive(Debug, Default)]
pub(super) struct Members<'a> {
    all: Vec<Member<'a>>,
    places: BTreeMap<Cow<'a, ObjectKey>, usize>,
}

impl<'a> Members<'a> {
    pub(super) fn new(
        steps: &[Step],
        report: &'a [ReportLine],
        loaded: &'a Loaded,
        compared: &'a Comparison,
        context: Context<'a>,
    ) -> Self {
        let mut members = Self::default();
        members.add_wanted(loaded, compared);
        for (key, wave) in &loaded.invalid_hooks {
            let rank = Some(Rank::Wave(*wave, Part::Hooks));
            members.add(
                Cow::Borrowed(key),
                State::BadFile,
                rank,
                compared.observed.get(key),
            );
        }
        let is_own = |live: &&ObservedObject| is_ours(live, context.source);
        for live in compared.open_ours() {
            let key = Cow::Borrowed(&live.key);
            match is_in_bad_file(live, loaded) {
                true => {
                    let rank = Some(Rank::of(&live.lifecycle));
                    members.add(key, State::BadFile, rank, Some(live))
                }
                false => members.add(key, State::of(live), None, Some(live)),
            };
        }
        for key in loaded.in_bad_files.keys() {
            members.add(Cow::Borrowed(key), State::BadFile, None, None);
        }
        // A framework stays for the objects of its kinds, which therefore do not wait for it.
        let leaving = context.leaving.iter().filter(is_own);
        for live in leaving.filter(|live| live.key.kind != FRAMEWORK) {
            members.add(Cow::Borrowed(&live.key), State::Ends, None, Some(live));
        }
        members.take_in(steps, report);
        for (key, delay) in &loaded.delayed {
            if let Some(member) = members.get_mut(key).filter(|it| it.state.is_pending()) {
                member.delay = Some(&delay.message);
            }
        }
        members.link(loaded, &compared.observed);
        members
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &Member<'a>)> {
        self.all.iter().enumerate()
    }

    pub(super) fn get(&self, at: usize) -> Option<&Member<'a>> {
        self.all.get(at)
    }

    pub(super) fn find(&self, key: &ObjectKey) -> Option<usize> {
        self.places.get(key).copied()
    }

    fn get_mut(&mut self, key: &ObjectKey) -> Option<&mut Member<'a>> {
        let at = self.find(key)?;
        self.all.get_mut(at)
    }

    /// Adds one, unless it is there.
    fn add(
        &mut self,
        key: Cow<'a, ObjectKey>,
        state: State<'a>,
        rank: Option<Rank>,
        live: Option<&'a ObservedObject>,
    ) -> usize {
        *self.places.entry(key).or_insert_with_key(|key| {
            self.all.push(Member {
                key: key.clone(),
                state,
                rank,
                live,
                needs: Vec::new(),
                uses: Vec::new(),
                delay: None,
            });
            self.all.len() - 1
        })
    }

    fn add_wanted(&mut self, loaded: &'a Loaded, compared: &'a Comparison) {
        let observed = &compared.observed;
        let keys = compared.open.union(&compared.involved);
        let judged = keys.filter_map(|key| Some(&loaded.object(key)?.desired));
        let judged = judged.map(|object| (&object.key, Rank::of(&object.lifecycle)));
        // The wave of what is not judged yet is not known. It cannot come before its framework,
        // and must not keep that one waiting.
        let waves = (loaded.frameworks.iter()).map(|it| it.desired.lifecycle.wave);
        let rank = Rank::Wave(waves.max().unwrap_or(0), Part::Objects);
        let waiting = loaded.waiting.iter().map(|waiting| (&waiting.key, rank));
        for (key, rank) in judged.chain(waiting) {
            let live = observed.get(key);
            let state = live.map_or(State::Missing, State::of);
            self.add(Cow::Borrowed(key), state, Some(rank), live);
        }
    }

    /// Takes in what the plan says of them.
    fn take_in(&mut self, steps: &[Step], report: &'a [ReportLine]) {
        for line in report {
            match self.get_mut(&line.object) {
                Some(member) if line.why == Why::OtherSource => member.rank = None,
                Some(member) if member.rank.is_some() && is_left(line.why) => {
                    member.state = State::Left(&line.message);
                }
                Some(_) | None => {}
            }
        }
        for step in steps.iter().filter(|step| is_change(step)) {
            if let Some(member) = self.get_mut(&step.object) {
                member.state = match step.kind {
                    StepKind::Delete if step.held.is_some() => State::Held,
                    StepKind::Delete => State::Goes,
                    // It runs on: that waits for nothing, and nothing for that.
                    StepKind::Transfer => continue,
                    StepKind::Update if step.is_run() => State::Runs,
                    StepKind::Create | StepKind::Update | StepKind::Move => State::Changes,
                };
            }
        }
    }

    /// Finds what each depends on, and adds those that are of other sources or not there.
    fn link(&mut self, loaded: &'a Loaded, observed: &'a Observed) {
        for at in 0..self.all.len() {
            let Some(member) = self.all.get(at) else {
                break;
            };
            let wanted = loaded.object(&member.key).map(|object| &object.desired);
            // A hook is no user of anything between its runs.
            let live = member.live.filter(|live| live.lifecycle.hook.is_none());
            let needs = wanted.map(|it| self.named(&it.key, &it.lifecycle, observed));
            let uses = live.map(|it| self.named(&it.key, &it.lifecycle, observed));
            if let Some(member) = self.all.get_mut(at) {
                member.needs = needs.unwrap_or_default();
                member.uses = uses.into_iter().flatten().map(|(on, _)| on).collect();
            }
        }
    }

    fn named(
        &mut self,
        by: &ObjectKey,
        lifecycle: &Lifecycle,
        observed: &'a Observed,
    ) -> Vec<(usize, Condition)> {
        let named = lifecycle.depends_on.iter().map(|dependency| {
            let key = dependency.key(by);
            let live = observed.get(&key);
            let state = live.map_or(State::Missing, State::of);
            let at = self.add(Cow::Owned(key), state, None, live);
            (at, dependency.until)
        });
        named.collect()
    }
}

/// Whether a step does what a commit asks: neither a move nor the undoing of drift.
pub(super) fn is_change(step: &Step) -> bool {
    step.kind != StepKind::Move && !step.is_drift
}

/// Whether a line of the report says that the kernel is not given what git asks of an object.
pub(super) fn is_left(why: Why) -> bool {
    !matches!(
        why,
        Why::PruneNever
            | Why::BeyondRights
            | Why::DriftReported
            | Why::OtherSource
            | Why::RolledBack
            | Why::InUse
    )
}

/// Whether an object stands in a file that has a fault, or stood there when it was accepted.
pub(super) fn is_in_bad_file(live: &ObservedObject, loaded: &Loaded) -> bool {
    let origin = live.origin.as_ref();
    loaded.in_bad_files.contains_key(&live.key)
        || origin.is_some_and(|origin| loaded.bad_files.contains(&origin.file))
}
