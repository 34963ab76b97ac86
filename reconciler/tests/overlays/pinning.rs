//! The digests of tags that move.

use std::sync::Arc;

use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery};
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;
use kelson_reconciler::compile_kinds;
use kelson_reconciler_core::manifest::LoadedObject;
use kelson_reconciler_core::observed::{Observed, ObservedObject};
use kelson_reconciler_core::pinning::{Downloads, Pinning};
use serde_json::json;

use crate::support::{Repo, frameworks, key, service};

struct Registry {
    /// What the tag names; `None` during an outage.
    build: Option<&'static str>,
    follows_tags: bool,
}

impl Downloads for Registry {
    fn digest(&mut self, _: &LoadedObject, _: &ImageQuery) -> Result<Digest, Delay> {
        let digest = self.build.map(|it| Digest::of(it.as_bytes()));
        digest.ok_or_else(|| Delay::transient("no answer"))
    }

    fn verified(&mut self, _: &LoadedObject, _: &ImageQuery, _: &[KeyRule]) -> Result<(), Delay> {
        Ok(())
    }

    fn prefetched(&mut self, _: &LoadedObject, _: &ObjectKey, _: Spec) -> Result<(), Delay> {
        Ok(())
    }

    fn follows_tags(&self) -> bool {
        self.follows_tags
    }
}

#[test]
fn only_a_preview_follows_a_moved_tag_and_it_keeps_its_image_during_an_outage() {
    let (kinds, web) = (
        compile_kinds(&frameworks()).0,
        key("Service", "default", "web"),
    );
    let mut repo = Repo::with(&[("kelson/web.yaml", &service("web"))]);
    let mut loaded = repo.load(None).loaded;
    let mut object = LoadedObject::clone(loaded.object(&web).unwrap());
    object.desired.spec = json!({"run": {"image": "shop:pr-7"}}).into();
    object.desired.written = Some(object.desired.spec.digest());
    loaded.objects.insert(Arc::new(object));
    for (follows_tags, expected) in [(true, "new"), (false, "old")] {
        let (mut pinning, mut observed) = (Pinning::default(), Observed::default());
        let mut deploy = |build: Option<&'static str>| -> DesiredObject {
            let mut registry = Registry {
                build,
                follows_tags,
            };
            let (pinned, _) = pinning
                .update(&loaded, &observed, &kinds, &mut registry)
                .unwrap();
            assert!(pinned.delayed.is_empty());
            let desired = pinned.object(&web).unwrap().desired.clone();
            let live = ObservedObject::assumed(web.clone(), desired.spec.clone(), "dev");
            observed.insert(web.clone(), live);
            desired
        };
        let first = deploy(Some("old"));
        assert_eq!(deploy(Some("old")).written, first.written);
        for build in [Some("old"), Some("new")] {
            deploy(build);
        }
        let last = deploy(None);
        let digest = json!(Digest::of(expected.as_bytes()));
        assert_eq!(last.spec.pointer("/run/imageDigest"), Some(digest));
        assert_eq!(last.written != first.written, follows_tags);
    }
}
