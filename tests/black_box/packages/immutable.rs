//! Immutable options that are edited in the overlay, patched, or overridden by an outer overlay.

use super::{DEADLINE, Fixture};

#[test]
fn an_edited_immutable_option_is_named_in_the_plan_and_held_until_confirmed() {
    let it = Fixture::new();
    it.catalog
        .edit("tiny/package.yaml", "text: {", "text: {immutable: true, ")
        .unwrap();
    let added = "{spec: {run: {env: {LABEL: \"of $(vars.text)\"}}}}";
    let profile = format!("[dev.yaml], patches: [{{target: {{kind: Service}}, merge: {added}}}]");
    it.catalog
        .edit("tiny/profiles/production.yaml", "[dev.yaml]", &profile)
        .unwrap();
    it.ok(
        &it.offline(),
        "install tiny --profile dev --catalog @ --set text=first --set cpus=0.02",
    );
    let (dev, head) = (it.dev(&[]), it.repo.head().unwrap());
    dev.wait_until("it is applied", DEADLINE, |status| {
        status["sources"][0]["applied"] == *head
    })
    .unwrap();
    let plan_after = |from: &str, to: &str| {
        it.repo.edit("kelson/packages/tiny.yaml", from, to).unwrap();
        dev.cli()
            .ok(&["plan", it.repo.path().to_str().unwrap()])
            .unwrap()
    };
    let plan = plan_after("dev.yaml", "production.yaml");
    assert!(
        plan.contains("LABEL") && !plan.contains("immutable"),
        "{plan}"
    );
    plan_after("production.yaml", "dev.yaml");
    let plan = plan_after("0.02", "0.03");
    assert!(!plan.contains("immutable"), "{plan}");
    let plan = plan_after("first", "second");
    assert!(
        plan.contains(r#"immutable, but changes from "first" to "second""#),
        "{plan}"
    );
    let edited = it.repo.commit("edit the options").unwrap();
    dev.wait_until("it is held", DEADLINE, |status| {
        let source = &status["sources"][0];
        source["held"]["reason"] == "ImmutableOption" && source["applied"] == *head
    })
    .unwrap();
    dev.cli().ok(&["confirm", &edited]).unwrap();
    let applies = |commit: &str| {
        dev.wait_until("it is applied", DEADLINE, |status| {
            status["sources"][0]["applied"] == commit
        })
        .unwrap();
    };
    applies(&edited);
    plan_after("0.03", "0.04");
    applies(&it.repo.commit("edit a mutable option").unwrap());

    let patch = |text: &str| {
        let merge = format!("{{spec: {{run: {{env: {{{text}}}}}}}}}");
        format!("  patches: [{{target: {{kind: Service}}, merge: {merge}}}]\n  vars:")
    };
    let other = patch("OTHER: a");
    let plan = plan_after("  vars:", other.as_str());
    assert!(!plan.contains("immutable"), "{plan}");
    let plan = plan_after("OTHER", "TEXT");
    assert!(
        plan.contains("a patch changes /spec/run/env/TEXT"),
        "{plan}"
    );
    plan_after("TEXT", "OTHER");
    let outer = "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {name: outer}\n\
                 spec: {deploy: true, bases: [packages/tiny.yaml], vars: {text: third}}\n";
    // A suspension only delays the change, so it does not lift the hold.
    dev.cli()
        .ok(&["suspend", "Service/tiny", "--reason", "a test"])
        .unwrap();
    it.repo.write("kelson/outer.yaml", outer).unwrap();
    it.repo.commit("override the option").unwrap();
    dev.wait_until("it is held again", DEADLINE, |status| {
        let message = status["sources"][0]["held"]["message"].as_str();
        message.is_some_and(|it| it.contains("from second to third in kelson/outer.yaml"))
    })
    .unwrap();
}
