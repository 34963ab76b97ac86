//! Finds the tasks that exit by themselves, so that a preview can continue past them.

use std::collections::BTreeSet;

use kelson_model::id::TaskId;
use kelson_model::template::template_pointers;
use kelson_state::{State, TaskRef};

/// The schema keyword that maps a template field to the values that make a task one-off.
const KEYWORD: &str = "x-kelson-completes";

/// The live tasks whose template matches the [`KEYWORD`] of their kind.
pub(super) fn one_off_tasks(state: &State) -> BTreeSet<TaskId> {
    let marked = state.objects.iter().filter_map(|(key, object)| {
        let framework = state.framework_for(&key.kind, &key.namespace)?;
        let (_, kind) = framework.kind(&key.kind)?;
        let fields = kind.schema.get(KEYWORD)?.as_object()?;
        Some((object.workload?, object, kind, fields))
    });
    let mut found = BTreeSet::new();
    for (workload, object, kind, fields) in marked {
        let completes = |task: TaskRef<'_>| {
            let generation = object.generation_of(task.generation())?;
            let spec = generation.effective_spec().value();
            let places = template_pointers(&kind.templates, &spec);
            let template = spec.pointer(places.get(usize::try_from(task.template()).ok()?)?)?;
            Some(fields.iter().any(|(field, values)| {
                let pair = values.as_array().zip(template.get(field));
                pair.is_some_and(|(values, value)| values.contains(value))
            }))
        };
        for task in state.live_tasks_of(workload) {
            if completes(task) == Some(true) {
                found.insert(task.id());
            }
        }
    }
    found
}
