//! Clients of a cluster under test: they write and read registers through the public API, at
//! whichever member answers, and watch what happens.
//!
//! A register is an environment variable of a service that has no tasks and is never healed. That
//! is cheap, and each write takes the whole path (proposal, log, state, scheduler, drift).
//! *Guarantees*: a request whose response was lost is retried with the same number until it has
//! one, so only requests in flight are left open at the end. *Caveats*: clients run on the node of
//! the member that they ask, so that no partition separates them from it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::dice::Dice;
use super::links::Links;
use super::nodes::{NodeKind, Nodes};
use crate::http;
use crate::registers::{Judged, Registers};

/// How many services have registers, and so how many are in use at a time.
pub(super) const SERVICES: u64 = 4;
/// The number of calls before a register is replaced: a long history is slow to check.
const CALLS: u64 = 200;
/// How long an answer may take before the request goes to another member.
const PATIENCE: Duration = Duration::from_secs(4);
/// How long a request is repeated at the end.
const LAST: Duration = Duration::from_secs(30);
/// The longest pause of a client between two calls, in milliseconds.
const PAUSE: u64 = 60;

/// What all clients share.
#[derive(Debug)]
struct Shared {
    links: Arc<Links>,
    client: http::Client,
    members: u8,
    registers: Registers,
    is_over: AtomicBool,
    calls: AtomicU64,
    numbers: AtomicU64,
    /// The acknowledged entries, with the number that each wrote.
    written: Mutex<BTreeMap<u64, u64>>,
}

/// Running clients.
#[derive(Debug)]
pub(super) struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Result<()>>>,
    watchers: Vec<JoinHandle<Result<Seen>>>,
}

/// What a watch has received.
#[derive(Debug, Default)]
struct Seen {
    /// The number that was written, by entry.
    written: BTreeMap<u64, u64>,
    /// The rows received.
    rows: BTreeSet<String>,
    /// From which entry on nothing may be missing: a watch that came too late begins again.
    since: u64,
    restarts: u32,
}

/// What the clients did.
#[derive(Debug, Clone, Copy, Default)]
pub struct Calls {
    /// The registers, and the calls that were answered or left open.
    pub judged: Judged,
    /// How often a watch had to begin again.
    pub restarts: u32,
}

impl Load {
    /// Starts this many clients and watchers.
    pub(super) fn start(nodes: &Nodes, seed: u64, clients: u64) -> Result<Self> {
        let members = nodes.of(NodeKind::Member).len();
        let shared = Arc::new(Shared {
            links: Arc::clone(&nodes.links),
            client: nodes.client()?.clone(),
            members: u8::try_from(members)?,
            registers: Registers::default(),
            is_over: AtomicBool::new(false),
            calls: AtomicU64::new(0),
            numbers: AtomicU64::new(0),
            written: Mutex::default(),
        });
        let client = |number: u64| {
            let (shared, dice) = (Arc::clone(&shared), Dice::new(seed ^ (number << 32)));
            std::thread::spawn(move || Client::new(&shared, dice, number).work())
        };
        let watcher = |number: u64| {
            let (shared, dice) = (Arc::clone(&shared), Dice::new(seed ^ (number << 48)));
            std::thread::spawn(move || watch(&shared, dice))
        };
        Ok(Self {
            clients: (1..=clients).map(client).collect(),
            watchers: (1..=2).map(watcher).collect(),
            shared,
        })
    }

