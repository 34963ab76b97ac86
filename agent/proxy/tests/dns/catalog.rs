//! Snapshots and subscriptions.

use kelson_agent_catalog::{Catalog, Lookup};
use kelson_model::discovery::{Change, Interest, MAX_SUBSCRIPTIONS};

use crate::fixture::{Running, name, query, receive, sample, service, settings, summary, synced};

#[test]
fn a_snapshot_applies_whole_and_reports_only_differences() {
    let catalog = sample();
    let (mut watch, before) = (catalog.watch(), catalog.services());
    assert_eq!(watch.take().services.len(), before.len());
    let copy = catalog.snapshot();
    catalog.apply([Change::Reset, service("shop/interrupted", "")]);
    catalog.disconnect();
    catalog.apply([Change::Reset, service("shop/new", "")]);
    assert_eq!(catalog.services(), before);
    catalog.apply(copy.changes().filter(|it| *it != service("shop/many", "")));
    assert_eq!(
        watch.take().services,
        [name("shop/many"), name("shop/new")].into()
    );
    assert_eq!(catalog.service(&name("shop/many")), None);
}

#[tokio::test(start_paused = true)]
async fn a_lookup_waits_for_the_kernel_once_and_not_during_an_outage() {
    let catalog = Catalog::default();
    assert_eq!(catalog.lookup("shop", "a"), Lookup::Pending(name("shop/a")));
    catalog.answered(&name("shop/a")).await;
    assert_eq!(catalog.lookup("shop", "a"), Lookup::Unknown);
    catalog.apply([Change::Subscribed(name("shop/a"))]);
    assert_eq!(catalog.lookup("shop", "a"), Lookup::Absent);
    catalog.disconnect();
    tokio::time::advance(std::time::Duration::from_secs(4)).await;
    catalog.subscribe(&name("shop/b"));
    assert_eq!(catalog.lookup("shop", "b"), Lookup::Unknown);
}

#[test]
fn a_partial_catalog_fetches_a_service_for_its_first_query() {
    let catalog = sample();
    catalog.apply([synced(false)]);
    let server = Running::at("127.0.0.1:0", catalog.clone(), settings(&[]));
    let waiting = server.send(&query("late.shop.kelson.internal", "A"));
    let interests = server.runtime.block_on(catalog.interests());
    assert_eq!(interests, [Interest::Add(name("shop/late"))]);
    catalog.apply([
        service("shop/late", "10.214.0.9"),
        Change::Subscribed(name("shop/late")),
    ]);
    assert_eq!(summary(&receive(&waiting)), "10.214.0.9");
    let unanswered = server.udp(&query("never.shop.kelson.internal", "A"));
    assert_eq!(summary(&unanswered), "NXDOMAIN");
    assert!(unanswered.authorities.is_empty(), "it must not be cached");
}

#[test]
fn subscriptions_are_bounded_and_missing_names_do_not_evict_services() {
    let catalog = sample();
    catalog.lookup("shop", "web");
    catalog.apply([synced(false)]);
    for number in 0..MAX_SUBSCRIPTIONS {
        catalog.lookup("missing", &number.to_string());
    }
    let names = catalog.open();
    assert_eq!((names.len(), &names[0]), (1025, &name("shop/web")));
    for number in 0..MAX_SUBSCRIPTIONS - 1000 {
        catalog.apply([service(&format!("real/{number}"), "")]);
        catalog.lookup("real", &number.to_string());
    }
    assert_eq!(catalog.open().len(), MAX_SUBSCRIPTIONS);
}
