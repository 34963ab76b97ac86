//! The bytes of each version of each encoding. A golden line has a name, a version and bytes;
//! a released line never changes. The encodings of the unreleased cluster version have
//! files of their own, which `KELSON_BLESS=1` rewrites.

use std::collections::BTreeMap;

use kelson_state::codec::{
    COMMANDS, Chunk, SnapshotDecoder, TABLES, Table, TableEncoding, chunks, command_form,
    decode_entry, decode_reply, encode_entry, encode_reply,
};
use kelson_state::version::CLUSTER_VERSION;

use super::{replies, samples};

/// The newest released cluster version.
const RELEASED: u32 = 4;

/// Compares the unreleased encodings with their file.
fn assert_unreleased(name: &str, written: &str) {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/state/codec/golden");
    let file = format!("{folder}/unreleased-{name}.hex");
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(&file, written).unwrap();
    }
    let golden = std::fs::read_to_string(file).unwrap();
    assert_eq!(written, golden, "if that is meant, run with KELSON_BLESS=1");
}

/// The lines of a golden file by name and version.
fn lines(text: &str) -> BTreeMap<(String, u32), String> {
    let line = |line: &str| {
        let parts: Vec<&str> = line.split_whitespace().collect();
        let [name, version, bytes] = parts[..] else {
            panic!("not a line: {line}");
        };
        (
            (name.to_owned(), version.parse().unwrap()),
            bytes.to_owned(),
        )
    };
    text.lines().map(line).collect()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

pub(crate) fn unhex(hex: &str) -> Vec<u8> {
    hex::decode(hex).unwrap()
}

/// Compares the current encodings with the lines of a file, and reports which are missing or
/// different.
fn assert_lines(written: &BTreeMap<(String, u32), String>, golden: &str) {
    let golden = lines(golden);
    let others: Vec<String> = written
        .iter()
        .filter(|(key, bytes)| golden.get(*key) != Some(*bytes))
        .map(|((name, version), bytes)| format!("{name} {version} {bytes}\n"))
        .collect();
    assert!(others.is_empty(), "no golden matches:\n{}", others.concat());
}

#[test]
fn each_command_has_a_golden_and_matches_its_bytes() {
    let golden = include_str!("golden/entries.hex");
    let mut written = BTreeMap::new();
    for command in samples::commands() {
        let form = command_form(&command);
        let entry = samples::entry(command);
        let level = *form.since.last().unwrap();
        let bytes = encode_entry(&entry, level).unwrap();
        let decoded = decode_entry(&bytes).unwrap();
        assert_eq!((&decoded.entry, decoded.since), (&entry, level));
        let version = u32::try_from(form.since.len()).unwrap();
        written.insert((form.name.to_owned(), version), hex(&bytes));
    }
    let is_new = |name: &str| {
        COMMANDS
            .iter()
            .any(|it| it.name == name && it.since.last() > Some(&RELEASED))
    };
    let (new, released): (BTreeMap<_, _>, _) =
        written.into_iter().partition(|((name, _), _)| is_new(name));
    assert_lines(&released, golden);
    let new = new
        .iter()
        .map(|((name, version), bytes)| format!("{name} {version} {bytes}\n"));
    let new = new.collect::<Vec<_>>().concat();
    assert_unreleased("entries", &new);
    let golden = lines(&format!("{golden}{new}"));
    for form in COMMANDS {
        for version in 1..=u32::try_from(form.since.len()).unwrap() {
            let bytes = golden.get(&(form.name.to_owned(), version));
            let bytes = bytes.unwrap_or_else(|| panic!("{} {version} has no golden", form.name));
            let decoded = decode_entry(&unhex(bytes)).unwrap();
            assert_eq!(
                hex(&encode_entry(&decoded.entry, decoded.since).unwrap()),
                *bytes
            );
        }
    }
}

#[test]
fn each_reply_has_the_bytes_of_its_golden() {
    let mut written = BTreeMap::new();
    for (name, reply) in replies::all() {
        let bytes = encode_reply(&reply, CLUSTER_VERSION).unwrap();
        assert_eq!(decode_reply(&bytes).unwrap(), reply);
        written.insert((name.to_owned(), 1), hex(&bytes));
    }
    assert_lines(&written, include_str!("golden/replies.hex"));
}

/// The chunks of the golden state: of each table those of a released cluster version.
fn golden_chunks(release: u32) -> Vec<Chunk> {
    let golden = lines(include_str!("golden/tables.hex"));
    let chunk = |table: &Table| {
        let TableEncoding {
            number,
            name,
            since,
        } = table.form();
        let version = u32::try_from(since.iter().rposition(|it| *it <= release)? + 1).unwrap();
        // The head holds the cluster version, so each release needs a line for it.
        let name = name.replace(' ', "-");
        let own = golden.get(&(format!("{name}@{release}"), version));
        let line = own.unwrap_or_else(|| &golden[&(name, version)]);
        let (rows, bytes) = line.split_once(':').unwrap();
        Some(Chunk {
            table: number,
            version,
            rows: rows.parse().unwrap(),
            bytes: unhex(bytes),
        })
    };
    TABLES.iter().filter_map(chunk).collect()
}

#[test]
fn each_unreleased_table_has_the_bytes_of_its_golden() {
    let state = samples::state();
    let all = TABLES.iter().zip(chunks(&state).map(Result::unwrap));
    let new = all.filter(|(table, _)| table.form().since.last() > Some(&RELEASED));
    let lines = new.map(|(table, chunk)| {
        let (name, rows) = (table.form().name.replace(' ', "-"), chunk.rows);
        format!("{name} {} {rows}:{}\n", chunk.version, hex(&chunk.bytes))
    });
    assert_unreleased("tables", &lines.collect::<Vec<_>>().concat());
}

#[test]
fn the_rows_of_each_table_are_read_and_written_as_their_golden_has_them() {
    for release in 2..=RELEASED {
        let golden = golden_chunks(release);
        let mut state = SnapshotDecoder::default();
        for chunk in &golden {
            assert!(chunk.rows > 0, "table {} has no row", chunk.table);
            state.add(chunk).unwrap();
        }
        let state = state.finish().unwrap();
        let written: Vec<Chunk> = chunks(&state).map(Result::unwrap).collect();
        assert_eq!(written, golden);
    }
}

#[test]
fn a_state_with_rows_in_every_table_is_read_back_as_it_was() {
    let state = samples::state();
    let tables: Vec<u32> = chunks(&state).map(|chunk| chunk.unwrap().table).collect();
    let all: Vec<u32> = TABLES.iter().map(|table| table.form().number).collect();
    assert_eq!(tables, all);
    assert!(crate::support::world::through_snapshot(&state) == state);
}
