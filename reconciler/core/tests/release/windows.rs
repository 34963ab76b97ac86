//! Windows.

use kelson_model::declared::Window;
use kelson_model::time::WallTime;
use kelson_reconciler_core::window::{check_windows, closed};
use serde_json::{Value, json};

fn windows(json: Value) -> Vec<Window> {
    serde_json::from_value(json).unwrap()
}

fn at(time: &str) -> WallTime {
    let at: jiff::Timestamp = format!("2026-{time}:00Z").parse().unwrap();
    WallTime(at.as_millisecond().try_into().unwrap())
}

/// When it is open from a time on, in UTC.
fn opens(windows: &[Window], time: &str) -> WallTime {
    closed(windows, at(time)).map_or(at(time), |closed| closed.opens.unwrap())
}

#[test]
fn a_window_that_denies_holds_from_its_first_instant_until_its_end() {
    let weekend = windows(json!([{"deny": "0 18 * * 5", "duration": "62h"}]));
    assert_eq!(closed(&[], at("01-02T18:00")), None);
    assert_eq!(closed(&weekend, WallTime(at("01-02T18:00").0 - 1)), None);
    let first = closed(&weekend, at("01-02T18:00")).unwrap();
    assert_eq!(first.opens, Some(at("01-05T08:00")));
    let message = "a window denies changes: 62h from `0 18 * * 5` (UTC)";
    assert_eq!(first.message, message);
    assert_eq!(
        closed(&weekend, WallTime(at("01-05T08:00").0 - 1)),
        Some(first)
    );
    assert_eq!(closed(&weekend, at("01-05T08:00")), None);
}

#[test]
fn outside_of_what_allows_is_denied_and_what_denies_beats_it() {
    let all = windows(json!([
        {"allow": "0 9 * * 1-5", "duration": "8h"},
        {"deny": "0 0 24 12 *", "duration": "106h"},
    ]));
    assert_eq!(opens(&all, "12-23T16:59"), at("12-23T16:59"));
    assert_eq!(opens(&all, "12-22T17:00"), at("12-23T09:00"));
    assert_eq!(opens(&all, "12-23T17:00"), at("12-28T10:00"));
    assert_eq!(opens(&all, "12-24T12:00"), at("12-28T10:00"));
}

#[test]
fn a_window_follows_the_clocks_of_its_zone_when_they_are_set() {
    let night = json!([{"allow": "30 2 * * *", "duration": "20m", "timeZone": "Europe/Berlin"}]);
    let night = windows(night);
    assert_eq!(opens(&night, "03-28T00:00"), at("03-28T01:30"));
    // There is no half past two: it begins when the clocks have jumped.
    assert_eq!(opens(&night, "03-29T00:00"), at("03-29T01:00"));
    assert_eq!(opens(&night, "03-29T01:19"), at("03-29T01:19"));
    assert_eq!(opens(&night, "03-29T01:20"), at("03-30T00:30"));
    // There are two: it begins at the first.
    assert_eq!(opens(&night, "10-25T00:00"), at("10-25T00:30"));
    assert_eq!(opens(&night, "10-25T01:35"), at("10-26T01:30"));
}

#[test]
fn windows_that_never_open_are_answered_all_the_same() {
    let always = windows(json!([{"deny": "* * * * *", "duration": "1h"}]));
    assert_eq!(closed(&always, at("01-01T00:00")).unwrap().opens, None);
}

#[test]
fn an_invalid_window_is_reported_with_its_position_and_blocks_everything() {
    let bad = windows(json!([
        {"duration": "1h"},
        {"allow": "soon", "duration": "1h"},
        {"deny": "0 0 30 2 *", "duration": "1h"},
        {"deny": "0 0 * * *"},
        {"deny": "0 0 * * *", "duration": "1s"},
        {"deny": "0 0 * * *", "duration": "1h", "timeZone": "Mars/Olympus"},
        {"deny": "0 0 29 2 *", "duration": "1h"},
    ]));
    let places: Vec<String> = check_windows(&bad).into_iter().map(|it| it.0).collect();
    assert_eq!(
        places,
        [
            "/0",
            "/1/allow",
            "/2/deny",
            "/3",
            "/4/duration",
            "/5/timeZone"
        ]
    );
    assert!(closed(&bad, at("01-01T12:00")).is_some());
}
