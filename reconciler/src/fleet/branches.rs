//! Lists the branches or pull requests of a fleet, and turns them into its desired objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{EACH_NAME, Instance};
use kelson_model::id::Revision;
use kelson_model::object::Origin;
use kelson_model::source::Fault;
use kelson_model::time::WallTime;
use kelson_reconciler_core::fleet::{
    Branch, Candidate, Fleet, SELECTED_BY, pull_request_branch, pull_request_number,
    select_branches,
};
use kelson_reconciler_core::manifest::LoadedObject;
use kelson_reconciler_core::review::PreviewComments;
use tokio::sync::Notify;

use super::comments::comments;
use super::pull_requests::{ForgeStatus, PullRequestFeed};
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::revision::target_revision::Upstream;
use crate::source::GitSource;
use crate::sync::retry::{PassError, blocking};

/// Maximum number of branches that a pattern matches.
const MAX_BRANCHES: usize = 2000;
/// Without a Source, no forge is asked.
const SOURCE_HINT: &str = "add the repository with `kelson source add`";

/// The branches that match a fleet's pattern, or have an instance.
#[derive(Default)]
pub(crate) struct BranchList {
    /// The branches, or why they are unknown. `None` before the first answer.
    listed: Option<Result<Vec<Branch>, String>>,
    /// The times of their commits; `None` for one that could not be read.
    times: BTreeMap<Revision, Option<WallTime>>,
    /// For a fleet of pull requests: its forge, and the status that `listed` is from.
    feed: Option<PullRequestFeed>,
    forge: ForgeStatus,
}

/// The tips of branches by name, or why they are unknown.
type Tips = Result<Arc<BTreeMap<String, Revision>>, String>;

impl BranchList {
    /// Allows the commits that could not be read to be tried again.
    pub(crate) fn retry(&mut self) {
        self.times.retain(|_, time| time.is_some());
    }

    /// The commits of the selected pull requests, once the forge has answered.
    fn pull_requests(
        &mut self,
        (source, fleet): (&str, &Fleet),
        mirror: &Mirror,
        upstream: Option<&Upstream>,
        changed: &Arc<Notify>,
    ) -> Option<Tips> {
        let Some(upstream) = upstream else {
            return Some(Err(
                "a --repo repository has none; add it as a Source".to_owned()
            ));
        };
        let live = mirror.instances_of(source).filter_map(|(_, it)| {
            let number = pull_request_number(it.instance.branch()?)?;
            Some((number, it.instance.revision.as_ref()?))
        });
        let live: BTreeMap<u64, &Revision> = live.collect();
        if self.feed.is_none() {
            let status = upstream.fetch_status.borrow().clone();
            let receiver = fleet.each.pull_requests.as_ref()?.forge.clone();
            let forge = status.remote.as_ref()?.forge(receiver);
            let names = PreviewComments {
                fleet: source,
                label: fleet.label(),
            };
            let signals = (status.starts.subscribe(), Arc::clone(changed));
            let labels = mirror.instances_of(source).filter_map(|(_, it)| {
                let number = pull_request_number(it.instance.branch()?)?;
                let label = recorded_label(fleet, &it.instance, mirror).or(fleet.label());
                Some((number, label.unwrap_or_default().to_owned()))
            });
            self.feed = Some(PullRequestFeed::start(
                forge,
                names,
                labels.collect(),
                signals,
            ));
        }
        self.forge = self.feed.as_ref()?.status();
        Some(self.forge.listed.clone()?.map(|selected| {
            let tips = selected.into_iter().filter_map(|(number, it)| {
                let tip = it
                    .approved
                    .or_else(|| live.get(&number).copied().cloned())?;
                Some((pull_request_branch(number), tip))
            });
            Arc::new(tips.collect())
        }))
    }

