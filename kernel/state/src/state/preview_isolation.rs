//! The outbound list that confines a preview to its namespace and the outside of the cluster.
//!
//! *Guarantees*: the list is derived from the preview's Environment, which only its fleet writes.
//!
//! *Caveats*: unlike a written list, it prevents no launch. A task that cannot be filtered runs
//! without it, and its workload reports `NotIsolated`.

use core::net::IpAddr;

use kelson_model::declared::{Instance, SourceSpec};
use kelson_model::object::ObjectKey;
use kelson_model::policy::{AllowRule, Cidr, ENFORCEMENT_PROBLEM, Peer, Policy};
use kelson_model::policy_check::Owner;
use kelson_model::view::Explanation;

use super::State;
use crate::object::Object;

/// Clouds serve a node's credentials here. Cluster DNS is exempt from all lists.
const LINK_LOCAL: &str = "169.254.0.0/16";

impl State {
    /// The owner of the list that isolates an object, if it belongs to a preview.
    pub fn preview_owner(&self, object: &Object) -> Option<Owner> {
        let declaration = self.declaring_object(object.source.as_deref()?)?;
        let spec =
            Some(declaration.accepted_spec()).filter(|it| it.text().contains("\"branch\""))?;
        Instance::of(&declaration.key, spec)?.branch()?;
        Some(Owner::Template(declaration.key.clone(), 0))
    }

    /// The list of the preview that an Environment declares.
    pub(super) fn preview_policy(&self, key: &ObjectKey) -> Option<Policy> {
        let spec = SourceSpec::from_spec(self.objects.get(key)?.accepted_spec()).ok()?;
        let own = Peer::Namespace(spec.target_namespace()?);
        let instance = spec.instance.filter(|it| it.branch().is_some())?;
        let defaults = [own].into_iter().chain(self.outside());
        let defaults = defaults.map(|peer| AllowRule {
            peer,
            ports: Vec::new(),
        });
        // The written rules come first, so that `kelson why` shows their own indexes.
        Some(Policy {
            allow_from: None,
            allow_to: Some(instance.allow_to.into_iter().chain(defaults).collect()),
        })
    }

    /// The addresses outside the cluster. An exception for the task range also covers the nodes.
    fn outside(&self) -> Option<Peer> {
        let range = self.network_settings().range;
        let blocks = self.block_leases.values().flat_map(|it| it.blocks.iter());
        // Tasks keep their addresses after a change of the range.
        let earlier = blocks.map(|it| it.parts());
        let earlier = earlier.filter(|it| matches!(it.0, IpAddr::V4(_)) && !range.contains(it.0));
        let earlier = earlier.map(|(address, prefix)| format!("{address}/{prefix}"));
        let except = [String::from(range), LINK_LOCAL.to_owned()].into_iter();
        let except = except.chain(earlier).map(|it| it.parse::<Cidr>().ok());
        Some(Peer::Cidr {
            cidr: "0.0.0.0/0".parse().ok()?,
            except: except.collect::<Option<_>>()?,
        })
    }

    /// Explains that a task of a preview runs without its list.
    pub fn explain_not_isolated(&self, object: &Object) -> Option<Explanation> {
        let workload = object.workload?;
        self.preview_owner(object)?;
        self.live_tasks_of(workload).find_map(|task| {
            let agent = self
                .agents
                .get(&task.agent())
                .filter(|it| !it.is_simulated())?;
            let mut problems = agent.proxy.iter().flat_map(|it| &it.problems);
            let why = match self.task_address(task.id()) {
                None => "it has no task address, which needs a container with a private network \
                         on an agent with nftables"
                    .to_owned(),
                Some(_) => {
                    let problem = problems.find(|it| it.starts_with(ENFORCEMENT_PROBLEM))?;
                    format!("{} {problem}", agent.id)
                }
            };
            Some(Explanation {
                reason: "NotIsolated".to_owned(),
                message: format!(
                    "the preview's {} can connect to other namespaces: {why}",
                    task.name()
                ),
            })
        })
    }
}
