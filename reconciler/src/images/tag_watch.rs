//! Checks whether the tags of accepted objects still name their pinned digests.
//!
//! *Flow*: one task asks for each tag in turn. The pause between rounds is short after a release,
//! when tags move most often, and grows to a minute.
//!
//! *Guarantees*: while a tag cannot be checked, its drift item stays as the ledger has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::ordmap::DiffItem;
use kelson_model::drift::{DriftItem, DriftState, FieldDrift};
use kelson_model::id::Digest;
use kelson_model::image_pins::{IMAGE_DIGEST, ImageQuery, SecretFiles, TAG_MOVED, TagUse};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_reconciler_core::observed::{Observed, ObservedObject};
use kelson_reconciler_core::pinning::tags;
use kelson_reconciler_core::plan::is_owned_by;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::port::ImagePort;
use crate::observed::mirror::Mirror;

const REQUEST_DELAY: Duration = Duration::from_millis(500);
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// With the pinned digest, so that an answer from before a release does not count against it.
type Pin = (Namespace, ImageQuery, Option<Digest>);

pub(crate) struct TagWatch {
    seen: Observed,
    uses: BTreeMap<ObjectKey, Vec<TagUse>>,
    pins: watch::Sender<BTreeSet<Pin>>,
    answers: watch::Receiver<BTreeMap<Pin, Digest>>,
    _task: JoinSet<()>,
}

fn pin_of(key: &ObjectKey, tag: &TagUse) -> Pin {
    (key.namespace.clone(), tag.query.clone(), tag.digest.clone())
}

impl TagWatch {
    pub(crate) fn start(port: Arc<dyn ImagePort>, changed: Arc<Notify>) -> Self {
        let (pins, watched) = watch::channel(BTreeSet::new());
        let (found, answers) = watch::channel(BTreeMap::new());
        let mut task = JoinSet::new();
        task.spawn(check(port, watched, found, changed));
        Self {
            seen: Observed::default(),
            uses: BTreeMap::new(),
            pins,
            answers,
            _task: task,
        }
    }

    pub(crate) fn has_updates(&self) -> bool {
        self.answers.has_changed().unwrap_or(false)
    }

    /// The digests of a source's objects whose tags have moved.
    pub(crate) fn moved(
        &mut self,
        source: &str,
        mirror: &Mirror,
        ledger: &[DriftItem],
    ) -> Vec<(ObjectKey, FieldDrift)> {
        self.update_uses(source, mirror);
        let open = ledger.iter().filter(|it| it.state == DriftState::Open);
        let fields = open.filter_map(|it| Some((&it.object, it.fields.first()?)));
        let listed: BTreeMap<_, _> = fields
            .filter(|(_, it)| it.op == TAG_MOVED)
            .map(|(key, it)| ((key, it.path.clone()), it))
            .collect();
        let answers = self.answers.borrow_and_update();
        let field = |key: &ObjectKey, tag: &TagUse| {
            let answer = answers.get(&pin_of(key, tag));
            if answer == tag.digest.as_ref() {
                return None;
            }
            let (path, live) = (
                format!("/spec{}/{IMAGE_DIGEST}", tag.runs.first()?),
                json!(tag.digest),
            );
            let desired = match answer {
                Some(digest) => json!(digest),
                None => listed
                    .get(&(key, path.clone()))
                    .filter(|it| it.live == live)?
                    .desired
                    .clone(),
            };
            Some((
                key.clone(),
                FieldDrift {
                    path,
                    op: TAG_MOVED.to_owned(),
                    desired,
                    live,
                    changed_by: None,
                },
            ))
        };
        let uses = self.uses.iter();
        uses.flat_map(|(key, tags)| tags.iter().filter_map(|tag| field(key, tag)))
            .collect()
    }

    fn update_uses(&mut self, source: &str, mirror: &Mirror) {
        let before = std::mem::replace(&mut self.seen, mirror.objects().clone());
        let mut has_changed = false;
        // Such a preview looks up its tags itself, and a move is no drift.
        let follows_tags = mirror
            .instance(source)
            .is_some_and(|it| it.instance.follows_tags);
        for change in before.diff(&self.seen) {
            let (DiffItem::Add(key, _)
            | DiffItem::Remove(key, _)
            | DiffItem::Update { new: (key, _), .. }) = change;
            let is_watched = |live: &&ObservedObject| {
                !follows_tags
                    && is_owned_by(live, source)
                    && live.spec.text().contains(IMAGE_DIGEST)
            };
            let old = self.uses.remove(key);
            if let Some(live) = self.seen.get(key).filter(is_watched) {
                let mut uses = tags(&key.kind, live.accepted_spec(), mirror.kinds());
                // A manually changed digest is reported as separate drift.
                let live_digest =
                    |run: &String| live.spec.pointer(&format!("{run}/{IMAGE_DIGEST}"));
                uses.retain(|it| it.runs.first().and_then(live_digest) == Some(json!(it.digest)));
                self.uses.insert(key.clone(), uses);
            }
            has_changed |= old.as_ref() != self.uses.get(key);
        }
        if has_changed {
            let pins = self
                .uses
                .iter()
                .flat_map(|(key, tags)| tags.iter().map(|it| pin_of(key, it)));
            self.pins.send_replace(pins.collect());
        }
    }
}

async fn check(
    port: Arc<dyn ImagePort>,
    mut pins: watch::Receiver<BTreeSet<Pin>>,
    answers: watch::Sender<BTreeMap<Pin, Digest>>,
    changed: Arc<Notify>,
) {
    let (mut interval, mut failing) = (MIN_INTERVAL, BTreeSet::new());
    while pins.wait_for(|it| !it.is_empty()).await.is_ok() {
        let round = pins.borrow_and_update().clone();
        failing.retain(|pin| round.contains(pin));
        answers.send_if_modified(|all| {
            all.retain(|pin, _| round.contains(pin));
            false
        });
        for pin in round {
            sleep(REQUEST_DELAY).await;
            let answer = port.resolve(&pin.0, &pin.1, &SecretFiles::new()).await;
            match answer {
                Ok(digest) => {
                    failing.remove(&pin);
                    if answers
                        .send_if_modified(|all| all.insert(pin, digest.clone()) != Some(digest))
                    {
                        changed.notify_one();
                    }
                }
                Err(delay) if failing.insert(pin.clone()) => {
                    tracing::warn!(reason = delay.message, "cannot check a tag for drift");
                }
                Err(_) => {}
            }
        }
        interval = match timeout(interval, pins.changed()).await {
            Ok(_) => MIN_INTERVAL,
            Err(_) => MAX_INTERVAL.min(interval * 2),
        };
    }
}
