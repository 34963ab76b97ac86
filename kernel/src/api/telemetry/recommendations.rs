//! `GET /v1/metrics/recommendations`: matches the nodes' usage profiles to today's templates.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State as Shared;
use axum::http::Uri;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Millis;
use kelson_model::template::TaskTemplate;
use kelson_model::workload_record::{FailureCause, TaskFailure};
use kelson_state::State;
use kelson_state::authz::Requester;
use kelson_state::object::{Generation, Object};
use kelson_state::record::WorkloadRecord;
use kelson_telemetry::NodeQuery;
use kelson_telemetry::history::{Profile, ProfileKey, fingerprint};
use kelson_telemetry::recommendation::{Constraints, Recommendation, Recommendations, advise};

use super::nodes::ask_all;
use super::selection::Selection;
use crate::api::http::{HttpError, HttpResult, reply};
use crate::handle::kernel::Kernel;

const DAY: Millis = Millis(86_400_000);

/// A workload's profiles by generation and fingerprint.
type Profiles = BTreeMap<(Option<u64>, Option<u64>), Profile>;

pub(crate) async fn recommendations(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    uri: Uri,
) -> HttpResult {
    let selection = Selection::parse_with_period(&kernel, &who, &uri, DAY).await?;
    selection.check_object(true)?;
    let period = selection.since.0 / 1000..selection.until.map_or(u64::MAX, |it| it.0 / 1000);
    let query = NodeQuery::Profiles(selection.scope.clone(), period);
    let mut all = BTreeMap::<ObjectKey, Profiles>::new();
    let merge = |_, answer: Vec<(ProfileKey, Profile)>| {
        for (((key, generation), template), profile) in answer {
            let profiles = all.entry(key).or_default();
            profiles
                .entry((generation, template))
                .or_default()
                .add(&profile);
        }
    };
    let missing = ask_all(&kernel, &selection, false, &query, merge).await;
    let built = blocking(move || {
        let state = &selection.state;
        // The history of a node that has left does not come back.
        let agents = missing
            .iter()
            .filter_map(|it| it.agent.parse::<AgentId>().ok());
        let mut agents = agents.filter_map(|it| state.agents.get(&it));
        let is_partial = selection.agent.is_some() || agents.any(|it| it.state != AgentState::Gone);
        let mut items = Vec::new();
        for object in state.objects.values() {
            if object.workload.is_some()
                && !object.is_removed
                && selection.scope.contains(&object.key)
            {
                let profiles = all.remove(&object.key).unwrap_or_default();
                items.extend(recommend(&selection, object, &profiles, is_partial));
            }
        }
        Recommendations { items, missing }
    });
    reply(
        built
            .await
            .map_err(|it| HttpError::unavailable(it.to_string()))?,
    )
}

/// A template and its place in one generation.
struct Placed<'a> {
    template: &'a TaskTemplate,
    fingerprint: u64,
    pointer: String,
    name: Option<String>,
}

impl<'a> Placed<'a> {
    fn all(state: &State, object: &Object, generation: &'a Generation) -> Vec<Self> {
        let spec = generation.spec.value();
        let pointers = state.template_reader(&object.key).pointers(&spec);
        let pairs = pointers.into_iter().zip(&generation.templates);
        Vec::from_iter(pairs.map(|(pointer, template)| {
            let name = spec.pointer(&format!("{pointer}/name"));
            Self {
                template,
                fingerprint: fingerprint(template),
                name: name.and_then(|it| it.as_str()).map(str::to_owned),
                pointer,
            }
        }))
    }

    /// What identifies it across generations. A named item may move within its list.
    fn identity(&self) -> (&str, Option<&str>) {
        let is_index = |it: char| self.name.is_some() && it.is_ascii_digit();
        (
            self.pointer.trim_end_matches(is_index),
            self.name.as_deref(),
        )
    }
}

