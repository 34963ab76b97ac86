//! Implements the conformance suite of all languages: `tests/languages/treaty/README.md`.

use serde_json::{Value, json};

use crate::bindings::kelson::scheduler::{clock, limits, log, outcome, state, tables};

const OWN_GROUP: u32 = 9999;

/// Columns by their names in the scheduler API.
macro_rules! record {
    ($columns:expr, $($field:ident),+) => {{
        let columns = $columns;
        record(&[$((stringify!($field), Value::from(columns.$field))),+])
    }};
}

fn record(fields: &[(&str, Value)]) -> Value {
    let named = |(name, column): &(&str, Value)| (name.replace('_', "-"), column.clone());
    fields.iter().map(named).collect()
}

/// Those of one function. What is missing is empty or 0, and the suite then gets a wrong answer.
struct Arguments<'a>(&'a [Value]);

impl Arguments<'_> {
    fn at(&self, place: usize) -> &Value {
        self.0.get(place).unwrap_or(&Value::Null)
    }

    fn signed(&self, place: usize) -> i64 {
        self.at(place).as_i64().unwrap_or_default()
    }

    fn number(&self, place: usize) -> u64 {
        self.at(place).as_u64().unwrap_or_default()
    }

    fn small(&self, place: usize) -> u32 {
        self.number(place).try_into().unwrap_or_default()
    }

    fn text(&self, place: usize) -> &str {
        self.at(place).as_str().unwrap_or_default()
    }

    fn list<T: TryFrom<i64>>(&self, place: usize) -> Vec<T> {
        let items = items(self.at(place)).iter();
        items
            .filter_map(|it| it.as_i64()?.try_into().ok())
            .collect()
    }

    fn texts(&self, place: usize) -> Vec<String> {
        items(self.at(place)).iter().map(to_text).collect()
    }
}

fn slot_plan(a: &Arguments<'_>) -> Value {
    let plan = tables::slot_plan(
        a.number(0),
        a.small(1),
        a.small(2),
        a.small(3),
        a.small(4),
        a.number(5),
        a.number(6),
        a.small(7),
        a.number(8),
    );
    record!(plan, task, action, slot, agent, wake_at, fuel)
}

fn add_demand(a: &Arguments<'_>) {
    outcome::add_demand(
        a.number(0),
        a.number(1),
        a.small(2),
        &a.list(3),
        &a.list(4),
        a.small(5),
        a.signed(6).try_into().unwrap_or_default(),
        a.small(7),
        a.small(8),
        a.number(9),
    );
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn to_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

fn part<'a>(whole: &'a Value, step: &Value) -> &'a Value {
    let pointer = format!("/{}", to_text(step));
    whole.pointer(&pointer).unwrap_or(&Value::Null)
}

fn kept(key: &str) -> Option<String> {
    String::from_utf8(state::get(key)?).ok()
}

fn columns(name: &str, a: &Arguments<'_>) -> Option<Value> {
    Some(match name {
        "tables.workloads" => record!(
            tables::workloads(a.small(0)),
            id,
            generation,
            good_generation,
            quarantined_generation,
            template_id,
            good_template_id,
            generation_since,
            kind,
            workload_flags
        ),
        "tables.tasks" => record!(
            tables::tasks(a.small(0)),
            id,
            workload,
            generation,
            template,
            template_id,
            slot,
            agent,
            task_state,
            health,
            task_flags,
            state_since,
            healthy_since,
            exit_code,
            attempts
        ),
        "tables.task-endpoints" => record!(
            tables::task_endpoints(&a.list(0)),
            task,
            address,
            port_name,
            port
        ),
        "tables.agents" => record!(
            tables::agents(a.small(0)),
            agent,
            agent_state,
            agent_since,
            agent_deadline,
            free_cpus,
            free_memory,
            free_disk
        ),
        "tables.agent-resource" => {
            record!(tables::agent_resource(a.small(0), a.small(1)), total, free)
        }
        "tables.agent-devices" => {
            record!(tables::agent_devices(&a.list(0), a.text(1)), agent, free)
        }
        "tables.volumes" => record!(
            tables::volumes(a.number(0), a.number(1), a.small(2), a.small(3)),
            slot,
            agent
        ),
        "tables.suitable-agents" => record!(
            tables::suitable_agents(a.number(0), a.number(1), a.small(2), a.small(3)),
            agent,
            suitable_flags
        ),
        "tables.slot-plan" => slot_plan(a),
        "tables.slot-status" => record!(
            tables::slot_status(a.number(0), a.small(1), a.text(2)),
            health,
            rollout,
            reason,
            message,
            healthy,
            stale
        ),
        "tables.offers" => record!(tables::offers(a.small(0)), offer, key, agent, count),
        "tables.offer-demands" => record!(
            tables::offer_demands(a.small(0)),
            workload,
            generation,
            template
        ),
        "tables.refusals" => record!(tables::refusals(a.small(0)), group, subject, reason),
        "tables.refusal-details" => {
            record!(tables::refusal_details(a.small(0)), operation, code, slot)
        }
        "tables.calls" => record!(tables::calls(a.small(0)), call, call_since, verb, caller),
        "tables.messages" => record!(tables::messages(a.small(0)), task, message, body),
        _ => return None,
    })
}

