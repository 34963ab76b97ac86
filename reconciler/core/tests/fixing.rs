//! What `kelson validate --fix` writes for one or several typos in a file.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support::{kinds, load_commit};
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::fix;
use proptest::prelude::*;

const GOOD: &str = "\
apiVersion: kelson/v1
kind: Service
metadata:
  name: web
  namespace: shop
  labels:
    team: shop
    tier: front
spec:
  instances: 2
  run:
    command: python3
    args:
      - -m
      - http.server
    env:
      LOG_LEVEL: info
      TIER: front
    workdir: .
  resources:
    cpus: 0.5
    memory: 256Mi
  ports:
    - name: http
  health:
    http:
      port: http
      path: /
    interval: 10s
    timeout: 2s
    grace: 30s
  restart:
    backoff:
      initial: 1s
      max: 300s
  update:
    maxUnavailable: 0
    maxSurge: 1
    onFailure: rollback
";

/// One typo.
#[derive(Debug, Clone, Copy)]
enum Typo {
    /// No space behind the colon of a line.
    Glued(usize),
    /// A field and all below it, two columns further left.
    Dedented(usize),
    /// What is below a field, two columns further left.
    Emptied(usize),
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The lines below a line.
fn below(lines: &[String], at: usize) -> std::ops::Range<usize> {
    let level = indent(&lines[at]);
    let end = (at + 1..lines.len()).find(|it| indent(&lines[*it]) <= level);
    at + 1..end.unwrap_or(lines.len())
}

fn left(line: &str) -> String {
    line.strip_prefix("  ").unwrap_or(line).to_owned()
}

/// The good file with typos, each at a line of the original; of two moves of one block, only the
/// first applies.
fn with_typos(good: &str, typos: &[Typo]) -> String {
    let good: Vec<String> = good.lines().map(str::to_owned).collect();
    let mut lines = good.clone();
    let mut moved = Vec::new();
    for typo in typos {
        if let Typo::Dedented(at) | Typo::Emptied(at) = *typo {
            let block = at..below(&good, at).end;
            let overlaps =
                |other: &std::ops::Range<usize>| other.start < block.end && block.start < other.end;
            if moved.iter().any(overlaps) {
                continue;
            }
            moved.push(block);
        }
        match *typo {
            Typo::Glued(at) => lines[at] = lines[at].replacen(": ", ":", 1),
            Typo::Dedented(at) => {
                lines[at] = left(&lines[at]);
                below(&good, at).for_each(|it| lines[it] = left(&lines[it]));
            }
            Typo::Emptied(at) => below(&good, at).for_each(|it| lines[it] = left(&lines[it])),
        }
    }
    lines.join("\n") + "\n"
}

fn at(start: &str) -> usize {
    GOOD.lines().position(|line| line == start).unwrap()
}

fn faults(text: &str) -> Vec<Fault> {
    load_commit(&[("web.yaml", text.as_bytes())]).faults
}

fn fixed(text: &str) -> String {
    let fixed = fix("web.yaml", text.as_bytes(), &kinds());
    fixed.map_or_else(
        || text.to_owned(),
        |fixed| String::from_utf8(fixed.bytes).unwrap(),
    )
}

fn promises(text: &str) -> Vec<Fault> {
    let is_promise = |fault: &Fault| fault.replacement.as_ref().is_some_and(|it| it.certain);
    faults(text).into_iter().filter(is_promise).collect()
}

/// The lines of fields with a value, but for those of the document itself.
fn glueable() -> Vec<usize> {
    let lines = GOOD.lines().enumerate().skip(2);
    lines
        .filter(|(_, line)| line.contains(": ") && !line.contains("- "))
        .map(|(at, _)| at)
        .collect()
}

const BLOCKS: [&str; 8] = [
    "  instances: 2",
    "  run:",
    "  resources:",
    "  ports:",
    "  health:",
    "  restart:",
    "  update:",
    "    env:",
];

const HOLDERS: [&str; 6] = [
    "  run:",
    "  resources:",
    "  labels:",
    "    env:",
    "  update:",
    "  restart:",
];

#[test]
fn the_file_has_no_error() {
    assert_eq!(faults(GOOD), []);
}

#[test]
fn two_fields_without_a_space_are_both_fixed() {
    let lines = glueable();
    let mut wrong = Vec::new();
    for (index, first) in lines.iter().enumerate() {
        for second in &lines[index..] {
            let text = with_typos(GOOD, &[Typo::Glued(*first), Typo::Glued(*second)]);
            if fixed(&text) != GOOD {
                wrong.push((first + 1, second + 1, faults(&fixed(&text))));
            }
        }
    }
    assert!(wrong.is_empty(), "{}: {wrong:#?}", wrong.len());
}

#[test]
fn a_dedented_block_goes_back_without_those_behind_it() {
    let mut wrong = String::new();
    let whole: Vec<String> = GOOD.lines().map(str::to_owned).collect();
    let block = |name: &str| {
        let start = at(name);
        whole[start..below(&whole, start).end].join("\n") + "\n"
    };
    let head = GOOD.split_once("spec:\n").unwrap().0;
    let names = &BLOCKS[..7];
    for moved in names {
        let others: Vec<&&str> = names.iter().filter(|name| *name != moved).collect();
        for place in [0, 3, others.len()] {
            let mut order: Vec<&str> = others.iter().map(|name| **name).collect();
            order.insert(place, moved);
            let body: String = order.iter().map(|name| block(name)).collect();
            let good = format!("{head}spec:\n{body}");
            let line = good.lines().position(|line| line == *moved).unwrap();
            let text = with_typos(&good, &[Typo::Dedented(line)]);
            let found = fixed(&text);
            if found != good {
                let faults = faults(&text);
                wrong.push_str(&format!("{moved} at {place}: {faults:#?}\n{found}\n"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_sibling_of_the_empty_field_that_takes_it_is_moved_below_it() {
    for holder in [
        "  run:",
        "  resources:",
        "  labels:",
        "    env:",
        "  update:",
    ] {
        let text = with_typos(GOOD, &[Typo::Emptied(at(holder))]);
        assert_eq!(fixed(&text), GOOD, "{holder}: {:#?}", faults(&text));
    }
}

#[test]
fn a_typo_before_a_dedented_block_does_not_keep_it_there() {
    let typos = [
        Typo::Glued(at("    team: shop")),
        Typo::Glued(at("    tier: front")),
        Typo::Dedented(at("  ports:")),
    ];
    assert_eq!(fixed(&with_typos(GOOD, &typos)), GOOD);
}

#[test]
fn the_error_is_at_the_first_field_that_is_indented_less_than_the_others() {
    for less in [1, 2] {
        let text = GOOD.replacen(
            "  instances",
            &format!("{}instances", " ".repeat(2 - less)),
            1,
        );
        let found = faults(&text);
        let line = u32::try_from(at("  instances: 2") + 1).unwrap();
        assert_eq!(found.first().unwrap().line, line, "{text}{found:#?}");
    }
}

fn typo() -> impl Strategy<Value = Typo> {
    let of = |names: &'static [&'static str]| {
        prop::sample::select(names.iter().map(|name| at(name)).collect::<Vec<_>>())
    };
    prop_oneof![
        4 => prop::sample::select(glueable()).prop_map(Typo::Glued),
        2 => of(&BLOCKS).prop_map(Typo::Dedented),
        1 => of(&HOLDERS).prop_map(Typo::Emptied),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// For any few typos, the good file is restored or no promised fix fails. The fix of a single
    /// typo never adds errors.
    #[test]
    fn the_promised_fixes_of_several_typos_are_applied(typos in prop::collection::vec(typo(), 1..4)) {
        let text = with_typos(GOOD, &typos);
        let found = fixed(&text);
        if found != GOOD {
            prop_assert!(promises(&found).is_empty(), "{text}\n{found}\n{:#?}", promises(&found));
        }
        if typos.len() == 1 {
            prop_assert!(found == GOOD || faults(&found).len() <= faults(&text).len(), "{found}");
        }
    }
}