    /// Stops the clients once each has its response, and checks their histories.
    ///
    /// # Errors
    /// No order of the calls explains the reads, an acknowledged write is missing or duplicated in
    /// a watch, or a client was refused.
    pub(super) fn end(self) -> Result<Calls> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        for client in self.clients {
            client
                .join()
                .map_err(|_| anyhow::anyhow!("a client panicked"))??;
        }
        let mut restarts = 0;
        let written = self.shared.written().clone();
        for watcher in self.watchers {
            let seen = watcher
                .join()
                .map_err(|_| anyhow::anyhow!("a watcher panicked"))??;
            restarts += seen.restarts;
            let since = written.range(seen.since + 1..);
            let missing: Vec<_> = since
                .filter(|(entry, number)| seen.written.get(entry) != Some(number))
                .collect();
            if !missing.is_empty() {
                bail!("a watch has never told of these writes (entry, number): {missing:?}");
            }
        }
        Ok(Calls {
            judged: self.shared.registers.judge()?,
            restarts,
        })
    }
}

impl Shared {
    fn written(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, u64>> {
        self.written.lock()
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn url(&self, member: u8, path: &str) -> String {
        format!("https://{}{path}", self.links.address(member))
    }
}

struct Client<'a> {
    shared: &'a Shared,
    dice: Dice,
    name: String,
    since: u64,
    sequence: u64,
}

impl<'a> Client<'a> {
    fn new(shared: &'a Shared, dice: Dice, number: u64) -> Self {
        Self {
            shared,
            dice,
            name: format!("client-{number}"),
            since: 0,
            sequence: 0,
        }
    }

    fn work(mut self) -> Result<()> {
        while self.since == 0 && !self.shared.is_over() {
            let known = self.ask("/v1/client");
            self.since = known
                .and_then(|known| known.get("since")?.as_u64())
                .unwrap_or_default();
        }
        while !self.shared.is_over() {
            let service = self.dice.below(SERVICES);
            let turn = self.shared.calls.fetch_add(1, Ordering::Relaxed) / (CALLS * SERVICES);
            if self.dice.below(2) == 0 {
                self.write(service, turn)?;
            } else {
                self.read(service, turn);
            }
            std::thread::sleep(Duration::from_millis(self.dice.below(PAUSE)));
        }
        Ok(())
    }

    fn member(&mut self) -> u8 {
        let place = self.dice.below(self.shared.members.into());
        1 + u8::try_from(place).unwrap_or_default()
    }

    fn ask(&mut self, path: &str) -> Option<Value> {
        let member = self.member();
        let url = self.shared.url(member, path);
        let answer = self
            .shared
            .links
            .on(member, || Ok(self.shared.client.get(&url, PATIENCE)?));
        let answer = answer.ok().filter(|answer| answer.status == 200)?;
        serde_json::from_str(&answer.body).ok()
    }

    fn read(&mut self, service: u64, turn: u64) {
        let asked = self.shared.registers.read(&format!("{service}/{turn}"));
        let path = format!("/v1/object?kind=Service&namespace=chaos&name=register-{service}");
        match self.ask(&path) {
            Some(object) => {
                let held = object.pointer(&format!("/spec/run/env/R{turn}"));
                let held = held
                    .and_then(Value::as_str)
                    .and_then(|text| text.parse().ok());
                asked.holds(held.unwrap_or(0));
            }
            // A read without a response is not recorded.
            None => asked.refused(),
        }
    }

