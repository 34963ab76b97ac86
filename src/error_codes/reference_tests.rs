//! Generates the manual's page of error codes.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use kelson_model::code::{Area, Code};

use super::Explanation;

const INTRODUCTION: &str = "# Error codes

Generated from `src/error_codes`. `kelson explain CODE` prints the same text, without a cluster.
";

const MANIFESTS: &str = "
## Manifests

Validation errors give the file, line and column, and are reported together. By default, valid \
files are applied and the objects in invalid files stay unchanged.
";

const REQUESTS: &str = "
## Requests

The kernel rejected a request or could not serve it. Nothing was changed, unless the entry says \
otherwise.
";

/// The heading is only the code, so that its anchor outlives a change of the title.
fn entry(code: Code) -> String {
    let Explanation { cause, fix, manual } = Explanation::of(code);
    let title = code.title();
    let mut text = format!("\n### {code}\n\n**{title}.** {cause}\n\n**Fix:** {fix}\n");
    if let Some(path) = manual {
        let page = path.strip_prefix("docs/").unwrap();
        text.push_str(&format!("\nSee [{page}](../{page}).\n"));
    }
    text
}

#[test]
fn the_page_of_error_codes_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for (area, heading) in [(Area::Manifests, MANIFESTS), (Area::Requests, REQUESTS)] {
        page.push_str(heading);
        page.extend(Code::in_area(area).map(entry));
    }
    assert_eq!(page.matches("\n### ").count(), Code::ALL.len());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/errors.md");
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).unwrap() == page,
        "docs/reference/errors.md is outdated; run this test with KELSON_BLESS=1"
    );
}
