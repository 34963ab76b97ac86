//! What can go wrong, how it is done and how it ends.

use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;

use super::dice::Dice;
use super::machines::{FULL, Machines, Sort};
use super::wires::Wire;
use crate::deadline::{Look, wait_for};
use crate::processes::Signal;

/// How long it may take until it is sure what has come of it.
const SURE: Duration = Duration::from_secs(60);

/// By how many hours a clock may jump: two that are wrong the other way round are less than the day
/// apart that certificates allow.
const JUMP: u64 = 11;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    MemberKilled,
    MemberStopped,
    AgentKilled,
    AgentStopped,
    /// The leader ends at a named place.
    LeaderStruck,
    /// Each member ends that comes to a place within a long while: for places that a leader seldom
    /// passes. It is not in the deck.
    MembersStruck,
    /// Nothing gets to a member, or away from it.
    MemberCutOff,
    /// The same with the leader.
    LeaderCutOff,
    /// What the leader says arrives, and what it is answered does not; or the other way round.
    LeaderHalfCutOff,
    AgentsCutOff,
    WiresSlow,
    WiresLossy,
    DiskFull,
    /// The leader's disk takes its time.
    DiskSlow,
    /// A member is removed, and a new one comes in its place.
    MemberReplaced,
    LeaderHandsOver,
    /// The clock of a machine jumps by hours, and later back.
    ClockJumps,
}

/// One of each, and the leader struck at some places: all of them happen before one happens again.
pub(super) const DECK: [Fault; 19] = [
    Fault::MemberKilled,
    Fault::MemberStopped,
    Fault::AgentKilled,
    Fault::AgentStopped,
    Fault::LeaderStruck,
    Fault::LeaderStruck,
    Fault::LeaderStruck,
    Fault::LeaderStruck,
    Fault::MemberCutOff,
    Fault::LeaderCutOff,
    Fault::LeaderHalfCutOff,
    Fault::AgentsCutOff,
    Fault::WiresSlow,
    Fault::WiresLossy,
    Fault::DiskFull,
    Fault::DiskSlow,
    Fault::MemberReplaced,
    Fault::LeaderHandsOver,
    Fault::ClockJumps,
];

impl Fault {
    /// Says why it cannot happen on these machines, where it cannot.
    pub(super) fn objection(self, machines: &Machines) -> Option<&'static str> {
        let members = machines.of(Sort::Member).len();
        if members < 3
            && matches!(
                self,
                Self::MemberReplaced
                    | Self::LeaderHandsOver
                    | Self::MemberCutOff
                    | Self::LeaderCutOff
                    | Self::LeaderHalfCutOff
            )
        {
            Some("it takes three members")
        } else if self == Self::DiskFull && !machines.has_disks() {
            Some("it takes disks that can be mounted")
        } else {
            None
        }
    }
}

/// What ends a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cure {
    Wake(u8),
    Wires,
    /// Room on the disk of a member.
    Room(u8),
    /// The orders that these have not carried out are taken back.
    Withdraw(Vec<u8>),
    /// A new member comes where one was removed.
    Renew(u8),
    /// A clock is right again.
    SetClock(u8),
}

/// A fault that lasts.
#[derive(Debug)]
pub(super) struct Ongoing {
    pub(super) until: Instant,
    pub(super) cure: Cure,
}

/// What has been done, in words, and what will end it.
pub(super) type Done = (String, Option<Ongoing>);

fn lasting(dice: &mut Dice, from: u64, to: u64, cure: Cure) -> Option<Ongoing> {
    let length = Duration::from_millis(from + dice.below(to - from));
    Some(Ongoing {
        until: Instant::now() + length,
        cure,
    })
}

