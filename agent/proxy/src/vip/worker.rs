//! The loop that owns the data plane.
//!
//! *Flow*: take the lock, stay idle until the first need, install everything, then apply each batch
//! of catalog changes. Drift and failures lead to a new installation.
//!
//! *Guarantees*: one process at a time changes an agent's rules. A failure is reported as a problem
//! and retried every [`PERIOD`].

use std::fs::{File, TryLockError};
use std::future::pending;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use kelson_agent_catalog::{Catalog, Changed, Watch};
use kelson_agent_network::{Integrity, Netns};
use rustix::process::geteuid;
use tokio::sync::{mpsc, watch};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::frontends::Frontends;
use super::handle::{Attachment, Request, ServeDns, Settings, Status};
use super::nat::{Nat, UDP_GRACE};
use super::plane::{DataPlane, during};
use super::relay::Relay;
use super::rootless::Rootless;
use super::site::{self, Record, Site};

const PERIOD: Duration = Duration::from_secs(2);
const HANDOVER_POLL: Duration = Duration::from_millis(10);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Worker {
    site: Site,
    router: Option<Netns>,
    address: Option<Ipv4Addr>,
    catalog: Catalog,
    serve_dns: ServeDns,
    status: watch::Sender<Status>,
    is_needed: bool,
    active: Option<Active>,
    failure: Option<String>,
    /// The range, and the route of the host that it overlaps.
    clash: Option<(Ipv4Net, Ipv4Net)>,
}

struct Active {
    plane: Box<dyn DataPlane>,
    record: Record,
    frontends: Frontends,
    /// Absent while an installation is due.
    changes: Option<Watch>,
    /// A failed transaction leaves an earlier installation working, so tasks can still start.
    was_installed: bool,
}