    /// Reads the branches of a local repository, those of the last fetch, or the last listing of
    /// pull requests. Returns whether they have changed. `changed` is notified of a new listing.
    pub(crate) async fn refresh(
        &mut self,
        (source, fleet): (&str, &Fleet),
        mirror: &Mirror,
        (git, upstream): (&Arc<GitSource>, Option<&Upstream>),
        changed: &Arc<Notify>,
    ) -> Result<bool, PassError> {
        let Some(pattern) = fleet.branches() else {
            return Ok(false);
        };
        let has_requests = fleet.each.pull_requests.is_some();
        let tips = match upstream {
            _ if has_requests => self.pull_requests((source, fleet), mirror, upstream, changed),
            Some(upstream) => {
                let listed = upstream.fetch_status.borrow().branches.clone();
                listed.map(|it| it.map_err(|error| error.to_string()))
            }
            None => {
                let git = Arc::clone(git);
                let listed = blocking(move || git.branches()).await?;
                Some(listed.map(Arc::new).map_err(|error| error.to_string()))
            }
        };
        let matching = |tips: Arc<BTreeMap<String, Revision>>| {
            let live = mirror.instances_of(source);
            let live: BTreeSet<&str> = live.filter_map(|it| it.1.instance.branch()).collect();
            let is_listed = |name: &str| live.contains(name) || pattern.branch_name(name).is_some();
            let all = tips.iter().filter(|it| is_listed(it.0));
            let branches = Vec::from_iter(all.map(|(name, tip)| Branch {
                name: name.clone(),
                tip: tip.clone(),
                committed: None,
            }));
            if tips.is_empty() && !has_requests {
                Err("the repository reports no branch at all".to_owned())
            } else if branches.len() > MAX_BRANCHES {
                Err(format!("more than {MAX_BRANCHES} match"))
            } else {
                Ok(branches)
            }
        };
        let mut listed = tips.map(|it| it.and_then(matching));
        if let Some(Ok(branches)) = &mut listed
            && fleet.each.expire_after.is_some()
        {
            let mut times = BTreeMap::new();
            for branch in branches {
                branch.committed = match self.times.get(&branch.tip).copied() {
                    Some(known) => known,
                    None => commit_time(git, upstream, &branch.tip).await?,
                };
                times.insert(branch.tip.clone(), branch.committed);
            }
            self.times = times;
        }
        Ok(std::mem::replace(&mut self.listed, listed) != self.listed)
    }

    /// The request of an instance, if the last listing has selected it.
    fn candidate(&self, instance: &Instance) -> Option<&Candidate> {
        let number = pull_request_number(instance.branch()?)?;
        self.forge.listed.as_ref()?.as_ref().ok()?.get(&number)
    }

    /// The label that selects the request of an instance or, if none does now, the last one.
    fn selected_by(&self, fleet: &Fleet, instance: &Instance, mirror: &Mirror) -> Option<String> {
        let label = self.candidate(instance).map(|it| it.selected_by.as_str());
        label
            .or(recorded_label(fleet, instance, mirror))
            .map(str::to_owned)
    }