/// Lets something go wrong; `None` where there is nobody whom it could happen to. `point` names the
/// place where members are struck.
pub(super) fn strike(
    fault: Fault,
    point: &str,
    machines: &mut Machines,
    ongoing: &mut Vec<Ongoing>,
    dice: &mut Dice,
) -> Result<Option<Done>> {
    let running = |machines: &Machines, sort| {
        let mut all = machines.of(sort);
        all.retain(|machine| machines.units.get(machine).is_some_and(|unit| unit.runs()));
        all
    };
    let members = running(machines, Sort::Member);
    let agents = running(machines, Sort::Agent);
    let done = match fault {
        Fault::MemberKilled | Fault::AgentKilled => {
            let from = if fault == Fault::MemberKilled {
                members
            } else {
                agents
            };
            let Some(victim) = dice.one_of(&from) else {
                return Ok(None);
            };
            let rest = Duration::from_millis(dice.below(5_000));
            machines.unit(victim)?.kill(rest);
            (
                format!("kill -9 {}, for {rest:?}", machines.name(victim)),
                None,
            )
        }
        Fault::MemberStopped | Fault::AgentStopped => {
            let from = if fault == Fault::MemberStopped {
                members
            } else {
                agents
            };
            let Some(victim) = dice.one_of(&from) else {
                return Ok(None);
            };
            let _was_there = machines.unit(victim)?.signal(Signal::STOP);
            let (least, most) = match (dice.below(5), fault) {
                // Until its tasks have been replaced.
                (0, Fault::AgentStopped) => (25_000, 35_000),
                // Longer than the lease of an agent.
                (0, _) | (1, Fault::AgentStopped) => (200, 13_000),
                _ => (200, 3_000),
            };
            let cure = lasting(dice, least, most, Cure::Wake(victim));
            (format!("stop {}", machines.name(victim)), cure)
        }
        Fault::LeaderStruck | Fault::DiskSlow => {
            let Some(leader) = machines.leader() else {
                return Ok(None);
            };
            let order = match fault {
                Fault::DiskSlow => format!("before-sync wait {}", 200 + dice.below(1_500)),
                _ => format!("{point} kill"),
            };
            let path = machines.unit(leader)?.faults().join("order");
            fs::write(path, &order)?;
            let cure = lasting(dice, 3_000, 5_000, Cure::Withdraw(vec![leader]));
            (
                format!("the leader {}: {order}", machines.name(leader)),
                cure,
            )
        }
        Fault::MembersStruck => {
            let order = format!("{point} kill");
            for member in &members {
                fs::write(machines.unit(*member)?.faults().join("order"), &order)?;
            }
            let cure = lasting(dice, 15_000, 25_000, Cure::Withdraw(members));
            (format!("all members: {order}"), cure)
        }
        Fault::MemberCutOff
        | Fault::LeaderCutOff
        | Fault::LeaderHalfCutOff
        | Fault::AgentsCutOff => {
            let found = match fault {
                Fault::MemberCutOff => dice.one_of(&members),
                Fault::AgentsCutOff => dice.one_of(&agents),
                _ => machines.leader(),
            };
            let Some(victim) = found else {
                return Ok(None);
            };
            let ways = match fault {
                Fault::LeaderHalfCutOff if dice.below(2) == 0 => [Wire::Held, Wire::Good],
                Fault::LeaderHalfCutOff => [Wire::Good, Wire::Held],
                _ => [Wire::Held; 2],
            };
            machines.spoil(victim, ways);
            let [out, back] = ways;
            let cure = lasting(dice, 500, 6_000, Cure::Wires);
            (
                format!(
                    "cut off {}: {out:?} out, {back:?} in",
                    machines.name(victim)
                ),
                cure,
            )
        }
        Fault::WiresSlow | Fault::WiresLossy => {
            let wire = match fault {
                Fault::WiresSlow => Wire::Slow(Duration::from_millis(1 + dice.below(15))),
                _ => Wire::Lossy(5 + u32::try_from(dice.below(40))?),
            };
            for machine in machines.units.keys() {
                machines.spoil(*machine, [wire; 2]);
            }
            (
                format!("all wires are {wire:?}"),
                lasting(dice, 1_000, 6_000, Cure::Wires),
            )
        }
        Fault::DiskFull => {
            let Some(victim) = dice.one_of(&members) else {
                return Ok(None);
            };
            let excused = machines.scaled(FULL);
            let unit = machines.unit(victim)?;
            unit.excuse(excused);
            fill(&unit.ballast())?;
            let cure = lasting(dice, 500, 4_000, Cure::Room(victim));
            (format!("fill the disk of {}", machines.name(victim)), cure)
        }
        Fault::ClockJumps => {
            let found = match dice.below(2) {
                0 => machines.leader(),
                _ => dice.one_of(&[members, agents].concat()),
            };
            let Some(victim) = found else {
                return Ok(None);
            };
            let way = if dice.below(2) == 0 { "" } else { "-" };
            let hours = 1 + dice.below(JUMP);
            let path = machines.unit(victim)?.clock();
            fs::write(path, format!("{way}{}", hours * 3600))?;
            let cure = lasting(dice, 1_000, 6_000, Cure::SetClock(victim));
            let name = machines.name(victim);
            (format!("the clock of {name} jumps by {way}{hours} h"), cure)
        }
        Fault::MemberReplaced | Fault::LeaderHandsOver => {
            let leader = machines.leader();
            let others: Vec<u8> = members
                .into_iter()
                .filter(|one| Some(*one) != leader)
                .collect();
            let (Some(leader), Some(other)) = (leader, dice.one_of(&others)) else {
                return Ok(None);
            };
            let verb = match fault {
                Fault::MemberReplaced => "remove",
                _ => "transfer",
            };
            let Some(id) = machines.member_id(leader, other) else {
                return Ok(None);
            };
            let is_removal = fault == Fault::MemberReplaced;
            if is_removal {
                machines.unit(other)?.leave();
            }
            if !change(machines, ongoing, other, (id, verb))? {
                machines.unit(other)?.stay();
                return Ok(None);
            }
            let name = machines.name(other);
            if is_removal {
                let cure = lasting(dice, 1_000, 4_000, Cure::Renew(other));
                (format!("remove {name}, for a new one"), cure)
            } else {
                (format!("the leadership goes to {name}"), None)
            }
        }
    };
    Ok(Some(done))
}

