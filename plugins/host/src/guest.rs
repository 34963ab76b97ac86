//! Instantiates a guest and calls its exports within a budget.

use kelson_model::quantity::Bytes;
use kelson_scheduler_api::TurnError;
use serde_json::json;
use wasmtime::{Engine, Store, Trap, UpdateDeadline};

use crate::bindings::{Framework, FrameworkPre};
use crate::call_error::{self, FailedCall};
use crate::component::Code;
use crate::cpu_limit::CpuLimit;
use crate::instance::Budget;
use crate::limits;
use crate::meter::Meter;
use crate::question::Question;
use crate::sandbox::{Call, Sandbox};
use crate::unsandboxed::NativeInstance;

/// An export with its arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Export<'a> {
    Ask(Question, &'a str),
    Restore,
    /// Cluster time, seed, and the number of the turn.
    Turn(u64, u64, u64),
}

/// The result of an export. The string is empty for `restore` and `turn`.
pub(crate) type Answer = Result<String, String>;

/// An instantiated component or native scheduler.
pub(crate) enum Guest {
    Component(Store<Sandbox>, Framework),
    Native(Box<NativeInstance>),
}

impl Guest {
    /// Instantiates a guest.
    pub(crate) fn start(
        engine: &Engine,
        code: &Code,
        sandbox: Sandbox,
        budget: Budget,
    ) -> Result<Self, TurnError> {
        match code {
            Code::Component { pre, .. } => Self::instantiate(engine, pre, sandbox, budget),
            Code::Native(it) => Ok(Self::Native(Box::new(NativeInstance::start(it, sandbox)))),
        }
    }

    fn instantiate(
        engine: &Engine,
        pre: &FrameworkPre<Sandbox>,
        sandbox: Sandbox,
        budget: Budget,
    ) -> Result<Self, TurnError> {
        let mut store = Store::new(engine, sandbox);
        store.limiter(|sandbox| &mut sandbox.memory);
        // Check the call's CPU time at every epoch tick.
        store.epoch_deadline_callback(|context| match context.data().cpu.is_exceeded() {
            true => Err(Trap::Interrupt.into()),
            false => Ok(UpdateDeadline::Continue(1)),
        });
        store.set_hostcall_fuel(limits::HOST_CALL_BYTES);
        begin(store.data_mut(), Call::Start, budget);
        match with_fuel(&mut store, budget, |store| pre.instantiate(store)) {
            Ok((exports, _)) => Ok(Self::Component(store, exports)),
            Err(error) => Err(explain(store.data_mut(), &error)),
        }
    }

    /// The host-side state of the guest.
    pub(crate) fn sandbox(&mut self) -> &mut Sandbox {
        match self {
            Self::Component(store, _) => store.data_mut(),
            Self::Native(native) => &mut native.sandbox,
        }
    }

    /// Calls one export; returns its answer and the fuel that it took.
    pub(crate) fn call(
        &mut self,
        export: Export<'_>,
        budget: Budget,
    ) -> Result<(Answer, u64), TurnError> {
        let call = match export {
            Export::Ask(question, _) => Call::Ask(question),
            Export::Restore => Call::Restore,
            Export::Turn(..) => Call::Turn,
        };
        begin(self.sandbox(), call, budget);
        let result = match self {
            Self::Component(store, exports) => with_fuel(store, budget, |store| {
                let exports = exports.kelson_scheduler_scheduler();
                let silent = |answer: Result<(), String>| answer.map(|()| String::new());
                match export {
                    Export::Ask(question, arguments) => {
                        exports.call_ask(store, question.name(), arguments)
                    }
                    Export::Restore => exports.call_restore(store).map(silent),
                    Export::Turn(now, seed, number) => {
                        exports.call_turn(store, now, seed, number).map(silent)
                    }
                }
            }),
            Self::Native(native) => match export {
                Export::Ask(question, arguments) => {
                    native.call("ask", json!([question.name(), arguments]))
                }
                Export::Restore => native.call("restore", json!([])),
                Export::Turn(now, seed, number) => native.call("turn", json!([now, seed, number])),
            }
            .map(|answer| (answer, 0)),
        };
        let sandbox = self.sandbox();
        match result {
            Ok((answer, fuel)) => Ok((answer, fuel.saturating_add(sandbox.meter.used()))),
            Err(error) => Err(explain(sandbox, &error)),
        }
    }
}

/// Resets the budgets for a new call.
fn begin(sandbox: &mut Sandbox, call: Call, budget: Budget) {
    sandbox.call = call;
    sandbox.memory.begin_call();
    sandbox.meter = Meter::new(budget.fuel);
    sandbox.cpu = CpuLimit::begin(budget.cpu);
}

/// Runs guest code, and returns the fuel that its instructions consumed.
fn with_fuel<R>(
    store: &mut Store<Sandbox>,
    budget: Budget,
    body: impl FnOnce(&mut Store<Sandbox>) -> wasmtime::Result<R>,
) -> wasmtime::Result<(R, u64)> {
    store.set_epoch_deadline(1);
    store.set_fuel(budget.fuel)?;
    let answer = body(store)?;
    Ok((answer, budget.fuel.saturating_sub(store.get_fuel()?)))
}

/// Classifies the error of a failed call.
fn explain(sandbox: &mut Sandbox, error: &wasmtime::Error) -> TurnError {
    let memory = u64::try_from(sandbox.memory.allowed()).unwrap_or(u64::MAX);
    let result = FailedCall {
        call: sandbox.call.name(),
        memory: Bytes(memory),
        is_denied: sandbox.memory.is_denied(),
        last_error: sandbox.log.last_error(),
    };
    call_error::classify(error, &result)
}
