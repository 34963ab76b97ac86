//! Adapts components built for the first release, commit 5ac7a69, to the current scheduler API.
//!
//! They export `describe`, `validate` and `query` instead of `ask`, and their `tables.agents` has
//! fewer columns and no draining state. Later components also call themselves 0.1.0, so the exports
//! identify them, not the version.

use serde::Serialize;
use serde_json::{Value, json};
use wasmtime::component::{
    Component, ComponentNamedList, ComponentType, Instance, InstancePre, Lift, Linker, Lower,
};
use wasmtime::{Store, StoreContextMut};

use crate::bindings::tables::Host;
use crate::guest::{Answer, Export};
use crate::question::{Question, UNKNOWN};
use crate::sandbox::Sandbox;
use crate::tables::UnknownValues;

const SCHEDULER: &str = "kelson:scheduler/scheduler@0.1.0";
/// The linker resolves imports of 0.1.0 to this instance, so it must name the version in `wit/`.
const TABLES: &str = "kelson:scheduler/tables@0.1.1";

#[derive(ComponentType, Lower)]
#[component(record)]
struct AgentColumns {
    agent: Vec<u32>,
    #[component(name = "agent-state")]
    agent_state: Vec<u32>,
    #[component(name = "free-cpus")]
    free_cpus: Vec<u64>,
    #[component(name = "free-memory")]
    free_memory: Vec<u64>,
    #[component(name = "free-disk")]
    free_disk: Vec<u64>,
}

#[derive(ComponentType, Lift, Serialize)]
#[component(record)]
struct Problem {
    pointer: String,
    message: String,
}

/// Whether a component has the exports of the first release.
pub(crate) fn is_legacy(component: &Component) -> bool {
    component
        .get_export_index(None, SCHEDULER)
        .is_some_and(|scheduler| {
            let has = |name: &str| component.get_export_index(Some(&scheduler), name).is_some();
            ["describe", "validate", "query", "restore", "turn"]
                .into_iter()
                .all(has)
        })
}

/// Links such a component, given a linker with the current imports.
pub(crate) fn link(
    mut linker: Linker<Sandbox>,
    component: &Component,
) -> wasmtime::Result<InstancePre<Sandbox>> {
    linker.allow_shadowing(true);
    linker.instance(TABLES)?.func_wrap("agents", agents)?;
    linker.instantiate_pre(component)
}

fn agents(
    mut store: StoreContextMut<'_, Sandbox>,
    (page,): (u32,),
) -> wasmtime::Result<(AgentColumns,)> {
    let columns = store.data_mut().agents(page)?;
    // Draining (1) becomes ready (0), since its tasks still run. Unreachable and gone move down.
    let states = columns.agent_state.iter().map(|it| it.saturating_sub(1));
    Ok((AgentColumns {
        agent: columns.agent,
        agent_state: states.collect(),
        free_cpus: columns.free_cpus,
        free_memory: columns.free_memory,
        free_disk: columns.free_disk,
    },))
}

/// Calls the export that corresponds to a current one.
pub(crate) fn call(
    store: &mut Store<Sandbox>,
    instance: Instance,
    export: Export<'_>,
) -> wasmtime::Result<Answer> {
    // That API did not require schedulers to tolerate unlisted numbers.
    store.data_mut().unknown = UnknownValues(false);
    let result: Result<(), String> = match export {
        Export::Ask(question, about) => return ask(store, instance, question, about),
        Export::Restore => invoke(store, instance, "restore", ())?,
        Export::Turn(now, seed, number) => invoke(store, instance, "turn", (now, seed, number))?,
    };
    Ok(result.map(|()| String::new()))
}

fn ask(
    store: &mut Store<Sandbox>,
    instance: Instance,
    question: Question,
    about: &str,
) -> wasmtime::Result<Answer> {
    let about: Value = serde_json::from_str(about)?;
    let arguments = |string: &str, json: &str| {
        let string = about
            .get(string)
            .and_then(Value::as_str)
            .unwrap_or_default();
        (string, about.get(json).unwrap_or(&Value::Null).to_string())
    };
    Ok(match question {
        Question::Describe => Ok(invoke(store, instance, "describe", ())?),
        Question::Validate => {
            let problems: Vec<Problem> =
                invoke(store, instance, "validate", arguments("kind", "spec"))?;
            Ok(json!({"problems": problems}).to_string())
        }
        Question::Query => invoke(store, instance, "query", arguments("verb", "arguments"))?,
        Question::Variables => Err(UNKNOWN.to_owned()),
    })
}

fn invoke<P: ComponentNamedList + Lower, R: Lift + 'static>(
    store: &mut Store<Sandbox>,
    instance: Instance,
    name: &str,
    parameters: P,
) -> wasmtime::Result<R> {
    let scheduler = instance.get_export_index(&mut *store, None, SCHEDULER);
    let index = instance.get_export_index(&mut *store, scheduler.as_ref(), name);
    let index = index.ok_or_else(|| wasmtime::Error::msg(format!("no export `{name}`")))?;
    let function = instance.get_typed_func::<P, (R,)>(&mut *store, index)?;
    Ok(function.call(store, parameters)?.0)
}
