//! A framework whose kinds are structs, and the scheduler that is derived from it.

use std::marker::PhantomData;
use std::rc::Rc;

use schemars::JsonSchema;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::controller::{Controller, Removal, STATE_FULL, named};
use crate::describe::{Description, Kind};
use crate::migration::{check_form, migrate};
use crate::problem::Problem;
use crate::rows::{Call, Message, Workload};
use crate::scheduler::Scheduler;
use crate::scheduler_api::Reads;
use crate::schema;
use crate::spec::{Spec, read_spec};
use crate::template::{self, Template};
use crate::turn::Turn;
use crate::work::Work;

/// The cost of reading a specification, in rows.
const ROWS_OF_A_SPEC: usize = 100;

/// Handles a command that concerns no single workload.
type Verb = fn(&mut Turn<'_>, &Call) -> Result<Value, String>;

/// A framework's name, kinds, configuration and commands. [`crate::export_framework!`] makes a
/// component of it.
#[derive(Debug)]
pub struct Framework {
    name: &'static str,
    version: &'static str,
    kinds: Vec<Handled>,
    config: Option<fn() -> Value>,
    verbs: Vec<(&'static str, Verb)>,
}

/// A type-erased kind.
#[derive(Debug)]
struct Handled {
    name: String,
    kept_bytes: u64,
    autoscales: bool,
    removal: Option<Removal>,
    describe: fn() -> Kind,
    read: fn(&Value) -> Result<Box<dyn AnySpec>, Problem>,
    hear: fn(u64, &mut Turn<'_>, &[Message]),
}

/// A type-erased specification.
trait AnySpec {
    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String>;
    fn problems(&self, whole: &Value, before: Option<&Value>) -> Vec<Problem>;
    fn variables(&self, template: Option<usize>) -> Vec<String>;
    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String>;
    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String>;
}

impl<S: Spec> AnySpec for S {
    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        migrate::<S>(work.row.id, work.turn)?;
        Spec::tend(self, work)
    }

    fn problems(&self, whole: &Value, before: Option<&Value>) -> Vec<Problem> {
        let problems = Spec::problems(self, whole);
        let before = before.filter(|_| problems.is_empty());
        // A change from a specification that this version cannot read is not validated.
        let before = before.and_then(|it| read_spec(it).ok());
        before.map_or(problems, |before| self.problems_of_change(&before))
    }

    fn variables(&self, template: Option<usize>) -> Vec<String> {
        let mut all = template.map_or_else(Vec::new, |place| self.variables_of(place));
        all.extend(Spec::variables(self).into_iter().map(str::to_owned));
        all
    }

    fn call(&self, row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
        migrate::<S>(row.id, turn)?;
        Spec::call(self, row, turn, call)
    }

    fn query(&self, row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
        check_form::<S>(row.id, read)?;
        Spec::query(self, row, read, verb)
    }
}

pub(crate) fn describe<S: Spec>() -> Kind {
    let mut kind = match S::TEMPLATES {
        None => Kind::of::<S>(),
        Some(field) => Kind::without_template::<S>().listing(field),
    };
    if let Some(schema) = kind.schema.as_object_mut().filter(|_| S::IS_PER_AGENT) {
        schema.insert("x-kelson-per-agent".to_owned(), true.into());
    }
    if let Some(schema) = kind.schema.as_object_mut().filter(|_| S::REMOVAL.is_some()) {
        schema.insert("x-kelson-ordered-removal".to_owned(), true.into());
    }
    if let Some(schema) = kind.schema.as_object_mut().filter(|_| S::RESTARTS_IN_PLACE) {
        schema.insert("x-kelson-restart-in-place".to_owned(), true.into());
    }
    if let Some(schema) = kind.schema.as_object_mut().filter(|_| S::AUTOSCALES) {
        schema.insert("x-kelson-autoscale".to_owned(), true.into());
    }
    if !S::CONSTRAINTS.is_empty() {
        kind = kind.constrained_by(S::CONSTRAINTS);
    }
    match S::COUNT {
        Some(field) => kind.counted_by(field),
        None => kind,
    }
}

fn read<S: Spec>(whole: &Value) -> Result<Box<dyn AnySpec>, Problem> {
    Ok(Box::new(read_spec::<S>(whole)?))
}

impl Framework {
    /// A framework without kinds. `name`: 1 to 63 of a-z, 0-9 and -.
    pub fn new(name: &'static str, version: &'static str) -> Self {
        Self {
            name,
            version,
            kinds: Vec::new(),
            config: None,
            verbs: Vec::new(),
        }
    }

    /// Adds a kind.
    #[must_use]
    pub fn kind<S: Spec>(mut self) -> Self {
        self.kinds.push(Handled {
            name: S::schema_name().into_owned(),
            kept_bytes: S::KEPT_BYTES,
            autoscales: S::AUTOSCALES,
            removal: S::REMOVAL,
            describe: describe::<S>,
            read: read::<S>,
            hear: |workload, turn, said| {
                // The next pass reports the error.
                if migrate::<S>(workload, turn).is_ok() {
                    S::hear(workload, turn, said);
                }
            },
        });
        self
    }

    /// Sets the type of the Framework's `spec.config`, which [`Reads::config`] returns.
    #[must_use]
    pub fn config<C: JsonSchema>(mut self) -> Self {
        self.config = Some(schema::of::<C>);
        self
    }

    /// Adds a mutating command that concerns no single workload.
    #[must_use]
    pub fn verb(mut self, name: &'static str, answer: Verb) -> Self {
        self.verbs.push((name, answer));
        self
    }

    fn read(&self, kind: &str, whole: &Value) -> Option<Result<Box<dyn AnySpec>, Problem>> {
        let kind = self.kinds.iter().find(|it| it.name == kind)?;
        Some((kind.read)(whole))
    }

    fn kind_of(&self, row: &Workload) -> Option<&Handled> {
        self.kinds.get(usize::try_from(row.kind).ok()?)
    }

    /// The newest specification of a workload.
    fn spec(&self, row: &Workload, read: Reads<'_>) -> Result<Known, String> {
        let whole = read.spec(row.id, row.generation);
        let known = self.kind_of(row).zip(whole);
        let (kind, whole) = known.ok_or("its specification is missing")?;
        let spec = (kind.read)(&whole).map_err(|Problem { pointer, message }| {
            format!("its specification cannot be read at '{pointer}': {message}")
        })?;
        Ok(Known {
            generation: row.generation,
            spec,
            template: Rc::new(template::read(&whole)),
        })
    }
}

/// A parsed specification.
struct Known {
    generation: u64,
    spec: Box<dyn AnySpec>,
    template: Rc<Template>,
}

/// Names a framework by a type; [`crate::export_framework!`] implements it.
pub trait Defined: 'static {
    /// The framework.
    fn framework() -> Framework;
}

/// The scheduler of a framework.
pub struct Schedules<D> {
    running: Running,
    defined: PhantomData<D>,
}

/// The non-generic part, which is compiled once.
struct Running {
    framework: Framework,
    kinds: Rc<[String]>,
    controller: Controller<Option<Known>>,
    config: Option<Value>,
}

impl<D: Defined> Default for Schedules<D> {
    fn default() -> Self {
        Self {
            running: Running::new(D::framework()),
            defined: PhantomData,
        }
    }
}

impl Running {
    fn new(framework: Framework) -> Self {
        let mut controller = Controller::default();
        let kinds = framework.kinds.iter();
        controller.passes.kept_bytes = kinds.clone().map(|it| it.kept_bytes).max().unwrap_or(0);
        controller.passes.removals = kinds.clone().map(|it| it.removal).collect();
        Self {
            kinds: kinds.map(|kind| kind.name.clone()).collect(),
            framework,
            controller,
            config: None,
        }
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) {
        self.hear(cluster, turn);
        self.follow_config(cluster, turn);
        self.controller.for_changed_rows(cluster, |row, known| {
            known.take_if(|_| self.framework.kind_of(row).is_some_and(|it| it.autoscales));
        });
        self.controller.turn(cluster, turn, |known, work| {
            work.kinds = Rc::clone(&self.kinds);
            if let Err(message) = tend(&self.framework, known, work) {
                work.give_up(message);
            }
        });
    }

    fn call(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        call: &Call,
    ) -> Option<Result<Value, String>> {
        let mut verbs = self.framework.verbs.iter();
        if let Some((_, answer)) = verbs.find(|(name, _)| *name == call.verb) {
            return Some(answer(turn, call));
        }
        let answer = |row: &Workload, turn: &mut Turn<'_>| {
            let known = self.framework.spec(row, turn.read)?;
            known.spec.call(row, turn, call)
        };
        self.controller
            .call(&self.kinds, cluster, turn, call, answer)
    }

    fn query(
        &self,
        cluster: &Cluster,
        read: Reads<'_>,
        verb: &str,
        arguments: &Value,
    ) -> Result<Value, String> {
        let row = named(&self.kinds, cluster, arguments)?;
        self.framework.spec(row, read)?.spec.query(row, read, verb)
    }

    fn hear(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) {
        let mut messages = std::mem::take(&mut turn.messages);
        messages.sort_by_key(|message| message.task);
        let mut groups = Vec::new();
        for said in messages.chunk_by(|one, other| one.task == other.task) {
            let task = said.first().and_then(|first| cluster.task(first.task));
            let row = task.and_then(|task| cluster.workload(task.workload));
            let row = row.filter(|row| !row.is_gone);
            if let Some((row, kind)) = row.and_then(|row| Some((row, self.framework.kind_of(row)?)))
            {
                turn.together(|turn| {
                    let orders = turn.orders();
                    (kind.hear)(row.id, turn, said);
                    // If an operation is refused, so are the stored values, and thus the reply.
                    groups.extend((turn.orders() == orders).then_some(turn.group));
                });
                self.controller.passes.schedule(row.id);
            }
        }
        // A task may exit after its last message, which is not delivered again.
        turn.send_alone(&groups);
    }

    /// Schedules a pass for every workload if the framework's configuration has changed.
    fn follow_config(&mut self, cluster: &Cluster, turn: &Turn<'_>) {
        let config = self.framework.config.map(|_| turn.read.config());
        if self.config != config {
            self.config = config;
            cluster
                .workloads()
                .for_each(|it| self.controller.passes.schedule(it.id));
        }
    }
}

