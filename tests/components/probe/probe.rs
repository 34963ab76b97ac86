//! The commands of a line.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::bindings::exports::kelson::scheduler::scheduler::Guest;
use crate::bindings::kelson::scheduler::{clock, limits, log, outcome, state, tables};
use crate::suite;

/// What the component exports.
pub struct Probe;

const DESCRIPTION: &str = r#"{"name":"probe","version":"1.0.0","kinds":[{"kind":"Probe","schema":{"type":"object"},"templates":[""]}],"configSchema":{}}"#;
const UNKNOWN: &str = "unknown question";

/// What the instance remembers: it is a cache of the tables, and the count of turns gives a warm
/// instance away.
static SEEN: Mutex<Seen> = Mutex::new(Seen {
    turns: 0,
    restored_at: 0,
    workloads: BTreeMap::new(),
});

struct Seen {
    turns: u64,
    /// By wall time.
    restored_at: u64,
    workloads: BTreeMap<u64, u64>,
}

/// As long as it may be.
pub(crate) fn description() -> String {
    DESCRIPTION.to_owned() + &" ".repeat((128 << 10) - DESCRIPTION.len())
}

impl Guest for Probe {
    fn ask(question: String, arguments: String) -> Result<String, String> {
        match question.as_str() {
            "describe" => Ok(description()),
            "validate" => suite::validate(&arguments).map_or_else(|| validate(&arguments), Ok),
            "query" if suite::is_on() => suite::query(&arguments),
            "query" => query(&arguments),
            _ => Err(UNKNOWN.to_owned()),
        }
    }

    fn restore() -> Result<(), String> {
        remember();
        seen().restored_at = clock::wall();
        obey("restore", 0, 0)
    }

    fn turn(now: u64, seed: u64, _turn_no: u64) -> Result<(), String> {
        if suite::is_on() {
            return suite::turn();
        }
        remember();
        if let Ok(mut seen) = SEEN.lock() {
            seen.turns += 1;
        }
        obey("turn", now, seed)
    }
}

