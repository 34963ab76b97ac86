//! The commands for plans and members. A command changes the ledger, and the pass in the same turn
//! executes it.

use std::collections::BTreeMap;

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{Call, Reads, Turn, Workload};
use serde::Deserialize;

use crate::launches::PARAMETER_BYTES;
use crate::ledger::{Hold, LEDGER, Ledger, RunState, StopCause};
use crate::planned_stops::StopReason;
use crate::plans::{self, Plan, UPDATE};
use crate::spec::{Goal, Group, Stateful};
use crate::switchover::Switchover;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Arguments {
    #[expect(dead_code, reason = "the SDK has found the workload by it")]
    name: String,
    plan: Option<String>,
    member: Option<String>,
    #[serde(default)]
    parameters: BTreeMap<String, String>,
    #[serde(default)]
    force: bool,
}

/// A command's arguments and the state that it acts on.
struct Invocation<'a> {
    spec: &'a Stateful,
    plans: &'a [Plan],
    ledger: &'a mut Ledger,
    arguments: Arguments,
}

pub(crate) fn call(row: &Workload, turn: &mut Turn<'_>, call: &Call) -> Result<Value, String> {
    let (mut ledger, spec) = Ledger::read(turn.read, row)?;
    // In a full turn, the ledger may have been committed without the reply.
    if ledger.call == call.id {
        return Ok(json!({"message": "is already in the requested state"}));
    }
    let arguments = Arguments::deserialize(&call.arguments);
    let mut invocation = Invocation {
        spec: &spec,
        plans: &plans::all(&spec),
        ledger: &mut ledger,
        arguments: arguments.map_err(|error| format!("invalid arguments: {error}"))?,
    };
    let message = match call.verb.as_str() {
        "start" => invocation.start(),
        "stop" => invocation.stop(),
        "pause" => invocation.pause(),
        "continue" => invocation.continue_plan(),
        "skip" => invocation.skip(),
        "complete" => invocation.complete(),
        "restart" => invocation.restart(),
        "replace" => invocation.hold(Some(Hold::Replaced)),
        "suspend" => invocation.hold(Some(Hold::Suspended)),
        "resume" => invocation.hold(None),
        "promote" => invocation.promote(turn.read, row.id),
        other => Err(format!(
            "unknown command '{other}': expected start, stop, pause, continue or skip for a plan; \
             complete, restart, replace, suspend, resume or promote for a member"
        )),
    }?;
    ledger.call = call.id;
    turn.keep(row.id, LEDGER, &ledger);
    Ok(json!({"message": message}))
}

impl<'a> Invocation<'a> {
    fn plan(&self) -> Result<&'a Plan, String> {
        let mut plans = self.plans.iter();
        let plan = plans.find(|plan| Some(&plan.name) == self.arguments.plan.as_ref());
        plan.ok_or_else(|| {
            let names: Vec<&str> = self.plans.iter().map(|it| it.name.as_str()).collect();
            format!(r#"specify a "plan": {}"#, names.join(", "))
        })
    }

