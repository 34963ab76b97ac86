//! Which faults a seed injects, in which order, and during which operation.

use anyhow::{Context as _, Result};
use kelson_testkit::chaos::Dice;

use Fault::*;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    WebCrash,
    DatabaseCrash,
    WorkerCrash,
    FrozenProcess,
    NodeLoss,
    ZoneLoss,
    DatabaseNodeLoss,
    CutFromMembers,
    DatabaseCutFromMembers,
    CutFromPeers,
    DatabaseCutFromPeers,
    QuorumLoss,
    BriefQuorumLoss,
    FullDisk,
    FirewallFlush,
    FirewallDropsForwarding,
    FirewallDropsInput,
    RegistryDown,
    GitDown,
    PowerLoss,
    /// Of both replicated databases.
    PrimaryCrash,
    FrozenPrimary,
    // Routine operations, which must cause no error.
    Rollout,
    Drain,
    /// The cluster then starts with the last release.
    Upgrade,
}

/// Faults that are injected in this order, are all active together, and are then repaired.
pub(crate) type Episode = Vec<Fault>;

/// Each fault, and those that may follow it in a pair.
const PAIRS: &[(Fault, &[Fault])] = &[
    (WebCrash, &[DatabaseCrash, WorkerCrash]),
    (DatabaseCrash, &[WebCrash, FirewallFlush]),
    (WorkerCrash, &[WebCrash, GitDown]),
    (FrozenProcess, &[RegistryDown, BriefQuorumLoss]),
    (NodeLoss, &[DatabaseCrash, GitDown, FullDisk]),
    (ZoneLoss, &[DatabaseCrash, RegistryDown]),
    (DatabaseNodeLoss, &[RegistryDown, GitDown]),
    (CutFromMembers, &[WebCrash, FirewallFlush]),
    (CutFromPeers, &[DatabaseCrash, GitDown]),
    (DatabaseCutFromPeers, &[WebCrash]),
    (
        QuorumLoss,
        &[DatabaseCrash, NodeLoss, FrozenProcess, FullDisk],
    ),
    (FullDisk, &[WebCrash, RegistryDown]),
    (FirewallFlush, &[WebCrash, BriefQuorumLoss]),
    (FirewallDropsForwarding, &[DatabaseCrash]),
    (FirewallDropsInput, &[WorkerCrash]),
    (RegistryDown, &[WebCrash, DatabaseCrash]),
    (GitDown, &[WebCrash, DatabaseCrash]),
    (PowerLoss, &[RegistryDown, GitDown]),
    (DatabaseCutFromMembers, &[DatabaseCrash]),
    (PrimaryCrash, &[BriefQuorumLoss]),
    (FrozenPrimary, &[BriefQuorumLoss]),
];

/// Leaves out a third of the faults, so any three consecutive seeds inject each fault once alone
/// and once in a pair.
pub(crate) fn sample(seed: u64) -> Vec<Episode> {
    let (mut dice, mut episodes) = (Dice::new(seed), Vec::new());
    for (turn, (fault, partners)) in (seed % 3..).zip(PAIRS) {
        let operation = dice.one_of(&[None, Some(Rollout), Some(Drain)]).flatten();
        let partner = dice.one_of(partners).filter(|_| turn % 3 == 1);
        if turn % 3 != 0 {
            episodes.push(
                operation
                    .into_iter()
                    .chain([*fault])
                    .chain(partner)
                    .collect(),
            );
        }
    }
    dice.shuffle(&mut episodes);
    episodes
}

/// Reads episodes such as `Rollout+NodeLoss,PowerLoss`.
pub(crate) fn parse(episodes: &str) -> Result<Vec<Episode>> {
    let all = PAIRS.iter().map(|it| it.0);
    let all: Vec<_> = all
        .chain([BriefQuorumLoss, Rollout, Drain, Upgrade])
        .collect();
    let fault = |name: &str| {
        let found = all
            .iter()
            .copied()
            .find(|it| format!("{it:?}") == name.trim());
        found.with_context(|| format!("unknown fault \"{name}\"; choose from {all:?}"))
    };
    episodes
        .split(',')
        .map(|it| it.split('+').map(fault).collect())
        .collect()
}

#[test]
fn three_seeds_inject_every_fault_alone_and_in_a_pair() {
    let mut episodes: Vec<_> = (1..=3).flat_map(sample).collect();
    for operation in [Rollout, Drain] {
        assert!(episodes.iter().any(|it| it[0] == operation));
        episodes
            .iter_mut()
            .for_each(|all| all.retain(|it| *it != operation));
    }
    for (fault, _) in PAIRS {
        for length in [1, 2] {
            assert!(
                episodes
                    .iter()
                    .any(|it| it[0] == *fault && it.len() == length)
            );
        }
    }
}
