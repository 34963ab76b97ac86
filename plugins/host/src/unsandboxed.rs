//! Runs a scheduler outside the sandbox, in its author's tests. It calls the same host functions by
//! name, with JSON arguments, and has no fuel or memory limit.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::bindings::{clock, limits, log, outcome, state, tables};
use crate::call_error::ApiViolation;
use crate::sandbox::Sandbox;

/// Calls a scheduler API function, such as `tables.tasks`. An error is the reason why the call is
/// aborted.
pub type Imports<'a> = dyn FnMut(&str, Vec<Value>) -> Result<Value, String> + 'a;

/// The connection to a scheduler that runs outside the sandbox.
pub trait Native: Send + Sync {
    /// Returns the ID of a new instance.
    fn start(&self) -> u64;

    /// Calls `ask`, `restore` or `turn` on an instance and returns the result, which is an empty
    /// string for the last two.
    ///
    /// # Errors
    /// The scheduler has crashed or is unreachable.
    fn call(
        &self,
        instance: u64,
        export: &str,
        arguments: Value,
        imports: &mut Imports<'_>,
    ) -> Result<Result<String, String>, String>;

    /// Releases an instance.
    fn end(&self, instance: u64);
}

/// One instance of such a scheduler.
pub(crate) struct NativeInstance {
    pub(crate) sandbox: Sandbox,
    native: Arc<dyn Native>,
    instance: u64,
}

impl NativeInstance {
    pub(crate) fn start(native: &Arc<dyn Native>, sandbox: Sandbox) -> Self {
        Self {
            sandbox,
            native: Arc::clone(native),
            instance: native.start(),
        }
    }

    /// Calls an export. An API violation aborts the call even if the scheduler catches it.
    pub(crate) fn call(
        &mut self,
        export: &str,
        arguments: Value,
    ) -> wasmtime::Result<Result<String, String>> {
        let (sandbox, mut violation) = (&mut self.sandbox, None);
        let mut imports = |name: &str, arguments| {
            import(sandbox, name, arguments).map_err(|error| {
                let message = error.to_string();
                violation.get_or_insert(error);
                message
            })
        };
        let answer = self
            .native
            .call(self.instance, export, arguments, &mut imports);
        match violation {
            Some(violation) => Err(violation),
            None => answer.map_err(wasmtime::Error::msg),
        }
    }
}

impl Drop for NativeInstance {
    fn drop(&mut self) {
        self.native.end(self.instance);
    }
}

/// The arguments of one call.
struct Arguments<'a> {
    function: &'a str,
    left: std::vec::IntoIter<Value>,
}

impl Arguments<'_> {
    fn next<T: DeserializeOwned>(&mut self) -> Result<T, ApiViolation> {
        let function = self.function;
        let missing = || ApiViolation::malformed(format!("{function} takes more arguments"));
        let mut value = self.left.next().ok_or_else(missing)?;
        // Only a result is encoded as an object, and serde expects Rust's variant names.
        if let Value::Object(cases) = &mut value {
            for (ours, theirs) in [("ok", "Ok"), ("err", "Err")] {
                if let Some(content) = cases.remove(ours) {
                    cases.insert(theirs.to_owned(), content);
                }
            }
        }
        serde_json::from_value(value)
            .map_err(|error| ApiViolation::malformed(format!("an argument of {function}: {error}")))
    }
}

/// Serializes a return value with the WIT names of its record fields.
fn to_wire_json(result: impl Serialize) -> wasmtime::Result<Value> {
    Ok(match serde_json::to_value(result)? {
        Value::Object(fields) => {
            let fields = fields.into_iter();
            let fields = fields.map(|(name, column)| (name.replace('_', "-"), column));
            Value::Object(fields.collect())
        }
        other => other,
    })
}

/// Generates `import`, which dispatches the listed API functions. Each has one `_` per argument.
macro_rules! functions {
    ($($interface:ident { $($function:ident($($argument:tt),*))* })*) => {
        fn import(sandbox: &mut Sandbox, name: &str, given: Vec<Value>) -> wasmtime::Result<Value> {
            let left = given.into_iter();
            let mut arguments = Arguments { function: name, left };
            let ours = name.replace('-', "_");
            $($(if ours == concat!(stringify!($interface), ".", stringify!($function)) {
                let result = $interface::Host::$function(
                    sandbox,
                    $({ let $argument = (); arguments.next()? }),*
                );
                return to_wire_json(result?);
            })*)*
            Err(ApiViolation::malformed(format!("there is no function {name}")).into())
        }
    };
}

functions! {
    tables {
        workloads(_) workload_spec(_, _) workload_name(_) tasks(_) task_deadlines(_) task_end(_)
        task_endpoints(_) agents(_) agent_attributes(_) resource_names() agent_resource(_, _)
        agent_devices(_, _) agent_device_ids(_, _) volumes(_, _, _, _) suitable_agents(_, _, _, _)
        slot_plan(_, _, _, _, _, _, _, _, _) slot_status(_, _, _) pages(_)
        offers(_) offer_demands(_) refusals(_) refusal_details(_) calls(_) call_arguments(_)
        messages(_) config()
    }
    outcome {
        launch(_, _, _, _, _, _) launch_environment(_, _, _) launch_resources(_, _, _)
        kill(_, _, _) forget(_, _) set_status(_, _, _, _, _, _, _) set_good_generation(_, _, _)
        quarantine(_, _, _, _) reply(_, _, _) send(_, _, _) demand(_, _, _, _, _, _, _)
        change_demand(_, _, _, _, _, _, _) demand_agent(_, _) demand_choices(_, _)
        demand_together(_, _, _) demand_sparing(_) add_demand(_, _, _, _, _, _, _, _, _, _)
        sync_demand(_) bytes_left() operations_left() prices() wake_at(_) wake_at_wall(_) note(_, _)
    }
    state { get(_) set(_, _, _) delete(_, _) bytes_left() list(_, _) }
    clock { now() wall() seed() turn_no() }
    limits { all() }
    log { write(_, _) }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::framework::Limits;

    use super::*;

    #[test]
    fn each_api_function_is_callable_by_its_wit_name() {
        let mut count = 0;
        for interface in ["tables", "outcome", "state", "clock", "limits", "log"] {
            let file = format!("{}/../../wit/{interface}.wit", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(file).unwrap();
            for (name, _) in text.lines().filter_map(|line| line.split_once(": func(")) {
                let name = format!("{interface}.{}", name.trim().trim_start_matches('%'));
                let mut sandbox = Sandbox::new(&Limits::default());
                let fault = import(&mut sandbox, &name, Vec::new()).err();
                let fault = fault.map(|it| it.to_string()).unwrap_or_default();
                assert!(!fault.contains("no function"), "{fault}");
                count += 1;
            }
        }
        assert!(count > 50);
    }
}
