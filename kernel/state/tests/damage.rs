//! Damaged bytes: decoding any truncated or modified golden returns a result, and allocates no
//! more memory than its size accounts for.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use kelson_state::codec::{Chunk, SnapshotDecoder, TABLES, decode_entry, decode_reply};

/// Tracks peak memory use.
struct Counting;

static TAKEN: AtomicUsize = AtomicUsize::new(0);
static MOST: AtomicUsize = AtomicUsize::new(0);

#[expect(unsafe_code, reason = "a test that counts what is allocated")]
// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let now = TAKEN.fetch_add(layout.size(), Ordering::Relaxed) + layout.size();
        MOST.fetch_max(now, Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        TAKEN.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(place, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// The peak memory that decoding may use: a fixed part, and an amount for each byte.
const FIXED: usize = 256 << 10;
const PER_BYTE: usize = 1 << 10;

/// The peak memory that this allocates.
fn peak_memory(run: impl FnOnce()) -> usize {
    let before = TAKEN.load(Ordering::Relaxed);
    MOST.store(before, Ordering::Relaxed);
    run();
    MOST.load(Ordering::Relaxed).saturating_sub(before)
}

fn unhex(hex: &str) -> Vec<u8> {
    hex::decode(hex).unwrap()
}

/// Decodes every truncation, bit flip and byte set to its maximum, and malformed endings.
fn damage(good: &[u8], read: impl Fn(&[u8])) {
    let read = |bytes: &[u8]| {
        let taken = peak_memory(|| read(bytes));
        let bound = FIXED + PER_BYTE * bytes.len();
        assert!(
            taken <= bound,
            "{taken} bytes of memory for {}",
            bytes.len()
        );
    };
    read(good);
    for cut in 0..good.len() {
        read(&good[..cut]);
    }
    let mut bad = good.to_vec();
    for place in 0..good.len() {
        for bit in 0..8 {
            bad[place] = good[place] ^ (1 << bit);
            read(&bad);
        }
        bad[place] = 0xff;
        read(&bad);
        bad[place] = good[place];
    }
    // The largest number, at every offset.
    let huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
    for place in 0..good.len() {
        let mut bad = good[..place].to_vec();
        bad.extend(huge);
        bad.extend(&good[place..]);
        read(&bad);
    }
}

/// One test, because allocations are counted for the whole process.
#[test]
fn damaged_goldens_are_rejected_or_decoded_without_panic_and_with_bounded_memory() {
    for line in concat!(
        include_str!("state/codec/golden/entries.hex"),
        include_str!("state/codec/golden/unreleased-entries.hex")
    )
    .lines()
    {
        let good = unhex(line.rsplit(' ').next().unwrap());
        decode_entry(&good).unwrap();
        damage(&good, |bytes| drop(decode_entry(bytes)));
        // A truncated entry, or one with trailing bytes, is never valid.
        for cut in 0..good.len() {
            assert!(decode_entry(&good[..cut]).is_err(), "{line} cut at {cut}");
        }
    }
    for line in include_str!("state/codec/golden/replies.hex").lines() {
        let good = unhex(line.rsplit(' ').next().unwrap());
        decode_reply(&good).unwrap();
        damage(&good, |bytes| drop(decode_reply(bytes)));
    }
    let lines = concat!(
        include_str!("state/codec/golden/tables.hex"),
        include_str!("state/codec/golden/unreleased-tables.hex")
    )
    .lines();
    let all: Vec<Chunk> = lines.map(chunk).collect();
    for whole in &all {
        // A table needs only the tables that it references.
        let newest = |table: u32| all.iter().rfind(|chunk| chunk.table == table);
        let before = [7, 10].into_iter().filter(|table| *table < whole.table);
        let needed: Vec<&Chunk> = before.filter_map(newest).collect();
        let read = |bytes: &[u8]| {
            let mut state = SnapshotDecoder::default();
            for chunk in &needed {
                state.add(chunk).unwrap();
            }
            let chunk = Chunk {
                bytes: bytes.to_vec(),
                ..whole.clone()
            };
            state.add(&chunk).map_err(|error| error.to_string())
        };
        let form = (whole.table, whole.version);
        assert_eq!(read(&whole.bytes), Ok(()), "{form:?}");
        damage(&whole.bytes, |bytes| drop(read(bytes)));
    }
}

/// Reads `NAME[@RELEASE] VERSION ROWS:BYTES`.
fn chunk(line: &str) -> Chunk {
    let (head, bytes) = line.rsplit_once(':').unwrap();
    let parts: Vec<&str> = head.split(' ').collect();
    let mut forms = TABLES.iter().map(|table| table.form());
    let name = parts[0].split('@').next().unwrap();
    let form = forms.find(|form| form.name.replace(' ', "-") == name);
    Chunk {
        table: form.unwrap().number,
        version: parts[1].parse().unwrap(),
        rows: parts[2].parse().unwrap(),
        bytes: unhex(bytes),
    }
}