/// The templates of a workload's retained generations.
struct Templates<'a>(BTreeMap<u64, Vec<Placed<'a>>>);

impl Templates<'_> {
    /// The usage of a template in all generations, and the peak memory of unidentified tasks.
    fn usage(&self, current: &Placed<'_>, profiles: &Profiles) -> (Profile, u64) {
        let (mut sum, mut unidentified) = (Profile::default(), 0);
        let is_alone = self.0.values().all(|it| it.len() == 1);
        for ((generation, recorded), profile) in profiles {
            // A task can outlive the record of its generation.
            let known = generation.and_then(|it| self.0.get(&it));
            let candidates = known.or(self.0.values().next_back()).into_iter().flatten();
            let matching =
                Vec::from_iter(candidates.filter(|it| Some(it.fingerprint) == *recorded));
            if is_alone
                || matching
                    .iter()
                    .any(|it| it.identity() == current.identity())
            {
                sum.add(profile);
            } else if matching.is_empty() {
                unidentified = profile.peak_memory().max(unidentified);
            }
        }
        (sum, unidentified)
    }

    /// The template of a failed task, if it can still be determined.
    fn of_failure(
        &self,
        state: &State,
        object: &Object,
        failure: &TaskFailure,
    ) -> Option<&Placed<'_>> {
        let templates = self.0.get(&failure.generation)?;
        if let [only] = templates.as_slice() {
            return Some(only);
        }
        let mut tasks = state.tasks_of(object.workload?);
        let task =
            tasks.find(|it| it.slot() == failure.slot && it.generation() == failure.generation)?;
        templates.get(usize::try_from(task.template()).ok()?)
    }
}

fn recommend(
    selection: &Selection,
    object: &Object,
    profiles: &Profiles,
    is_partial: bool,
) -> Vec<Recommendation> {
    let state = &selection.state;
    let generations = object.history.iter();
    let templates = Templates(
        generations
            .map(|it| (it.number, Placed::all(state, object, it)))
            .collect(),
    );
    let failures = state.failures_of(object);
    let kills = failures
        .iter()
        .filter(|it| it.cause == FailureCause::OutOfMemory);
    let killed = Vec::from_iter(kills.map(|it| templates.of_failure(state, object, it)));
    let has_lost_failures = failures.len() >= WorkloadRecord::MAX_FAILURES
        && failures.first().is_some_and(|it| selection.covers(it.at));
    let newest = templates.0.get(&object.generation).into_iter().flatten();
    Vec::from_iter(newest.map(|current| {
        let (profile, unidentified) = templates.usage(current, profiles);
        let own = || {
            killed
                .iter()
                .flatten()
                .filter(|it| it.identity() == current.identity())
        };
        let doubts = [
            (
                own().next().is_some() || killed.iter().any(Option::is_none),
                "a task ran out of memory",
            ),
            (
                has_lost_failures,
                "its tasks fail too often to rule out an OOM kill",
            ),
            (
                !current.template.init.is_empty(),
                "init steps are not measured",
            ),
            (
                unidentified > profile.peak_memory(),
                "a task of an earlier generation used more",
            ),
        ];
        let constraints = Constraints {
            min_seconds: selection.min_history.0 / 1000,
            is_partial,
            scales_on_cpu: object.spec.pointer("/autoscale/cpu").is_some(),
            hidden_peak: doubts.into_iter().find(|it| it.0).map(|it| it.1),
            oom_limit: own()
                .filter_map(|it| Some(it.template.memory_limit()?.0))
                .max(),
        };
        let ([milli_cpus, memory_bytes], notes) = advise(current.template, &profile, constraints);
        Recommendation {
            workload: object.key.clone(),
            source: object.source.clone(),
            path: format!("/spec{}", current.pointer),
            name: current.name.clone(),
            history_seconds: profile.seconds(),
            samples: profile.samples(),
            milli_cpus,
            memory_bytes,
            notes,
        }
    }))
}
