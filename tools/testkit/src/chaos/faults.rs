//! The faults, and how each is injected and repaired.

use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;

use super::dice::Dice;
use super::links::LinkState;
use super::nodes::{FULL, NodeKind, Nodes};
use crate::deadline::{Look, wait_for};
use crate::processes::Signal;

/// The timeout until the outcome of a change is known.
const SURE: Duration = Duration::from_secs(60);

/// By how many hours a clock may jump: two opposite jumps stay within the day of skew that
/// certificates allow.
const JUMP: u64 = 11;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    MemberKilled,
    MemberStopped,
    AgentKilled,
    AgentStopped,
    /// The leader crashes at a fail-point.
    LeaderStruck,
    /// Each member crashes that reaches a fail-point within a long period, for fail-points that a
    /// leader seldom passes. It is not in the deck.
    MembersStruck,
    /// A member is partitioned in both directions.
    MemberCutOff,
    /// The same with the leader.
    LeaderCutOff,
    /// The leader is partitioned in one direction.
    LeaderHalfCutOff,
    AgentsCutOff,
    WiresSlow,
    WiresLossy,
    DiskFull,
    /// The leader's disk is slow.
    DiskSlow,
    /// A member is removed, and a new one replaces it.
    MemberReplaced,
    LeaderHandsOver,
    /// The clock of a node jumps by hours, and later back.
    ClockJumps,
}

/// One of each, and several leader crashes: all of them happen before one repeats.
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
    /// Why it cannot be injected on these nodes, if so.
    pub(super) fn objection(self, nodes: &Nodes) -> Option<&'static str> {
        let members = nodes.of(NodeKind::Member).len();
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
        } else if self == Self::DiskFull && !nodes.has_disks() {
            Some("it takes disks that can be mounted")
        } else {
            None
        }
    }
}

/// What ends a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Repair {
    Wake(u8),
    Links,
    /// Frees space on the disk of a member.
    FreeDisk(u8),
    /// Withdraws the fail-point orders that these members have not carried out.
    Withdraw(Vec<u8>),
    /// Adds a new member in place of a removed one.
    Renew(u8),
    /// Resets a clock.
    SetClock(u8),
}

/// A fault that lasts.
#[derive(Debug)]
pub(super) struct Ongoing {
    pub(super) until: Instant,
    pub(super) repair: Repair,
}

/// The description of an injected fault, and its repair.
pub(super) type Done = (String, Option<Ongoing>);

fn lasting(dice: &mut Dice, from: u64, to: u64, repair: Repair) -> Option<Ongoing> {
    let length = Duration::from_millis(from + dice.below(to - from));
    Some(Ongoing {
        until: Instant::now() + length,
        repair,
    })
}

