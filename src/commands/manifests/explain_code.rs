//! `kelson explain CODE`: the cause and fix of an error code.

use anyhow::Result;
use kelson_model::code::ToldCode;
use serde_json::json;

use crate::context::Context;
use crate::error_codes::Explanation;
use crate::exit::{Exit, Failure};
use crate::output::{Tint, print};

/// Reads `K` and at least three digits as a code, so that a dropped digit is not taken for a kind.
pub(super) fn parse(word: &str) -> Option<ToldCode> {
    let digits = word.strip_prefix(['K', 'k'])?;
    let is_code = digits.len() >= 3 && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_code.then(|| ToldCode::from(word.to_ascii_uppercase()))
}

pub(super) fn run(asked: &ToldCode, context: &Context) -> Result<Exit> {
    let code = asked.known().ok_or_else(|| {
        Failure::new(
            Exit::Refused,
            format!("unknown error code {:?}", asked.id()),
        )
        .with_hint("a code is K and four digits; one from a newer cluster needs a newer binary")
    })?;
    let Explanation { cause, fix, manual } = Explanation::of(code);
    let title = code.title();
    let answer = json!({
        "code": code.id(),
        "title": title,
        "cause": cause,
        "fix": fix,
        "manual": manual,
    });
    print(context.format(), &answer, |_| {
        let heading = format!("{code}: {title}");
        let heading = context.palette().paint(Tint::Strong, &heading);
        let mut text = format!("{heading}\n\nCause: {cause}\n\nFix: {fix}\n");
        if let Some(page) = manual {
            text.push_str(&format!("\nManual: {page}\n"));
        }
        text
    })?;
    Ok(Exit::Success)
}
