//! Commits that try to stall or crash the reconciler.

use std::cell::RefCell;

use kelson_model::code::Code;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};

use crate::policies::{denial_under, web};
use crate::support::*;

fn runner() -> TestRunner {
    TestRunner::new(Config {
        cases: 128,
        failure_persistence: None,
        ..Config::default()
    })
}

#[test]
fn an_overlay_ends_however_much_it_asks_for() {
    let mut repo = web();
    let large = document("Service", "web", &format!("x: {}", "x".repeat(500_000)));
    repo.write("web.yaml", &large);
    let copies = (0..60).map(|it| format!("{{op: copy, from: /spec, path: /spec/x{it}}},"));
    let copies: String = copies.collect();
    let spec = format!("bases: [web.yaml]\npatches: [{{target: {{}}, json: [{copies}]}}]");
    repo.write("o.yaml", &overlay("o", &spec));
    only_fault(&repo.load(Some("o")), Code::TooBig);
    repo.write("web.yaml", &service("web"));
    let deep = "{op: copy, from: /spec, path: /spec/x},".repeat(64);
    repo.write("o.yaml", &overlay("o", &spec.replace(&copies, &deep)));
    assert!(
        only_fault(&repo.load(Some("o")), Code::BadOverlay)
            .message
            .contains("deep")
    );
}

#[test]
fn bases_that_have_not_changed_count_for_the_limit_too() {
    // Each object takes a four-hundredth of the limit, and a little more.
    let patch = format!(
        "{{target: {{}}, merge: {{? {} : null}}}}",
        "x".repeat(480_000)
    );
    let spec = format!("bases: [base]\npatches: [{patch}]");
    let half = |name: &str| {
        let services: Vec<String> = (0..200).map(|n| service(&format!("{name}{n}"))).collect();
        services.join("---\n")
    };
    let mut repo = Repo::with(&[("o.yaml", &overlay("o", &spec))]);
    for name in ["a", "b"] {
        repo.write("base/a.yaml", &half(name));
        assert_eq!(good(&repo.load(Some("o"))).len(), 200);
    }
    repo.write("base/c.yaml", &half("c"));
    let beyond = repo.load(Some("o"));
    only_fault(&beyond, Code::TooBig);
    assert!(names(&beyond).is_empty());
}

#[test]
fn no_rule_panics() {
    let leaves = "object object.spec object.spec.ports x 0 -1 9223372036854775807 0.000001 \
                  99999999999999999999999999999999.0 'é' '1Gi' [] null true ' ( .";
    let forms = "A+B A-B A*B A/B A%B A==B A<B (A)in(B) A&&B A||B A?B:A A[B] [A,B] !A -A has(A.b) \
                 size(A) int(A) quantity(A) duration(A) (A).all(x,B) (A).map(x,B) \
                 (A).contains(B) (A).matches(B)";
    let words = |text: &'static str| select(text.split_whitespace().collect::<Vec<_>>());
    let rule = words(leaves).prop_map(str::to_owned);
    let rule = rule.prop_recursive(4, 16, 2, move |inner| {
        let parts = (words(forms), inner.clone(), inner);
        parts.prop_map(|(form, a, b)| form.replace('A', &a).replace('B', &b))
    });
    let repo = RefCell::new(web());
    let tried = runner().run(&rule, |rule| {
        denial_under(&mut repo.borrow_mut(), &rule);
        Ok(())
    });
    tried.unwrap();
}

#[test]
fn any_overlay_gives_its_object_or_an_error_at_a_real_position_and_never_a_plain_object() {
    let paths = "/spec /spec/run /spec/ports/0 /spec/ports/- /kind /metadata /metadata/name \
                 /spec/run/env/KEY /spec/x /run /spec/command /";
    let values = "null 1 {} [] a $(vars.v) x$(vars.v [{name:_a,_$remove:_true}] {spec:_null} \
                  {run:_null,_command:_a} {env:_{KEY:_1}} [{name:_b,_port:_$(vars.v)}]";
    let words = |text: &'static str| select(text.split_whitespace().collect::<Vec<_>>());
    let ops = words("add remove replace move copy test merge merge");
    let patch = (ops, words(paths), words(paths), words(values));
    let patch = patch.prop_map(|(op, path, from, value)| {
        let value = value.replace('_', " ");
        let body = match op {
            "merge" => {
                let parts = path.rsplit('/').filter(|part| !part.is_empty());
                let part = parts.fold(value, |inner, key| format!("{{'{key}': {inner}}}"));
                format!("merge: {part}")
            }
            _ => format!("json: [{{op: {op}, path: {path}, from: {from}, value: {value}}}]"),
        };
        format!("\n- {{target: {{}}, {body}}}")
    });
    let lost = prop::option::weighted(0.3, any::<prop::sample::Index>());
    let cases = (prop::collection::vec(patch, 1..3), lost);
    let repo = RefCell::new(web());
    let tried = runner().run(&cases, |(patches, lost)| {
        let spec = "bases: [web.yaml]\nvars: {v: 1}\nlabels: {a: '$(vars.v)'}\npatches:";
        let mut text = overlay("o", &(spec.to_owned() + &patches.concat()));
        if let Some(lost) = lost {
            text.remove(lost.index(text.len()));
        }
        let mut repo = repo.borrow_mut();
        repo.write("o.yaml", &text);
        prop_assert!(names(&repo.load(None)).is_empty(), "{text}");
        let rendered = repo.load(Some("o")).loaded;
        prop_assert_eq!(
            rendered.objects.len(),
            usize::from(rendered.faults.is_empty())
        );
        for fault in &rendered.faults {
            let mut lines = fault.related.iter().map(|it| it.line);
            prop_assert!(fault.line.max(fault.end_line) < 20 && lines.all(|it| it < 20));
        }
        Ok(())
    });
    tried.unwrap();
}
