//! Recordings: a bounded ring of a seat's turns, which can be taken again.

use kelson_scheduler_api::SchedulerHost;
use kelson_state::codec::recording;
use kelson_state::codec::recording::TurnReplayer;

use crate::bench::{Bench, request, seat};

#[test]
fn the_newest_turns_are_kept_from_a_restore_on_and_come_to_the_same_again() {
    let bench = Bench::new();
    // It tells how many turns its instance has had, and a pair that changes.
    let mut turn = request("turn turns\nturn get seeds");
    bench.host.turn(&turn).unwrap();
    assert_eq!(bench.host.recording(&turn.seat), None);
    assert!(bench.host.record(&turn.seat, Some(recording::FORMAT)));
    for number in 2..=2100_u64 {
        turn.turn_no = number;
        match number % 3 {
            0 => turn.pairs.remove("seeds"),
            _ => turn
                .pairs
                .insert("seeds".to_owned(), number.to_string().as_bytes().into()),
        };
        bench.host.turn(&turn).unwrap();
    }
    let bytes = bench.host.recording(&turn.seat).unwrap();
    let turns = recording::read(&bytes).unwrap();
    assert_eq!((turns.len(), turns[0].is_restored), (599, true));
    assert!(recording::read(&bytes[..bytes.len() - 1]).is_err());
    assert!(bench.host.record(&turn.seat, None));
    let mut player = TurnReplayer::default();
    for recorded in &turns {
        if recorded.is_restored {
            bench.host.drop_instance(&turn.seat);
        }
        let again = bench.host.turn(&player.next(recorded, &turn.component));
        assert_eq!(again.unwrap().operations, recorded.outcome.operations);
    }
    let others = (0..8).filter(|it| {
        bench
            .host
            .record(&seat(&format!("n{it}")), Some(recording::FORMAT))
    });
    assert_eq!(others.count(), 4);
}
