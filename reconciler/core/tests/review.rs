//! Plans as reviewers see them, in `comments/`, and the templates of notifications.
//!
//! `KELSON_BLESS=1 cargo test -p kelson-reconciler-core --test core review` writes the comments
//! again; read the difference before you commit it.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::path::Path;

use crate::support::plans::{plan_in, revision, services};
use crate::support::{accepted_all, key, load_commit, service};
use kelson_model::code::Code;
use kelson_model::history::Happening;
use kelson_model::object::ObjectKey;
use kelson_model::preview::{Preview, Waiting};
use kelson_model::source::Fault;
use kelson_reconciler_core::plan::{FieldChange, Plan, ReportLine, SkipReason, Step, StepKind};
use kelson_reconciler_core::render::FileContents;
use kelson_reconciler_core::review::{MAX_COMMENT, Review, markdown, marker_of, plan_annotations};
use kelson_reconciler_core::template::{DEFAULT, check_template, fill};
use serde_json::json;

#[derive(Default)]
struct Case {
    errors: Vec<Fault>,
    warnings: Vec<Fault>,
    plan: Plan,
    preview: Option<Preview>,
    texts: FileContents,
}

impl Case {
    fn review(&self) -> Review<'_> {
        Review {
            source: "Source/shop",
            revision: None,
            errors: &self.errors,
            warnings: &self.warnings,
            plan: &self.plan,
            preview: self.preview.as_ref(),
            texts: &self.texts,
        }
    }

    fn assert_golden(&self, name: &str) {
        let revision = revision('b');
        let found = markdown(&[Review {
            revision: Some(&revision),
            ..self.review()
        }]);
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/comments");
        if std::env::var_os("KELSON_BLESS").is_some() {
            std::fs::write(golden.join(name), &found).unwrap();
        }
        assert_eq!(found, std::fs::read_to_string(golden.join(name)).unwrap());
    }
}

fn field(at: &str, before: &str, after: &str) -> FieldChange {
    FieldChange {
        path: format!("/{}", at.replace('.', "/")),
        at: at.to_owned(),
        before: Some(before.into()),
        after: Some(after.into()),
        origin: None,
    }
}

fn step(kind: StepKind, object: ObjectKey, fields: Vec<FieldChange>) -> Step {
    let step = json!({"wave": 0, "kind": kind, "object": object, "fields": fields});
    serde_json::from_value(step).unwrap()
}

/// `web` grows and has another page, `cart` is new and does not fit, `old` goes.
fn a_usual_change() -> Case {
    let before = accepted_all(&services(&["a", "b", "old", "web"]));
    let web = service("web") + "  instances: 3\n";
    let [a, b, cart] = ["a", "b", "cart"].map(service);
    let after = load_commit(&[
        ("a.yaml", a.as_bytes()),
        ("b.yaml", b.as_bytes()),
        ("cart.yaml", cart.as_bytes()),
        ("web.yaml", web.as_bytes()),
    ]);
    let mut plan = plan_in(&after, &before, &[], false);
    let web = plan.steps.iter_mut().find(|it| it.object == key("web"));
    let page = field("spec.run.files[index.html].digest", "sha256:1", "sha256:2");
    web.unwrap().fields.push(page);
    let framework = |name| ObjectKey::new("Framework", "shop".parse().unwrap(), name);
    for name in ["pack", "spread"] {
        let digest = vec![field("spec.digest", "sha256:3", "sha256:4")];
        let update = step(StepKind::Update, framework(name), digest);
        plan.steps.push(update);
    }
    plan.steps
        .push(step(StepKind::Transfer, key("db"), Vec::new()));
    plan.later
        .push(step(StepKind::Create, key("mail"), Vec::new()));
    plan.report.push(ReportLine {
        object: key("mail"),
        why: SkipReason::WaitsForOthers,
        message: "waits for Service shop/web".to_owned(),
    });
    let start =
        |task| json!({"workload": key("web"), "task": task, "agent": "agt_1", "generation": 2});
    let stop =
        |name, why| json!({"workload": key(name), "task": format!("{name}.0"), "reason": why});
    let preview = json!({"index": 1, "truncated": true, "tried": [framework("pack")],
        "steps": [
            {"step": 1, "launches": [start("web.1")], "stops": [stop("a", "preempted")]},
            {"step": 2, "launches": [], "stops": []},
            {"step": 3, "assumes": "", "launches": [start("web.0")], "stops": [stop("web", "replaced")]}],
        "waiting": [{"workload": key("cart"), "reason": "NoRoom", "message": "no agent has 4 cpus"}]});
    let texts = [("sha256:1", "<h1>\nHello\n"), ("sha256:2", "<h1>\nSale\n")];
    let doubt = Fault::for_file(Code::PolicyWarns, "cart.yaml", "it has no health check", "");
    Case {
        warnings: vec![doubt],
        plan,
        preview: serde_json::from_value(preview).unwrap(),
        texts: texts.map(|(a, b)| (a.to_owned(), b.to_owned())).into(),
        ..Case::default()
    }
}

