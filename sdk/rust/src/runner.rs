//! Implements the exported functions for a scheduler: restores, reads the tables, runs the turn,
//! and sends its operations.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::columns;
use crate::demand_sync::DemandSync;
use crate::describe::Description;
use crate::draft::Draft;
use crate::problem::Problem;
use crate::rows::Call;
use crate::scheduler::Scheduler;
use crate::scheduler_api::{Reads, SchedulerApi};
#[cfg(not(target_arch = "wasm32"))]
use crate::spelling::{check_problems, checked};
use crate::turn::Turn;

/// One seat's scheduler with its cached rows.
///
/// *Flow*: `restore` once, then `turn` repeatedly. *Guarantees*: a turn that fails has sent nothing
/// but state writes, which the kernel buffers. *Assumes*: the host drops the instance after an
/// aborted turn, so the cache always matches the kernel's state.
#[derive(Debug, Default)]
pub struct Runner<S> {
    scheduler: S,
    seat: Seat,
}

/// The non-generic part, which is compiled once.
#[derive(Debug, Default)]
struct Seat {
    cluster: Cluster,
    demand_sync: DemandSync,
}

/// A type-erased scheduler.
trait AnyScheduler {
    fn description(&self) -> Description;
    fn validate(&self, about: &AboutSpec) -> Vec<Problem>;
    fn variables(&self, about: &AboutSpec, item: Option<(&str, usize)>) -> Option<Vec<String>>;
    fn query(&self, cluster: &Cluster, read: Reads<'_>, about: &AboutVerb) -> Answer;
    fn call(&mut self, cluster: &Cluster, turn: &mut Turn<'_>, call: &Call) -> Option<Answer>;
    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String>;
}

type Answer = Result<Value, String>;

impl<S: Scheduler> AnyScheduler for S {
    fn description(&self) -> Description {
        <S as Scheduler>::describe()
    }
    fn validate(&self, about: &AboutSpec) -> Vec<Problem> {
        <S as Scheduler>::validate(&about.kind, &about.spec, about.before.as_ref())
    }
    fn variables(&self, about: &AboutSpec, item: Option<(&str, usize)>) -> Option<Vec<String>> {
        <S as Scheduler>::variables(&about.kind, &about.spec, item)
    }
    fn query(&self, cluster: &Cluster, read: Reads<'_>, about: &AboutVerb) -> Answer {
        Scheduler::query(self, cluster, read, &about.verb, &about.arguments)
    }
    fn call(&mut self, cluster: &Cluster, turn: &mut Turn<'_>, call: &Call) -> Option<Answer> {
        Scheduler::call(self, cluster, turn, call)
    }
    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        Scheduler::turn(self, cluster, turn)
    }
}

/// The arguments of `validate` and `variables`. Unknown fields are ignored.
#[derive(Deserialize)]
struct AboutSpec {
    kind: String,
    spec: Value,
    before: Option<Value>,
    #[serde(default)]
    template: String,
}

/// The arguments of `query`. Unknown fields are ignored.
#[derive(Deserialize)]
struct AboutVerb {
    verb: String,
    arguments: Value,
}

impl<S: Scheduler> Runner<S> {
    /// Passes a question of the scheduler API to the scheduler. Arguments and result are JSON.
    ///
    /// # Errors
    /// The question is unknown, its arguments are invalid, or the scheduler returns an error.
    pub fn ask(
        &self,
        api: &dyn SchedulerApi,
        question: &str,
        arguments: &str,
    ) -> Result<String, String> {
        checked(S::describe, || {
            self.seat.ask(&self.scheduler, api, question, arguments)
        })
    }

    /// Reads all tables again.
    ///
    /// # Errors
    /// A page violates the scheduler API.
    pub fn restore(&mut self, api: &dyn SchedulerApi) -> Result<(), String> {
        *self = Self::default();
        self.seat.read_rows(api)
    }

    /// Takes one turn.
    ///
    /// # Errors
    /// A page violates the scheduler API, or the scheduler returns an error.
    pub fn turn(
        &mut self,
        api: &dyn SchedulerApi,
        now: u64,
        seed: u64,
        number: u64,
    ) -> Result<(), String> {
        let Self { scheduler, seat } = self;
        checked(S::describe, || seat.turn(scheduler, api, now, seed, number))
    }

