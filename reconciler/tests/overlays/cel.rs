//! Policies with `language: cel`.

use kelson_model::code::Code;

use crate::policies::{policy, web};
use crate::support::*;

/// The errors of a repository under a rule.
fn errors(repo: &mut Repo, rule: &str) -> String {
    repo.write("p.yaml", &policy("p", rule, "language: cel"));
    repo.load(None)
        .loaded
        .faults
        .into_iter()
        .map(|it| it.message)
        .collect()
}

#[test]
fn true_rules_admit_and_their_negations_deny() {
    let mut repo = web();
    for rule in [
        "object.spec.instances + 1 == 2 && 7 / 2 == 3 && 1.0 / 4.0 == 0.25 && 1u < 2",
        "'team' in object.metadata.labels && object['metadata'].labels['team'] != 4",
        "!has(object.spec.health) && object.spec.?health.failures.orValue(3) == 3",
        "object.?kind.optMap(k, k + '!') == optional.of('Service!')",
        "object.spec.ports.exists(p, p.port == 80) && (object.nothing || true)",
        "object.spec.ports.exists_one(p, has(p.port)) && [1, 2].filter(object, object > 1) == [2]",
        "{'d': 1, 'b': 2, 'e': 3, 'a': 4, 'c': 5}.map(k, k).join() == 'abcde'",
        "{'c': 3, 'a': 1, 'b': 2}.transformList(k, v, v) == [1, 2, 3]",
        "{'a': 1}.transformMap(k, v, v + 1) == {'a': 2}",
        "cel.bind(run, object.spec.run, run.command.split('-')[0].upperAscii() == 'WEB')",
        "' Aé '.trim().lowerAscii().replace('a', 'bb').substring(1).charAt(1) == 'é'",
        "'aba'.indexOf('b') == 1 && 'aba'.lastIndexOf('a') == 2 && '%s=%d'.format(['a', 1]) == 'a=1'",
        r"object.spec.run.command.matches(r'^[\w.-]{1,63}$') && !matches('é', r'\w') && 'é'.matches('^.{1,253}$')",
        "'a1b22'.find('[0-9]+') == '1' && 'a1b22'.findAll('[0-9]' + '+') == ['1', '22'] && 'aa'.findAll('a', 1) == ['a']",
        "sets.contains([1, 2], [2]) && [2, 1, 2].distinct().sortBy(x, x) == [1, 2]",
        "lists.range(2000).map(x, x + 1).size() == 2000",
        "duration(object.spec.stop.grace) < duration('1m30s') && timestamp('2026-01-02T00:00:00Z').getFullYear() == 2026",
        "type(object.kind) == string && type(duration('1s')) == google.protobuf.Duration",
        "quantity(object.spec.resources.memory) * 8 == quantity('1Gi')",
        "quantity('7') / 8 > 0.5 && quantity('4.5') / 8 > 0.5 && quantity(4) / 8 <= 0.5",
        "0.3 == quantity('0.1') + quantity('200m') && quantity(3) - 1 == 2",
        "quantity('1Gi').isGreaterThan(quantity('512MB')) && quantity('1').sub(2).sign() == -1",
        "quantity('500m').isLessThan(quantity('1')) && quantity('1Ki').add(1).asInteger() == 1025",
        "quantity('0.5').asApproximateFloat() == 0.5 && !quantity('0.5').isInteger()",
        "quantity('1').compareTo(quantity('1000m')) == 0 && !isQuantity('lots')",
    ] {
        assert_eq!(errors(&mut repo, rule), "", "{rule}");
        let denial = errors(&mut repo, &format!("!({rule})"));
        assert!(denial.ends_with(": not so"), "{rule}: {denial}");
    }
}

#[test]
fn patterns_accept_bounded_repetitions() {
    let mut repo = web();
    for pattern in [
        "^[a-z0-9.-]{1,253}$",
        "^.{1,1000}$",
        "^[^/]{1,512}$",
        r"^(\w{1,63}\.){0,10}\w{2,63}$",
    ] {
        let rule =
            format!("object.metadata.name.matches(r'{pattern}') && !''.matches(r'{pattern}')");
        assert_eq!(errors(&mut repo, &rule), "", "{pattern}");
    }
    assert!(errors(&mut repo, "'a'.matches('(a')").contains("unclosed group"));
}

