//! Immutable options that are edited in the overlay.

use super::{DEADLINE, Fixture};

#[test]
fn an_edited_immutable_option_causes_a_warning_and_is_held_until_confirmed() {
    let it = Fixture::new();
    it.catalog
        .edit("tiny/package.yaml", "text: {", "text: {immutable: true, ")
        .unwrap();
    it.ok(
        &it.offline(),
        "install tiny --catalog @ --set text=first --set cpus=0.02",
    );
    let (dev, head) = (it.dev(&[]), it.repo.head().unwrap());
    dev.wait_until("it is applied", DEADLINE, |status| {
        status["sources"][0]["applied"] == *head
    })
    .unwrap();
    let plan_after = |from, to| {
        it.repo.edit("kelson/packages/tiny.yaml", from, to).unwrap();
        dev.cli()
            .ok(&["plan", it.repo.path().to_str().unwrap()])
            .unwrap()
    };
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
}