#[test]
fn a_change_is_reported_with_its_verdict_first_and_its_effect_on_tasks() {
    a_usual_change().assert_golden("change.md");
}

#[test]
fn where_nothing_changes_the_comment_is_short() {
    let same = services(&["web"]);
    let plan = plan_in(&same, &accepted_all(&same), &[], false);
    let case = Case {
        plan,
        ..Case::default()
    };
    case.assert_golden("nothing.md");
}

#[test]
fn a_hold_gives_its_reason_and_how_to_release_it() {
    let before = accepted_all(&services(&["a", "b", "c", "d", "e", "f", "g", "h"]));
    let case = Case {
        plan: plan_in(&services(&["a"]), &before, &[], false),
        ..Case::default()
    };
    case.assert_golden("held.md");
}

#[test]
fn errors_appear_with_their_lines_and_apart_from_policy_denials() {
    let typo = service("web") + "  instnaces: 3\n";
    let loaded = load_commit(&[("web.yaml", typo.as_bytes())]);
    let denied = Fault::for_file(
        Code::PolicyDenies,
        "db.yaml",
        "it runs as root",
        "name a user",
    );
    let case = Case {
        errors: loaded.faults.iter().cloned().chain([denied]).collect(),
        plan: plan_in(&loaded, &accepted_all(&services(&["web"])), &[], false),
        ..Case::default()
    };
    case.assert_golden("errors.md");
}

#[test]
fn cut_connections_and_unchecked_agents_are_in_the_verdict_and_the_comment() {
    let cut = json!({"from": "ingress", "to": "db", "port": 53, "protocol": "udp", "message": "why", "count": 2});
    let unchecked = json!({"agent": "agt_2", "message": "no answer"});
    let preview = Preview {
        cut_connections: vec![serde_json::from_value(cut).unwrap()],
        unchecked_agents: vec![serde_json::from_value(unchecked).unwrap()],
        ..Preview::default()
    };
    let case = Case {
        preview: Some(preview),
        ..Case::default()
    };
    let comment = markdown(&[case.review()]);
    for part in [
        "2 connections would be cut, 1 warning",
        "- 2 connections from ingress to port 53/udp of db: why",
        "! more connections may be cut on agt_2: no answer",
    ] {
        assert!(comment.contains(part), "{comment}");
    }
}

/// This many of everything, with this string in each field that a commit or a scheduler controls.
fn filled(count: usize, text: &str) -> Case {
    let mut case = Case::default();
    let mut preview = Preview::default();
    let kinds = [StepKind::Create, StepKind::Update, StepKind::Delete];
    let model = step(StepKind::Create, key("a"), vec![field(text, "a\nb", text)]);
    for (number, kind) in (0..count).zip(kinds.into_iter().cycle()) {
        let object = key(&format!("{text}{number}"));
        case.plan.steps.push(Step {
            kind,
            object: object.clone(),
            ..model.clone()
        });
        preview.waiting.push(Waiting {
            workload: object,
            reason: text.to_owned(),
            message: text.to_owned(),
        });
        case.errors.push(Fault {
            source_line: text.to_owned(),
            ..Fault::for_file(Code::UnknownField, text, text, text)
        });
    }
    case.warnings = vec![Fault::for_file(
        Code::SuspiciousValue,
        "a.yaml",
        "the one",
        "",
    )];
    case.preview = Some(preview);
    case
}

