//! What policies deny, and what their rules evaluate to.

use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::spec::Spec;
use kelson_reconciler::validation;
use serde_json::json;

use crate::support::*;

pub(crate) fn policy(metadata: &str, rule: &str, more: &str) -> String {
    let spec = format!("rule: {}\nmessage: not so\n{more}", json!(rule));
    document("Policy", metadata, &spec)
}

fn in_force(rule: &str) -> Vec<(ObjectKey, Spec)> {
    let spec = json!({"rule": rule, "message": "not so"});
    vec![(key("Policy", "default", "p"), spec.into())]
}

/// The denial of a Service under a rule.
pub(crate) fn denial_under(repo: &mut Repo, rule: &str) -> String {
    repo.write("p.yaml", &policy("p", rule, ""));
    let faults = repo.load(None).loaded.faults.into_iter();
    faults.map(|fault| fault.message).collect()
}

pub(crate) fn web() -> Repo {
    let spec =
        "run: {command: web-1.2, env: {KEY: hidden}}\nports: [{name: a}, {name: b, port: 80}]";
    let web = document("Service", "web, labels: {team: shop}", spec);
    Repo::with(&[("web.yaml", &web)])
}

#[test]
fn an_unambiguous_rule_needs_no_language() {
    let mut repo = web();
    for rule in [
        "object.kind == 'Service' && object.metadata.namespace == \"default\"",
        "1 + 2 * 3 == 7 && -1 - 1 == -2 && 1.5 > 1 && object.kind != null",
        "'team' in object.metadata.labels && object.metadata.labels['team'] in ['a', 'shop']",
        "!has(object.spec.health) && object.spec.instances == 1 // a default",
        "object.spec.run.command.matches(r'^web-\\d+\\.\\d+$')",
        "'abc'.startsWith('a') && 'abc'.endsWith('c') && 'abc'.contains('b') && 'a' < 'b'",
        "quantity(object.spec.resources.memory) * 8 == quantity('1Gi')",
        "quantity(object.spec.resources.cpus) < 0.25 && int('12') == int(12.9)",
        "quantity('500m') == 0.5 && quantity('1.5Gi') == quantity('1536Mi')",
        "object.spec.ports.map(p, p.name + '!') == ['a!'] + ['b!']",
        "object.spec.ports.exists_one(p, has(p.port)) && object.spec.run.env.all(k, k == 'KEY')",
        "size(object.spec.ports.filter(p, p.name != 'a')) == 1 ? 'é'.size() == 1 : false",
        "object.spec.ports.exists(p, p.port == 80) && (object.nothing || true)",
    ] {
        assert_eq!(denial_under(&mut repo, rule), "", "{rule}");
        let denial = denial_under(&mut repo, &format!("!({rule}\n)"));
        assert!(denial.ends_with(": not so"), "{rule}: {denial}");
    }
}

#[test]
fn a_rule_that_cannot_be_evaluated_denies_with_a_reason_and_shows_no_value() {
    let mut repo = web();
    for (rule, why) in [
        ("object.spec.health.interval == '1s'", "no field `health`"),
        (
            "object.spec.resources.cpus != 4",
            "expected string, found int",
        ),
        ("int(object.spec.run.env.KEY) > 0", "`int`"),
        ("object.spec.instances", "not bool"),
        ("9223372036854775807 + 1 > 0", "overflows"),
    ] {
        let denial_under = denial_under(&mut repo, rule);
        assert!(
            denial_under.contains("denies") && denial_under.contains(why),
            "{denial_under}"
        );
        assert!(!denial_under.contains("hidden"));
    }
}

#[test]
fn an_ambiguous_rule_without_a_language_is_rejected_and_an_active_one_denies() {
    for rule in [
        "duration(object.spec.stop.grace) > 1000",
        "quantity('7') / 8 == 0.875",
        "0.1 + 0.2 == 0.3",
        "8 * quantity('1') > 1",
        "1 < quantity('2')",
        "int(quantity('7')) == 7",
        "!(object.spec.resources.cpus in [4, 8])",
        "object.metadata.name.matches('^.{1,5}$')",
    ] {
        for language in ["", "language: legacy"] {
            let mut repo = web();
            repo.write("p.yaml", &policy("p", rule, language));
            let desired = repo.load(None);
            let hint = &only_fault(&desired, Code::BadValue).hint;
            assert!(hint.contains("add `language: cel`"), "{rule}: {hint}");
        }
        let mut repo = web();
        repo.loader.set_external_policies(in_force(rule));
        let desired = repo.load(None);
        let message = &only_fault(&desired, Code::PolicyDenies).message;
        assert!(message.contains("needs `language: cel`"), "{message}");
    }
}

