//! The scheduler: each turn decides again from the rows and from which generations are done.

use std::{cell::Cell, collections::BTreeMap};

use serde_json::{Value, json};

use crate::bindings::exports::kelson::scheduler::scheduler::Guest;
use crate::bindings::kelson::scheduler::{outcome, state, tables};

const PAUSE_MS: u64 = 1000;
const WORKLOAD_GONE: u32 = 1;
const STOP_ASKED: u32 = 2;
const TASK_GONE: u32 = 16;
const RUNNING: u32 = 2;
const FINISHED: u32 = 4;
const LOST: u32 = 7;
const REPLACED: u32 = 0;
const UNHEALTHY: u32 = 3;

/// Health, rollout, reason and message.
type Status = (u32, u32, &'static str, &'static str);
const DONE: Status = (0, 1, "Done", "All tasks have finished.");
const WORKING: Status = (1, 0, "Running", "The crew is at work.");
const STARTING: Status = (1, 0, "Starting", "The tasks are starting.");
const WAITING: Status = (1, 0, "Waiting", "There is no room for all tasks yet.");
const REPLACING: Status = (1, 0, "Replacing", "The old crew is ending.");
const RETRYING: Status = (2, 0, "Retrying", "A task did not finish; all start again.");
const BARRED: Status = (2, 3, "Quarantined", "This generation must not be tried.");

struct Crew {
    id: u64,
    generation: u64,
    quarantined: bool,
    size: u32,
}

struct Task {
    id: u64,
    workload: u64,
    generation: u64,
    state: u32,
    flags: u32,
    since: u64,
}

impl Task {
    /// Closed at both ends: a state that is not known has not ended.
    fn ended(&self) -> bool {
        (FINISHED..=LOST).contains(&self.state)
    }
}

#[derive(Default)]
struct Cache {
    crews: BTreeMap<u64, Crew>,
    tasks: BTreeMap<u64, Task>,
}

thread_local!(static CACHE: Cell<Cache> = Cell::default());

fn at<T: Copy>(column: &[T], row: usize) -> Result<T, String> {
    Ok(*column.get(row).ok_or("a column is too short")?)
}

fn size_of_crew(id: u64, generation: u64) -> Option<u32> {
    let spec: Value = serde_json::from_str(&tables::workload_spec(id, generation)?).ok()?;
    // JSON Schema takes 3.0 for an integer too.
    Some(spec.get("size")?.as_f64()? as u32)
}

fn read(mut cache: Cache) -> Result<Cache, String> {
    let pages = (0..).map(tables::workloads);
    for page in pages.take_while(|page| !page.id.is_empty()) {
        for (row, &id) in page.id.iter().enumerate() {
            if at(&page.workload_flags, row)? & WORKLOAD_GONE != 0 {
                cache.crews.remove(&id);
                continue;
            }
            let generation = at(&page.generation, row)?;
            let crew = Crew {
                id,
                generation,
                quarantined: at(&page.quarantined_generation, row)? == generation,
                size: size_of_crew(id, generation).ok_or("a crew has no size")?,
            };
            cache.crews.insert(id, crew);
        }
    }
    let pages = (0..).map(tables::tasks);
    for page in pages.take_while(|page| !page.id.is_empty()) {
        for (row, &id) in page.id.iter().enumerate() {
            let task = Task {
                id,
                workload: at(&page.workload, row)?,
                generation: at(&page.generation, row)?,
                state: at(&page.task_state, row)?,
                flags: at(&page.task_flags, row)?,
                since: at(&page.state_since, row)?,
            };
            match task.flags & TASK_GONE {
                0 => cache.tasks.insert(id, task),
                _ => cache.tasks.remove(&id),
            };
        }
    }
    Ok(cache)
}

/// A place for each task that is offered, by workload and generation.
fn places() -> Result<BTreeMap<(u64, u64), Vec<u32>>, String> {
    let mut places = BTreeMap::<_, Vec<_>>::new();
    let pages = (0..).map(|page| (tables::offers(page), tables::offer_demands(page)));
    for (page, demands) in pages.take_while(|(page, _)| !page.offer.is_empty()) {
        for (row, &offer) in page.offer.iter().enumerate() {
            let key = (at(&demands.workload, row)?, at(&demands.generation, row)?);
            let room = (0..at(&page.count, row)?).map(|_| offer);
            places.entry(key).or_default().extend(room);
        }
    }
    Ok(places)
}

/// One group, so that the kernel starts all or none.
fn launch(crew: &Crew, group: u32, offers: &[u32]) {
    let ranks: Vec<u32> = (0..crew.size).collect();
    let n = ranks.len();
    let texts: Vec<String> = ranks.iter().map(u32::to_string).collect();
    outcome::launch_environment(&ranks, &vec!["RANK".into(); n], &texts);
    let sizes = vec![crew.size.to_string(); n];
    outcome::launch_environment(&ranks, &vec!["SIZE".into(); n], &sizes);
    let (ids, generations) = (vec![crew.id; n], vec![crew.generation; n]);
    let (groups, templates) = (vec![group; n], vec![0; n]);
    outcome::launch(&groups, &ids, &generations, &templates, &ranks, offers);
}

