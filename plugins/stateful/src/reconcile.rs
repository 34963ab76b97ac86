//! One reconciliation pass over a Stateful.
//!
//! *Flow*: task rows are read into the ledger. Members, primaries and plans then advance in the
//! ledger alone, and finally tasks are stopped and started to match it. *Guarantees*: a member has
//! at most one task of each name, and one step. The ledger is the only state between passes.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::{Successors, Work};

use crate::immutable_fields;
use crate::ledger::{LEDGER, Ledger};
use crate::plans::{self, Plan};
use crate::spec::Stateful;
use crate::volume_notes;

/// The cost, in rows, of reading another specification.
pub(crate) const SPEC_READ_COST: usize = 200;
/// The fixed and per-member costs of a pass, in rows.
const PASS_COST: usize = 60;
const MEMBER_COST: usize = 20;

pub(crate) struct ReconcilePass<'l, 'a, 'b> {
    pub(crate) work: &'l mut Work<'a, 'b>,
    /// The active specification.
    pub(crate) spec: &'l Stateful,
    pub(crate) plans: &'l [Plan],
    pub(crate) ledger: Ledger,
    /// The slots that have volumes, each with the agent that can mount them now.
    pub(crate) volume_nodes: BTreeMap<u32, Option<u32>>,
    /// The slots with a task that the ledger does not track.
    pub(crate) untracked: BTreeSet<u32>,
    /// What each member waits for, for the status message.
    pub(crate) waits: BTreeMap<u32, String>,
    /// What each blocked plan waits for.
    pub(crate) blockers: BTreeMap<String, String>,
    /// Groups whose failover waits for a gate or a pause.
    pub(crate) gated_failovers: BTreeSet<&'l str>,
    /// Groups that cannot fail over because no follower is in sync.
    pub(crate) without_successor: BTreeSet<&'l str>,
    /// Members that would be promoted if their nodes accepted tasks.
    pub(crate) unschedulable_successors: BTreeSet<u32>,
    /// Members that block `update` and that only their own update step can repair.
    pub(crate) urgent: BTreeSet<u32>,
    /// Capacity estimates, by the templates that they cover.
    pub(crate) successors: BTreeMap<Vec<u32>, Successors>,
    /// The members that keep a task because its successor cannot be placed.
    pub(crate) unplaceable: BTreeSet<u32>,
    /// The members on whose nodes another process holds the port for role checks.
    pub(crate) taken_ports: BTreeMap<u32, u16>,
}

pub(crate) fn run(newest: &Stateful, work: &mut Work<'_, '_>) -> Result<(), String> {
    let ledger: Ledger = work.kept(LEDGER)?.unwrap_or_default();
    let (id, generation) = (work.row.id, work.row.generation);
    let is_changed = ledger.generation != generation;
    let mut before = None;
    if is_changed && ledger.generation != 0 {
        work.spend(SPEC_READ_COST);
        let retained = Stateful::at_generation(work.turn.read, id, ledger.generation);
        before = Some(retained.ok_or("the active version is no longer retained")?);
    }
    let refusal =
        (before.as_ref()).and_then(|before| immutable_fields::refusal(before, newest, &ledger));
    let spec = before.as_ref().filter(|_| refusal.is_some());
    let spec = spec.unwrap_or(newest);
    let plans = plans::all(spec);
    work.spend(PASS_COST + MEMBER_COST * ledger.members.len());
    let mut pass = ReconcilePass {
        work,
        spec,
        plans: &plans,
        ledger,
        volume_nodes: BTreeMap::new(),
        untracked: BTreeSet::new(),
        waits: BTreeMap::new(),
        blockers: BTreeMap::new(),
        gated_failovers: BTreeSet::new(),
        without_successor: BTreeSet::new(),
        unschedulable_successors: BTreeSet::new(),
        urgent: BTreeSet::new(),
        successors: BTreeMap::new(),
        unplaceable: BTreeSet::new(),
        taken_ports: BTreeMap::new(),
    };
    let is_new = is_changed && refusal.is_none();
    if is_new {
        pass.accept(generation);
    }
    let confirmed = pass.read_restore()?;
    pass.read_outages();
    pass.read_restarts()?;
    pass.read_rows();
    if is_new {
        pass.renew_promoted();
        if let Some(before) = &before {
            pass.carry_once_over(before);
        }
    }
    pass.read_restored_volumes()?;
    pass.restore_primaries();
    pass.reconcile_members();
    pass.follow_elections();
    pass.verify_primaries(&confirmed);
    pass.reconcile_primaries();
    pass.reconcile_plans();
    let mut due = pass.reconcile_tasks();
    pass.choose_nodes(&mut due);
    pass.launch(&due);
    pass.track_unready_members();
    let status = pass.status(refusal);
    pass.work.say(status);
    pass.publish_subsets();
    volume_notes::record(pass.work, &pass.ledger);
    if pass.work.keep(LEDGER, &pass.ledger) {
        // A ledger change can enable further progress without any row changing.
        pass.work.wake_at(pass.work.turn.now);
    }
    Ok(())
}