fn reads(name: &str, a: &Arguments<'_>) -> Option<Value> {
    Some(match name {
        "tables.workload-spec" => json!(tables::workload_spec(a.number(0), a.number(1))),
        "tables.workload-name" => json!(tables::workload_name(a.number(0))),
        "tables.task-deadlines" => json!(tables::task_deadlines(a.small(0))),
        "tables.task-end" => json!(tables::task_end(a.number(0))),
        "tables.agent-attributes" => json!(tables::agent_attributes(a.small(0))),
        "tables.resource-names" => json!(tables::resource_names()),
        "tables.agent-device-ids" => json!(tables::agent_device_ids(&a.list(0), a.text(1))),
        "tables.call-arguments" => json!(tables::call_arguments(a.number(0))),
        "tables.pages" => json!(tables::pages(a.small(0))),
        "tables.config" => json!(tables::config()),
        "outcome.bytes-left" => json!(outcome::bytes_left()),
        "outcome.operations-left" => json!(outcome::operations_left()),
        "outcome.prices" => json!(outcome::prices()),
        "state.bytes-left" => json!(state::bytes_left()),
        "state.list" => json!(state::list(a.text(0), a.text(1))),
        "clock.now" => json!(clock::now()),
        "clock.wall" => json!(clock::wall()),
        "clock.seed" => json!(clock::seed()),
        "clock.turn-no" => json!(clock::turn_no()),
        "limits.all" => json!(limits::all()),
        "state.get" => json!(kept(a.text(0))),
        _ => return None,
    })
}

fn writes(name: &str, a: &Arguments<'_>) -> Option<Value> {
    match name {
        "outcome.launch" => outcome::launch(
            &a.list(0),
            &a.list(1),
            &a.list(2),
            &a.list(3),
            &a.list(4),
            &a.list(5),
        ),
        "outcome.launch-environment" => {
            outcome::launch_environment(&a.list(0), &a.texts(1), &a.texts(2))
        }
        "outcome.launch-resources" => {
            outcome::launch_resources(&a.list(0), &a.texts(1), &a.list(2))
        }
        "outcome.kill" => outcome::kill(&a.list(0), &a.list(1), &a.list(2)),
        "outcome.forget" => outcome::forget(&a.list(0), &a.list(1)),
        "outcome.set-status" => outcome::set_status(
            a.small(0),
            a.number(1),
            a.number(2),
            a.small(3),
            a.small(4),
            a.text(5),
            a.text(6),
        ),
        "outcome.set-good-generation" => {
            outcome::set_good_generation(a.small(0), a.number(1), a.number(2))
        }
        "outcome.quarantine" => {
            outcome::quarantine(a.small(0), a.number(1), a.number(2), a.text(3))
        }
        "outcome.send" => outcome::send(a.small(0), a.number(1), a.text(2)),
        "outcome.demand" => outcome::demand(
            &a.list(0),
            &a.list(1),
            &a.list(2),
            &a.list(3),
            &a.list(4),
            &a.list(5),
            &a.list(6),
        ),
        "outcome.change-demand" => outcome::change_demand(
            &a.list(0),
            &a.list(1),
            &a.list(2),
            &a.list(3),
            &a.list(4),
            &a.list(5),
            &a.list(6),
        ),
        "outcome.demand-agent" => outcome::demand_agent(&a.list(0), &a.list(1)),
        "outcome.demand-choices" => outcome::demand_choices(&a.list(0), &a.list(1)),
        "outcome.demand-together" => outcome::demand_together(&a.list(0), &a.list(1), &a.list(2)),
        "outcome.demand-sparing" => outcome::demand_sparing(&a.list(0)),
        "outcome.add-demand" => add_demand(a),
        "outcome.sync-demand" => outcome::sync_demand(&a.list(0)),
        "outcome.wake-at" => outcome::wake_at(a.number(0)),
        "outcome.wake-at-wall" => outcome::wake_at_wall(a.number(0)),
        "outcome.note" => outcome::note(a.number(0), a.text(1)),
        "state.set" => state::set(a.small(0), a.text(1), a.text(2).as_bytes()),
        "state.delete" => state::delete(a.small(0), a.text(1)),
        "log.write" => log::write(a.small(0), a.text(1)),
        "outcome.reply" if a.text(2) == "ok" => {
            outcome::reply(a.small(0), a.number(1), Ok(a.text(3)));
        }
        "outcome.reply" => outcome::reply(a.small(0), a.number(1), Err(a.text(3))),
        _ => return None,
    }
    Some(Value::Null)
}

