//! Follows the delivery guide with its own manifests. The test acts as the developer and as the
//! pipeline that builds images; only Kelson edits a manifest to release one.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_testkit::containers::{self, ImageBuilder, LanCluster, LanHost, Pushed, Registry};
use kelson_testkit::{Look, TestRepo, programs, status, wait_for};
use serde_json::json;

use super::site::{EU, NAMES, Site, US};
use super::{Cosign, Gitea, moves};
use crate::cluster::text;
use crate::image_updates::announce_push;
use crate::images::manifest;
use crate::previews::{Forge as _, OWN};

const GUIDE: &str = "docs/guides/delivery.md";
/// The application's only source file, and its two versions.
const PAGE: &str = "index.html";
const OLD: &str = "the-old-shop";
const NEW: &str = "the-new-shop";

/// The label, the number of customers and the site of each ring, in the order of the guide's steps.
const RINGS: [(&str, usize, usize); 3] = [("canary", 2, EU), ("early", 20, EU), ("late", 8, US)];
const RELEASE_DEADLINE: Duration = Duration::from_secs(600);

struct Customer {
    name: String,
    /// Its position in [`RINGS`].
    ring: usize,
    site: usize,
}

fn customers() -> Vec<Customer> {
    let mut all = Vec::new();
    for (ring, (label, count, site)) in RINGS.into_iter().enumerate() {
        all.extend((0..count).map(|number| Customer {
            name: format!("{label}-{number}"),
            ring,
            site,
        }));
    }
    all
}

struct Journey {
    sites: [Site; 2],
    gitea: Gitea,
    registry: Registry,
    cosign: Cosign,
    /// The developer's clone.
    repo: TestRepo,
}

impl Journey {
    fn start() -> Result<Self> {
        let hosts = LanHost::create(2)?;
        let registry = Registry::on(LanHost::BRIDGE)?;
        Ok(Self {
            sites: Site::pair(&hosts, &registry)?,
            gitea: Gitea::on(LanHost::BRIDGE),
            registry,
            cosign: Cosign::new(None),
            repo: TestRepo::init()?,
        })
    }

    /// Pushes an image of the working tree. The file `tag` gives each its own digest.
    fn build(&self, tag: &str) -> Result<Pushed> {
        ImageBuilder::busybox()?
            .file("/www/index.html", self.repo.read(PAGE)?, 0o644)?
            .file("/tag", tag, 0o644)?
            .cmd(&["httpd", "-f", "-p", "8080", "-h", "/www"])
            .stop_signal("SIGKILL")
            .push(&self.registry, &format!("shop:{tag}"))
    }

    /// Updates the clone's `main`, and returns its commit.
    fn pull(&self) -> Result<String> {
        self.repo.git(&["switch", "-q", "main"])?;
        self.repo
            .git(&["pull", "-q", "--ff-only", "origin", "main"])?;
        self.repo.head()
    }

    /// Writes each block of the guide that starts with the path of a manifest.
    fn write_manifests(&self) -> Result<()> {
        let mut guide = std::fs::read_to_string(programs::workspace()?.join(GUIDE))?;
        for (shown, used) in [
            ("registry.example", self.registry.address()),
            ("soak: 1h", "soak: 2s"),
            ("cpus: 0.5", "cpus: 0.01"),
        ] {
            ensure!(guide.contains(shown), "{GUIDE} has no {shown}");
            guide = guide.replace(shown, used);
        }
        for block in guide.split("```yaml\n# kelson/").skip(1) {
            let (file, rest) = block.split_once('\n').context("an empty block")?;
            let (content, _) = rest.split_once("```").context("an unclosed block")?;
            self.repo.write(&format!("kelson/{file}"), content)?;
        }
        let keys = json!([self.cosign.public_key()]);
        let security = format!("security: {{imageKeys: {keys}}}");
        let namespace = manifest("Namespace", "shop", &security);
        self.repo.write("kelson/namespace.yaml", namespace)?;
        for Customer { name, ring, site } in customers() {
            let mut file = format!("labels: {{ring: {}}}\n", RINGS[ring].0);
            if site == US {
                file.push_str("cluster: us\n");
            }
            self.repo.write(&format!("customers/{name}.yaml"), file)?;
        }
        Ok(())
    }

