//! Two connected clusters, each on a host of its own, that track one repository on Gitea.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, ensure};
use kelson_testkit::containers::{LanCluster, LanHost, Registry};
use kelson_testkit::{Cli, Look, Members, TestRepo, programs, wait_for};
use serde_json::Value;

use super::Gitea;
use super::moves::ballast;
use super::relay::relay;
use crate::cluster::{configure, http_get, text};
use crate::image_updates::SECRET;

pub(super) const NAMES: [&str; 2] = ["eu", "us"];
pub(super) const EU: usize = 0;
pub(super) const US: usize = 1;

const WEBHOOK_PORT: u16 = 7080;
/// Long enough for the other cluster to notice a crash.
const OUTAGE: Duration = Duration::from_secs(5);

/// A cluster of one member and one agent with an ingress.
pub(super) struct Site {
    members: Members,
    host: LanHost,
    pub(super) address: Ipv4Addr,
    /// The member's `--repo`, which has no manifests.
    _repo: TestRepo,
}

impl Site {
    /// Starts the clusters of [`NAMES`], and lets each read the other.
    pub(super) fn pair(hosts: &[LanHost], registry: &Registry) -> Result<[Self; 2]> {
        let start = |site: usize| Self::start(hosts[site], registry);
        let sites = [start(EU)?, start(US)?];
        for (own, other) in [(EU, US), (US, EU)] {
            let (cli, peer) = (sites[own].cli(), &sites[other].members);
            let token = peer.token(&["--role", "reader", "--name", NAMES[own], "-A"])?;
            let (name, address) = (NAMES[other], peer.address(0)?);
            cli.ok(&["config", "set", "cluster", NAMES[own], "self=true"])?;
            let entry = format!("cluster {name} url=https://{address} token");
            configure(&cli, &entry, &token)?;
        }
        Ok(sites)
    }

    fn start(host: LanHost, registry: &Registry) -> Result<Self> {
        let (repo, address) = (TestRepo::init()?, host.address());
        repo.commit_file("README.md", "", "begin")?;
        let insecure = ["--insecure-registry", registry.address()];
        let webhooks = format!("{address}:{WEBHOOK_PORT}");
        let flags = [insecure, ["--webhooks", webhooks.as_str()]].concat();
        let mut members = Members::on_hosts(&programs::kelson()?, &[host], repo.path(), &flags)?;
        let flags = format!("--address {address} --ingress {address}:80 --dns-upstream none");
        members.join_agent(&Vec::from_iter(flags.split(' ').chain(insecure)))?;
        Ok(Self {
            members,
            host,
            address,
            _repo: repo,
        })
    }

    /// Adds `Source/shop` as the guide does. It is never polled, so each step needs its webhook.
    pub(super) fn track(&self, gitea: &Gitea) -> Result<()> {
        let cli = self.cli();
        gitea.configure_through(&cli, relay(self.host, gitea.address)?);
        configure(&cli, "webhook hook secret", SECRET)?;
        gitea.add_webhook(&format!("http://{}/hooks/Source/shop", self.webhooks()));
        let line = format!(
            "source add shop {} --branch main --login acme --webhook hook --all-kinds \
             --interval 1h --spec",
            gitea.url()
        );
        let arguments = line.split(' ').chain(["{may: {tcpPorts: [5432]}}"]);
        cli.ok(&Vec::from_iter(arguments)).map(drop)
    }

    pub(super) fn cli(&self) -> Cli {
        self.members.cli()
    }

    pub(super) fn webhooks(&self) -> SocketAddr {
        (self.address, WEBHOOK_PORT).into()
    }

    /// The response of its ingress for `NAME.shop.example`.
    pub(super) fn page(&self, name: &str) -> Result<String> {
        let host = format!("{name}.shop.example");
        http_get((self.address, 80).into(), &host, "/")
    }

    /// Waits until that response contains a text.
    pub(super) fn until_serving(&self, name: &str, expected: &str) -> Result<()> {
        let what = format!("{name} answers with {expected}");
        let outcome = LanCluster::eventually(&what, || {
            let page = self.page(name)?;
            ensure!(page.contains(expected), "{page}");
            Ok(())
        });
        outcome.map_err(|error| error.context(self.describe()))
    }

    /// Its status, as a user sees it.
    pub(super) fn describe(&self) -> String {
        let status = self.cli().run(&["status", "-A"]);
        status.map_or_else(|error| error.to_string(), |it| it.to_string())
    }

    /// Waits until the status of an Environment passes a test.
    pub(super) fn until(
        &self,
        name: &str,
        what: &str,
        test: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let name = format!("Environment/{name}");
        let check = || {
            let status = self.cli().status()?;
            let mut sources = status["sources"].as_array().into_iter().flatten();
            let source = sources.find(|it| text(it, "/name") == name);
            ensure!(source.is_some_and(&test), "{source:?}");
            Ok(())
        };
        let what = format!("{name} at {}: {what}", self.address);
        wait_for(&what, Duration::from_secs(120 * (1 + ballast()?)), || {
            Ok(check().map_or_else(|it| Look::NotYet(format!("{it:#}")), Look::Found))
        })
    }

    /// Waits until this cluster owns an Environment, which is healthy at a revision.
    pub(super) fn until_running(&self, name: &str, revision: &str) -> Result<()> {
        self.until(name, &format!("it runs {revision} here"), |it| {
            ["/applied", "/health", "/cluster/role"].map(|field| text(it, field))
                == [revision, "Healthy", "owner"]
        })
    }

    /// Kills its member and its agent, and restarts both after an outage.
    pub(super) fn crash(&mut self) -> Result<()> {
        self.members.kill(0)?;
        self.members.kill_agent(0)?;
        std::thread::sleep(OUTAGE);
        self.members.run(0)?;
        self.members.run_agent(0)
    }
}