/// Takes nothing; a specification that is a string selects another behavior.
fn validate(arguments: &str) -> Result<String, String> {
    let reports = |word: &str| arguments.ends_with(&format!(r#""spec":"{word}"}}"#));
    if reports("loop") {
        spin();
    }
    if reports("set") {
        state::set(0, "key", b"value");
    }
    if reports("hoard") {
        std::hint::black_box(vec![1_u8; 40 << 20].leak());
    }
    if reports("unknown") {
        return Err(UNKNOWN.to_owned());
    }
    if reports("garbage") {
        return Ok("[]".to_owned());
    }
    let message = format!(
        "{arguments} {} {} {}",
        tables::workloads(0).id.len(),
        tables::config(),
        clock::wall()
    );
    Ok(format!(
        r#"{{"problems":[{{"pointer":"/spec","message":{message:?}}}]}}"#
    ))
}

/// Returns the request and the number of workloads; a command may select another behavior.
fn query(arguments: &str) -> Result<String, String> {
    let is_subcommand = |word: &str| arguments.starts_with(&format!(r#"{{"verb":"{word}","#));
    if is_subcommand("fail") {
        return Err("no such verb".to_owned());
    }
    if is_subcommand("garbage") {
        return Ok("{".to_owned());
    }
    if is_subcommand("set") {
        state::set(0, "key", b"value");
    }
    Ok(format!(
        r#"{{"asked":{arguments},"workloads":{}}}"#,
        seen().workloads.len()
    ))
}

fn seen() -> std::sync::MutexGuard<'static, Seen> {
    SEEN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn remember() {
    let mut seen = seen();
    for page in 0.. {
        let rows = tables::workloads(page);
        if rows.id.is_empty() {
            return;
        }
        seen.workloads
            .extend(rows.id.into_iter().zip(rows.generation));
    }
}

fn obey(call: &str, now: u64, seed: u64) -> Result<(), String> {
    for line in tables::config().lines() {
        let mut words = line.split(' ');
        if words.next() == Some(call) {
            let verb = words.next().unwrap_or_default();
            let arguments: Vec<&str> = words.collect();
            run_command(verb, &arguments, now, seed)?;
        }
    }
    Ok(())
}

fn run_command(verb: &str, arguments: &[&str], now: u64, seed: u64) -> Result<(), String> {
    let text = |i: usize| arguments.get(i).copied().unwrap_or_default();
    let number = |i: usize| text(i).parse::<u64>().unwrap_or_default();
    let small = |i: usize| text(i).parse::<u32>().unwrap_or_default();
    match verb {
        "loop" => spin(),
        "grow" => grow(),
        "hold" => note(&hold(number(0)).to_string()),
        "trap" => trap(),
        "fail" => return Err(arguments.join(" ")),
        "launch" => outcome::launch(
            &[small(0)],
            &[number(1)],
            &[number(2)],
            &[small(3)],
            &[small(4)],
            &[small(5)],
        ),
        "env" => {
            outcome::launch_environment(&[small(0)], &[text(1).to_owned()], &[text(2).to_owned()]);
        }
        "size" => outcome::launch_resources(&[small(0)], &[text(1).to_owned()], &[number(2)]),
        "unequal" => outcome::kill(&[0, 0], &[1], &[0]),
        "kill" => outcome::kill(&[small(0)], &[number(1)], &[small(2)]),
        "forget" => outcome::forget(&[small(0)], &[number(1)]),
        "forget-many" => {
            let count = number(0) as usize;
            outcome::forget(&vec![0; count], &vec![1; count]);
        }
        "status" => outcome::set_status(
            small(0),
            number(1),
            number(2),
            small(3),
            small(4),
            text(5),
            &text(6).replace('_', " "),
        ),
        "long-status" => outcome::set_status(0, 1, 1, 0, 1, &"é".repeat(100), &"é".repeat(2_000)),
        "good" => outcome::set_good_generation(small(0), number(1), number(2)),
        "quarantine" => outcome::quarantine(small(0), number(1), number(2), text(3)),
        "demand" => outcome::demand(
            &[number(0)],
            &[number(1)],
            &[number(2)],
            &[small(3)],
            &[small(4)],
            &[small(5)],
            &[0],
        ),
        "change-demand" => outcome::change_demand(
            &[number(0)],
            &[number(1)],
            &[1],
            &[0],
            &[small(2)],
            &[0],
            &[0],
        ),
        "demand-agent" => outcome::demand_agent(&[number(0)], &[small(1)]),
        "demand-choices" => outcome::demand_choices(&[number(0)], &[small(1)]),
        "devices" => {
            let columns = tables::agent_devices(&[small(0), small(1)], text(2));
            let ids = tables::agent_device_ids(&[small(0), small(1)], text(2)).join(",");
            note(&format!("{:?} {:?} [{ids}]", columns.agent, columns.free));
        }
        "offer-demands" => {
            let columns = tables::offer_demands(small(0));
            note(&format!(
                "{:?} {:?} {:?}",
                columns.workload, columns.generation, columns.template
            ));
        }
        "refusal-details" => {
            let columns = tables::refusal_details(small(0));
            note(&format!(
                "{:?} {:?} {:?}",
                columns.operation, columns.code, columns.slot
            ));
        }
        "demand-together" => outcome::demand_together(&[number(0)], &[small(1)], &[number(2)]),
        "demand-sparing" => outcome::demand_sparing(&[number(0)]),
        "volumes" => {
            let columns = tables::volumes(number(0), 1, 0, small(1));
            note(&format!("{:?} {:?}", columns.slot, columns.agent));
        }
        "deadlines" => note(&format!("{:?}", tables::task_deadlines(small(0)))),
        "room" => note(&format!(
            "{} {} {:?}",
            outcome::bytes_left(),
            outcome::operations_left(),
            outcome::prices()
        )),
        "no-demand" => outcome::demand(&[], &[], &[], &[], &[], &[], &[]),
        "wake" => outcome::wake_at(number(0)),
        "wake-by-wall" => outcome::wake_at_wall(number(0)),
        "log" => (0..number(0)).for_each(|i| log::write(1, &format!("line {i}"))),
        "long-log" => log::write(2, &"x".repeat(5_000)),
        "set" => state::set(small(0), text(1), text(2).as_bytes()),
        "set-large" => state::set(0, text(0), &vec![7; number(1) as usize]),
        "delete" => state::delete(small(0), text(1)),
        "get" => note(&match state::get(text(0)) {
            Some(value) => String::from_utf8_lossy(&value).into_owned(),
            None => "none".to_owned(),
        }),
        "list" => note(&state::list(text(0), text(1)).join(",")),
        "state-left" => note(&state::bytes_left().to_string()),
        "limits" => {
            let all = limits::all().into_iter();
            let all: Vec<String> = all.map(|(name, limit)| format!("{name}={limit}")).collect();
            note(&all.join(" "));
        }
        "clock" => note(&format!("{now} {seed}")),
        "times" => note(&format!(
            "{} {} {} {}, restored at {}",
            clock::now(),
            clock::wall(),
            clock::seed(),
            clock::turn_no(),
            seen().restored_at
        )),
        "turns" => note(&seen().turns.to_string()),
        "cache" => note(&format!("{:?}", seen().workloads)),
        "rows" => note(&rows()),
        "resources" => resources(),
        "calls" => {
            let rows = tables::calls(0);
            let arguments = rows.call.iter().map(|call| tables::call_arguments(*call));
            let arguments: Vec<Option<String>> = arguments.collect();
            note(&format!(
                "{:?} {:?} {:?} {arguments:?}",
                rows.call, rows.verb, rows.caller
            ));
        }
        "messages" => {
            let rows = tables::messages(0);
            note(&format!(
                "{:?} {:?} {:?}",
                rows.task, rows.message, rows.body
            ));
        }
        "send" => outcome::send(small(0), number(1), text(2)),
        "reply" => outcome::reply(small(0), number(1), Ok(text(2))),
        "refuse" => outcome::reply(small(0), number(1), Err(text(2))),
        "endpoints" => {
            let tasks: Vec<u64> = (0..arguments.len()).map(number).collect();
            let rows = tables::task_endpoints(&tasks);
            note(&format!(
                "{:?} {:?} {:?} {:?}",
                rows.task, rows.address, rows.port_name, rows.port
            ));
        }
        "spec" => note(&tables::workload_spec(number(0), number(1)).unwrap_or_default()),
        "spec-for-ever" => loop {
            std::hint::black_box(tables::workload_spec(number(0), number(1)));
        },
        "look" => look(),
        "take-all" => take_all(),
        other => return Err(format!("no verb {other}")),
    }
    Ok(())
}

fn note(text: &str) {
    outcome::note(0, text);
}

fn spin() {
    let mut x = 0_u64;
    loop {
        x = std::hint::black_box(x.wrapping_add(1));
    }
}

fn grow() {
    let mut all: Vec<Vec<u8>> = Vec::new();
    loop {
        all.push(std::hint::black_box(vec![1; 1 << 20]));
    }
}

/// Allocates this many MiB, and reports the amount.
fn hold(count: u64) -> usize {
    let one = |_| std::hint::black_box(vec![1; 1 << 20]);
    let all: Vec<Vec<u8>> = (0..count).map(one).collect();
    all.len()
}

#[expect(clippy::panic, reason = "that is the point")]
fn trap() {
    log::write(3, "out of birds");
    panic!("as the configuration says");
}

/// Reads every offer and wants none.
fn look() {
    for page in 0.. {
        if std::hint::black_box(tables::offers(page)).offer.is_empty() {
            return;
        }
    }
}

/// Takes every offer in full, as a scheduler does whose demand exceeds the capacity.
fn take_all() {
    let mut launches = (
        Vec::new(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
    );
    let workload = seen()
        .workloads
        .iter()
        .next()
        .map(|(id, generation)| (*id, *generation));
    let Some((workload, generation)) = workload else {
        return;
    };
    for page in 0.. {
        let offers = tables::offers(page);
        if offers.offer.is_empty() {
            break;
        }
        for (offer, count) in offers.offer.iter().zip(&offers.count) {
            for _ in 0..*count {
                let slot = launches.0.len() as u32;
                launches.0.push(0);
                launches.1.push(workload);
                launches.2.push(generation);
                launches.3.push(0);
                launches.4.push(slot);
                launches.5.push(*offer);
            }
        }
    }
    outcome::launch(
        &launches.0,
        &launches.1,
        &launches.2,
        &launches.3,
        &launches.4,
        &launches.5,
    );
}

/// What the agents have beside cpus, memory and disk, a note for each, and what comes behind the
/// last.
fn resources() {
    let names = tables::resource_names();
    for (name, place) in names.iter().zip(0..) {
        let columns = tables::agent_resource(0, place);
        note(&format!("{name} {:?} {:?}", columns.total, columns.free));
    }
    let behind = tables::agent_resource(0, names.len() as u32);
    note(&format!("nothing more: {}", behind.total.len()));
}

/// Everything that the tables show, in one line.
fn rows() -> String {
    let w = tables::workloads(0);
    let t = tables::tasks(0);
    let a = tables::agents(0);
    let o = tables::offers(0);
    let r = tables::refusals(0);
    let names: Vec<String> =
        w.id.iter()
            .map(|id| tables::workload_name(*id).unwrap_or_default())
            .collect();
    let attributes: Vec<String> = a
        .agent
        .iter()
        .map(|id| format!("{:?}", tables::agent_attributes(*id)))
        .collect();
    format!(
        "workloads {:?} {:?} {:?} {names:?}; tasks {:?} {:?} {:?} {:?} {:?} {:?}; agents {:?} {:?} {:?} {attributes:?}; \
         offers {:?} {:?} {:?} {:?}; refusals {:?} {:?}; pages {}",
        w.id,
        w.generation,
        w.workload_flags,
        t.id,
        t.task_state,
        t.task_flags,
        t.health,
        t.exit_code,
        t.healthy_since,
        a.agent,
        a.agent_state,
        a.free_cpus,
        o.offer,
        o.key,
        o.agent,
        o.count,
        r.subject,
        r.reason,
        (0..)
            .take_while(|page| !tables::tasks(*page).id.is_empty())
            .count()
    )
}