    fn write(&mut self, service: u64, turn: u64) -> Result<()> {
        let number = 1 + self.shared.numbers.fetch_add(1, Ordering::Relaxed);
        self.sequence += 1;
        let object =
            json!({"kind": "Service", "namespace": "chaos", "name": format!("register-{service}")});
        let request = json!({
            "client": self.name, "sequence": self.sequence, "since": self.since,
            "principal": {"actor": self.name, "via": "chaos"},
            "request": {"setField": {
                "object": object, "path": format!("/spec/run/env/R{turn}"), "value": number.to_string(),
            }},
        })
        .to_string();
        let asked = self
            .shared
            .registers
            .write(&format!("{service}/{turn}"), number);
        let mut ending = None;
        loop {
            let member = self.member();
            let url = self.shared.url(member, "/v1/requests");
            let answer = self.shared.links.on(member, || {
                Ok(self.shared.client.post(&url, &request, PATIENCE)?)
            });
            match answer {
                Ok(answer) if answer.status == 200 => {
                    let answer: Value = serde_json::from_str(&answer.body)?;
                    let entry = answer.pointer("/done/index").and_then(Value::as_u64);
                    let entry = entry.with_context(|| format!("no entry in {answer}"))?;
                    if let Some(other) = self.shared.written().insert(entry, number) {
                        bail!("entry {entry} was given for {other} and for {number}");
                    }
                    asked.done();
                    return Ok(());
                }
                Ok(answer) if answer.status == 409 => bail!("refused: {} {request}", answer.body),
                _ => {}
            }
            if self.shared.is_over() && ending.get_or_insert_with(Instant::now).elapsed() > LAST {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Watches what happens, at one member after another, until the clients are done.
fn watch(shared: &Shared, mut dice: Dice) -> Result<Seen> {
    let mut seen = Seen::default();
    let mut token = (0, String::new());
    let mut last = None;
    loop {
        let member = 1 + u8::try_from(dice.below(shared.members.into()))?;
        let (index, cluster) = &token;
        let path = format!("/v1/watch?kinds=event&resume={index}&cluster={cluster}");
        let url = shared.url(member, &path);
        let Ok(lines) = shared
            .links
            .on(member, || Ok(shared.client.follow(&url, PATIENCE)?))
        else {
            std::thread::sleep(Duration::from_millis(50));
            continue;
        };
        // It sometimes resumes at another member, although nothing is wrong.
        let most = 20 + dice.below(200);
        // What is not finished when the watch is left comes again.
        let mut parts = Vec::new();
        for line in lines.lines().take(usize::try_from(most)?) {
            let Ok(batch) = line
                .map_err(drop)
                .and_then(|line| serde_json::from_str::<Value>(&line).map_err(drop))
            else {
                break;
            };
            let finished = batch.get("current") == Some(&Value::Bool(true));
            let index = batch.get("index").and_then(Value::as_u64);
            let index = index.context("no index")?;
            parts.push(batch);
            if !finished {
                continue;
            }
            for part in parts.drain(..) {
                token = seen.take(&part, index, &token)?;
            }
            if shared.is_over() {
                break;
            }
        }
        if shared.is_over() {
            // The last write has a response by now, or will never have one.
            let newest = shared
                .written()
                .last_key_value()
                .map_or(0, |(entry, _)| *entry);
            let since = *last.get_or_insert_with(Instant::now);
            if token.0 >= newest && since.elapsed() > PATIENCE || since.elapsed() > LAST * 2 {
                return Ok(seen);
            }
        }
    }
}

impl Seen {
    /// Records a batch of those that lead up to `index`, and returns the token to resume from.
    fn take(&mut self, batch: &Value, index: u64, token: &(u64, String)) -> Result<(u64, String)> {
        if batch.get("restart") == Some(&Value::Bool(true)) {
            self.restarts += u32::from(token.0 > 0);
            self.since = index;
            self.rows.clear();
        }
        let rows = batch.get("rows").and_then(Value::as_array);
        for row in rows.into_iter().flatten() {
            let text = |pointer| row.pointer(pointer).and_then(Value::as_str);
            let key = text("/key").context("a row without a key")?;
            if !self.rows.insert(key.to_owned()) {
                bail!("a watch has told of event {key} twice");
            }
            let entry = row.pointer("/json/index").and_then(Value::as_u64);
            let message = text("/json/message").unwrap_or_default();
            let number = message
                .rsplit('"')
                .nth(1)
                .and_then(|text| text.parse().ok());
            if text("/json/reason") == Some("ChangedByHand")
                && let (Some(entry), Some(number)) = (entry, number)
            {
                self.written.insert(entry, number);
            }
        }
        let cluster = batch
            .get("cluster")
            .and_then(Value::as_str)
            .unwrap_or_default();
        Ok((index.max(token.0), cluster.to_owned()))
    }
}
