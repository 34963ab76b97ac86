//! What runs in an instance, and one call of it within a budget.

use kelson_model::quantity::Bytes;
use kelson_scheduler_api::TurnFault;
use serde_json::json;
use wasmtime::component::Instance;
use wasmtime::{Engine, Store, Trap, UpdateDeadline};

use crate::bindings::Framework;
use crate::component::Code;
use crate::cpu_limit::CpuLimit;
use crate::fault::{self, Ended};
use crate::instance::Budget;
use crate::legacy;
use crate::limits;
use crate::meter::Meter;
use crate::native::Outside;
use crate::question::Question;
use crate::sandbox::{Call, Sandbox};

/// An export with its arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Export<'a> {
    Ask(Question, &'a str),
    Restore,
    /// Cluster time, seed, and the number of the turn.
    Turn(u64, u64, u64),
}

/// What an export returns; the text of `restore` and `turn` is empty.
pub(crate) type Answer = Result<String, String>;

/// What is called.
pub(crate) enum Guest {
    Component(Store<Sandbox>, Framework),
    Legacy(Store<Sandbox>, Instance),
    Native(Box<Outside>),
}

impl Guest {
    /// Makes one that has not been called.
    pub(crate) fn start(
        engine: &Engine,
        code: &Code,
        sandbox: Sandbox,
        budget: Budget,
    ) -> Result<Self, TurnFault> {
        match code {
            Code::Component(pre) => {
                Self::instantiate(engine, sandbox, budget, |store| pre.instantiate(store))
                    .map(|(store, exports)| Self::Component(store, exports))
            }
            Code::Legacy(pre) => {
                Self::instantiate(engine, sandbox, budget, |store| pre.instantiate(store))
                    .map(|(store, instance)| Self::Legacy(store, instance))
            }
            Code::Native(it) => Ok(Self::Native(Box::new(Outside::start(it, sandbox)))),
        }
    }

    fn instantiate<E>(
        engine: &Engine,
        sandbox: Sandbox,
        budget: Budget,
        instantiate: impl FnOnce(&mut Store<Sandbox>) -> wasmtime::Result<E>,
    ) -> Result<(Store<Sandbox>, E), TurnFault> {
        let mut store = Store::new(engine, sandbox);
        store.limiter(|sandbox| &mut sandbox.memory);
        // Every tick of the guard's clock it is looked what the call has used.
        store.epoch_deadline_callback(|context| match context.data().cpu.is_over() {
            true => Err(Trap::Interrupt.into()),
            false => Ok(UpdateDeadline::Continue(1)),
        });
        store.set_hostcall_fuel(limits::HANDED_OVER_BYTES);
        begin(store.data_mut(), Call::Start, budget);
        match fuelled(&mut store, budget, instantiate) {
            Ok((exports, _)) => Ok((store, exports)),
            Err(error) => Err(explain(store.data_mut(), &error)),
        }
    }

    /// The host's side of it.
    pub(crate) fn sandbox(&mut self) -> &mut Sandbox {
        match self {
            Self::Component(store, _) | Self::Legacy(store, _) => store.data_mut(),
            Self::Native(outside) => &mut outside.sandbox,
        }
    }

    /// Calls one export; returns its answer and the fuel that it took.
    pub(crate) fn call(
        &mut self,
        export: Export<'_>,
        budget: Budget,
    ) -> Result<(Answer, u64), TurnFault> {
        let call = match export {
            Export::Ask(question, _) => Call::Ask(question),
            Export::Restore => Call::Restore,
            Export::Turn(..) => Call::Turn,
        };
        begin(self.sandbox(), call, budget);
        let ended = match self {
            Self::Component(store, exports) => fuelled(store, budget, |store| {
                let exports = exports.kelson_scheduler_scheduler();
                let silent = |answer: Result<(), String>| answer.map(|()| String::new());
                match export {
                    Export::Ask(question, about) => exports.call_ask(store, question.name(), about),
                    Export::Restore => exports.call_restore(store).map(silent),
                    Export::Turn(now, seed, number) => {
                        exports.call_turn(store, now, seed, number).map(silent)
                    }
                }
            }),
            Self::Legacy(store, instance) => fuelled(store, budget, |store| {
                legacy::call(store, *instance, export)
            }),
            Self::Native(outside) => match export {
                Export::Ask(question, about) => {
                    outside.call("ask", json!([question.name(), about]))
                }
                Export::Restore => outside.call("restore", json!([])),
                Export::Turn(now, seed, number) => outside.call("turn", json!([now, seed, number])),
            }
            .map(|answer| (answer, 0)),
        };
        let sandbox = self.sandbox();
        match ended {
            Ok((answer, fuel)) => Ok((answer, fuel.saturating_add(sandbox.meter.used()))),
            Err(error) => Err(explain(sandbox, &error)),
        }
    }
}

/// Opens the accounts of a call.
fn begin(sandbox: &mut Sandbox, call: Call, budget: Budget) {
    sandbox.call = call;
    sandbox.memory.forgive();
    sandbox.meter = Meter::new(budget.fuel);
    sandbox.cpu = CpuLimit::begin(budget.cpu);
}

/// Runs code of a component, and says how much fuel its instructions took.
fn fuelled<R>(
    store: &mut Store<Sandbox>,
    budget: Budget,
    body: impl FnOnce(&mut Store<Sandbox>) -> wasmtime::Result<R>,
) -> wasmtime::Result<(R, u64)> {
    store.set_epoch_deadline(1);
    store.set_fuel(budget.fuel)?;
    let answer = body(store)?;
    Ok((answer, budget.fuel.saturating_sub(store.get_fuel()?)))
}

/// Says why a call has ended without an answer.
fn explain(sandbox: &mut Sandbox, error: &wasmtime::Error) -> TurnFault {
    let memory = u64::try_from(sandbox.memory.allowed()).unwrap_or(u64::MAX);
    let ended = Ended {
        call: sandbox.call.name(),
        memory: Bytes(memory),
        is_denied: sandbox.memory.is_denied(),
        last_words: sandbox.log.last_words(),
    };
    fault::classify(error, &ended)
}
