//! Alternative spellings load to the same specification as the canonical ones.

use kelson_model::code::Code;
use kelson_reconciler::{DesiredState, compile_kinds};
use kelson_reconciler_core::manifest::fix;
use serde_json::{Value, json};

use crate::support::*;

fn load(spec: &str) -> DesiredState {
    Repo::with(&[("web.yaml", &document("Service", "web", spec))]).load(None)
}

fn spec(written: &str) -> Value {
    manifest(&load(written))["spec"].take()
}

#[test]
fn units_of_other_tools_are_converted() {
    for (group, field, written, canonical) in [
        ("resources", "cpus", "500m", "0.5"),
        ("resources", "memory", "1.5Gi", "1536Mi"),
        ("resources", "memory", ".5Gi", "512Mi"),
        ("stop", "grace", ".5h", "30m"),
        ("resources", "memory", "512MB", "500000Ki"),
        ("resources", "memory", "1G", "976563Ki"),
        ("resources", "disk", "0.1 GiB", "104858Ki"),
        ("stop", "grace", "1d", "24h"),
        ("stop", "grace", "1w1d12h", "204h"),
        ("stop", "grace", "0.25s", "250ms"),
    ] {
        let spec = spec(&format!(
            "run: {{command: a}}\n{group}: {{{field}: {written}}}"
        ));
        assert_eq!(spec[group][field], canonical);
    }
}

#[test]
fn ambiguous_and_unrepresentable_quantities_are_rejected() {
    for (written, hint) in [
        (
            "resources: {memory: 512m}",
            "512Mi (binary) or 512M (decimal)",
        ),
        ("resources: {memory: 2Gb}", "2Gi (binary) or 2G (decimal)"),
        ("resources: {memory: 99999999999TB}", "up to"),
        ("resources: {cpus: 0.5m}", "3 decimals"),
        ("stop: {grace: .h}", "duration"),
        ("stop: {grace: h}", "duration"),
        ("stop: {grace: 0.5ms}", "duration"),
        ("stop: {grace: 1h1d}", "duration"),
    ] {
        let desired = load(&format!("run: {{command: a}}\n{written}"));
        let fault = only_fault(&desired, Code::BadQuantity);
        assert!(fault.hint.contains(hint), "{fault:?}");
    }
}

#[test]
fn env_is_a_mapping_or_a_list_and_takes_integers_and_booleans() {
    let env = json!({"A": "80", "B": "True", "C": "x=y"});
    let wanted = json!({"command": "a", "args": ["-1"], "env": env});
    for env in [
        "{A: 80, B: True, C: x=y}",
        "[A=80, B=True, C=x=y]",
        "[{name: A, value: 80}, {value: True, name: B}, C=x=y]",
    ] {
        assert_eq!(
            spec(&format!("run: {{command: a, args: [-1], env: {env}}}"))["run"],
            wanted
        );
    }
}

#[test]
fn a_patch_merges_variables_in_any_combination_of_forms() {
    for base in [
        "{A: a, B: b}",
        "[A=a, B=b]",
        "[{name: A, value: a}, {name: B, value: b}]",
    ] {
        for patch in ["{B: 2}", "[B=2]", "[{name: B, value: 2}]"] {
            let base = document(
                "Service",
                "web",
                &format!("run: {{command: a, env: {base}}}"),
            );
            let spec = "bases: [web.yaml]\npatches: [{target: {}, merge: {spec: {run: {env: E}}}}]";
            let overlay = overlay("o", &spec.replace('E', patch));
            let mut repo = Repo::with(&[("web.yaml", &base), ("o.yaml", &overlay)]);
            let merged = manifest(&repo.load(Some("o")));
            assert_eq!(merged["spec"]["run"]["env"], json!({"A": "a", "B": "2"}));
        }
    }
}

#[test]
fn explicit_keys_override_merged_ones_and_earlier_mappings_later_ones() {
    let anchors = "x-a: &a {A: a, B: a}\nx-b: &b {<<: *a, C: b}\nx-c: &c {C: c, D: c}\n";
    let web = document(
        "Service",
        "web",
        "run: {command: a, env: {A: own, <<: [*b, *c]}}",
    );
    let mut repo = Repo::with(&[("web.yaml", &format!("{anchors}{web}"))]);
    let wanted = json!({"A": "own", "B": "a", "C": "b", "D": "c"});
    assert_eq!(manifest(&repo.load(None))["spec"]["run"]["env"], wanted);
    only_fault(&load("<<: {run: {command: a}}\n<<: {}"), Code::DuplicateKey);
    only_fault(&load("run: {command: a}\n'<<': {}"), Code::UnknownField);
}

#[test]
fn utf16_is_read_and_keeps_its_encoding_when_fixed() {
    let text = document("Service", "web", "run: {command: é𝄞}\ninstances: 2");
    let (mut repo, kinds) = (Repo::with(&[]), compile_kinds(&frameworks()).0);
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let encode = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(order).collect() };
        let marked = format!("\u{feff}{text}");
        std::fs::write(repo.path().join("web.yaml"), encode(&marked)).unwrap();
        assert_eq!(manifest(&repo.load(None))["spec"]["run"]["command"], "é𝄞");
        let typo = encode(&marked.replace("instances", "instnaces"));
        assert_eq!(
            fix("web.yaml", &typo, &kinds).unwrap().bytes,
            encode(&marked)
        );

        std::fs::write(repo.path().join("web.yaml"), encode(&text)).unwrap();
        let message = only_fault(&repo.load(None), Code::NotUtf8).message.clone();
        assert!(message.contains("without a byte order mark"), "{message}");
    }
}

#[test]
fn a_patch_removes_a_variable_or_changes_its_kind_in_any_form() {
    for base in [
        "{A: a, B: {template: b}}",
        "[A=a, {name: B, template: b}]",
        "[{name: A, value: a}, {name: B, template: b}]",
    ] {
        let patched = |patch: &str| {
            let base = document(
                "Service",
                "web",
                &format!("run: {{command: a, env: {base}}}"),
            );
            let spec = "bases: [web.yaml]\npatches: [{target: {}, merge: {spec: {run: {env: E}}}}]";
            let overlay = overlay("o", &spec.replace('E', patch));
            Repo::with(&[("web.yaml", &base), ("o.yaml", &overlay)]).load(Some("o"))
        };
        for patch in [
            "{A: null, B: x}",
            "[{name: A, $remove: true}, B=x]",
            "[{name: A, $remove: true}, {name: B, value: x}]",
        ] {
            assert_eq!(
                manifest(&patched(patch))["spec"]["run"]["env"],
                json!({"B": "x"})
            );
        }
        only_fault(&patched("[{name: C, $remove: true}]"), Code::BadOverlay);
    }
}

#[test]
fn an_ignore_file_can_be_utf16() {
    let mut repo = Repo::with(&[("web.yaml", &service("web")), ("dé.yaml", &service("old"))]);
    let path = repo.path().join(".kelsonignore");
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let mut bytes: Vec<u8> = "\u{feff}dé.yaml\r\n"
            .encode_utf16()
            .flat_map(order)
            .collect();
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(good(&repo.load(None)), ["default/web"]);
        assert_eq!(good(&repo.commit(None)), ["default/web"]);

        std::fs::write(&path, bytes.split_at(2).1).unwrap();
        let message = only_fault(&repo.load(None), Code::UnreadableFile)
            .message
            .clone();
        assert!(message.contains("without a byte order mark"), "{message}");

        bytes.push(b'x');
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(only_fault(&repo.load(None), Code::UnreadableFile).line, 2);
    }
}
