//! A client that has members change things, as their administrator.

use std::time::{Duration, Instant};

use anyhow::Result;
use kelson_model::id::Revision;
use kelson_model::object::DesiredObject;
use kelson_model::principal::Principal;
use kelson_model::request::{Accept, Beginning, Request, Stage, Submission};
use kelson_testkit::{Look, Members, wait_for};
use serde_json::Value;

use crate::way::Way;

/// Objects that are staged at once: an entry of the log holds them.
const STAGED: usize = 100;
/// How long it may take until the kernel knows what a Service is.
const PATIENCE: Duration = Duration::from_secs(60);

/// Asks one thing after another.
#[derive(Debug)]
pub struct Client {
    way: Way,
    began: Beginning,
    sequence: u64,
    /// How many revisions were accepted.
    revisions: u64,
}

impl Client {
    /// Begins at the first member.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn begin(members: &Members) -> Result<Client> {
        let way = Way::new(members)?;
        let began = way.ask(members.address(0)?, "GET", "/v1/client", "")?;
        Ok(Client {
            way,
            began: serde_json::from_value(began)?,
            sequence: 0,
            revisions: 0,
        })
    }

    /// Its way to the members.
    #[must_use]
    pub fn way(&self) -> &Way {
        &self.way
    }

    /// Asks one member for a change; gives how long the answer took.
    ///
    /// # Errors
    /// There was none, or it was no.
    pub fn change(&mut self, address: &str, request: Request) -> Result<Duration> {
        self.sequence += 1;
        let submission = Submission {
            client: "bench".to_owned(),
            sequence: self.sequence,
            since: self.began.since,
            principal: Principal::new("bench", "bench"),
            request,
        };
        let body = serde_json::to_string(&submission)?;
        let begun = Instant::now();
        self.way.ask(address, "POST", "/v1/requests", &body)?;
        Ok(begun.elapsed())
    }

    /// Waits until so many kinds of objects are known: the frameworks that bring them are in force.
    ///
    /// # Errors
    /// They are late.
    pub fn wait_for_kinds(&self, address: &str, count: usize) -> Result<()> {
        wait_for("the kinds of objects are known", PATIENCE, || {
            let kinds = self.way.ask(address, "GET", "/v1/kinds", "")?;
            let items = kinds.get("items").and_then(Value::as_array);
            Ok(if items.is_some_and(|items| items.len() >= count) {
                Look::Found(())
            } else {
                Look::NotYet(kinds.to_string())
            })
        })
    }

    /// Has a further revision accepted, which asks for these objects beside those that there are,
    /// once the frameworks in the box are in force. Gives when it was asked for, with everything
    /// staged.
    ///
    /// # Errors
    /// It is refused, or the frameworks are late.
    pub fn accept(&mut self, address: &str, objects: &[DesiredObject]) -> Result<Instant> {
        self.wait_for_kinds(address, 1)?;
        let name = |number: u64| format!("{number:040x}").parse::<Revision>();
        let previous = (self.revisions > 0).then(|| name(self.revisions));
        let previous = previous.transpose()?;
        self.revisions += 1;
        let revision = name(self.revisions)?;
        let mut parts = 0;
        for part in objects.chunks(STAGED) {
            let stage = Stage {
                source: "bench".to_owned(),
                revision: revision.clone(),
                part: parts,
                objects: part.to_vec(),
                prune: Vec::new(),
            };
            self.change(address, Request::Stage(stage))?;
            parts += 1;
        }
        let accept = Accept {
            source: "bench".to_owned(),
            revision,
            previous,
            parts,
            prune: Vec::new(),
            objects: u32::try_from(objects.len())?,
            going: 0,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
        };
        let asked = Instant::now();
        self.change(address, Request::Accept(accept))?;
        Ok(asked)
    }
}