    /// Adds the instances to a fleet's desired state. Also returns when the next one expires.
    pub(crate) fn instances(
        &self,
        (source, fleet): (&str, &Fleet),
        desired: &DesiredState,
        mirror: &Mirror,
        now: WallTime,
    ) -> (DesiredState, Option<WallTime>) {
        let mut desired = desired.clone();
        let live = Vec::from_iter(mirror.instances_of(source).map(|(name, row)| {
            let record = mirror.source(name);
            let is_held = record.is_some_and(|it| it.active_overrides(now).next().is_some());
            (&row.instance, is_held)
        }));
        let listing = self.listed.as_ref().and_then(|it| it.as_deref().ok());
        let mut selection = select_branches(fleet, listing, &live, mirror.objects(), now);
        if let Some(Err(why)) = &self.listed {
            let (what, hint) = match fleet.each.pull_requests {
                Some(_) => (
                    "pull requests",
                    self.forge.listing_hint.unwrap_or(SOURCE_HINT),
                ),
                None => (
                    "branches",
                    "check the repository with `kelson source fetch`",
                ),
            };
            let message = format!("the {what} cannot be listed, so no instance changes: {why}");
            selection.warnings.push((message, hint));
        }
        selection.warnings.extend(self.forge.comment_error.clone());
        if let (Some(feed), Some(Ok(candidates))) = (&self.feed, &self.forge.listed) {
            feed.set_comments(comments(
                (source, fleet),
                (candidates, &selection),
                mirror,
                now,
            ));
        }
        let warnings = selection.warnings.into_iter();
        let warnings = warnings.map(|it| Fault::for_file(Code::SuspiciousValue, "", it.0, it.1));
        desired.warnings.extend(warnings);
        let origin = mirror
            .objects()
            .get(&fleet.key)
            .and_then(|it| it.origin.clone());
        let origin = origin.unwrap_or(Origin {
            file: String::new(),
            line: 0,
            column: None,
        });
        let (tenancy, mut faults) = (mirror.tenancy(source).unwrap_or_default(), Vec::new());
        for instance in &mut selection.instances {
            let hosts = desired.branch_hosts.iter();
            instance.hosts = Vec::from_iter(hosts.map(|it| it.replace(EACH_NAME, &instance.name)));
            instance.shared_secrets.take_if(|it| !tenancy.covers(it));
            if let Some(is_fork) = self.candidate(instance).map(|it| it.is_fork) {
                instance.follows_tags = !is_fork;
            }
            let earlier = selection.staying.get(&instance.name);
            let earlier = earlier.map(|it| fleet.with_namespace(it));
            let object = earlier
                .as_ref()
                .unwrap_or(fleet)
                .declare(instance, origin.clone());
            let label = self.selected_by(fleet, instance, mirror);
            let permitted = object.and_then(|mut it| {
                it.labels
                    .extend(label.map(|label| (SELECTED_BY.to_owned(), label)));
                let denial = tenancy.object_denial(&it.key, &it.spec);
                let denial = denial.or_else(|| tenancy.instance_denial(&it.key, &it.spec));
                denial.map_or(Ok(it), Err)
            });
            match permitted {
                Ok(object) => desired
                    .loaded
                    .objects
                    .insert(LoadedObject::generated(object)),
                Err(message) => {
                    let hint = "use only namespaces within `spec.may.namespaces`";
                    faults.push(Fault::for_file(Code::BeyondRights, "", message, hint));
                }
            }
        }
        desired.loaded.reject(faults);
        (desired, selection.wake)
    }
}

/// The [`SELECTED_BY`] of an existing instance.
fn recorded_label<'a>(fleet: &Fleet, instance: &Instance, mirror: &'a Mirror) -> Option<&'a str> {
    let object = mirror.objects().get(&fleet.key_of(&instance.name))?;
    object.labels.get(SELECTED_BY).map(String::as_str)
}

/// The time of a commit, which is fetched if the mirror lacks it.
async fn commit_time(
    git: &Arc<GitSource>,
    upstream: Option<&Upstream>,
    revision: &Revision,
) -> Result<Option<WallTime>, PassError> {
    let remote = upstream.and_then(|it| it.fetch_status.borrow().remote.clone());
    if let Some(remote) = remote
        && let Err(error) = remote.fetch_temporarily(revision).await
    {
        tracing::warn!(%error, commit = revision.short(), "cannot fetch a branch");
        return Ok(None);
    }
    let (git, revision) = (Arc::clone(git), revision.clone());
    match blocking(move || git.commit(&revision)).await? {
        Ok(commit) => {
            let seconds = u64::try_from(commit.time).unwrap_or(0);
            Ok(Some(WallTime(seconds.saturating_mul(1000))))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the commit of a branch");
            Ok(None)
        }
    }
}
