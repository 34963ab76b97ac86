//! Compares the client's record with the allowed outages, the reported status and the database.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::client::{Answer, TIMEOUT};
use crate::status_log::Claim;

/// Every failed write must have been in flight during an allowed outage.
pub(crate) fn check_outages(
    answers: &[Answer],
    allowed: &[Range<Instant>],
    origin: Instant,
) -> Result<()> {
    let failed = answers.iter().filter(|it| !it.overlaps(allowed));
    let failed: Vec<_> = failed
        .filter_map(|it| Some(format!("{:.1?}: {}", it.sent - origin, it.error.as_ref()?)))
        .collect();
    let sample: Vec<_> = failed.iter().step_by(failed.len() / 8 + 1).collect();
    ensure!(
        failed.is_empty(),
        "{} writes failed outside the bounds: {sample:#?}",
        failed.len()
    );
    Ok(())
}

/// No claim may contradict what the client saw throughout the preceding `lag`.
pub(crate) fn check_status(
    answers: &[Answer],
    claims: &[(Instant, Claim)],
    lag: Duration,
    origin: Instant,
) -> Result<()> {
    let failed: Vec<_> = answers
        .iter()
        .filter(|it| it.error.is_some())
        .map(|it| it.sent)
        .collect();
    for pair in claims.windows(2) {
        let (at, claim) = pair[1];
        if at < origin + lag {
            continue;
        }
        ensure!(
            at - pair[0].0 <= lag,
            "status hung for {:.0?}",
            at - pair[0].0
        );
        // An outage lasts for as long as no pause between errors exceeds the client's timeout.
        let around = failed
            .iter()
            .filter(|it| (at - lag - TIMEOUT..at + TIMEOUT).contains(*it));
        let around: Vec<_> = around.copied().collect();
        let is_outage = around.first().is_some_and(|it| *it <= at - lag)
            && around.last().is_some_and(|it| *it >= at)
            && around.windows(2).all(|it| it[1] - it[0] <= TIMEOUT);
        match claim {
            Claim::Healthy if is_outage => {
                bail!("{:.0?}: Healthy after {lag:?} of errors", at - origin)
            }
            Claim::Down if around.is_empty() => {
                bail!("{:.0?}: down after {lag:?} without an error", at - origin)
            }
            Claim::Healthy | Claim::Impaired | Claim::Down | Claim::Unavailable => {}
        }
    }
    Ok(())
}

/// With quorum, status may fail only for as long as an election takes.
pub(crate) fn check_availability(claims: &[(Instant, Claim)], election: Duration) -> Result<()> {
    for failed in claims
        .split(|it| it.1 != Claim::Unavailable)
        .filter(|it| !it.is_empty())
    {
        let lasted = failed[failed.len() - 1].0 - failed[0].0;
        ensure!(
            lasted <= election,
            "status failed for {lasted:.0?} despite quorum"
        );
    }
    Ok(())
}

/// Every acknowledged write is stored, and none twice.
pub(crate) fn check_writes(answers: &[Answer], stored: &[u64]) -> Result<()> {
    let mut unique = BTreeSet::new();
    let repeated: Vec<_> = stored.iter().filter(|it| !unique.insert(**it)).collect();
    ensure!(
        repeated.is_empty(),
        "writes were delivered twice: {repeated:?}"
    );
    let lost = answers
        .iter()
        .filter(|it| it.error.is_none() && !unique.contains(&it.id));
    let lost: Vec<_> = lost.map(|it| it.id).collect();
    ensure!(
        lost.is_empty(),
        "{} acknowledged writes are missing, from {:?}",
        lost.len(),
        lost.first()
    );
    Ok(())
}

#[test]
fn the_verdict_finds_a_long_outage_a_false_status_and_a_lost_write() {
    let (origin, lag) = (Instant::now(), Duration::from_secs(30));
    let at = |second| origin + Duration::from_secs(second);
    let answer = |id| Answer {
        id,
        sent: at(id),
        received: at(id),
        error: (10..50).contains(&id).then(String::new),
    };
    let answers: Vec<_> = (0..100).map(answer).collect();

    let outage = |end| check_outages(&answers, &[at(10)..at(20), at(20)..at(end)], origin).is_ok();
    assert_eq!([outage(50), outage(49)], [true, false]);

    let status =
        |second, claim| check_status(&answers, &[(at(second), claim); 2], lag, origin).is_ok();
    assert_eq!(
        [39, 41, 51].map(|it| status(it, Claim::Healthy)),
        [true, false, true]
    );
    assert_eq!([79, 90].map(|it| status(it, Claim::Down)), [true, false]);
    assert!(status(41, Claim::Unavailable));

    let stored: Vec<_> = (0..100).chain([7]).collect();
    let writes = [0..100, 1..100, 0..101].map(|it| check_writes(&answers, &stored[it]).is_ok());
    assert_eq!(writes, [true, false, false]);
}
