//! A client that has members change things, as their administrator.

use std::time::{Duration, Instant};

use anyhow::Result;
use kelson_model::object::DesiredObject;
use kelson_model::principal::Principal;
use kelson_model::request::{Beginning, Request, Submission};
use kelson_testkit::{Look, Members, wait_for};
use serde_json::Value;

use crate::admin_client::AdminClient;
use crate::revision::revision;

/// How long it may take until the kernel knows a kind.
const PATIENCE: Duration = Duration::from_secs(300);

/// Asks one thing after another.
#[derive(Debug)]
pub struct Client {
    admin_client: AdminClient,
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
        let admin_client = AdminClient::new(members)?;
        let began = admin_client.ask(members.address(0)?, "GET", "/v1/client", "")?;
        Ok(Client {
            admin_client,
            began: serde_json::from_value(began)?,
            sequence: 0,
            revisions: 0,
        })
    }

    /// Its way to the members.
    #[must_use]
    pub fn admin_client(&self) -> &AdminClient {
        &self.admin_client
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
        self.admin_client
            .ask(address, "POST", "/v1/requests", &body)?;
        Ok(begun.elapsed())
    }

    /// Waits until a kind is known: the framework that brings it is in force.
    ///
    /// # Errors
    /// It is late.
    pub fn wait_for_kind(&self, address: &str, kind: &str) -> Result<()> {
        wait_for("the kind is known", PATIENCE, || {
            let kinds = self.admin_client.ask(address, "GET", "/v1/kinds", "")?;
            let items = kinds.get("items").and_then(Value::as_array);
            let mut names = items
                .into_iter()
                .flatten()
                .filter_map(|it| it.pointer("/kind/kind"));
            Ok(if names.any(|name| name == kind) {
                Look::Found(())
            } else {
                Look::NotYet(kinds.to_string())
            })
        })
    }

    /// Has a further revision accepted, which asks for these objects beside those that there are,
    /// once the built-in frameworks are in force. Gives when it was asked for, with everything
    /// staged.
    ///
    /// # Errors
    /// It is refused, or the frameworks are late.
    pub fn accept(&mut self, address: &str, objects: &[DesiredObject]) -> Result<Instant> {
        self.wait_for_kind(address, "Service")?;
        self.revisions += 1;
        let (stages, accept) = revision(self.revisions, objects)?;
        for stage in stages {
            self.change(address, Request::Stage(stage))?;
        }
        let asked = Instant::now();
        self.change(address, Request::Accept(accept))?;
        Ok(asked)
    }
}
