//! The stored progress of a cluster upgrade.

use imbl::OrdMap;
use kelson_model::cluster::{Machine, Program, ProgramName};
use kelson_model::id::{Digest, MemberId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::quantity::Millis;
use kelson_model::time::{ClusterTime, WallTime};

/// All that is kept of upgrades.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Upgrade {
    /// What was uploaded, the newest last; at most [`Upgrade::KEPT_PROGRAMS`].
    pub programs: Vec<Program>,
    /// What the members run that have a signer pinned.
    pub members: OrdMap<MemberId, Digest>,
    /// The digest of the specification that is followed; absent: there is no Cluster, or several.
    pub spec: Option<Digest>,
    /// Whose turn it is: one member's, or that of some agents.
    pub replacements: Vec<Replacement>,
    /// Why nobody else's turn comes, until the specification changes or a person says so.
    pub halt: Option<String>,
    /// The upgrade that has not soaked yet.
    pub open: Option<Open>,
    /// What has soaked last.
    pub settled: Option<Settled>,
    /// What people are told.
    pub said: Said,
}

/// The programs of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Programs {
    /// Of members.
    pub kernel: ProgramName,
    /// Of agents.
    pub agents: ProgramName,
}

/// An upgrade from which there is a way back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Open {
    /// To what.
    pub programs: Programs,
    /// How many workloads were degraded when the specification came.
    pub degraded: u64,
    /// Whether a machine was let go over.
    pub has_begun: bool,
    /// Since when all run these programs, and no member has started again.
    pub soaks_since: Option<ClusterTime>,
}

/// Programs that have soaked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settled {
    /// Which.
    pub programs: Programs,
    /// When: an older version counts only with a signature from after that.
    pub at: WallTime,
}

/// The turn of one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    /// Whose.
    pub machine: Machine,
    /// What it is to run.
    pub program: ProgramName,
    /// When it was given, which names it.
    pub given: ClusterTime,
    /// How far it is.
    pub step: Step,
    /// When it has failed, unless it waits to be let go or is held.
    pub until: ClusterTime,
    /// How long it has to stay once it is back, at the most.
    pub min_healthy_time: Millis,
}

/// How far a machine is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It fetches the program, and tries it.
    Fetching,
    /// It waits to be let go.
    Prepared,
    /// It was let go, and may be away.
    Going,
    /// It was let go, may not go now, and is there as it was: no time runs for it.
    Held,
    /// It is there with the program, since then.
    Back(ClusterTime),
    /// A member has stayed: it installs the program, and says again what it runs. Until then it
    /// would start as the program before, which may not know the cluster's next version.
    Installing,
}

/// What people are told of a Cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Said {
    /// In a word.
    pub phase: Phase,
    /// In a sentence.
    pub message: String,
}

/// Where an upgrade stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// All run what is named, and that has soaked.
    #[default]
    Settled,
    /// No member has a signer pinned.
    NoSigner,
    /// What is named may not be run.
    Refused,
    /// It goes on by itself once something else is so.
    Waiting,
    /// Machines are being replaced.
    Replacing,
    /// A machine has failed.
    Halted,
    /// All run what is named, and the way back is open.
    Soaking,
    /// Machines run something else than what has soaked.
    Drift,
}

impl Phase {
    /// Whether a machine that was let go may still go.
    pub(crate) fn goes_on(self) -> bool {
        matches!(self, Self::Replacing | Self::Drift)
    }

    pub(crate) fn shown(self) -> (Health, Option<&'static str>, RolloutState) {
        use {Health as H, RolloutState as R};
        match self {
            Self::Settled => (H::Healthy, None, R::Complete),
            Self::NoSigner => (H::Suspended, Some("NoSigner"), R::Complete),
            Self::Refused => (H::Degraded, Some("Refused"), R::Paused),
            Self::Waiting => (H::Progressing, Some("Waiting"), R::Progressing),
            Self::Replacing => (H::Progressing, Some("Replacing"), R::Progressing),
            Self::Halted => (H::Degraded, Some("Halted"), R::Paused),
            Self::Soaking => (H::Healthy, Some("Soaking"), R::Complete),
            Self::Drift => (H::Progressing, Some("Drift"), R::Progressing),
        }
    }

    pub(crate) fn because(self, message: impl Into<String>) -> Said {
        Said {
            phase: self,
            message: kelson_model::text::message(&message.into()),
        }
    }
}

impl Programs {
    pub(crate) fn of(&self, machine: Machine) -> &ProgramName {
        match machine {
            Machine::Member(_) => &self.kernel,
            Machine::Agent(_) => &self.agents,
        }
    }

    pub(crate) fn name(&self, digest: &Digest) -> bool {
        self.kernel.digest == *digest || self.agents.digest == *digest
    }
}

impl Replacement {
    /// Whether its machine may be away because of it.
    pub(crate) fn has_gone(&self) -> bool {
        match self.step {
            Step::Going | Step::Held | Step::Back(_) | Step::Installing => true,
            Step::Fetching | Step::Prepared => false,
        }
    }

    /// Whether it was let go, and its time is up.
    pub(crate) fn is_overdue(&self, now: ClusterTime) -> bool {
        self.has_gone() && self.step != Step::Held && now >= self.until
    }

    /// Lets its machine go, with all of its time before it.
    pub(crate) fn let_go(&mut self, now: ClusterTime, deadline: Millis) {
        self.step = Step::Going;
        self.until = now.after(deadline).after(self.min_healthy_time);
    }
}

impl Upgrade {
    /// How many programs are kept: of members and of agents, the last, the present and the next.
    pub const KEPT_PROGRAMS: usize = 6;

    /// The program that was uploaded with this digest.
    pub fn program(&self, digest: &Digest) -> Option<&Program> {
        let mut all = self.programs.iter();
        all.find(|it| it.signed.name.digest == *digest)
    }

    /// What machines are taken to: what is being gone over to, else what has soaked.
    pub(crate) fn named(&self) -> Option<&Programs> {
        let open = self.open.as_ref().map(|it| &it.programs);
        open.or(self.settled.as_ref().map(|it| &it.programs))
    }

    /// Whether the machine of a turn may go now. Since it was let go, another member may have gone
    /// away, or a commit may have come that names another program.
    pub(crate) fn may_go(&self, turn: &Replacement) -> bool {
        let named = self.named();
        let is_wanted = named.is_some_and(|it| *it.of(turn.machine) == turn.program);
        turn.has_gone() && self.halt.is_none() && self.said.phase.goes_on() && is_wanted
    }

    /// The member that may go now.
    pub(crate) fn free_member(&self) -> Option<MemberId> {
        self.replacements
            .iter()
            .find_map(|turn| match turn.machine {
                Machine::Member(id) => self.may_go(turn).then_some(id),
                Machine::Agent(_) => None,
            })
    }

    /// Halts it, and gives the reason and message of the event. The first cause is kept.
    pub(crate) fn halt_for(&mut self, why: &str) -> (&'static str, String) {
        let why = kelson_model::text::message(why);
        self.halt.get_or_insert_with(|| why.clone());
        ("UpgradeHalted", why)
    }

    /// Follows from a turn that ends overdue. A member that has said its program on trial would
    /// start as the one before, so the cluster's version waits until it says again what it runs.
    pub(crate) fn give_up(&mut self, turn: &Replacement) {
        if let Machine::Member(id) = turn.machine
            && self.members.get(&id) == Some(&turn.program.digest)
        {
            self.members.remove(&id);
        }
    }
}
