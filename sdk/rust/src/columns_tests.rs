#![expect(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::testing::pages::{of_offer_demands, of_offers, of_refusal_details, of_refusals};

#[test]
fn a_short_column_is_named() {
    let offers = [Offer::default()];
    let (mut page, demands) = (of_offers(&offers), of_offer_demands(&offers));
    page.count.clear();
    let error = offer(&page, &demands, 0).unwrap_err();
    assert_eq!(error, "column count has no row 0");
}

#[test]
fn a_refusal_keeps_what_it_is_about_and_an_unknown_number_is_left_to_its_reason() {
    let known = Refusal {
        subject: 1,
        reason: "no room".into(),
        wish: RefusedWish::Send,
        code: RefusalCode::Beyond,
        slot: 4,
        ..Refusal::default()
    };
    let rows = [known.clone()];
    let (page, mut details) = (of_refusals(&rows), of_refusal_details(&rows));
    assert_eq!(refusal(&page, &details, 0), Ok(known));
    (details.operation, details.code) = (vec![99], vec![99]);
    let read = refusal(&page, &details, 0).unwrap();
    let unknown = (RefusedWish::Other, RefusalCode::Other);
    assert_eq!((read.wish, read.code), unknown);
}
