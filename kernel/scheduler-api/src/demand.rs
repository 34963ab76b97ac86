//! Applies and computes incremental changes to a seat's demand.

use std::collections::BTreeMap;

use crate::limits::MAX_TASKS_PER_SEAT;
use crate::outcome::Demand;

/// Maximum number of demand rows per seat.
pub const MAX_DEMAND_ROWS: usize = 100_000;
/// Maximum number of agents among which a scheduler may choose for one row.
pub const MAX_CHOICES: u32 = 64;
/// Maximum number of tasks in a gang.
pub const MAX_GANG_SIZE: u32 = MAX_TASKS_PER_SEAT;

/// The demand after a turn; `None` if it is unchanged. `whole` replaces the current demand. Each of
/// `changes` then replaces, removes (`count` 0) or adds the row with its key.
///
/// # Errors
/// The result exceeds the row limit.
pub fn demand_after(
    current: &[Demand],
    whole: Option<&[Demand]>,
    changes: &[Demand],
) -> Result<Option<Vec<Demand>>, String> {
    let rows = match (whole, changes) {
        (None, []) => return Ok(None),
        (Some(whole), []) => whole.to_vec(),
        (whole, changes) => apply_changes(whole.unwrap_or(current), changes),
    };
    if rows.len() > MAX_DEMAND_ROWS {
        return Err(format!(
            "the demand would have {} rows; a seat may hold {MAX_DEMAND_ROWS}",
            rows.len()
        ));
    }
    Ok((rows != current).then_some(rows))
}

/// Applies the changes, of which there are usually few.
fn apply_changes(rows: &[Demand], changes: &[Demand]) -> Vec<Demand> {
    let mut new: BTreeMap<u64, &Demand> = changes.iter().map(|row| (row.key, row)).collect();
    let kept = rows.iter().map(|row| new.remove(&row.key).unwrap_or(row));
    let mut after: Vec<Demand> = kept.filter(|row| row.count > 0).cloned().collect();
    let added = changes.iter().filter_map(|row| new.remove(&row.key));
    after.extend(added.filter(|row| row.count > 0).cloned());
    after
}

/// The changes that turn `current` into `wanted`, removals first.
pub fn demand_changes(current: &[Demand], wanted: &[Demand]) -> Vec<Demand> {
    let kept: BTreeMap<u64, &Demand> = wanted.iter().map(|row| (row.key, row)).collect();
    let known: BTreeMap<u64, &Demand> = current.iter().map(|row| (row.key, row)).collect();
    let removed = current.iter().filter(|row| !kept.contains_key(&row.key));
    let removed = removed.map(|row| Demand {
        count: 0,
        ..row.clone()
    });
    let new = wanted.iter().filter(|row| known.get(&row.key) != Some(row));
    removed.chain(new.cloned()).collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::WorkloadId;

    use super::*;
    use crate::outcome::Placement;

    fn row(key: u64, count: u32) -> Demand {
        Demand {
            key,
            workload: WorkloadId(1),
            generation: 1,
            template: 0,
            count,
            placement: Placement::Spread,
            priority: 0,
            agent: None,
            choices: 0,
            together: None,
            spares_others: false,
        }
    }

    #[test]
    fn a_change_replaces_adds_or_removes_the_row_with_its_key() {
        let current = [row(1, 1), row(2, 2), row(3, 3)];
        let changes = [row(2, 5), row(3, 0), row(4, 4)];
        let after = demand_after(&current, None, &changes).unwrap();
        assert_eq!(after.unwrap(), [row(1, 1), row(2, 5), row(4, 4)]);
    }

    #[test]
    fn a_whole_demand_is_applied_before_the_changes() {
        let current = [row(1, 1)];
        let after = demand_after(&current, Some(&[row(7, 1)]), &[row(8, 1)]).unwrap();
        assert_eq!(after.unwrap(), [row(7, 1), row(8, 1)]);
    }

    #[test]
    fn an_unchanged_demand_returns_none() {
        let current = [row(1, 1), row(2, 2)];
        assert_eq!(demand_after(&current, None, &[row(2, 2)]).unwrap(), None);
        assert_eq!(demand_after(&current, None, &[row(9, 0)]).unwrap(), None);
        assert_eq!(demand_after(&current, Some(&current), &[]).unwrap(), None);
        assert_eq!(demand_after(&current, None, &[]).unwrap(), None);
    }

    #[test]
    fn the_diff_of_two_demands_turns_one_into_the_other() {
        let current = [row(1, 1), row(2, 2), row(3, 3)];
        let wanted = [row(2, 2), row(3, 4), row(9, 1)];
        let changes = demand_changes(&current, &wanted);
        assert_eq!(changes, [row(1, 0), row(3, 4), row(9, 1)]);
        let after = demand_after(&current, None, &changes).unwrap();
        assert_eq!(after.unwrap(), wanted);
        assert!(demand_changes(&wanted, &wanted).is_empty());
    }

    #[test]
    fn the_number_of_rows_is_limited() {
        let rows = u64::try_from(MAX_DEMAND_ROWS).unwrap();
        let current: Vec<Demand> = (0..rows).map(|key| row(key, 1)).collect();
        assert!(demand_after(&current, None, &[row(rows, 1)]).is_err());
        assert!(
            demand_after(&current, None, &[row(0, 2)])
                .unwrap()
                .is_some()
        );
    }
}
