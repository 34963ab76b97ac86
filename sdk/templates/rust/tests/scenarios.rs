use kelson_sdk::harness::Harness;
use kelson_sdk::serde_json::json;
use scheduler::Whole;

#[test]
fn all_scenarios_pass() {
    let harness = Harness::start().unwrap();
    for file in std::fs::read_dir("scenarios").unwrap() {
        let file = file.unwrap().path();
        if file.extension().is_some_and(|ending| ending == "yaml") {
            let played = harness.play_file::<Whole>(file);
            played.unwrap_or_else(|failure| panic!("{failure}"));
        }
    }
}

#[test]
fn without_agents_it_waits() {
    let steps = json!([{"apply": {"kind": "MyKind", "name": "first"}}]);
    let harness = Harness::start().unwrap();
    let transcript = harness.play::<Whole>(&json!({"steps": steps})).unwrap();
    assert!(transcript.contains("1 waiting"), "{transcript}");
}
