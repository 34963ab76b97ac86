//! The data plane of a rootless agent that has a shared network namespace.
//!
//! Tasks that started before it had one, as on a node that lacked `nft`, cannot move there. The
//! relay serves them until the last one has ended.

use std::collections::BTreeSet;
use std::io;

use kelson_agent_network::Integrity;
use tokio::time::Instant;

use super::containers::standalone_tasks;
use super::frontends::{Frontend, Frontends, Lost};
use super::handle::Attachment;
use super::nat::Nat;
use super::plane::{DataPlane, Wait};
use super::relay::Relay;
use super::site::Site;

pub(crate) struct Rootless {
    site: Site,
    nat: Nat,
    relay: Option<Relay>,
    new_relay: Box<dyn Fn() -> io::Result<Relay> + Send>,
}

impl Rootless {
    pub(crate) fn new(
        site: Site,
        nat: Nat,
        new_relay: impl Fn() -> io::Result<Relay> + Send + 'static,
    ) -> Self {
        Self {
            site,
            nat,
            relay: None,
            new_relay: Box::new(new_relay),
        }
    }

    fn install_relay(&mut self, frontends: &Frontends) -> io::Result<()> {
        match &mut self.relay {
            Some(relay) => relay.install(frontends),
            none => none.insert((self.new_relay)()?).install(frontends),
        }
    }
}

impl DataPlane for Rootless {
    fn install(&mut self, frontends: &Frontends) -> io::Result<()> {
        let installed = self.nat.install(frontends);
        if self.relay.is_some() || !standalone_tasks(&self.site)?.is_empty() {
            self.install_relay(frontends)?;
        }
        installed
    }

    fn update(&mut self, frontends: &Frontends, changed: BTreeSet<Frontend>) -> io::Result<()> {
        if let Some(relay) = &mut self.relay {
            relay.update(frontends, changed.clone())?;
        }
        self.nat.update(frontends, changed)
    }

    fn inspect(&mut self, frontends: &Frontends, is_periodic: bool) -> io::Result<Integrity> {
        if is_periodic {
            match (&mut self.relay, standalone_tasks(&self.site)?.is_empty()) {
                (relay, true) => *relay = None,
                (Some(relay), false) => drop(relay.inspect(frontends, true)?),
                (None, false) => self.install_relay(frontends)?,
            }
        }
        self.nat.inspect(frontends, is_periodic)
    }

    fn attach(&mut self, _: &Frontends, task: &Attachment) -> io::Result<()> {
        match task {
            Attachment::Host => Err(io::Error::other("the host's network needs a root agent")),
            // The latter joins the namespace of its running group, which is linked to the relay.
            Attachment::Shared | Attachment::Rootless { .. } => Ok(()),
        }
    }

    fn disconnect(&mut self, frontends: &Frontends, lost: Lost) {
        if let Some(relay) = &mut self.relay {
            relay.disconnect(frontends, lost.clone());
        }
        self.nat.disconnect(frontends, lost);
    }

    fn lingers_until(&self) -> Option<Instant> {
        self.nat.lingers_until()
    }

    fn problem(&self) -> Option<String> {
        self.nat
            .problem()
            .or_else(|| self.relay.as_ref()?.problem())
    }

    fn woken(&mut self) -> Wait<'_> {
        self.nat.woken()
    }

    fn drain(self: Box<Self>) -> Wait<'static> {
        match self.relay {
            Some(relay) => Box::new(relay).drain(),
            None => Box::pin(async {}),
        }
    }
}