/// Injects a fault; `None` if it has no possible target. `point` names the fail-point at which
/// members crash.
pub(super) fn strike(
    fault: Fault,
    point: &str,
    nodes: &mut Nodes,
    ongoing: &mut Vec<Ongoing>,
    dice: &mut Dice,
) -> Result<Option<Done>> {
    let running = |nodes: &Nodes, sort| {
        let mut all = nodes.of(sort);
        all.retain(|node| nodes.units.get(node).is_some_and(|unit| unit.runs()));
        all
    };
    let members = running(nodes, NodeKind::Member);
    let agents = running(nodes, NodeKind::Agent);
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
            nodes.unit(victim)?.kill(rest);
            (
                format!("kill -9 {}, for {rest:?}", nodes.name(victim)),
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
            let _was_there = nodes.unit(victim)?.signal(Signal::STOP);
            let (least, most) = match (dice.below(5), fault) {
                // Until its tasks have been replaced.
                (0, Fault::AgentStopped) => (25_000, 35_000),
                // Longer than the lease of an agent.
                (0, _) | (1, Fault::AgentStopped) => (200, 13_000),
                _ => (200, 3_000),
            };
            let repair = lasting(dice, least, most, Repair::Wake(victim));
            (format!("stop {}", nodes.name(victim)), repair)
        }
        Fault::LeaderStruck | Fault::DiskSlow => {
            let Some(leader) = nodes.leader() else {
                return Ok(None);
            };
            let order = match fault {
                Fault::DiskSlow => format!("before-sync wait {}", 200 + dice.below(1_500)),
                _ => format!("{point} kill"),
            };
            let path = nodes.unit(leader)?.faults().join("order");
            fs::write(path, &order)?;
            let repair = lasting(dice, 3_000, 5_000, Repair::Withdraw(vec![leader]));
            (
                format!("the leader {}: {order}", nodes.name(leader)),
                repair,
            )
        }
        Fault::MembersStruck => {
            let order = format!("{point} kill");
            for member in &members {
                fs::write(nodes.unit(*member)?.faults().join("order"), &order)?;
            }
            let repair = lasting(dice, 15_000, 25_000, Repair::Withdraw(members));
            (format!("all members: {order}"), repair)
        }
        Fault::MemberCutOff
        | Fault::LeaderCutOff
        | Fault::LeaderHalfCutOff
        | Fault::AgentsCutOff => {
            let found = match fault {
                Fault::MemberCutOff => dice.one_of(&members),
                Fault::AgentsCutOff => dice.one_of(&agents),
                _ => nodes.leader(),
            };
            let Some(victim) = found else {
                return Ok(None);
            };
            let ways = match fault {
                Fault::LeaderHalfCutOff if dice.below(2) == 0 => [LinkState::Held, LinkState::Good],
                Fault::LeaderHalfCutOff => [LinkState::Good, LinkState::Held],
                _ => [LinkState::Held; 2],
            };
            nodes.set_links(victim, ways);
            let [out, back] = ways;
            let repair = lasting(dice, 500, 6_000, Repair::Links);
            (
                format!("cut off {}: {out:?} out, {back:?} in", nodes.name(victim)),
                repair,
            )
        }
        Fault::WiresSlow | Fault::WiresLossy => {
            let link = match fault {
                Fault::WiresSlow => LinkState::Slow(Duration::from_millis(1 + dice.below(15))),
                _ => LinkState::Lossy(5 + u32::try_from(dice.below(40))?),
            };
            for node in nodes.units.keys() {
                nodes.set_links(*node, [link; 2]);
            }
            (
                format!("all wires are {link:?}"),
                lasting(dice, 1_000, 6_000, Repair::Links),
            )
        }
        Fault::DiskFull => {
            let Some(victim) = dice.one_of(&members) else {
                return Ok(None);
            };
            let excused = nodes.scaled(FULL);
            let unit = nodes.unit(victim)?;
            unit.excuse(excused);
            fill(&unit.ballast())?;
            let repair = lasting(dice, 500, 4_000, Repair::FreeDisk(victim));
            (format!("fill the disk of {}", nodes.name(victim)), repair)
        }
        Fault::ClockJumps => {
            let found = match dice.below(2) {
                0 => nodes.leader(),
                _ => dice.one_of(&[members, agents].concat()),
            };
            let Some(victim) = found else {
                return Ok(None);
            };
            let way = if dice.below(2) == 0 { "" } else { "-" };
            let hours = 1 + dice.below(JUMP);
            let path = nodes.unit(victim)?.clock();
            fs::write(path, format!("{way}{}", hours * 3600))?;
            let repair = lasting(dice, 1_000, 6_000, Repair::SetClock(victim));
            let name = nodes.name(victim);
            (
                format!("the clock of {name} jumps by {way}{hours} h"),
                repair,
            )
        }
        Fault::MemberReplaced | Fault::LeaderHandsOver => {
            let leader = nodes.leader();
            let others: Vec<u8> = members
                .into_iter()
                .filter(|one| Some(*one) != leader)
                .collect();
            let (Some(leader), Some(other)) = (leader, dice.one_of(&others)) else {
                return Ok(None);
            };
            let subcommand = match fault {
                Fault::MemberReplaced => "remove",
                _ => "transfer",
            };
            let Some(id) = nodes.member_id(leader, other) else {
                return Ok(None);
            };
            let is_removal = fault == Fault::MemberReplaced;
            if is_removal {
                nodes.unit(other)?.leave();
            }
            if !change(nodes, ongoing, other, (id, subcommand))? {
                nodes.unit(other)?.stay();
                return Ok(None);
            }
            let name = nodes.name(other);
            if is_removal {
                let repair = lasting(dice, 1_000, 4_000, Repair::Renew(other));
                (format!("remove {name}, for a new one"), repair)
            } else {
                (format!("the leadership goes to {name}"), None)
            }
        }
    };
    Ok(Some(done))
}

/// Asks the leader for a change of another member until the outcome is known, and returns whether
/// it was applied. If the first outcome is unknown, all other faults are repaired.
fn change(
    nodes: &mut Nodes,
    ongoing: &mut Vec<Ongoing>,
    other: u8,
    (id, subcommand): (u64, &str),
) -> Result<bool> {
    let request = json!({
        "principal": {"actor": "chaos", "via": "chaos"},
        "change": {subcommand: {"member": id}},
    });
    let mut may_be_done = false;
    wait_for("a change of members is answered", SURE, || {
        nodes.supervise()?;
        let Some(leader) = nodes.leader() else {
            return Ok(Look::NotYet("nobody leads".to_owned()));
        };
        if leader == other {
            return Ok(Look::Found(subcommand == "transfer"));
        }
        match nodes.post(leader, "/v1/members", &request) {
            Ok(answer) if answer.status == 200 => Ok(Look::Found(true)),
            // It is not known any more: the first request was carried out.
            Ok(answer) if answer.status < 500 => Ok(Look::Found(
                may_be_done && nodes.member_id(leader, other).is_none(),
            )),
            unsure => {
                may_be_done = true;
                for fault in std::mem::take(ongoing) {
                    repair(&fault.repair, nodes)?;
                }
                Ok(Look::NotYet(format!("{unsure:?}")))
            }
        }
    })
}

/// Writes until the disk is full.
fn fill(path: &std::path::Path) -> Result<()> {
    let mut file = File::create(path).with_context(|| format!("no {}", path.display()))?;
    for size in [1 << 20, 1 << 12, 1] {
        let bytes = vec![0; size];
        while file.write_all(&bytes).is_ok() {}
    }
    Ok(())
}

/// Repairs a fault.
pub(super) fn repair(repair: &Repair, nodes: &mut Nodes) -> Result<()> {
    match repair {
        Repair::Wake(node) => {
            let _was_there = nodes.unit(*node)?.signal(Signal::CONT);
        }
        Repair::Links => nodes.links.heal(),
        Repair::FreeDisk(node) => {
            drop(fs::remove_file(nodes.unit(*node)?.ballast()));
        }
        Repair::Withdraw(members) => {
            for member in members {
                let order = nodes.unit(*member)?.faults().join("order");
                drop(fs::remove_file(order));
            }
        }
        Repair::Renew(node) => nodes.unit(*node)?.renew()?,
        Repair::SetClock(node) => drop(fs::remove_file(nodes.unit(*node)?.clock())),
    }
    Ok(())
}
