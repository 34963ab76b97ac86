//! A scheduler that is no component: it runs elsewhere, in a test of its author's, and calls the
//! same functions of the same sandbox by their names, in JSON. It has no fuel and no limit of
//! memory.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::bindings::{clock, limits, log, outcome, state, tables};
use crate::fault::Breach;
use crate::sandbox::Sandbox;

/// Calls a function of the treaty, such as `tables.tasks`. The error says why the call is void.
pub type Imports<'a> = dyn FnMut(&str, Vec<Value>) -> Result<Value, String> + 'a;

/// The way to a scheduler that runs outside the sandbox.
pub trait Native: Send + Sync {
    /// Names a new instance.
    fn start(&self) -> u64;

    /// Calls `ask`, `restore` or `turn` of an instance, and gives what that returns; the text of
    /// the last two is empty.
    ///
    /// # Errors
    /// It has crashed, or cannot be reached.
    fn call(
        &self,
        instance: u64,
        export: &str,
        arguments: Value,
        imports: &mut Imports<'_>,
    ) -> Result<Result<String, String>, String>;

    /// Says that an instance is called no more.
    fn end(&self, instance: u64);
}

/// One instance of such a scheduler.
pub(crate) struct Outside {
    pub(crate) sandbox: Sandbox,
    native: Arc<dyn Native>,
    instance: u64,
}

impl Outside {
    pub(crate) fn start(native: &Arc<dyn Native>, sandbox: Sandbox) -> Self {
        Self {
            sandbox,
            native: Arc::clone(native),
            instance: native.start(),
        }
    }

    /// Calls an export. A breach of the treaty counts, whatever the scheduler makes of it.
    pub(crate) fn call(
        &mut self,
        export: &str,
        arguments: Value,
    ) -> wasmtime::Result<Result<String, String>> {
        let (sandbox, mut breach) = (&mut self.sandbox, None);
        let mut imports = |name: &str, arguments| {
            import(sandbox, name, arguments).map_err(|error| {
                let words = error.to_string();
                breach.get_or_insert(error);
                words
            })
        };
        let answer = self
            .native
            .call(self.instance, export, arguments, &mut imports);
        match breach {
            Some(breach) => Err(breach),
            None => answer.map_err(wasmtime::Error::msg),
        }
    }
}

impl Drop for Outside {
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
    fn next<T: DeserializeOwned>(&mut self) -> Result<T, Breach> {
        let function = self.function;
        let lacks = || Breach::malformed(format!("{function} takes more arguments"));
        let mut value = self.left.next().ok_or_else(lacks)?;
        // Only a result is an object, and serde knows its cases as Rust names them.
        if let Value::Object(cases) = &mut value {
            for (ours, theirs) in [("ok", "Ok"), ("err", "Err")] {
                if let Some(content) = cases.remove(ours) {
                    cases.insert(theirs.to_owned(), content);
                }
            }
        }
        serde_json::from_value(value)
            .map_err(|error| Breach::malformed(format!("an argument of {function}: {error}")))
    }
}

/// What a function returns, with the fields of a record named as in the treaty.
fn told(result: impl Serialize) -> wasmtime::Result<Value> {
    Ok(match serde_json::to_value(result)? {
        Value::Object(fields) => {
            let fields = fields.into_iter();
            let fields = fields.map(|(name, column)| (name.replace('_', "-"), column));
            Value::Object(fields.collect())
        }
        other => other,
    })
}

/// Makes `import` of the functions of the treaty, each with as many `_` as it has arguments.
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
                return told(result?);
            })*)*
            Err(Breach::malformed(format!("there is no function {name}")).into())
        }
    };
}

functions! {
    tables {
        workloads(_) workload_spec(_, _) workload_name(_) tasks(_) task_deadlines(_) task_end(_)
        task_endpoints(_) agents(_) agent_attributes(_) resource_names() agent_resource(_, _)
        agent_devices(_, _) agent_device_ids(_, _) volumes(_, _, _, _) suitable_agents(_, _, _, _)
        offers(_) offer_demands(_) refusals(_) refusal_details(_) calls(_) call_arguments(_)
        messages(_) config()
    }
    outcome {
        launch(_, _, _, _, _, _) launch_environment(_, _, _) launch_resources(_, _, _)
        kill(_, _, _) forget(_, _) set_status(_, _, _, _, _, _, _) set_good_generation(_, _, _)
        quarantine(_, _, _, _) reply(_, _, _) send(_, _, _) demand(_, _, _, _, _, _, _)
        change_demand(_, _, _, _, _, _, _) demand_agent(_, _) demand_choices(_, _)
        demand_together(_, _, _) demand_sparing(_) bytes_left() operations_left() prices()
        wake_at(_) wake_at_wall(_) note(_, _)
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
    fn each_function_of_the_treaty_is_called_by_its_name_there() {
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