fn kill(tasks: &[&Task], reason: u32) {
    let continues = |task: &&&Task| !task.ended() && task.flags & STOP_ASKED == 0;
    for task in tasks.iter().filter(continues) {
        outcome::kill(&[0], &[task.id], &[reason]);
    }
}

fn forget(tasks: &[&Task], group: u32) {
    for task in tasks.iter().filter(|task| task.ended()) {
        outcome::forget(&[group], &[task.id]);
    }
}

/// Advances one crew. `WAITING` means that it needs capacity.
fn step(crew: &Crew, tasks: Vec<&Task>, offers: &[u32], group: u32, now: u64) -> Status {
    let current = |task: &&Task| task.generation == crew.generation;
    let (own, old): (Vec<_>, Vec<_>) = tasks.into_iter().partition(current);
    kill(&old, REPLACED);
    forget(&old, 0);
    let (key, mark) = (crew.id.to_string(), crew.generation.to_le_bytes());
    if state::get(&key).is_some_and(|done| done == mark) {
        return DONE;
    }
    let whole = own.len() == crew.size as usize;
    if whole && own.iter().all(|task| task.state == FINISHED) {
        // One group: the rows that prove it go only if the mark is kept.
        state::set(group, &key, &mark);
        forget(&own, group);
        return DONE;
    }
    let failed = |task: &&Task| task.ended() && task.state != FINISHED;
    if whole && !own.iter().any(failed) {
        let started = own.iter().all(|task| task.state >= RUNNING);
        return if started { WORKING } else { STARTING };
    }
    if let Some(last) = own.iter().map(|task| task.since).max() {
        kill(&own, UNHEALTHY);
        // The rows are the only record of the pause, so they stay until it is over.
        if own.iter().all(|task| task.ended()) {
            match last + PAUSE_MS {
                due if now < due => outcome::wake_at(due),
                _ => forget(&own, group),
            }
        }
        return RETRYING;
    }
    if crew.quarantined {
        return BARRED;
    }
    if old.iter().any(|task| !task.ended()) {
        return REPLACING;
    }
    let Some(offers) = offers.get(..crew.size as usize) else {
        return WAITING;
    };
    launch(crew, group, offers);
    STARTING
}

/// Stated whole each turn, since a restored scheduler cannot read what it has asked for.
fn demand(crews: &[&Crew]) {
    let ids: Vec<u64> = crews.iter().map(|crew| crew.id).collect();
    let generations: Vec<u64> = crews.iter().map(|crew| crew.generation).collect();
    let sizes: Vec<u32> = crews.iter().map(|crew| crew.size).collect();
    let (zeros, equal) = (vec![0; ids.len()], vec![0; ids.len()]);
    outcome::demand_together(&ids, &sizes, &vec![0; ids.len()]);
    outcome::demand(&ids, &ids, &generations, &zeros, &sizes, &zeros, &equal);
}

/// Goes by the keys, since a restored scheduler may never see the row of a removed crew.
fn drop_marks(cache: &Cache) {
    let next = |keys: &Vec<String>| Some(state::list("", keys.last()?));
    for key in std::iter::successors(Some(state::list("", "")), next).flatten() {
        if !key.parse().is_ok_and(|id| cache.crews.contains_key(&id)) {
            state::delete(0, &key);
        }
    }
}

fn describe() -> Value {
    let size = json!({"type": "integer", "minimum": 1, "maximum": 100});
    let schema = json!({"$ref": "urn:kelson:template", "unevaluatedProperties": false,
        "required": ["size"], "properties": {"size": size}});
    json!({"name": "crew", "version": "1",
        "kinds": [{"kind": "Crew", "schema": schema, "templates": [""], "count": "/size"}]})
}

/// What the component exports.
pub struct Scheduler;

impl Guest for Scheduler {
    fn ask(question: String, _arguments: String) -> Result<String, String> {
        match question.as_str() {
            "describe" => Ok(describe().to_string()),
            // `validate` too: the schema is sufficient.
            _ => Err("unknown question".into()),
        }
    }

    fn restore() -> Result<(), String> {
        read(Cache::default()).map(|cache| CACHE.set(cache))
    }

    fn turn(now: u64, _seed: u64, _turn_no: u64) -> Result<(), String> {
        // An error loses the cache, but it drops the instance too.
        let cache = read(CACHE.take())?;
        let mut places = places()?;
        let mut tasks = BTreeMap::<u64, Vec<&Task>>::new();
        for task in cache.tasks.values() {
            tasks.entry(task.workload).or_default().push(task);
        }
        let mut waiting = Vec::new();
        for (group, (&id, crew)) in (1..).zip(&cache.crews) {
            let offers = places.remove(&(id, crew.generation)).unwrap_or_default();
            let tasks = tasks.remove(&id).unwrap_or_default();
            let status @ (health, rollout, reason, text) = step(crew, tasks, &offers, group, now);
            outcome::set_status(0, id, crew.generation, health, rollout, reason, text);
            waiting.extend((status == WAITING).then_some(crew));
        }
        demand(&waiting);
        // What is left is of removed crews, whose tasks the kernel ends itself.
        tasks.values().for_each(|tasks| forget(tasks, 0));
        drop_marks(&cache);
        // Without an answer a caller would wait for ten minutes.
        for call in tables::calls(0).call {
            outcome::reply(0, call, Err("A crew has no verbs."));
        }
        CACHE.set(cache);
        Ok(())
    }
}
