//! `kind: Farm`: a master with workers, all of them the same program.
//!
//! The master starts first. Workers start once it works, and are told where it is; it says how many
//! it wants. When it finishes, the farm is done.

use kelson_sdk::{
    Backoff, Framework, Health, KillReason, Message, Rollout, Span, Spec, Start, Status, Task,
    TaskState, Turn, Work,
};

/// The slot of the master; workers have those behind it.
const MASTER: u32 = 0;

/// A master and its workers.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Farm {
    /// How many workers there are until the master says `{"workers": N}`.
    #[schemars(range(max = 5000))]
    workers: u32,
    /// The most that it gets; without: as many as `workers`.
    #[schemars(range(max = 5000))]
    max_workers: Option<u32>,
}

impl Spec for Farm {
    fn variables(&self) -> Vec<&str> {
        vec!["ROLE", "MASTER"]
    }

    fn hear(workload: u64, turn: &mut Turn<'_>, said: &[Message]) {
        let request = |it: &Message| Some((it.task, it.body.get("workers")?.as_u64()?));
        if let Some((task, workers)) = said.iter().rev().find_map(request)
            && turn.read.kept(workload, "master") == Ok(Some(task))
        {
            turn.keep(workload, "wish", &(task, workers));
        }
    }

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let tasks = work.tasks.clone();
        let version = work.row.template_id;
        let master = tasks.iter().rfind(|task| task.slot == MASTER).copied();
        let master = master.filter(|task| task.template_id == version);
        // Its row stays, and so the farm stays done until what it runs is changed.
        if let Some(done) = master.filter(|task| task.state == TaskState::Finished) {
            tend_slots(work, 0, |task| task.id == done.id);
            say(
                work,
                Health::Healthy,
                "Complete",
                "the master has finished".into(),
            );
            return Ok(());
        }
        let Some(master) = master.filter(|task| task.is_live()) else {
            let starts = tend_slots(work, 1, |it| it.slot == MASTER && it.template_id == version);
            let variables = |_| vec![("ROLE", "master".into())];
            work.start_with(work.row.generation, &starts, &variables);
            match master.filter(|task| task.attempts >= 3) {
                Some(_) => say(
                    work,
                    Health::Degraded,
                    "CrashLoop",
                    "the master keeps failing".into(),
                ),
                None => say(
                    work,
                    Health::Progressing,
                    "NoMaster",
                    "there is no master yet".into(),
                ),
            }
            return Ok(());
        };
        work.keep("master", &master.id);
        let request = work
            .kept::<(u64, u64)>("wish")?
            .filter(|(task, _)| *task == master.id);
        let most = self.max_workers.unwrap_or(self.workers);
        let wanted = request
            .map_or(self.workers, |(_, it)| it.try_into().unwrap_or(most))
            .min(most);
        // Workers that are older than the master know another one.
        let mut starts = tend_slots(work, wanted + 1, |task| {
            task.id >= master.id && task.slot <= wanted
        });
        starts.retain(|_| master.is_working());
        let endpoints = work.turn.read.endpoints(&[master.id]);
        let address = endpoints
            .first()
            .map(|it| format!("{}:{}", it.address, it.port));
        let address = address.unwrap_or_default();
        let variables = |_| vec![("ROLE", "worker".into()), ("MASTER", address.clone())];
        work.start_with(work.row.generation, &starts, &variables);
        let is_worker = |task: &&&Task| task.id > master.id && task.slot <= wanted;
        let working = tasks
            .iter()
            .filter(is_worker)
            .filter(|it| it.is_working())
            .count();
        let message = format!("the master has {working} of {wanted} workers");
        match master.is_working() && working == wanted as usize {
            true => say(work, Health::Healthy, "", message),
            false => say(work, Health::Progressing, "Starting", message),
        }
        Ok(())
    }
}

/// Ends and forgets the tasks that do not belong, and gives those of the first `count` slots that
/// are to start one now.
fn tend_slots(work: &mut Work<'_, '_>, count: u32, belongs: impl Fn(&Task) -> bool) -> Vec<Start> {
    let tasks = work.tasks.clone();
    let mut is_due = vec![true; count as usize];
    for slot in tasks.chunk_by(|one, other| one.slot == other.slot) {
        for (place, task) in slot.iter().enumerate() {
            // Workers move out of the way; a master stays for as long as it may.
            let has_to_go = work.cluster.has_to_go(task);
            let is_free = if !task.state.is_terminal() {
                if task.is_live() && (!belongs(task) || has_to_go && task.slot != MASTER) {
                    work.kill(task.id, KillReason::Replaced);
                } else if task.is_live() && task.health == kelson_sdk::Check::Unhealthy {
                    work.kill(task.id, KillReason::Unhealthy);
                }
                false
            } else if belongs(task) && place + 1 == slot.len() {
                work.has_passed(Span(0), Backoff::default().retry_at(task, 5000))
            } else {
                work.forget(task.id)
            };
            if let Some(is_due) = is_due.get_mut(task.slot as usize) {
                *is_due &= is_free;
            }
        }
    }
    let due = (0..count).zip(is_due).filter(|(_, is_due)| *is_due);
    due.map(|(slot, _)| slot.into()).collect()
}

fn say(work: &mut Work<'_, '_>, health: Health, reason: &str, message: String) {
    work.say(Status {
        generation: work.row.generation,
        health,
        rollout: match health {
            Health::Healthy => Rollout::Complete,
            _ => Rollout::Progressing,
        },
        reason: reason.to_owned(),
        message,
    });
}

kelson_sdk::export_framework!(Farms = Framework::new("farm", "0.1.0").kind::<Farm>());