#[test]
fn an_evaluation_error_denies_and_shows_no_value() {
    let mut repo = web();
    for (rule, why) in [
        ("object.spec.health.interval == '1s'", "no field `health`"),
        ("object[object.spec.run.env.KEY]", "lacks a key"),
        ("int(object.spec.run.env.KEY) > 0", "`int`"),
        ("object.spec.run.env.KEY - 1 > 0", "`sub`"),
        ("object.spec.run.env.KEY < 1", "(string, int)"),
        ("'a'.matches(object.spec.run.env.KEY + '(')", "`matches`"),
        ("object.spec.instances", "not bool"),
        ("quantity(1) / 0 == 1", "`/`"),
    ] {
        let denial = errors(&mut repo, rule);
        assert!(
            denial.contains("denies") && denial.contains(why),
            "{rule}: {denial}"
        );
        assert!(!denial.contains("hidden"), "{denial}");
    }
}

#[test]
fn an_invalid_rule_is_reported_at_its_character() {
    let mut repo = web();
    for (rule, at) in [
        ("'éé' == objet.kind", 8),
        ("'éé' = 1", 5),
        ("object.sise()", 11),
        ("'a'.startsWith()", 14),
        ("true || quantity('lots') > 1", 17),
        ("true || duration('1d') > 1", 17),
        ("'a'.matches('(')", 12),
        ("'a'.matches('(a{999}){999}')", 12),
    ] {
        repo.write("p.yaml", &policy("p", rule, "language: cel"));
        let desired = repo.load(None);
        let fault = only_fault(&desired, Code::BadValue);
        assert_eq!(
            (fault.line, fault.column),
            (5, 10 + at),
            "{rule}: {fault:?}"
        );
    }
}

#[test]
fn time_and_memory_are_bounded() {
    let mut repo = web();
    let long = format!("['a']{}[0]", ".map(s, s + s)".repeat(17));
    for value in [
        format!("['a']{}", ".map(s, s + s + s + s)".repeat(25)),
        format!(
            "[1]{}",
            ".map(s, [s, s, {1: s}, optional.of(s)])".repeat(25)
        ),
        format!("[1]{}", ".map(s, [[[[[[[[[[s]]]]]]]]]])".repeat(20)),
        format!(
            "{}object.no{}",
            "[1,2,3,4,5,6,7,8].all(x, ".repeat(12),
            ")".repeat(12)
        ),
        format!("cel.bind(s, {long}, s.replace('', s))"),
        format!("cel.bind(s, {long}, s.indexOf(s))"),
        format!("lists.range(5000).map(x, '').join({long})"),
        format!("{long}.findAll('a*b|a')"),
        "lists.range(9000).distinct()".to_owned(),
        "sets.contains(lists.range(9000), lists.range(9000))".to_owned(),
    ] {
        let denial = errors(&mut repo, &format!("{value} == 0 || true"));
        assert!(
            denial.contains("more than 100000 steps"),
            "{value}: {denial}"
        );
    }
}

#[test]
fn nesting_is_evaluated_up_to_the_limit_and_rejected_beyond_it() {
    let mut repo = web();
    for (before, after) in [
        ("(", ")"),
        ("[", "]"),
        ("{1:", "}"),
        ("dyn(", ")"),
        ("-(", ")"),
        ("", "+1"),
        ("true?1:", ""),
        ("cel.bind(x,", ",x)"),
    ] {
        let nested = |depth| format!("({}1{}) != 0", before.repeat(depth), after.repeat(depth));
        assert_eq!(errors(&mut repo, &nested(37)), "", "{before}{after}");
        let error = errors(&mut repo, &nested(2000 / (before.len() + after.len())));
        assert!(error.contains("40 levels"), "{before}{after}: {error}");
    }
    for part in ["(", "[", "{", "!", "-", ".a", "[0]", ".a()", "?", "<1", "'"] {
        let error = errors(
            &mut repo,
            &format!("object{}", part.repeat(2000 / part.len())),
        );
        assert!(error.starts_with("spec.rule"), "{part}: {error}");
    }
}

#[test]
fn every_unfinished_rule_is_a_validation_error() {
    let mut repo = web();
    let rule = r"({?'é': [?a.?b[?0], -1.5e3, b'\x41', T{f: 0x1u}]}.all(k, has(k.c) ? !k : cel.bind(x, 1, x)))";
    for (end, _) in rule.char_indices().skip(1) {
        let error = errors(&mut repo, &rule[..end]);
        assert!(error.starts_with("spec.rule"), "{end}: {error}");
    }
}