    /// Deploys version 1.4.0 everywhere.
    fn set_up(&self) -> Result<()> {
        self.repo.write(PAGE, OLD)?;
        self.cosign.make("sign", &self.build("1.4.0")?);
        self.write_manifests()?;
        let first = self.repo.commit("the shop")?;
        self.gitea.add_origin(&self.repo);
        self.repo.git(&["push", "-q", "origin", "main"])?;
        self.gitea.add_label();
        for site in &self.sites {
            site.track(&self.gitea)?;
        }
        self.sites[EU].until_serving("staging", OLD)?;
        self.until_customers_have(&first, |_| Ok(()))?;
        self.check_customers_serve(OLD)
    }

    fn until_commented(&self, parts: &[&str]) -> Result<()> {
        LanCluster::eventually(&format!("the comment has {parts:?}"), || {
            let comments = self.gitea.comments(OWN);
            let has_all = |comment: &String| parts.iter().all(|it| comment.contains(it));
            ensure!(comments.len() == 1 && has_all(&comments[0]), "{comments:?}");
            Ok(())
        })
    }

    /// The preview's container reaches its own Service but not staging's, which still reaches it.
    fn check_preview_is_isolated(&self) -> Result<()> {
        let cli = self.sites[EU].cli();
        let fetch = |client: &str, server: &str| {
            let domain = Vec::from_iter(server.rsplit('/')).join(".");
            let url = format!("http://web.{domain}.kelson.internal:8080/");
            let script = format!("timeout 10 wget -Y off -qO- {url}");
            cli.run(&["exec", "web", "-n", client, "--", "sh", "-c", &script])
        };
        let (preview, staging) = (format!("shop/previews/{OWN}"), "shop/staging");
        let preview = preview.as_str();
        for (client, server, page) in [
            (preview, preview, NEW),
            (staging, staging, OLD),
            (staging, preview, NEW),
        ] {
            LanCluster::eventually(&format!("{client} reaches {server}"), || {
                let outcome = fetch(client, server)?;
                ensure!(outcome.stdout.contains(page), "{outcome}");
                Ok(())
            })?;
        }
        let denied = fetch(preview, staging)?;
        ensure!(denied.stderr.contains("Connection refused"), "{denied}");
        Ok(())
    }

    /// Proposes a change, looks at its preview, and merges it.
    fn preview(&self) -> Result<()> {
        let (eu, name) = (&self.sites[EU], format!("pr-{OWN}"));
        self.repo.switch_to_new("fix")?;
        let commit = self.repo.commit_file(PAGE, NEW, "a new page")?;
        self.cosign.make("sign", &self.build(&commit)?);
        self.gitea.push(&self.repo, OWN);
        let label = |image: &str| -> Result<()> {
            let start = Instant::now();
            self.gitea.set_label(OWN, true);
            eu.until_serving(&name, NEW)?;
            let took = start.elapsed();
            eprintln!("from the label until the preview answers, with {image}: {took:?}");
            let url = format!("http://{name}.shop.example");
            self.until_commented(&["ready", &url, &commit[..7]])
        };
        let until_deleted = || -> Result<()> {
            self.until_commented(&["removed"])?;
            eu.until_serving(&name, "HTTP/1.1 404")
        };
        label("a new image")?;
        self.gitea.set_label(OWN, false);
        until_deleted()?;
        label("a cached image")?;
        self.check_preview_is_isolated()?;
        eu.until_serving(&name, NEW)?;
        eu.until_serving("staging", OLD)?;
        let elsewhere = self.sites[US].page(&name)?;
        ensure!(!elsewhere.contains(NEW), "both clusters run the preview");
        self.gitea.merge(OWN);
        until_deleted()
    }

