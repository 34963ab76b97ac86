//! The image updater on a real repository, with a scripted registry and scripted workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kelson_model::declared::{Git, Verify};
use kelson_model::id::{Digest, Index, Revision};
use kelson_model::image_pins::{Delay, ImageQuery, RegistryFailure};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::source::Fault;
use kelson_model::task_security::KeyRule;
use kelson_reconciler::image_updates::{
    Blocked, ImageUpdatePort, ImageUser, RegistryAnswer, RepositoryKind, TrackedRepository,
    WriteAccess, track_images,
};
use kelson_reconciler::remote::{AccessIdentity, Remote};
use kelson_reconciler_core::manifest::ImageReference;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::origin::{Origin, SOURCE};

const IMAGE: &str = "registry.example/shop";
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) fn overlay(track: &str) -> String {
    format!(
        "kind: Overlay\nmetadata: {{name: staging}}\nspec:\n  bases: [base]\n  images:\n    \
         - name: {IMAGE}\n      tag: \"1.4.0\" # why\n      track: {{{track}}}\n"
    )
}

/// The image with a tag, whose content is that of the tag `content`.
pub(crate) fn version(tag: &str, content: &str) -> ImageReference {
    let digest = Digest::of(content.as_bytes());
    format!("{IMAGE}:{tag}@{digest}").parse().unwrap()
}

/// What the updater sees of the registry and the cluster.
#[derive(Default)]
pub(crate) struct World {
    /// The content of each tag.
    pub(crate) tags: BTreeMap<&'static str, &'static str>,
    pub(crate) unsigned: BTreeSet<&'static str>,
    pub(crate) failure: Option<RegistryFailure>,
    /// How many other workloads come first, and share a pull secret that the registry rejects.
    pub(crate) rejected_users: usize,
    pub(crate) listings: usize,
    pub(crate) searches: usize,
    pub(crate) versions: Vec<ImageReference>,
    pub(crate) applied: Option<Revision>,
    pub(crate) verify: Verify,
    pub(crate) warnings: Vec<Fault>,
}

pub(crate) struct Port {
    pub(crate) world: Mutex<World>,
    remote: Remote,
}

fn answer<'a, T: Send + 'a>(result: Result<T, RegistryFailure>) -> RegistryAnswer<'a, T> {
    Box::pin(std::future::ready(result))
}

impl ImageUpdatePort for Port {
    fn users(&self, names: &BTreeSet<&str>) -> Vec<ImageUser> {
        assert_eq!(*names, BTreeSet::from([IMAGE]));
        let mut world = self.world.lock();
        world.searches += 1;
        let user = ImageUser {
            object: ObjectKey::new("Service", "staging".parse().unwrap(), "web"),
            overlay: Some("staging".to_owned()),
            applied: world.applied.clone(),
            query: ImageQuery {
                image: IMAGE.to_owned(),
                secret: None,
                secret_digest: None,
            },
            key_rules: Vec::new(),
            versions: world.versions.clone(),
        };
        let mut rejected = user.clone();
        rejected.query.secret = Some("revoked".to_owned());
        let mut users = vec![rejected; world.rejected_users];
        users.push(user);
        users
    }

    fn write_access(&self) -> Result<WriteAccess, Blocked> {
        Ok(WriteAccess {
            identity: AccessIdentity::AsMember,
            verify: self.world.lock().verify.clone(),
            applied: None,
        })
    }

    fn tags<'a>(
        &'a self,
        _: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Vec<String>> {
        if query.secret.is_some() {
            return answer(Err(Delay::failure("access denied").into()));
        }
        Box::pin(async {
            let mut world = self.world.lock();
            world.listings += 1;
            let tags = world.tags.keys().map(|it| (*it).to_owned()).collect();
            world.failure.clone().map_or(Ok(tags), Err)
        })
    }

