//! Removes secrets from a command's output before a status shows it.
//!
//! *Caveats*: it finds parts of a secret, also percent-encoded or in Base64, but not in any other
//! encoding.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use percent_encoding::percent_encode;

use crate::environment::URL_ESCAPED;

/// The shortest part of a secret that is recognized. Programs print single lines or prefixes.
const WINDOW: usize = 6;

/// Replaces each run of bytes that also occurs in a secret with `***`.
pub fn redact<'a>(output: &[u8], secrets: impl Iterator<Item = &'a [u8]>) -> String {
    let mut places = BTreeMap::<&[u8], Vec<usize>>::new();
    for (at, window) in (1..=WINDOW).flat_map(|it| output.windows(it).enumerate()) {
        places.entry(window).or_default().push(at);
    }
    let mut hidden = vec![false; output.len()];
    for form in secrets.flat_map(|it| encodings(it.trim_ascii())) {
        for window in form.windows(form.len().clamp(1, WINDOW)) {
            for at in places
                .get_mut(window)
                .map(std::mem::take)
                .unwrap_or_default()
            {
                hidden
                    .iter_mut()
                    .skip(at)
                    .take(window.len())
                    .for_each(|it| *it = true);
            }
        }
    }
    let (mut shown, mut was_hidden) = (Vec::new(), false);
    for (byte, is_hidden) in output.iter().zip(hidden) {
        match (is_hidden, was_hidden) {
            (false, _) => shown.push(*byte),
            (true, false) => shown.extend(b"***"),
            (true, true) => {}
        }
        was_hidden = is_hidden;
    }
    String::from_utf8_lossy(&shown).into_owned()
}

fn encodings(secret: &[u8]) -> Vec<Vec<u8>> {
    let mut forms = vec![
        secret.to_vec(),
        percent_encode(secret, URL_ESCAPED).to_string().into_bytes(),
    ];
    // After a prefix such as `user:`, it can start anywhere in a group of three bytes.
    let shifted = (0..3).filter_map(|it| secret.get(it..));
    forms.extend(shifted.map(|it| BASE64_STANDARD_NO_PAD.encode(it).into_bytes()));
    forms
}
