//! Builds a Stateful's status from its most severe finding, with a suggested action.

use kelson_sdk::{Health, Rollout, Status};

use crate::ledger::{CRASH_LOOP_THRESHOLD, Hold, LeftOut, Member, Stage};
use crate::plans::Plan;
use crate::reconcile::ReconcilePass;

/// A health, a reason and a message.
type Finding = (Health, &'static str, String);

impl ReconcilePass<'_, '_, '_> {
    /// `refusal` is why the latest generation was rejected.
    pub(crate) fn status(&self, refusal: Option<String>) -> Status {
        let refused = refusal.map(|why| {
            let generation = self.ledger.generation;
            let message = format!(
                "the change was rejected, and generation {generation} keeps running: {why}"
            );
            (Health::Degraded, "ChangeRefused", message)
        });
        let is_refused = refused.is_some();
        let finding = refused
            .or_else(|| self.primary_finding())
            .or_else(|| self.member_finding(Self::member_failure))
            .or_else(|| {
                self.election_finding()
                    .filter(|it| it.0 == Health::Degraded)
            })
            .or_else(|| {
                self.member_finding(Self::member_not_ready)
                    .filter(|it| it.0 == Health::Degraded)
            })
            .or_else(|| self.plans.iter().find_map(|plan| self.plan_failure(plan)))
            .or_else(|| self.member_finding(Self::member_hook))
            .or_else(|| self.plans.iter().find_map(|plan| self.plan_finding(plan)))
            .or_else(|| self.member_finding(Self::member_unready))
            .or_else(|| self.election_finding());
        let wanted = self.ledger.members.iter();
        let wanted = wanted.filter(|(slot, _)| self.spec.wants(**slot));
        let (all, up) = (wanted.clone(), wanted.filter(|(_, it)| it.is_up()));
        let mut message = format!("{} of {} members are ready", up.count(), all.count());
        let (health, reason, what) = finding.unwrap_or_else(|| self.steady_state());
        if !what.is_empty() {
            message = format!("{message}; {what}");
        }
        if let Some(group) = self.without_successor.first() {
            message = format!("{message}; no follower of {group} is in sync to take over");
        }
        if let Some((slot, port)) = self.taken_ports.first_key_value() {
            message = format!(
                "{message}; a failover needs the control plane until you free port {port} on the node of {}",
                self.spec.member(*slot)
            );
        }
        Status {
            generation: self.work.row.generation,
            health,
            rollout: match health {
                Health::Healthy => Rollout::Complete,
                Health::Degraded if is_refused => Rollout::Paused,
                Health::Progressing | Health::Degraded | Health::Suspended => Rollout::Progressing,
            },
            reason: reason.to_owned(),
            message,
        }
    }

    fn primary_finding(&self) -> Option<Finding> {
        if let Some(group) = self
            .ledger
            .unverified
            .keys()
            .find(|it| self.is_in_doubt(it))
        {
            let what = format!(
                "the primary of {group} may have changed after the backup: rejoin every agent; if \
                 this remains, promote the member with the newest data, with force"
            );
            return Some((Health::Degraded, "PrimaryUnverified", what));
        }
        if let Some(slot) = self.unschedulable_successors.first() {
            let what = format!(
                "{} is the next primary, but its node does not accept its tasks: if the node is \
                 drained, run `kelson agents resume`; if it is gone, run `kelson agents gone`",
                self.spec.member(*slot)
            );
            return Some((Health::Degraded, "NoPrimary", what));
        }
        let what = self.spec.failover_groups().find_map(|group| {
            let name = group.name.as_str();
            if self.gated_failovers.contains(name) {
                return Some(format!(
                    "{name} has lost its primary: continue recover to promote a follower"
                ));
            }
            self.ledger.lacks_primary(self.spec, name).then(|| {
                format!("no member of {name} is known to have all data: promote one, with force")
            })
        })?;
        Some((Health::Degraded, "NoPrimary", what))
    }

    /// A deployed group in which no role check reports a primary.
    fn election_finding(&self) -> Option<Finding> {
        let mut groups = self
            .spec
            .groups
            .iter()
            .filter(|it| self.spec.is_self_electing(&it.name));
        groups.find_map(|group| {
            let (name, limit) = (&group.name, group.primary.as_ref()?.ready_within);
            let since = self.ledger.leads.get(name)?.down_since?;
            let mut members = self.ledger.members.range(self.spec.slots(name));
            members.find(|(_, it)| it.stage == Stage::Deployed && it.hold.is_none())?;
            Some(match self.work.turn.now < since.saturating_add(limit.0) {
                true => (Health::Progressing, "Electing", format!("{name} is electing a primary")),
                false => (Health::Degraded, "NoPrimary", format!("no member of {name} has been the primary for {limit}: see their logs, or promote one")),
            })
        })
    }

    /// A switchover to a member, or the hook that its stop waits for.
    fn member_hook(&self, slot: u32, member: &Member) -> Option<Finding> {
        let (wait, mut leads) = (self.wait(slot), self.ledger.leads.values());
        if leads.any(|it| it.switchover.is_some_and(|it| it.to == slot)) {
            return Some((
                Health::Progressing,
                "Switchover",
                format!("is taking over as the primary{wait}"),
            ));
        }
        let task = &member.hook.as_ref()?.task;
        Some((
            Health::Progressing,
            "Stopping",
            format!("runs {task} before it stops{wait}"),
        ))
    }

    fn member_finding(&self, find: fn(&Self, u32, &Member) -> Option<Finding>) -> Option<Finding> {
        self.ledger.members.iter().find_map(|(slot, member)| {
            let (health, reason, what) = find(self, *slot, member)?;
            Some((
                health,
                reason,
                format!("{} {what}", self.spec.member(*slot)),
            ))
        })
    }

    /// A member's problem that may need intervention.
    fn member_failure(&self, slot: u32, member: &Member) -> Option<Finding> {
        let has_volumes = self.volume_nodes.contains_key(&slot);
        let delete_hint = format!("`kelson volumes delete` deletes the volumes of slot {slot}");
        if member.launched().any(|it| it.seen.is_unreachable) {
            let what =
                "is unreachable; waiting for its node to reconnect, or for `kelson agents gone`";
            return Some((Health::Degraded, "Unreachable", what.to_owned()));
        }
        if has_volumes && member.hold == Some(Hold::Replaced) {
            let what = format!("restarts empty once {delete_hint}");
            return Some((Health::Suspended, "Replacing", what));
        }
        if has_volumes && member.is_lost {
            let what = format!("waits for the node that has its data, or until {delete_hint}");
            return Some((Health::Degraded, "MachineGone", what));
        }
        // A member that waits for something else reports that instead.
        if self.unplaceable.contains(&slot) && !self.waits.contains_key(&slot) {
            let place = if has_volumes { " on its node" } else { "" };
            let what = format!("keeps running: no capacity for its successor{place}");
            return Some((Health::Degraded, "Unplaceable", what));
        }
        let current = (member.step.as_ref()).and_then(|step| step.task(self.spec, self.plans));
        let hook = member
            .hook
            .as_ref()
            .and_then(|it| self.spec.task(&self.spec.group_of(slot)?.name, &it.task));
        member.tasks.iter().find_map(|(name, record)| {
            let failed = record
                .failed
                .as_ref()
                .filter(|it| it.times >= CRASH_LOOP_THRESHOLD)?;
            let awaited = current
                .into_iter()
                .chain(hook)
                .find(|task| task.name == *name);
            let content = record.wanted.map(|it| it.content);
            let content = content.or(awaited.map(|task| task.listed.content))?;
            let launched = record.launched.as_ref();
            let is_over = record.wanted.is_some()
                && launched.is_some_and(|it| it.seen.is_stable && !it.seen.may_crash_again);
            (failed.content == content && !is_over && (member.hold.is_none() || hook.is_some()))
                .then(|| {
                    let (times, how) = (failed.times, &failed.how);
                    let what = format!("has failed {times} times in a row with {name}: {how}");
                    (Health::Degraded, "CrashLoop", what)
                })
        })
    }

    fn plan_failure(&self, plan: &Plan) -> Option<Finding> {
        let name = &plan.name;
        let failure = self.ledger.runs.get(name)?.failure.as_ref()?;
        let what =
            format!("{name} has failed in {failure}; start it again, or run stop to dismiss this");
        Some((Health::Degraded, "PlanFailed", what))
    }

    /// A member whose task runs but is not ready. The kernel appends the check's output.
    fn member_not_ready(&self, slot: u32, member: &Member) -> Option<Finding> {
        let (since, task) = member.unready_since.zip(member.unready_task())?;
        let limit = self.spec.ready_within(slot);
        let (health, what) = match self.work.turn.now < since.saturating_add(limit.0) {
            true => (Health::Progressing, "is not ready".to_owned()),
            false => (Health::Degraded, format!("has not been ready for {limit}")),
        };
        Some((
            health,
            "NotReady",
            format!("is running, but its {task} {what}"),
        ))
    }

    /// The progress of a running plan.
    fn plan_finding(&self, plan: &Plan) -> Option<Finding> {
        let run = self.ledger.runs.get(&plan.name);
        let (run, name) = (run.filter(|run| run.is_in_progress())?, &plan.name);
        let activity = self.ledger.members.iter().find_map(|(slot, member)| {
            let step = member.step.as_ref().filter(|step| step.plan == *name)?;
            let task = &step.task(self.spec, self.plans)?.name;
            let (phase, member, wait) = (&step.phase, self.spec.member(*slot), self.wait(*slot));
            Some(format!(
                "{name}, phase {phase}: task {task} of {member} is in progress{wait}"
            ))
        });
        if let Some(activity) = activity {
            return Some((Health::Progressing, "Step", activity));
        }
        if run.is_paused {
            let what = format!("{name} is paused until you run continue");
            return Some((Health::Suspended, "Paused", what));
        }
        if let Some((phase, _)) = run.phases.iter().find(|(_, it)| it.is_at_gate) {
            let what = format!("{name} is at the gate of phase {phase} until you run continue");
            return Some((Health::Suspended, "Gate", what));
        }
        let what = match self.blockers.get(name) {
            Some(obstacle) => format!("{name}, {obstacle}"),
            None => format!("{name} is in progress"),
        };
        Some((Health::Progressing, "Waiting", what))
    }

    /// Why a member is not up, if no plan explains it.
    fn member_unready(&self, slot: u32, member: &Member) -> Option<Finding> {
        if !self.spec.wants(slot) {
            let is_next = self.leaving() == Some(slot);
            return is_next.then(|| {
                (
                    Health::Progressing,
                    "Removing",
                    "is being removed".to_owned(),
                )
            });
        }
        if member.hold == Some(Hold::Suspended) {
            let what = "is suspended until you run resume".to_owned();
            return Some((Health::Suspended, "Suspended", what));
        }
        if let Some((left_out, plan)) = member.left_out.zip(member.stage.plan()) {
            let (health, what) = match left_out {
                LeftOut::Skipped => (
                    Health::Suspended,
                    format!("was skipped, and waits for a commit or a manual start of {plan}"),
                ),
                LeftOut::Unnamed => (Health::Degraded, format!("is in no phase of {plan}")),
            };
            return Some((health, "LeftOut", what));
        }
        let what = || format!("is restarting{}", self.wait(slot));
        self.member_not_ready(slot, member)
            .or_else(|| (!member.is_up()).then(|| (Health::Progressing, "Starting", what())))
    }

    fn wait(&self, slot: u32) -> String {
        let wait = self.waits.get(&slot);
        wait.map_or_else(String::new, |it| format!(", and waits for {it}"))
    }

    fn steady_state(&self) -> Finding {
        let primaries = self.ledger.leads.values().filter_map(|lead| lead.primary);
        let primaries = primaries.filter(|slot| self.spec.wants(*slot));
        let primaries = primaries.map(|slot| format!("{} is the primary", self.spec.member(slot)));
        let behind = self.ledger.members.iter().find_map(|(slot, member)| {
            let mut tasks = self.spec.tasks_of(&self.spec.group_of(*slot)?.name);
            let task = tasks.find(|task| {
                let wanted = member.tasks.get(&task.name).and_then(|it| it.wanted);
                wanted.is_some_and(|it| it.content != task.listed.content)
            })?;
            let (member, task) = (self.spec.member(*slot), &task.name);
            Some(format!(
                "{member} was left out of update, and runs an older {task}"
            ))
        });
        let all: Vec<String> = primaries.chain(behind).collect();
        (Health::Healthy, "", all.join("; "))
    }
}