#[test]
fn a_stored_rule_of_the_old_dialect_denies_and_names_a_rewrite_that_works() {
    for (old, rewrite, new) in [
        (
            "duration('2d') > 1000",
            "duration('24h')",
            "duration('48h') > duration('1s')",
        ),
        (
            "quantity('7') / 8 == 0.875",
            "quantity(a) / b",
            "quantity(7) / 8 == quantity('0.875')",
        ),
        (
            "int(quantity('7.5')) == 7",
            "asApproximateFloat",
            "int(quantity('7.5').asApproximateFloat()) == 7",
        ),
        (
            "'é'.matches('^.{2}$')",
            "size(bytes(text))",
            "size(bytes('é')) == 2",
        ),
        (
            "quantity('4') in [4, 8]",
            ".exists(n,",
            "[4, 8].exists(n, quantity('4') == quantity(n))",
        ),
        (
            "1 < quantity('2')",
            "wrap the left operand",
            "quantity(1) < quantity('2')",
        ),
        (
            "0.1 + 0.2 == 0.3",
            "quantity('0.1') + 0.2",
            "quantity('0.1') + 0.2 == quantity('0.3')",
        ),
    ] {
        let faults = |language: &str, rule: &str| {
            let spec = json!({"language": language, "rule": rule, "message": "not so"});
            let mut repo = web();
            let stored = vec![(key("Policy", "default", "p"), spec.into())];
            repo.loader.set_external_policies(stored);
            repo.load(None).loaded.faults
        };
        let denials = faults("legacy", old);
        assert_eq!(denials.len(), 1, "{old}");
        let denial = denials.first().unwrap();
        assert_eq!(denial.code, Code::PolicyDenies);
        assert!(denial.message.contains(rewrite), "{}", denial.message);
        assert_eq!(faults("cel", new), [], "{new}");
    }
}

#[test]
fn a_policy_holds_in_its_namespace_and_below_for_what_it_matches() {
    let mut repo = Repo::with(&[
        ("a.yaml", &service("a, namespace: shop")),
        ("b.yaml", &service("b, namespace: shop/eu, labels: {x: z}")),
        ("c.yaml", &service("c, namespace: shopping")),
    ]);
    for (namespace, about, denied) in [
        ("default", "{}", "abc"),
        ("shop", "{}", "ab"),
        ("shop", "{namespaces: [shopping]}", ""),
        ("default", "{namespaces: [shop/eu, shopping]}", "bc"),
        ("default", "{labels: {x: z}, kinds: [Service]}", "b"),
        ("default", "{kinds: [Job]}", ""),
    ] {
        let (metadata, about) = (
            format!("p, namespace: {namespace}"),
            format!("match: {about}"),
        );
        repo.write("p.yaml", &policy(&metadata, "false", &about));
        let bad = repo.load(None).loaded.invalid_files.into_iter();
        assert_eq!(
            bad.collect::<String>().replace(".yaml", ""),
            denied,
            "{about}"
        );
    }
}

#[test]
fn a_warning_blocks_nothing() {
    let mut repo = web();
    repo.write("p.yaml", &policy("p", "false", "action: warn"));
    let desired = repo.load(None);
    assert_eq!(good(&desired).len(), 2);
    let checked = validation(&desired);
    assert!(checked.valid && checked.warnings[0].code == Code::PolicyWarns);
}

#[test]
fn a_policy_of_another_source_cannot_be_overridden_and_locks_out_no_repair() {
    let mut repo = web();
    repo.write("p.yaml", &policy("p", "true", ""));
    repo.write("e.yaml", &document("Environment", "e", "overlay: e"));
    repo.loader.set_external_policies(in_force("false"));
    let desired = repo.load(None);
    assert_eq!(only_fault(&desired, Code::PolicyDenies).file, "web.yaml");
    assert_eq!(names(&desired), ["default/e", "default/p"]);
}

#[test]
fn a_typo_in_a_policy_does_not_lift_it_and_a_repair_or_a_removal_does() {
    let mut repo = web();
    repo.loader.set_own_policies(in_force("false"));
    assert!(denial_under(&mut repo, "fals").contains("denies"));
    assert_eq!(denial_under(&mut repo, "true"), "");
    repo.write("p.yaml", "");
    assert_eq!(good(&repo.load(None)), ["default/web"]);
}

#[test]
fn only_changed_objects_are_evaluated() {
    let mut repo = web();
    repo.write("a.yaml", &service("a"));
    denial_under(&mut repo, "true");
    repo.write("a.yaml", &service("b"));
    denial_under(&mut repo, "true");
    assert_eq!(repo.loader.evaluated(), 3);
}

#[test]
fn an_ignored_field_is_not_evaluated_with_its_value_in_git() {
    let ignoring = "web, lifecycle: {ignore: [{path: /spec/instances, owner: scaler}]}";
    let web = document("Service", ignoring, "run: {command: web}");
    let mut repo = Repo::with(&[("web.yaml", &web)]);
    assert!(denial_under(&mut repo, "object.spec.instances <= 3").contains("cannot be evaluated"));
    assert!(denial_under(&mut repo, "object.spec.instances != 1").contains("not so"));
}
