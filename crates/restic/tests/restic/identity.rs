//! A lost, replaced or mistyped repository is not a new one.

use std::fs;

use kelson_model::backup_status::BackupList;
use kelson_restic::{ErrorKind, Expected, Operation};

use crate::{Site, assert_fails, entries};

fn accept(site: &mut Site) {
    site.access.is_used = false;
    site.access.expected = Expected {
        is_accepted: true,
        ..Expected::default()
    };
}

#[tokio::test]
async fn a_lost_or_replaced_repository_gets_no_backup_until_it_is_accepted() {
    let mut site = Site::new();
    let first = site.back_up("one").await.unwrap().repository;
    let (repository, away) = (site.path("store/shop_data"), site.path("away"));
    fs::rename(&repository, &away).unwrap();
    fs::create_dir(&repository).unwrap();
    assert_fails(site.back_up("two").await, ErrorKind::Unexpected);
    assert_fails(site.execute(Operation::Probe).await, ErrorKind::Unexpected);
    assert!(entries(&repository).is_empty());

    accept(&mut site);
    assert_ne!(site.back_up("two").await.unwrap().repository, first);
    site.access.expected.id = Some(first);
    let error = site.back_up("three").await.unwrap_err();
    assert!(error.message.contains("was replaced"), "{error}");
    assert_fails(
        site.execute(Operation::Scrub(0)).await,
        ErrorKind::Unexpected,
    );
    assert_eq!(entries(&repository.join("snapshots")).len(), 1);

    // Not even an acceptance puts a new key beside old data.
    accept(&mut site);
    for name in ["config", "snapshots", "index"] {
        fs::rename(repository.join(name), site.path(name)).unwrap();
    }
    assert_fails(site.back_up("four").await, ErrorKind::Damaged);
}

#[tokio::test]
async fn a_location_near_a_repository_is_new_only_if_that_one_is_declared() {
    let mut site = Site::new();
    site.open().await.unwrap().prepare().await.unwrap();
    let right = site.access.location.clone();
    for wrong in [
        right.replace("/store", "/stroe"),
        right.replace("/store", ""),
        format!("{right}/shop_data"),
    ] {
        (site.access.location, site.access.expected) = (wrong, Expected::default());
        let error = site.execute(Operation::List).await.unwrap_err();
        assert!(
            error.message.contains(&format!("{right} has one")),
            "{error}"
        );
        site.access.expected.declared = vec![right.clone()];
        assert_eq!(
            site.execute(Operation::List).await,
            Ok(BackupList::default())
        );
        site.access.expected.former_location = Some("file:///mnt".to_owned());
        assert_fails(site.execute(Operation::List).await, ErrorKind::Unexpected);
    }
}
