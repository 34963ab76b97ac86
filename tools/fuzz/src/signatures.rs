//! What is handed to `ssh-keygen` and `gpg`: the parts of a signed commit, and the keys of signers.

use kelson_model::declared::{Verify, VerifyMode};
use kelson_reconciler_core::manifest::{PublicKey, SignedCommit, check_verify};

/// Takes the input for a commit, and for a signer.
///
/// # Panics
/// A commit has content that is neither signed nor its signature, a changed one splits into the
/// same parts, or a signer yields more than one key on one line.
pub fn signatures(input: &[u8]) {
    if let Some(signed) = SignedCommit::parse(input) {
        hold_whole(input, &signed);
        hold_changed(input, &signed);
    }
    if let Ok(text) = str::from_utf8(input) {
        hold_signer(text);
    }
}

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

/// The commit is its payload with one header more, behind the committer and before the message.
fn hold_whole(commit: &[u8], signed: &SignedCommit) {
    let mut header = b"gpgsig".to_vec();
    for line in lines(&signed.signature) {
        header.push(b' ');
        header.extend(line);
    }
    let head = || lines(commit).take_while(|line| !line.starts_with(b"gpgsig "));
    assert!(head().any(|line| line.starts_with(b"committer ")));
    assert!(head().all(|line| line != b"\n"), "it is in the message");
    let before = head().collect::<Vec<_>>().concat();
    let behind = signed.payload.strip_prefix(before.as_slice());
    let whole = behind.map(|behind| [&before, &header, behind].concat());
    assert_eq!(whole.as_deref(), Some(commit));
}

/// A commit with a byte added, removed or changed must not have the same parts.
fn hold_changed(commit: &[u8], signed: &SignedCommit) {
    let sum: usize = commit.iter().map(|byte| usize::from(*byte)).sum();
    for at in [sum % commit.len(), commit.len() - 1] {
        for (gone, new) in [(1, ""), (1, "\n"), (0, "\n"), (0, " "), (0, "\0")] {
            let mut changed = commit.to_vec();
            changed.splice(at..at + gone, new.bytes());
            assert!(changed == commit || SignedCommit::parse(&changed).as_ref() != Some(signed));
        }
    }
}

fn hold_signer(text: &str) {
    let signer = PublicKey::parse(text);
    let verify = Verify {
        mode: VerifyMode::Head,
        signers: vec![text.to_owned()],
    };
    assert_eq!(check_verify(&verify).is_empty(), signer.is_some());
    match &signer {
        Some(PublicKey::Ssh { key, name }) => {
            // Anything else would be an option, a pattern or a second line of allowed signers.
            let is_plain = |c: char| c.is_ascii_graphic() && !"\"#*,?!\\".contains(c);
            let words: Vec<&str> = key.split(' ').collect();
            assert!(words.len() == 2 && words.iter().all(|it| it.chars().all(is_plain)));
            assert!(text.trim_start().starts_with(key));
            assert!(!name.is_empty() && !name.contains(char::is_control));
        }
        Some(PublicKey::OpenPgp(block)) => {
            assert!(!block.contains("PRIVATE KEY"));
            assert_eq!(PublicKey::parse(block), signer);
        }
        None => {}
    }
}
