//! Damaged bytes: whatever is cut off or changed of a golden, reading ends with an answer, and
//! takes no more memory than the bytes can account for.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use kelson_state::codec::{Chunk, SnapshotDecoder, TABLES, decode_entry, decode_reply};

/// Counts what is taken at once.
struct Counting;

static TAKEN: AtomicUsize = AtomicUsize::new(0);
static MOST: AtomicUsize = AtomicUsize::new(0);

#[expect(unsafe_code, reason = "a test that counts what is allocated")]
// SAFETY: every call goes to the system's allocator as it came.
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

/// What reading may take at once: a fixed part, and so much for each byte.
const FIXED: usize = 256 << 10;
const PER_BYTE: usize = 1 << 10;

/// The most that is held while this runs, beside what was held before.
fn most_taken(run: impl FnOnce()) -> usize {
    let before = TAKEN.load(Ordering::Relaxed);
    MOST.store(before, Ordering::Relaxed);
    run();
    MOST.load(Ordering::Relaxed).saturating_sub(before)
}

fn unhex(hex: &str) -> Vec<u8> {
    hex::decode(hex).unwrap()
}

/// Reads every truncation, every flip of a bit, every byte set to its highest, and strange ends.
fn damage(good: &[u8], read: impl Fn(&[u8])) {
    let read = |bytes: &[u8]| {
        let taken = most_taken(|| read(bytes));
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
    // A number as large as there is, at every place.
    let huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
    for place in 0..good.len() {
        let mut bad = good[..place].to_vec();
        bad.extend(huge);
        bad.extend(&good[place..]);
        read(&bad);
    }
}

/// One test, since what is allocated is counted for the whole process.
#[test]
fn damaged_goldens_are_refused_or_read_without_panic_and_within_bounds() {
    for line in concat!(
        include_str!("state/codec/golden/entries.hex"),
        include_str!("state/codec/golden/unreleased-entries.hex")
    )
    .lines()
    {
        let good = unhex(line.rsplit(' ').next().unwrap());
        decode_entry(&good).unwrap();
        damage(&good, |bytes| drop(decode_entry(bytes)));
        // An entry that ends early or goes on is never one.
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
        // Only what a table refers to has to be there before it.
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