impl Worker {
    pub(crate) fn new(
        settings: &Settings,
        catalog: Catalog,
        serve_dns: ServeDns,
        status: watch::Sender<Status>,
    ) -> Self {
        Self {
            site: Site::new(&settings.data_dir),
            router: Netns::of_agent(&settings.data_dir),
            address: settings.address,
            catalog,
            serve_dns,
            status,
            is_needed: false,
            active: None,
            failure: None,
            clash: None,
        }
    }

    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Request>) {
        let Some(lock) = self.lock().await else {
            return;
        };
        self.is_needed = self.site.has_record();
        let mut next_period = Instant::now();
        loop {
            // The runtime may have shut down while this task blocked; a timer would then panic.
            tokio::task::yield_now().await;
            let (request, changed) = tokio::select! {
                request = inbox.recv() => match request {
                    Some(request) => (Some(request), Changed::default()),
                    None => return,
                },
                changed = self.next_change() => (None, changed),
                () = sleep_until(next_period), if self.is_needed => (None, Changed::default()),
            };
            let is_periodic = Instant::now() >= next_period;
            if is_periodic {
                next_period = Instant::now() + PERIOD;
            }
            // A caller that has stopped waiting needs no reply.
            match request {
                None => self.reconcile(changed, is_periodic),
                Some(Request::Ensure(reply)) => {
                    // Without root, only attached tasks can reach virtual IPs.
                    self.is_needed |= geteuid().is_root();
                    self.reconcile(changed, is_periodic);
                    let _ = reply.send(());
                }
                Some(Request::Flush(reply)) => {
                    self.reconcile(changed, is_periodic);
                    if self.failure.is_none() {
                        let _ = reply
                            .send(self.active.as_ref().and_then(|it| it.plane.lingers_until()));
                    }
                }
                Some(Request::Attach(task, reply)) => {
                    self.is_needed = true;
                    self.reconcile(changed, is_periodic);
                    let _ = reply.send(self.attach(&task));
                }
                Some(Request::HandOver(_done)) => {
                    drop((inbox, lock));
                    return self.hand_over().await;
                }
                Some(Request::Remove(_done)) => {
                    self.active = None;
                    if self.is_needed
                        && let Err(error) = block_in_place(|| self.site.clear())
                    {
                        tracing::warn!(%error, "cannot delete the rules of virtual IPs");
                    }
                    return;
                }
            }
        }
    }

    /// Waits for a predecessor's handover. Returns `None` if all handles are gone.
    async fn lock(&mut self) -> Option<File> {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        while !self.status.is_closed() {
            let file = self.site.open_lock().map_err(TryLockError::Error);
            match file.and_then(|it| it.try_lock().map(|()| it)) {
                Ok(file) => {
                    self.failure = None;
                    self.report();
                    return Some(file);
                }
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    sleep(HANDOVER_POLL).await;
                }
                Err(error) => {
                    let path = self.site.file("lock");
                    self.failure = Some(format!("cannot lock {}: {error}", path.display()));
                    self.report();
                    sleep(PERIOD).await;
                }
            }
        }
        None
    }

    async fn next_change(&mut self) -> Changed {
        match &mut self.active {
            Some(Active {
                plane,
                changes: Some(changes),
                ..
            }) => tokio::select! {
                changed = changes.next() => changed,
                () = plane.woken() => Changed::default(),
            },
            _ => pending().await,
        }
    }

    fn reconcile(&mut self, changed: Changed, is_periodic: bool) {
        if self.is_needed && (is_periodic || self.failure.is_none()) {
            let result = block_in_place(|| self.try_reconcile(changed, is_periodic));
            self.failure = result.err().map(|it| it.to_string());
            self.report();
        }
    }

    fn try_reconcile(&mut self, mut changed: Changed, is_periodic: bool) -> io::Result<()> {
        let active = match self.active.take() {
            Some(active) => active,
            None => self.activate()?,
        };
        let active = self.active.insert(active);
        let mut changes = active.changes.take();
        changed
            .services
            .extend(changes.iter_mut().flat_map(|it| it.take().services));
        let known = active.record.range();
        let range = self.catalog.range().and_then(site::network).or(known);
        if let Some(range) = range.filter(|_| is_periodic || range != known) {
            self.clash = site::clash(range)?.map(|route| (range, route));
        }
        // A route that appears later, such as a VPN's, must not cut off running tasks. A rootless
        // agent shadows routes only for its own tasks.
        let is_withheld = self.clash.is_some() && range != known && geteuid().is_root();
        self.status.send_modify(|it| it.is_withheld = is_withheld);
        let range = range.filter(|_| !is_withheld);
        if changes.is_some() && range == active.frontends.range {
            match active.update(changed, is_periodic, &self.status) {
                Ok(Integrity::Intact) => {
                    active.changes = changes;
                    return Ok(());
                }
                Ok(Integrity::Unknown) => tracing::info!("missed nftables events; rebuilding"),
                Ok(Integrity::Changed) => {
                    tracing::warn!("restoring changed rules or routes of virtual IPs");
                    active.record.repairs += 1;
                }
                Err(error) => tracing::warn!(%error, "rebuilding the rules of virtual IPs"),
            }
        }
        active.install(&self.catalog, range, &self.status)?;
        if let Err(error) = self.site.save(&active.record) {
            tracing::warn!(%error, "cannot save the state of virtual IPs");
        }
        Ok(())
    }

    fn activate(&self) -> io::Result<Active> {
        let record = self.site.load().or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "replacing the unreadable state of virtual IPs");
            }
            let record = self.site.new_record()?;
            self.site
                .save(&record)
                .map_err(during("write vip/state.json"))?;
            io::Result::Ok(record)
        })?;
        let (site, name_server) = (self.site.clone(), record.name_server);
        let router = self
            .router
            .clone()
            .filter(|it| !it.is_host() || kelson_agent_network::check().is_ok());
        let (uses_nftables, serve_dns) = (router.is_some(), self.serve_dns.clone());
        let nat = |it| {
            Nat::new(
                it,
                self.site.clone(),
                self.address,
                name_server,
                &self.serve_dns,
            )
        };
        let relay = move || Relay::new(site.clone(), name_server, &serve_dns);
        let plane: Box<dyn DataPlane> = match router {
            Some(it) if it.is_host() => Box::new(nat(it)?),
            Some(it) => Box::new(Rootless::new(self.site.clone(), nat(it)?, relay)),
            None => Box::new(relay()?),
        };
        tracing::info!(uses_nftables, %name_server, "routing virtual IPs");
        Ok(Active {
            plane,
            record,
            frontends: Frontends::default(),
            changes: None,
            was_installed: false,
        })
    }

    fn attach(&mut self, task: &Attachment) -> Result<Ipv4Addr, String> {
        let active = self.active.as_mut().filter(|it| it.was_installed);
        let active = active.ok_or_else(|| self.failure.clone().unwrap_or_default())?;
        block_in_place(|| active.plane.attach(&active.frontends, task))
            .map(|()| active.record.name_server)
            .map_err(|error| error.to_string())
    }

    fn report(&self) {
        let (active, mut problems) = (self.active.as_ref(), Vec::new());
        problems.extend(
            self.failure
                .iter()
                .map(|it| format!("virtual IPs are not updated: {it}")),
        );
        problems.extend(self.clash.map(|(range, route)| {
            format!(
                "the virtual IP range {range} overlaps the host's route to {route}; \
                 choose another with `kelson virtual-ips set-range`"
            )
        }));
        problems.extend(active.and_then(|it| it.plane.problem()));
        if active.is_some_and(|it| it.frontends.skips_ipv6()) {
            problems
                .push("virtual IPs skip IPv6 endpoints; give all agents an IPv4 address".into());
        }
        self.status.send_modify(|status| {
            for problem in problems.iter().filter(|it| !status.problems.contains(it)) {
                tracing::warn!("{problem}");
            }
            status.problems = problems;
            status.is_passive = self.failure.is_some() || !(self.is_needed || geteuid().is_root());
            status.name_server = active.map(|it| it.record.name_server);
            status.repairs = active.map_or(0, |it| it.record.repairs);
        });
    }

    /// Keeps serving until the successor does, so that no connection or query is refused.
    async fn hand_over(self) {
        self.status.send_modify(|it| it.is_passive = true);
        let (site, Some(Active { plane, record, .. })) = (self.site, self.active) else {
            return;
        };
        let installed = async {
            while site
                .load()
                .is_ok_and(|it| it.installations <= record.installations)
            {
                sleep(HANDOVER_POLL).await;
            }
        };
        if timeout(HANDOVER_TIMEOUT, installed).await.is_err() {
            tracing::warn!("the next proxy has not taken over the virtual IPs");
        }
        sleep(UDP_GRACE).await;
        plane.drain().await;
    }
}