    fn resolve<'a>(
        &'a self,
        _: &'a Namespace,
        query: &'a ImageQuery,
    ) -> RegistryAnswer<'a, Digest> {
        assert_eq!(query.secret, None);
        let tag = query.image.parse::<ImageReference>().unwrap().tag.unwrap();
        let content = *self.world.lock().tags.get(tag.as_str()).unwrap();
        answer(Ok(Digest::of(content.as_bytes())))
    }

    fn verify<'a>(
        &'a self,
        _: &'a Namespace,
        query: &'a ImageQuery,
        _: &'a [KeyRule],
    ) -> RegistryAnswer<'a, Digest> {
        let image: ImageReference = query.image.parse().unwrap();
        let tag = image.tag.unwrap();
        answer(match self.world.lock().unsigned.contains(tag.as_str()) {
            true => Err(Delay::failure(format!("{tag} is unsigned")).into()),
            false => Ok(image.digest.unwrap()),
        })
    }

    fn request_fetch(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.remote.fetch().await.unwrap();
        })
    }

    fn report(&self, warnings: Vec<Fault>) {
        self.world.lock().warnings = warnings;
    }
}

/// An updater whose overlay is `web.yaml`.
pub(crate) struct Tracking {
    pub(crate) origin: Origin,
    pub(crate) port: Arc<Port>,
    git: Git,
    requests: watch::Sender<Index>,
    task: JoinSet<()>,
}

impl Tracking {
    pub(crate) async fn start(track: &str) -> Self {
        let origin = Origin::new();
        origin.commit(overlay(track));
        let git = origin.by_file();
        Self::of(origin, git).await
    }

    pub(crate) async fn of(origin: Origin, git: Git) -> Self {
        let world = Mutex::new(World {
            tags: BTreeMap::from([("1.4.0", "1.4.0")]),
            versions: vec![version("1.4.0", "1.4.0")],
            ..World::default()
        });
        let remote = origin.open(&git).await;
        let mut tracking = Self {
            origin,
            port: Arc::new(Port { world, remote }),
            git,
            requests: watch::Sender::new(Index(0)),
            task: JoinSet::new(),
        };
        tracking.restart().await;
        tracking
    }

    /// Fetches, and starts an updater that remembers nothing, as a new leader does.
    pub(crate) async fn restart(&mut self) {
        self.task.shutdown().await;
        self.port.request_fetch().await;
        self.port.report(Vec::new());
        let repository = TrackedRepository {
            source: SOURCE.to_owned(),
            home: self.origin.home(),
            kind: RepositoryKind::Remote(Box::new(self.git.clone())),
        };
        let (port, requests) = (self.port.clone(), self.requests.subscribe());
        self.task.spawn(track_images(repository, port, requests));
    }

    pub(crate) fn webhook(&self) {
        self.requests.send_modify(|it| it.0 += 1);
    }

    pub(crate) fn push(&self, tag: &'static str, content: &'static str) {
        self.port.world.lock().tags.insert(tag, content);
        self.webhook();
    }

    pub(crate) async fn until(&self, what: &str, is_met: impl Fn() -> bool) {
        let waiting = async {
            while !is_met() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let result = tokio::time::timeout(DEADLINE, waiting).await;
        let warnings = self.port.world.lock().warnings.clone();
        assert!(result.is_ok(), "expected {what}: {warnings:#?}");
    }

    /// Waits until a check that starts after now has ended.
    pub(crate) async fn checked(&self) {
        for _ in 0..2 {
            let before = self.port.world.lock().searches;
            self.webhook();
            let has_started = || self.port.world.lock().searches > before;
            self.until("a check", has_started).await;
        }
    }

    pub(crate) async fn warns(&self, expected: &str) {
        let has = || {
            let world = self.port.world.lock();
            let mut all = world.warnings.iter();
            all.any(|it| it.message.contains(expected))
        };
        self.until(expected, has).await;
    }

    /// Waits until `main` has a tag with the digest of `content` in this file.
    pub(crate) async fn commits_to(&self, file: &str, tag: &str, content: &str) {
        let digest = Digest::of(content.as_bytes()).to_string();
        let has = || {
            let text = self.origin.git(&format!("show main:{file}"));
            text.contains(&format!("tag: \"{tag}\" # why")) && text.contains(&digest)
        };
        self.until(tag, has).await;
    }

    pub(crate) async fn commits(&self, tag: &str) {
        self.commits_to("web.yaml", tag, tag).await;
    }

    /// Runs git in the repository, and fetches the result.
    pub(crate) async fn git(&self, line: &str) {
        self.origin.git(line);
        self.port.request_fetch().await;
    }
}