#[test]
fn a_comment_on_ten_thousand_objects_fits_the_forge_and_counts_the_rest() {
    for (count, text) in [(10_000, "web".to_owned()), (300, "日\u{202e}".repeat(300))] {
        let case = filled(count, &text);
        let comment = markdown(&[case.review()]);
        assert!((MAX_COMMENT / 2..=MAX_COMMENT).contains(&comment.len()));
        assert!(comment.contains("the one"), "a short section is whole");
        let waits = comment.split("\n#### ").nth(2).unwrap();
        assert!(waits.starts_with(&format!("Would not start ({count})")));
        let shown = waits.lines().filter(|it| it.starts_with('!')).count();
        assert!(waits.contains(&format!("**{} more ", count - shown)));
        assert_eq!(comment.matches("more are omitted").count(), 5);
        assert!(plan_annotations(case.review()).len() <= 1_000);
    }
    assert!(markdown(&[filled(30, "web").review()]).contains("<details>"));
}

#[test]
fn untrusted_text_never_leaves_its_block_nor_begins_a_line() {
    for text in [
        "\n```\n@EVIL",
        "\r```\r/merge EVIL",
        "```\n   ```\n</details><img src=EVIL>",
        "` --> [EVIL](https://example.com)\u{2028}\u{85}\u{202e}\x1b[2J",
    ] {
        let case = filled(3, text);
        let comment = markdown(&[Review {
            source: &text.replace("EVIL", ""),
            ..case.review()
        }]);
        let mut is_inside = false;
        for line in comment.split('\n').skip(1) {
            if line == "```diff" || line == "```" {
                assert_eq!(is_inside, line == "```", "{comment}");
                is_inside = !is_inside;
            } else if is_inside {
                let is_led = line.starts_with(['+', '-', '~', '!']) || line.starts_with("    ");
                assert!(is_led, "{line}");
            } else {
                let is_foreign = line.contains("EVIL") || line.contains(['@', '[', '<']);
                assert!(!is_foreign, "{line}");
            }
        }
        assert!(!is_inside && comment.contains("EVIL"));
        assert!(!comment.contains(['\r', '\x1b', '\u{85}', '\u{2028}', '\u{202e}']));
        assert_eq!(marker_of(&comment).unwrap().matches('>').count(), 1);
    }
}

#[test]
fn annotations_are_at_the_manifest_that_causes_them_and_warnings_come_first() {
    let case = a_usual_change();
    let remarks = plan_annotations(case.review());
    let reported = remarks.iter().map(|it| {
        let file = it.origin.map(|origin| origin.file.as_str());
        (it.title, it.is_warning, file)
    });
    let expected = [
        ("Waits", true, Some("cart.yaml")),
        ("Evicted", true, None),
        ("Removed", true, None),
        ("Created", false, Some("cart.yaml")),
        ("Changed", false, Some("web.yaml")),
    ];
    assert_eq!(reported.collect::<Vec<_>>()[..5], expected);
}

#[test]
fn a_template_is_filled_once_and_one_with_a_typo_is_refused() {
    let change = json!({"object": key("web"), "operation": "changed", "generation": 2});
    let happening = json!({"number": 7, "index": 9, "at": "2026-01-02T03:04:05Z",
        "by": {"actor": "ann", "via": "git"}, "source": "dev", "revision": revision('b'),
        "outcome": "applied", "message": "${by}\nsaid", "changes": [change], "more": 2});
    let happening: Happening = serde_json::from_value(happening).unwrap();
    let filled = |template| fill(template, &happening, |value| value).unwrap();
    let short = revision('b').short().to_owned();
    assert_eq!(
        filled(DEFAULT),
        format!("dev {short} applied: ${{by}} said")
    );
    assert_eq!(
        filled("$5 $${by} ${by}: ${changes}"),
        "$5 ${by} ann: changed Service shop/web, and 2 more"
    );
    assert!(
        check_template("${revison}")
            .unwrap_err()
            .contains("revision")
    );
    assert!(check_template("${by").is_err());
    assert!(check_template(&"x".repeat(2_001)).is_err());
}

#[test]
fn one_comment_covers_all_sources_within_its_size() {
    let case = filled(300, "web");
    let names = Vec::from_iter((0..65).map(|it| format!("Environment/{it}-{}", "x".repeat(400))));
    let named = names.iter().map(|source| Review {
        source,
        ..case.review()
    });
    let reviews = Vec::from_iter(named);
    for count in [2, reviews.len()] {
        let comment = markdown(&reviews[..count]);
        assert!(comment.len() <= MAX_COMMENT, "{}", comment.len());
        assert_eq!(comment.matches("\n- `Environment/").count(), count);
        assert_eq!(
            comment.matches("\n### `Environment/").count(),
            count.min(10)
        );
    }
}