    fn running_plan(&mut self) -> Result<&'a Plan, String> {
        let plan = self.plan()?;
        match self.ledger.run(&plan.name).is_in_progress() {
            true => Ok(plan),
            false => Err(format!("{} is not in progress", plan.name)),
        }
    }

    /// The slot and name of the requested member.
    fn member(&self) -> Result<(u32, String), String> {
        let slots = self.ledger.members.keys();
        let wanted = slots.filter(|slot| self.spec.wants(**slot));
        let mut members = wanted.map(|slot| (*slot, self.spec.member(*slot)));
        let member = members.find(|(_, name)| Some(name) == self.arguments.member.as_ref());
        let first = self.spec.member(0);
        member.ok_or_else(|| format!(r#"specify an existing "member", such as {first}"#))
    }

    fn start(&mut self) -> Result<String, String> {
        let plan = self.plan()?;
        let name = &plan.name;
        let mut members = self.ledger.members.values();
        let has_left_out = members.any(|it| it.left_out.is_some() && it.stage.plan() == Some(name));
        if !plan.is_manual() && name != UPDATE && !has_left_out {
            return Err(format!("{name} starts automatically"));
        }
        if self.ledger.run(name).is_in_progress() {
            return Err(format!("{name} is in progress: wait for it, or stop it"));
        }
        let mut parameters = BTreeMap::new();
        for parameter in &plan.parameters {
            let given = self.arguments.parameters.remove(&parameter.name);
            let value = given.or_else(|| parameter.default.clone());
            let missing = || format!(r#"{name} requires {} in "parameters""#, parameter.name);
            parameters.insert(parameter.name.clone(), value.ok_or_else(missing)?);
        }
        if let Some(other) = self.arguments.parameters.keys().next() {
            return Err(format!("{name} has no parameter {other}"));
        }
        let bytes = parameters.iter().map(|(name, it)| name.len() + it.len());
        let has_control = parameters.values().any(|it| it.contains(char::is_control));
        if bytes.sum::<usize>() > PARAMETER_BYTES || has_control {
            return Err(format!(
                "parameters must not exceed {PARAMETER_BYTES} bytes or contain control characters"
            ));
        }
        let run = self.ledger.run(name);
        run.reset_to(RunState::UnderWay);
        run.parameters = parameters;
        Ok(format!("{name} begins"))
    }

    fn stop(&mut self) -> Result<String, String> {
        let plan = self.plan()?;
        let name = &plan.name;
        if self.ledger.run(name).failure.is_none() {
            self.running_plan()?;
        }
        if !plan.is_manual() {
            return Err(format!(
                "{name} is driven by git: pause it, or change the manifest"
            ));
        }
        self.ledger.stop_run(name);
        Ok(format!("{name} is stopped"))
    }

    fn pause(&mut self) -> Result<String, String> {
        let name = &self.plan()?.name;
        self.ledger.run(name).is_paused = true;
        Ok(format!("{name} is paused: no more steps start"))
    }

    /// Resumes a paused plan, or else opens the gates at which it waits.
    fn continue_plan(&mut self) -> Result<String, String> {
        let name = &self.plan()?.name;
        let run = self.ledger.run(name);
        let mut has_waited = std::mem::take(&mut run.is_paused);
        if !has_waited {
            for progress in run.phases.values_mut().filter(|it| it.is_at_gate) {
                (progress.is_gate_open, has_waited) = (true, true);
            }
        }
        match has_waited {
            true => Ok(format!("{name} continues")),
            false => Err(format!("{name} is neither paused nor at a gate")),
        }
    }

    fn skip(&mut self) -> Result<String, String> {
        let (plan, (slot, member)) = (&self.running_plan()?.name, self.member()?);
        self.ledger.run(plan).skipped.insert(slot);
        Ok(format!("{plan} continues without {member}"))
    }

    /// Marks the current task of a member's step as having reached its goal.
    fn complete(&mut self) -> Result<String, String> {
        if let Some(message) = self.complete_hook() {
            return Ok(message);
        }
        let (slot, name) = self.member()?;
        let mut passed = || {
            let member = self.ledger.members.get_mut(&slot)?;
            let step = member.step.as_mut()?;
            let task = step.task(self.spec, self.plans)?;
            step.advance(task);
            let record = member.tasks.get_mut(&task.name)?;
            record.reached = match task.goal {
                Goal::Running => record.wanted.map(|it| it.content),
                Goal::Finish | Goal::Once => Some(task.listed.content),
            };
            Some(format!("{name} continues after {}", task.name))
        };
        passed().ok_or_else(|| format!("{name} has no step in progress"))
    }

    /// Lets a member stop without the hook that it waits for. It may be leaving the group.
    fn complete_hook(&mut self) -> Option<String> {
        let name = self.arguments.member.as_ref()?;
        let slot = *self
            .ledger
            .members
            .keys()
            .find(|it| self.spec.member(**it) == *name)?;
        let group = self.spec.group_of(slot)?;
        let switchover = self
            .ledger
            .leads
            .get(&group.name)
            .and_then(|it| it.switchover);
        if switchover.is_some_and(|it| it.to == slot || it.from == Some(slot)) {
            self.ledger.waive_switchover(group);
            return Some(format!("{name} continues without the switchover"));
        }
        let member = self.ledger.members.get_mut(&slot)?;
        let task = member.hook.take()?.task;
        member.hooks_done.insert(task.clone());
        Some(format!("{name} continues after {task}"))
    }

    /// Asks the application to promote a member.
    fn switch_over(&mut self, group: &Group, slot: u32, name: &str) -> Result<String, String> {
        let both = self
            .ledger
            .leads
            .get_mut(&group.name)
            .zip(self.ledger.members.get(&slot));
        let (lead, member) = both.ok_or_else(|| format!("the group of {name} has no primary"))?;
        if let Some(other) = lead.switchover {
            return Err(format!(
                "a switchover to {} is in progress: wait for it, or call complete for that member",
                self.spec.member(other.to)
            ));
        }
        if lead.claim.and(lead.primary) == Some(slot) {
            return Ok(format!("{name} stays the primary"));
        }
        let task = group.switchover().ok_or("the application elects the primary: set `primary.switchover` to a task that asks it to switch")?;
        if member.hold.is_some() {
            return Err(format!("{name} is suspended: resume it first"));
        }
        let is_forced = self.arguments.force;
        if !member.is_in_sync && !is_forced {
            return Err(lacks_data(name));
        }
        lead.switchover = Some(Switchover {
            to: slot,
            is_forced,
            ..Switchover::default()
        });
        Ok(format!("{name} will be promoted by the task {task}"))
    }

    fn restart(&mut self) -> Result<String, String> {
        let (slot, name) = self.member()?;
        if let Some(member) = self.ledger.members.get_mut(&slot) {
            match self.spec.group_of(slot).and_then(|it| it.hooks().next()) {
                Some(_) => member.pending_restart = Some(StopReason::Restart),
                None => member.stop_all(StopCause::Replaced),
            }
            member.tasks.values_mut().for_each(|it| it.failed = None);
        }
        Ok(format!("{name} gets new tasks, and keeps its data"))
    }

    fn hold(&mut self, hold: Option<Hold>) -> Result<String, String> {
        let (slot, name) = self.member()?;
        if let Some(member) = self.ledger.members.get_mut(&slot) {
            member.hold = hold;
        }
        let group = self.spec.group_of(slot);
        let has_volumes = group.is_some_and(|it| !self.spec.volumes(&it.name).is_empty());
        Ok(match hold {
            None => format!("{name} continues"),
            Some(Hold::Suspended) => format!("{name} is suspended until it is resumed"),
            Some(Hold::Replaced) if has_volumes => format!(
                "{name} stops, and restarts empty once `kelson volumes delete` deletes the \
                 volumes of slot {slot}"
            ),
            Some(Hold::Replaced) => format!("{name} is re-created"),
        })
    }

    /// Whether the node with a member's volumes accepts its server. `None` if it has no volumes.
    fn node_accepts_server(&self, read: Reads<'_>, workload: u64, slot: u32) -> Option<bool> {
        let server = self.spec.server(&self.spec.group_of(slot)?.name)?;
        let (_, place) = self.spec.task_with_index(&server.group, &server.name)?;
        let record = self.ledger.members.get(&slot)?.tasks.get(&server.name);
        let (generation, place) = match record.and_then(|it| it.launched.as_ref()) {
            Some(launched) => (launched.version.generation, launched.template),
            None => (self.ledger.generation, place),
        };
        let node = *read.volumes(workload, generation, place).get(&slot)?;
        Some(node.is_some_and(|agent| read.takes(agent, workload, generation, place)))
    }

    fn promote(&mut self, read: Reads<'_>, workload: u64) -> Result<String, String> {
        let (slot, name) = self.member()?;
        if let Some(group) = self
            .spec
            .group_of(slot)
            .filter(|it| self.spec.is_self_electing(&it.name))
        {
            return self.switch_over(group, slot, &name);
        }
        let node_accepts_server = self.node_accepts_server(read, workload, slot);
        let group = self.spec.group_of(slot);
        let lead = group.and_then(|group| self.ledger.leads.get_mut(&group.name));
        let both = lead.zip(self.ledger.members.get(&slot));
        let (lead, member) = both.ok_or_else(|| format!("the group of {name} has no primary"))?;
        let group = group.map_or("", |it| &it.name);
        if self.ledger.unverified.contains_key(group) && !self.arguments.force {
            return Err(format!(
                r#"the primary may have changed after the backup: check that {name} has the newest data, then add "force": true"#
            ));
        }
        if lead.primary == Some(slot) {
            lead.asked = None;
            self.ledger.unverified.remove(group);
            return Ok(format!("{name} stays the primary"));
        }
        if member.hold.is_some() {
            return Err(format!("{name} is suspended: resume it first"));
        }
        if (!member.is_in_sync || member.is_lost) && !self.arguments.force {
            return Err(lacks_data(&name));
        }
        if lead.primary.is_some() && node_accepts_server == Some(false) {
            return Err(format!(
                "the node of {name} does not accept its tasks: if it is drained, run `kelson \
                 agents resume` first"
            ));
        }
        let primary = lead.primary.and_then(|it| self.ledger.members.get(&it));
        if !self.arguments.force
            && lead.asked != Some(slot)
            && primary.is_some_and(|it| it.launched().any(|it| it.is_hook))
        {
            return Err("the primary is running a hook for another stop: try again".to_owned());
        }
        (lead.asked, lead.needs_sync) = (Some(slot), !self.arguments.force);
        Ok(format!(
            "{name} will be promoted once no other member is the primary"
        ))
    }
}

fn lacks_data(member: &str) -> String {
    format!(
        r#"{member} is not known to have all data: add "force": true to promote it and lose any data that it lacks"#
    )
}