/// Asks whoever leads for a change of another member until the answer is sure, and says whether it
/// has come to be. Where the first is not, everything else that goes wrong is ended.
fn change(
    machines: &mut Machines,
    ongoing: &mut Vec<Ongoing>,
    other: u8,
    (id, verb): (u64, &str),
) -> Result<bool> {
    let request = json!({
        "principal": {"actor": "chaos", "via": "chaos"},
        "change": {verb: {"member": id}},
    });
    let mut may_be_done = false;
    wait_for("a change of members is answered", SURE, || {
        machines.tend()?;
        let Some(leader) = machines.leader() else {
            return Ok(Look::NotYet("nobody leads".to_owned()));
        };
        if leader == other {
            return Ok(Look::Found(verb == "transfer"));
        }
        match machines.post(leader, "/v1/members", &request) {
            Ok(answer) if answer.status == 200 => Ok(Look::Found(true)),
            // It is not known any more: the first request was carried out.
            Ok(answer) if answer.status < 500 => Ok(Look::Found(
                may_be_done && machines.member_id(leader, other).is_none(),
            )),
            unsure => {
                may_be_done = true;
                for fault in std::mem::take(ongoing) {
                    cure(&fault.cure, machines)?;
                }
                Ok(Look::NotYet(format!("{unsure:?}")))
            }
        }
    })
}

/// Writes until there is no room.
fn fill(path: &std::path::Path) -> Result<()> {
    let mut file = File::create(path).with_context(|| format!("no {}", path.display()))?;
    for size in [1 << 20, 1 << 12, 1] {
        let bytes = vec![0; size];
        while file.write_all(&bytes).is_ok() {}
    }
    Ok(())
}

/// Ends a fault.
pub(super) fn cure(cure: &Cure, machines: &mut Machines) -> Result<()> {
    match cure {
        Cure::Wake(machine) => {
            let _was_there = machines.unit(*machine)?.signal(Signal::CONT);
        }
        Cure::Wires => machines.wires.heal(),
        Cure::Room(machine) => {
            drop(fs::remove_file(machines.unit(*machine)?.ballast()));
        }
        Cure::Withdraw(members) => {
            for member in members {
                let order = machines.unit(*member)?.faults().join("order");
                drop(fs::remove_file(order));
            }
        }
        Cure::Renew(machine) => machines.unit(*machine)?.renew()?,
        Cure::SetClock(machine) => drop(fs::remove_file(machines.unit(*machine)?.clock())),
    }
    Ok(())
}