fn tend(
    framework: &Framework,
    known: &mut Option<Known>,
    work: &mut Work<'_, '_>,
) -> Result<(), String> {
    let known = match known.take_if(|known| known.generation == work.row.generation) {
        Some(same) => known.insert(same),
        None => {
            work.spend(ROWS_OF_A_SPEC);
            known.insert(framework.spec(&work.row, work.turn.read)?)
        }
    };
    work.template = Rc::clone(&known.template);
    let (before, writes) = (work.turn.begin_group(), work.turn.writes);
    let outcome = known.spec.tend(work);
    work.turn.set_group(before);
    if work.turn.writes != writes && work.turn.read.state_left() == 0 {
        return Err(STATE_FULL.to_owned());
    }
    outcome
}

impl<D: Defined> Scheduler for Schedules<D> {
    fn describe() -> Description {
        let framework = D::framework();
        Description {
            name: framework.name.to_owned(),
            version: framework.version.to_owned(),
            kinds: framework.kinds.iter().map(|it| (it.describe)()).collect(),
            config_schema: framework.config.map(|schema| schema()),
        }
    }

    fn validate(kind: &str, whole: &Value, before: Option<&Value>) -> Vec<Problem> {
        match D::framework().read(kind, whole) {
            Some(Ok(spec)) => spec.problems(whole, before),
            Some(Err(problem)) => vec![problem],
            None => Vec::new(),
        }
    }

    fn variables(kind: &str, whole: &Value, item: Option<(&str, usize)>) -> Option<Vec<String>> {
        let spec = D::framework().read(kind, whole).and_then(Result::ok);
        spec.map(|it| it.variables(item.map(|(_, place)| place)))
    }

    fn turn(&mut self, cluster: &Cluster, turn: &mut Turn<'_>) -> Result<(), String> {
        self.running.turn(cluster, turn);
        Ok(())
    }

    fn call(
        &mut self,
        cluster: &Cluster,
        turn: &mut Turn<'_>,
        call: &Call,
    ) -> Option<Result<Value, String>> {
        self.running.call(cluster, turn, call)
    }

    fn query(
        &self,
        cluster: &Cluster,
        read: Reads<'_>,
        verb: &str,
        arguments: &Value,
    ) -> Result<Value, String> {
        self.running.query(cluster, read, verb, arguments)
    }
}

#[cfg(test)]
#[path = "framework_tests.rs"]
mod tests;
