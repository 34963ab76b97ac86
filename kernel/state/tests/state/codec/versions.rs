//! What a cluster's version allows.

use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::request::{SetField, SetNamespace, Stage};
use kelson_state::codec::{
    CodecError, check_cluster_version, decode_entry, decode_reply, encode_entry,
};
use kelson_state::command::{Command, SetClusterVersion};
use kelson_state::{Reply, apply_versioned};
use serde_json::{Value, json};

use super::samples;
use crate::support::world::{
    SOURCE, World, desired, is_unchanged, ns, revision, service, spec, with_volume,
};

fn raise(version: u32) -> Command {
    Command::SetClusterVersion(SetClusterVersion { version })
}

#[test]
fn the_cluster_version_only_increases() {
    let mut world = World::new();
    let before = world.state.cluster_version;
    world.done(raise(before + 1));
    world.done(raise(before + 4));
    for version in [0, before + 1, before + 4] {
        assert!(world.refused(raise(version)).code == Code::ClusterVersion);
    }
    assert_eq!(world.state.cluster_version, before + 4);
    assert!(crate::support::world::through_snapshot(&world.state) == world.state);
}

#[test]
fn a_command_above_the_cluster_version_is_refused_by_name_and_changes_nothing() {
    let mut world = World::at(0);
    world.done(raise(3));
    let before = world.state.clone();
    let set = SetNamespace {
        namespace: ns("shop"),
        weight: 2,
    };
    let mut entry = samples::entry(Command::SetNamespace(set));
    entry.client = None;
    entry.asked = None;
    let index = Index(world.state.index.0 + 1);
    let reply = apply_versioned(&mut world.state, index, &entry, 4);
    let Reply::Refused(refusal) = reply else {
        panic!("{reply:?}");
    };
    assert!(refusal.code == Code::ClusterVersionTooLow);
    assert!(
        refusal
            .message
            .starts_with("setNamespace requires cluster version 4")
    );
    assert!(is_unchanged(&before, &world.state));
    let index = Index(world.state.index.0 + 1);
    let reply = apply_versioned(&mut world.state, index, &entry, 3);
    assert!(matches!(reply, Reply::Done { .. }));
}

#[test]
fn a_turn_field_is_never_silently_dropped_at_an_older_cluster_version() {
    let mut commands = samples::commands().into_iter();
    let turn = commands.find(|command| matches!(command, Command::CommitTurn(_)));
    let error = encode_entry(&samples::entry(turn.unwrap()), 1).unwrap_err();
    assert!(
        matches!(error, CodecError::NotYet { since: 2, .. }),
        "{error}"
    );
}

#[test]
fn template_fields_above_the_cluster_version_are_not_proposed() {
    let mut world = World::at(1);
    let stage = |spec: &Value| {
        Command::Stage(Stage {
            source: SOURCE.to_owned(),
            revision: revision(9),
            part: 0,
            objects: vec![desired(&service("web"), spec.clone())],
            prune: Vec::new(),
        })
    };
    let plain = spec("a", 1);
    let [mut placed, mut with_gpus, mut urgent] = [(); 3].map(|()| plain.clone());
    placed["placement"] = json!({"constraints": [{"attribute": "zone", "is": "a"}]});
    with_gpus["resources"]["gpus"] = json!("1");
    urgent["priority"] = json!(-1);
    let with_volume = with_volume(plain.clone(), 64);
    let all = [
        ("placement", &placed),
        ("volumes", &with_volume),
        ("gpus", &with_gpus),
        ("priority", &urgent),
    ];
    assert_eq!(check_cluster_version(&stage(&plain), &world.state), Ok(()));
    for (field, spec) in all {
        let refusal = check_cluster_version(&stage(spec), &world.state).unwrap_err();
        assert!(refusal.code == Code::ClusterVersionTooLow);
        let expected = format!("'{field}' of Service");
        assert!(refusal.message.starts_with(&expected), "{refusal}");
    }
    world.serve(&service("web"), plain);
    let set = Command::SetField(SetField {
        object: service("web"),
        path: "/spec/resources/gpus".to_owned(),
        value: json!("1"),
    });
    assert!(
        check_cluster_version(&set, &world.state).unwrap_err().code == Code::ClusterVersionTooLow
    );
    world.done(raise(2));
    assert_eq!(check_cluster_version(&set, &world.state), Ok(()));
    for (_, spec) in all {
        assert_eq!(check_cluster_version(&stage(spec), &world.state), Ok(()));
    }
}

#[test]
fn an_unknown_format_command_or_version_is_an_error_that_names_it() {
    let good = encode_entry(&samples::entry(raise(1)), 1).unwrap();
    let [.., command, version, body] = good[..] else {
        panic!("{good:?}");
    };
    assert_eq!((good[0], good[1], command, version, body), (2, 1, 17, 1, 1));
    let with = |from_end: usize, byte: u8| {
        let mut bytes = good.clone();
        let place = bytes.len() - from_end;
        bytes[place] = byte;
        decode_entry(&bytes).unwrap_err().to_string()
    };
    assert_eq!(
        with(good.len(), 3),
        "form 3 is not supported by this binary"
    );
    assert_eq!(
        with(good.len() - 1, 9),
        "version 9 of the head of an entry is not supported by this binary"
    );
    assert_eq!(with(3, 99), "command 99 is not supported by this binary");
    assert_eq!(
        with(2, 2),
        "version 2 of setClusterVersion is not supported by this binary"
    );
    let mut longer = good.clone();
    longer.push(0);
    assert_eq!(decode_entry(&longer), Err(CodecError::Trailing(1)));
    assert_eq!(decode_reply(&[]), Err(CodecError::Truncated));
}

#[test]
fn hold_traffic_is_rejected_while_a_member_would_ignore_it() {
    let mut world = World::at(2);
    world.serve(&service("web"), spec("a", 1));
    let set = |holds: bool| {
        Command::SetField(SetField {
            object: service("web"),
            path: "/spec/update".to_owned(),
            value: json!({"steps": [{"share": "100%", "keepOld": true, "holdTraffic": holds}]}),
        })
    };
    world.done(raise(3));
    assert_eq!(check_cluster_version(&set(false), &world.state), Ok(()));
    let refusal = check_cluster_version(&set(true), &world.state).unwrap_err();
    assert!(refusal.message.starts_with("'holdTraffic' of"), "{refusal}");
    world.done(raise(4));
    assert_eq!(check_cluster_version(&set(true), &world.state), Ok(()));
}

#[test]
fn only_the_table_of_features_compares_the_cluster_version_with_a_number() {
    let mut paths = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = path.read_dir() {
            paths.extend(entries.map(|it| it.unwrap().path()));
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        for rest in text.split("cluster_version ").skip(1) {
            let operand = rest.strip_prefix(['<', '>']).unwrap_or_default();
            let operand = operand.trim_start_matches(['=', ' ']);
            let is_number = operand.starts_with(|it: char| it.is_ascii_digit());
            assert!(!is_number, "{}: use a `Feature`", path.display());
        }
    }
}