fn helps(name: &str, a: &Arguments<'_>) -> Option<Value> {
    let (count, steps) = (a.small(0) as usize, a.0.iter().skip(1));
    Some(match name {
        "limit" => {
            let (_, limit) = limits::all().into_iter().find(|it| it.0 == a.text(0))?;
            json!(limit.checked_add_signed(a.signed(1)))
        }
        "add" => json!(a.signed(0) + a.signed(1)),
        "mod" => json!(a.number(0).checked_rem(a.number(1))),
        "parse" => parse(a.text(0)),
        "size" => json!(a.at(0).as_array().map_or(a.text(0).len(), Vec::len)),
        "text" => a.text(1).repeat(count).into(),
        "times" => Value::Array(vec![a.at(1).clone(); count]),
        "range" => (a.number(1)..).take(count).collect(),
        "join" => Value::String(a.0.iter().map(to_text).collect()),
        "pick" => steps.map(|step| part(a.at(0), step).clone()).collect(),
        "at" => steps.fold(a.at(0), part).clone(),
        "described" => crate::probe::description().len().into(),
        "burn" => {
            for round in 0..count {
                std::hint::black_box(round);
            }
            Value::Null
        }
        _ => return None,
    })
}

fn evaluate(script: &Value, round: usize) -> Result<Value, String> {
    if let Some(scripts) = script.as_array() {
        return scripts.iter().map(|it| evaluate(it, round)).collect();
    }
    let Some((name, arguments)) = script.as_object().and_then(|it| it.iter().next()) else {
        return Ok(script.clone());
    };
    match (name.as_str(), items(arguments)) {
        ("round", _) => Ok(round.into()),
        ("each", [count, body]) => {
            let count = Arguments(&[evaluate(count, round)?]).small(0) as usize;
            (0..count).map(|it| evaluate(body, it)).collect()
        }
        _ => {
            let arguments = evaluate(arguments, round)?;
            let mut sorts = [helps, writes, reads, columns].into_iter();
            let got = sorts.find_map(|sort| sort(name, &Arguments(items(&arguments))));
            got.ok_or_else(|| format!("there is no function {name}"))
        }
    }
}

fn continue_call(call: u64, scripts: &[Value]) -> Result<(), String> {
    let done: usize = kept("~").and_then(|it| it.parse().ok()).unwrap_or(0);
    let script = scripts.get(done).ok_or("there is no script")?;
    if done + 1 < scripts.len() {
        state::set(OWN_GROUP, "~", (done + 1).to_string().as_bytes());
        evaluate(script, done)?;
        outcome::wake_at(0);
    } else {
        state::delete(OWN_GROUP, "~");
        let answer = evaluate(script, done)?.to_string();
        outcome::reply(OWN_GROUP + 1, call, Ok(&answer));
    }
    Ok(())
}

/// Whether the suite is played.
pub(crate) fn is_on() -> bool {
    tables::config() == r#"{"greeting":"suite"}"#
}

pub(crate) fn turn() -> Result<(), String> {
    let calls = tables::calls(0);
    for (call, verb) in calls.call.into_iter().zip(calls.verb) {
        let arguments = parse(&tables::call_arguments(call).unwrap_or_default());
        if verb == "do" {
            continue_call(call, items(&arguments))?;
        } else if verb == "always" {
            evaluate(&arguments, 0)?;
        }
    }
    Ok(())
}

pub(crate) fn query(about: &str) -> Result<String, String> {
    Ok(evaluate(part(&parse(about), &json!("arguments")), 0)?.to_string())
}

/// Judges a specification of the suite, which is known by the command that scenarios fill in.
pub(crate) fn validate(about: &str) -> Option<String> {
    let problem = r#"{"pointer":"/count","message":"seven is unlucky"}"#;
    let is_seven = about.contains(r#""count":7"#);
    let problems = vec![problem; if is_seven { 101 } else { 0 }].join(",");
    let is_own = about.contains(r#""command":"work""#);
    is_own.then(|| format!(r#"{{"problems":[{problems}]}}"#))
}
