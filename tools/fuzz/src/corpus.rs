//! The committed inputs, among them all that once broke a target.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::panic::catch_unwind;
use std::path::Path;

#[test]
fn every_target_holds_of_its_corpus() {
    let targets = [
        ("loader", crate::loader as fn(&[u8])),
        ("overlays", crate::overlays),
        ("patches", crate::patches),
        ("signatures", crate::signatures),
        ("webhooks", crate::webhooks),
    ];
    let mut broken = Vec::new();
    for (name, target) in targets {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/fuzz-{name}"));
        let files = std::fs::read_dir(folder).unwrap();
        let paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        assert!(!paths.is_empty(), "the corpus of {name} is empty");
        broken.extend(paths.into_iter().filter(|path| {
            let input = std::fs::read(path).unwrap();
            catch_unwind(|| target(&input)).is_err()
        }));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