impl Active {
    fn install(
        &mut self,
        catalog: &Catalog,
        range: Option<Ipv4Net>,
        status: &watch::Sender<Status>,
    ) -> io::Result<()> {
        let mut changes = catalog.watch();
        self.frontends = Frontends::new(catalog.clone(), range);
        let routed = self.frontends.update(changes.take().services).after;
        self.plane.install(&self.frontends)?;
        status.send_modify(|it| it.routed = routed.into_iter().collect());
        (self.changes, self.was_installed) = (Some(changes), true);
        self.record.range = range.map(|it| (it.addr(), it.prefix_len()));
        self.record.installations += 1;
        Ok(())
    }

    /// Applies changes only if what is installed is intact.
    fn update(
        &mut self,
        changed: Changed,
        is_periodic: bool,
        status: &watch::Sender<Status>,
    ) -> io::Result<Integrity> {
        let integrity = self.plane.inspect(&self.frontends, is_periodic)?;
        if integrity == Integrity::Intact {
            let delta = self.frontends.update(changed.services);
            self.plane.update(&self.frontends, delta.frontends)?;
            if (is_periodic || delta.has_died) && !self.frontends.lost.is_empty() {
                let lost = std::mem::take(&mut self.frontends.lost);
                self.plane.disconnect(&self.frontends, lost);
            }
            status.send_modify(|status| {
                for address in &delta.before {
                    status.routed.remove(address);
                }
                status.routed.extend(delta.after);
            });
        }
        Ok(integrity)
    }
}
