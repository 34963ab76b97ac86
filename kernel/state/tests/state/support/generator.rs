//! Random entries at the current cluster version: steps that become valid or invalid commands,
//! depending on the state.

mod commands;
mod draw;
mod parts;

use kelson_model::id::Index;
use kelson_model::principal::Principal;
use kelson_model::request::{Accept, Stage};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_state::command::{Command, RecordBlobs, RegisterAgent, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, Reply, State, apply};
use proptest::prelude::*;
use serde_json::json;

use self::commands::generate;
use self::parts::{a_node, framework_of, key, some_spec};
use crate::support::world::{SOURCE, component, desired, revision};

/// A random step: a kind of command, and numbers that select its parts from the state.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    /// Selects the command, by the weights of the generators.
    kind: u16,
    pick: [u16; 4],
    ops: Vec<(u8, u8, u16, u16)>,
    /// Milliseconds since the step before.
    wait: u16,
    /// The requesting client, if any.
    client: Option<u8>,
}

pub(crate) fn steps(most: usize) -> impl Strategy<Value = Vec<Step>> {
    let group = prop_oneof![2 => Just(0u8), 1 => 1u8..4];
    let op = (0u8..20, group, any::<u16>(), any::<u16>());
    let client = prop_oneof![3 => Just(None), 1 => (0u8..2).prop_map(Some)];
    let step = (
        any::<u16>(),
        any::<[u16; 4]>(),
        prop::collection::vec(op, 0..6),
        0u16..20_000,
        client,
    );
    let step = step.prop_map(|(kind, pick, ops, wait, client)| Step {
        kind,
        pick,
        ops,
        wait,
        client,
    });
    prop::collection::vec(step, most / 2..most)
}

/// One applied entry, with the states before and after it.
pub(crate) struct Applied {
    pub(crate) before: State,
    pub(crate) entry: Entry,
    pub(crate) reply: Reply,
    pub(crate) after: State,
}

/// Makes the steps into entries and applies them. Returns what happened, entry by entry.
pub(crate) fn run(steps: &[Step]) -> Vec<Applied> {
    let mut state = State::default();
    let mut applied: Vec<Applied> = Vec::new();
    let mut now = 1000;
    let mut sequences = [0u64; 2];
    let attach = |number: u16| {
        Command::RegisterAgent(RegisterAgent {
            agent: None,
            token: format!("t{number}"),
            incarnation: 1,
            description: a_node(number, 4),
            cluster: String::new(),
        })
    };
    let opening = vec![
        Command::SetClusterVersion(SetClusterVersion {
            version: CLUSTER_VERSION,
        }),
        Command::RecordBlobs(RecordBlobs {
            blobs: ["1", "2", "m", "n"]
                .map(|version| (component(version), 9))
                .into(),
        }),
        Command::InstallFramework(Box::new(framework_of(0))),
        attach(0),
        attach(1),
        Command::Stage(Stage {
            source: SOURCE.to_owned(),
            revision: revision(1000),
            part: 0,
            objects: (0..4)
                .map(|pick| desired(&key(pick), some_spec([66, 12, 48, 30][usize::from(pick)])))
                .chain([2, 3].map(|pick| desired(&framework_of(pick).key, json!({}))))
                .collect(),
            prune: Vec::new(),
        }),
        Command::Accept(Accept {
            source: SOURCE.to_owned(),
            revision: revision(1000),
            previous: None,
            parts: 1,
            prune: Vec::new(),
            objects: 6,
            going: 0,
            released: Vec::new(),
            hands: None,
            consent: None,
            transfers: 0,
            unfinished: None,
        }),
        Command::InstallFramework(Box::new(framework_of(2))),
    ];
    let mut put = |state: &mut State, now: u64, client: Option<(String, u64)>, command: Command| {
        let entry = Entry {
            principal: Principal::new("alice", "cli"),
            at: ClusterTime(now),
            wall: WallTime(now),
            term: 1 + now / 100_000,
            client,
            since: Some(ClusterTime(0)),
            asked: None,
            command,
        };
        let before = state.clone();
        let reply = apply(state, Index(before.index.0 + 1), &entry);
        applied.push(Applied {
            before,
            entry,
            reply,
            after: state.clone(),
        });
    };
    for command in opening {
        put(&mut state, now, None, command);
    }
    for (place, step) in steps.iter().enumerate() {
        now += u64::from(step.wait);
        let number = u32::try_from(place).unwrap() + 1;
        for command in generate(&state, step, number) {
            let client = step.client.map(|client| {
                let sequence = &mut sequences[usize::from(client)];
                *sequence = (*sequence + 1).saturating_sub(u64::from(step.pick[3] % 7 == 0));
                (format!("client-{client}"), *sequence)
            });
            put(&mut state, now, client, command);
        }
    }
    applied
}