    /// Publishes version 1.5.0, and returns the commit with which Kelson has released it.
    fn release(&self) -> Result<String> {
        let (eu, merged) = (&self.sites[EU], self.pull()?);
        let image = self.build("1.5.0")?;
        announce_push(eu.webhooks());
        LanCluster::eventually("the unsigned image is refused", || {
            let status = eu.describe();
            ensure!(status.contains("requires a signature"), "{status}");
            Ok(())
        })?;
        ensure!(self.pull()? == merged, "an unsigned image was committed");

        self.cosign.make("sign", &image);
        let start = Instant::now();
        announce_push(eu.webhooks());
        eu.until_serving("staging", NEW)?;
        let took = start.elapsed();
        eprintln!("from the registry's webhook until staging answers with the image: {took:?}");
        let (release, overlay) = (self.pull()?, self.repo.read("kelson/app.yaml")?);
        ensure!(overlay.contains(&image.digest), "{overlay}");
        ensure!(
            self.repo.resolve("HEAD~")? == merged,
            "it took several commits"
        );
        Ok(release)
    }

    /// The progress of each customer. Fails if one is deployed in the wrong cluster.
    fn progress(&self, revision: &str) -> Result<Vec<Progress>> {
        // The last ring is read first, so that no earlier one can appear to be behind it.
        let us = self.sites[US].cli().status()?;
        let reports = [self.sites[EU].cli().status()?, us];
        let mut all = Vec::new();
        for Customer { name, ring, site } in customers() {
            let namespace = format!("shop/customers/{name}");
            let service = |site: usize| {
                let mut objects = status::objects(&reports[site]).iter();
                objects.find(|it| it["kind"] == "Service" && text(it, "/namespace") == namespace)
            };
            let other = 1 - site;
            ensure!(service(other).is_none(), "{name} is in {}", NAMES[other]);
            let updated = service(site).filter(|it| text(it, "/revision") == revision);
            all.push(Progress {
                ring,
                is_updated: updated.is_some(),
                is_healthy: updated.is_some_and(|it| it["health"] == "Healthy"),
            });
        }
        Ok(all)
    }

    /// Waits until every customer is healthy at a revision. `check` sees each state on the way.
    fn until_customers_have(
        &self,
        revision: &str,
        check: impl Fn(&[Progress]) -> Result<()>,
    ) -> Result<()> {
        let outcome = wait_for("every customer is healthy", RELEASE_DEADLINE, || {
            let all = self.progress(revision)?;
            check(&all)?;
            Ok(match all.iter().filter(|it| !it.is_healthy).count() {
                0 => Look::Found(()),
                left => Look::NotYet(format!("{left} are not healthy at {revision}")),
            })
        });
        outcome.with_context(|| self.sites.each_ref().map(Site::describe).join("\n"))
    }

    fn check_customers_serve(&self, expected: &str) -> Result<()> {
        let mut all = customers().into_iter();
        all.try_for_each(|it| self.sites[it.site].until_serving(&it.name, expected))
    }
}

/// How far a customer has come with a revision.
#[derive(Debug)]
struct Progress {
    ring: usize,
    is_updated: bool,
    is_healthy: bool,
}

/// No customer gets a release before all those of earlier rings are healthy with it.
fn check_order_of_rings(all: &[Progress]) -> Result<()> {
    let reached = all
        .iter()
        .filter(|it| it.is_updated)
        .map(|it| it.ring)
        .max();
    let is_overtaken = |it: &Progress| !it.is_healthy && Some(it.ring) < reached;
    ensure!(!all.iter().any(is_overtaken), "a ring began early: {all:?}");
    Ok(())
}

fn follow(journey: &mut Journey) -> Result<()> {
    journey.set_up().context("the first deployment")?;
    journey.preview().context("the preview")?;
    let release = journey.release().context("the release to staging")?;
    let start = Instant::now();
    journey.until_customers_have(&release, check_order_of_rings)?;
    eprintln!("from staging to the last customer: {:?}", start.elapsed());
    journey.check_customers_serve(NEW)?;

    moves::there_and_back(&journey.repo, &journey.registry, &mut journey.sites)?;
    journey.check_customers_serve(NEW)
}

#[test]
#[ignore = "slow suite: delivery"]
fn slow_delivery_an_image_reaches_thirty_customers_and_a_database_moves_through_crashes() {
    if containers::enter() {
        // A panic makes the clusters print the ends of their logs.
        follow(&mut Journey::start().unwrap()).unwrap();
    }
}
