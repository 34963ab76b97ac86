use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::request::{SetField, Stage};
use kelson_state::command::{Command, ForgetBlobs, RecordBlobs};
use kelson_state::record::MAX_BLOBS;
use serde_json::{Value, json};

use crate::support::world::{World, desired, install, ns, revision, service, spec};

fn blob(name: &str) -> Digest {
    Digest::of(name.as_bytes())
}

fn record(world: &mut World, names: &[&str]) {
    let blobs = names.iter().map(|name| (blob(name), 9)).collect();
    world.done(Command::RecordBlobs(RecordBlobs { blobs }));
}

fn forget(world: &mut World, names: &[&str]) {
    let blobs = names.iter().map(|name| blob(name)).collect();
    world.done(Command::ForgetBlobs(ForgetBlobs { blobs }));
}

/// A Service with a file of the commit.
fn with_file(name: &str) -> Value {
    let mut spec = spec("a", 1);
    spec["run"]["files"] = json!([{"path": "f", "source": "f", "digest": blob(name)}]);
    spec
}

fn birds() -> ObjectKey {
    ObjectKey::new("Framework", ns("shop"), "birds")
}

fn staging(objects: Vec<kelson_model::object::DesiredObject>) -> Command {
    Command::Stage(Stage {
        source: "other".to_owned(),
        revision: revision(99),
        part: 0,
        objects,
        prune: Vec::new(),
    })
}

#[test]
fn a_blob_reference_is_refused_until_the_members_have_the_blob() {
    let mut world = World::new();
    let service = desired(&service("web"), with_file("page"));
    let framework = desired(&birds(), json!({"digest": blob("wasm")}));
    let mut from_git = install("wasm");
    (from_git.key, from_git.is_built_in) = (birds(), false);
    for object in [&service, &framework] {
        let refusal = world.refused(staging(vec![object.clone()]));
        assert_eq!(refusal.code, Code::BlobMissing);
    }
    world.commit(vec![desired(&birds(), json!({}))], Vec::new());
    let install = Command::InstallFramework(Box::new(from_git));
    assert_eq!(world.refused(install).code, Code::BlobMissing);
    record(&mut world, &["page", "wasm"]);
    world.commit(vec![service.clone(), framework], Vec::new());
    let by_hand = Command::SetField(SetField {
        object: service.key,
        path: "/spec/run/files/0/digest".to_owned(),
        value: json!(blob("other")),
    });
    assert_eq!(world.refused(by_hand).code, Code::BlobMissing);
}

#[test]
fn a_blob_stays_while_a_row_references_it_and_for_an_hour_after_it_was_stored() {
    let mut world = World::new();
    record(&mut world, &["staged", "first", "second", "loose"]);
    world.commit(
        vec![desired(&service("web"), with_file("first"))],
        Vec::new(),
    );
    world.commit(
        vec![desired(&service("web"), with_file("second"))],
        Vec::new(),
    );
    world.done(staging(vec![desired(&service("api"), with_file("staged"))]));
    let all = ["staged", "first", "second", "loose"];
    forget(&mut world, &all);
    assert_eq!(world.state.blobs.len(), 4, "they are new");
    world.wait(ForgetBlobs::GRACE_PERIOD.0);
    record(&mut world, &["loose"]);
    forget(&mut world, &all);
    assert_eq!(world.state.blobs.len(), 4, "it was stored again");
    world.wait(ForgetBlobs::GRACE_PERIOD.0);
    forget(&mut world, &all);
    let left: Vec<&Digest> = world.state.blobs.keys().collect();
    let mut named = [blob("staged"), blob("first"), blob("second")];
    named.sort();
    assert_eq!(left, named.iter().collect::<Vec<_>>());
    // The rollback targets are deleted with their object.
    world.commit(Vec::new(), vec![service("web")]);
    forget(&mut world, &all);
    assert_eq!(
        world.state.blobs.keys().collect::<Vec<_>>(),
        [&blob("staged")]
    );
}

#[test]
fn the_number_of_blobs_is_limited() {
    let mut world = World::new();
    let mut last = Ok(());
    let parts = 2 * MAX_BLOBS / RecordBlobs::MAX_PER_ENTRY;
    for part in 0..parts {
        let names = (0..RecordBlobs::MAX_PER_ENTRY).map(|n| (blob(&format!("{part} {n}")), 1));
        let blobs = names.collect();
        let entry = Command::RecordBlobs(RecordBlobs { blobs });
        let entry = world.entry(kelson_model::principal::Principal::kernel(), entry);
        let index = kelson_model::id::Index(world.state.index.0 + 1);
        if let kelson_state::Reply::Refused(refusal) =
            kelson_state::apply(&mut world.state, index, &entry)
        {
            last = Err(refusal.code);
        }
    }
    assert_eq!(last, Err(Code::RequestLimitExceeded.into()));
    assert_eq!(world.state.blobs.len(), MAX_BLOBS);
    let blobs = vec![(blob("x"), 1); RecordBlobs::MAX_PER_ENTRY + 1];
    let refusal = world.refused(Command::RecordBlobs(RecordBlobs { blobs }));
    assert_eq!(refusal.code, Code::RequestLimitExceeded);
}