    /// The rows as the last call left them.
    pub fn cluster(&self) -> &Cluster {
        &self.seat.cluster
    }
}

/// In a cluster, a misspelled field does not stop the scheduler.
#[cfg(target_arch = "wasm32")]
fn checked<T>(_: fn() -> Description, call: impl FnOnce() -> T) -> T {
    call()
}

impl Seat {
    fn ask(
        &self,
        scheduler: &dyn AnyScheduler,
        api: &dyn SchedulerApi,
        question: &str,
        arguments: &str,
    ) -> Result<String, String> {
        let unreadable = |error: serde_json::Error| {
            format!("the arguments of {question} cannot be read: {error}")
        };
        let answer = match question {
            "describe" => json!(scheduler.description()),
            "validate" => {
                let about: AboutSpec = serde_json::from_str(arguments).map_err(unreadable)?;
                let problems = scheduler.validate(&about);
                #[cfg(not(target_arch = "wasm32"))]
                check_problems(&scheduler.description(), &about.kind, &problems)?;
                json!({"problems": problems})
            }
            "variables" => {
                let about: AboutSpec = serde_json::from_str(arguments).map_err(unreadable)?;
                let item = about.template.trim_start_matches('/').rsplit_once('/');
                let item = item.and_then(|(list, place)| Some((list, place.parse().ok()?)));
                let given = scheduler.variables(&about, item);
                json!({"variables": given.ok_or("the specification cannot be read")?})
            }
            "query" => {
                let about: AboutVerb = serde_json::from_str(arguments).map_err(unreadable)?;
                let read = Reads::new(api);
                scheduler.query(&self.cluster, read, &about)?
            }
            // The kernel matches this message.
            _ => return Err("unknown question".to_owned()),
        };
        Ok(answer.to_string())
    }

    fn turn(
        &mut self,
        scheduler: &mut dyn AnyScheduler,
        api: &dyn SchedulerApi,
        now: u64,
        seed: u64,
        number: u64,
    ) -> Result<(), String> {
        self.read_rows(api)?;
        let mut offers = Vec::new();
        for page in 0.. {
            let rows = api.offers(page);
            if rows.offer.is_empty() {
                break;
            }
            let demands = api.offer_demands(page);
            offers.reserve(rows.offer.len());
            for row in 0..rows.offer.len() {
                offers.push(columns::offer(&rows, &demands, row)?);
            }
        }
        let mut refusals = Vec::new();
        for page in 0.. {
            let rows = api.refusals(page);
            if rows.subject.is_empty() {
                break;
            }
            let details = api.refusal_details(page);
            for row in 0..rows.subject.len() {
                refusals.push(columns::refusal(&rows, &details, row)?);
            }
        }
        let mut calls = Vec::new();
        for page in 0.. {
            let rows = api.calls(page);
            if rows.call.is_empty() {
                break;
            }
            calls.extend(columns::calls(rows, |call| api.call_arguments(call)));
        }
        let draft = Draft::default();
        let mut turn = Turn::new(api, &draft, now, seed, number, offers, refusals);
        for page in 0.. {
            let rows = api.messages(page);
            if rows.task.is_empty() {
                break;
            }
            turn.messages.extend(columns::messages(rows));
        }
        for call in calls {
            turn.together(|turn| {
                if let Some(answer) = scheduler.call(&self.cluster, turn, &call) {
                    turn.reply(call.id, answer);
                }
            });
        }
        turn.groups_of_calls = turn.groups;
        scheduler.turn(&self.cluster, &mut turn)?;
        turn.flush(&mut self.demand_sync)?;
        self.cluster.settle();
        Ok(())
    }

    fn read_rows(&mut self, api: &dyn SchedulerApi) -> Result<(), String> {
        for page in 0.. {
            let rows = api.agents(page);
            if rows.agent.is_empty() {
                break;
            }
            let names = api.resource_names().into_iter().zip(0..);
            let others = names.map(|(name, place)| (name, api.agent_resource(page, place)));
            let others: Vec<_> = others.collect();
            for row in 0..rows.agent.len() {
                let agent = columns::agent(&rows, &others, row)?;
                self.cluster.put_agent(agent);
            }
        }
        for page in 0.. {
            let rows = api.workloads(page);
            if rows.id.is_empty() {
                break;
            }
            for row in 0..rows.id.len() {
                let row = columns::workload(&rows, row)?;
                let id = row.id;
                self.cluster.put_workload(row, || Reads::new(api).name(id));
            }
        }
        for page in 0.. {
            let rows = api.tasks(page);
            if rows.id.is_empty() {
                break;
            }
            let deadlines = api.task_deadlines(page);
            for row in 0..rows.id.len() {
                let (task, is_gone) = columns::task(&rows, &deadlines, row)?;
                self.cluster.put_task(task, is_gone);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "runner_tests.rs"]
mod tests;
