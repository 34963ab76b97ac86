//! ChangeWorkloadCa: creates and rotates the CA that issues the certificates of tasks.
//!
//! *Guarantees*: a CA issues only after every agent has given it to its tasks, and is dropped only
//! after every agent has replaced the certificates that it issued.

use std::sync::Arc;

use imbl::OrdSet;
use kelson_model::access::Role;
use kelson_model::id::{AgentId, Index};
use kelson_model::quantity::Millis;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{SealedCa, WorkloadCa};
use crate::reply::Reply;
use crate::state::State;

/// A change of the workload CA. One that no longer applies has no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeWorkloadCa {
    /// Stores the first CA.
    Create(SealedCa),
    /// Starts a rotation with this overlap. It replaces a CA that has not started to issue.
    Rotate(SealedCa, Millis),
    /// Records that an agent's tasks have the files of this phase.
    Acknowledge(AgentId, Index),
    /// Ends this phase, if no agent is awaited.
    Advance(Index),
    /// Stores the key of a CA again, encrypted for a newer secret key.
    Reseal(SealedCa),
}

impl ChangeWorkloadCa {
    /// Whether an administrator asks for it. Members propose the others.
    pub(crate) fn is_requested(&self) -> bool {
        matches!(self, Self::Rotate(..))
    }
}

variants!(ChangeWorkloadCa, "change of the workload CA" {
    0 = Create(ca), 1 = Rotate(ca, overlap), 2 = Acknowledge(agent, phase), 3 = Advance(phase),
    4 = Reseal(ca),
});

impl ClientCommand for ChangeWorkloadCa {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        match self.is_requested() {
            true => (Role::Admin, AccessScope::ClusterWide),
            false => (Role::Member, AccessScope::ClusterWide),
        }
    }

    fn audit_target(&self) -> Option<String> {
        self.is_requested().then(|| "rotate".to_owned())
    }
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &ChangeWorkloadCa) -> Reply {
    use ChangeWorkloadCa::{Acknowledge, Advance, Create, Reseal, Rotate};
    let Some(mut ca) = state.workload_ca.as_deref().cloned() else {
        if let Create(issuer) | Rotate(issuer, _) = command {
            state.put_workload_ca(Arc::new(WorkloadCa {
                issuer: issuer.clone(),
                next: None,
                previous: None,
                phase: context.index,
                overlap: Millis(0),
                acknowledged: OrdSet::new(),
            }));
        }
        return context.done(None);
    };
    let new_phase = match command {
        Rotate(next, overlap) => {
            (ca.next, ca.overlap) = (Some(next.clone()), *overlap);
            Some("tasks now also trust a new workload CA")
        }
        Advance(phase)
            if *phase == ca.phase && ca.is_rotating() && state.awaited_by_ca().is_empty() =>
        {
            let next = ca.next.take();
            ca.previous = next.map(|it| std::mem::replace(&mut ca.issuer, it).certificate);
            Some(match ca.previous {
                Some(_) => "the new workload CA now issues certificates",
                None => "the old workload CA is no longer trusted",
            })
        }
        Acknowledge(agent, phase) if *phase == ca.phase && state.agents.contains_key(agent) => {
            ca.acknowledged.insert(agent.0);
            None
        }
        Reseal(sealed) => {
            let all = std::iter::once(&mut ca.issuer).chain(&mut ca.next);
            all.filter(|it| it.certificate == sealed.certificate)
                .for_each(|it| it.clone_from(sealed));
            None
        }
        Create(_) | Advance(_) | Acknowledge(..) => return context.done(None),
    };
    if let Some(message) = new_phase {
        (ca.phase, ca.acknowledged) = (context.index, OrdSet::new());
        state.push_event(context.event("WorkloadCaChanged", None, message.to_owned()));
    }
    state.put_workload_ca(Arc::new(ca));
    context.done(None)
}
