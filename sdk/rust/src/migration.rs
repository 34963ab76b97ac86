//! Migrates stored values whose format differs between versions of a scheduler.

use crate::controller::STATE_FULL;
use crate::kept;
use crate::scheduler_api::Reads;
use crate::spec::Spec;
use crate::turn::Turn;

/// The name under which the format version of a workload's values is stored.
const FORM: &str = "#form";

/// Migrates the values of a workload to the current format.
pub(crate) fn migrate<S: Spec>(workload: u64, turn: &mut Turn<'_>) -> Result<(), String> {
    bring_to(S::KEPT_FORM, S::migrate, workload, turn)
}

fn bring_to(
    own: u32,
    migrate: fn(u64, u32, &mut Turn<'_>) -> Result<(), String>,
    workload: u64,
    turn: &mut Turn<'_>,
) -> Result<(), String> {
    // Reads show the migrated values, but the kernel will refuse the writes.
    if turn.unmigrated.contains(&workload) {
        return Err(STATE_FULL.to_owned());
    }
    let found = form_of(workload, turn.read)?;
    if found > own {
        return Err(other_form(found, own));
    }
    if found < own {
        if !kept::keys(turn.read, workload).is_empty() {
            turn.draft.open();
            let outcome = turn.sparing_tasks(|turn| migrate(workload, found, turn));
            let writes = turn.draft.close();
            outcome?;
            // Deletions come first, since they free space.
            for (key, _) in writes.iter().filter(|(_, value)| value.is_none()) {
                turn.delete_state(key);
            }
            for (key, value) in &writes {
                if let Some(value) = value {
                    turn.set_state(key, value);
                }
            }
        }
        turn.keep(workload, FORM, &own);
        if turn.read.state_left() == 0 {
            turn.unmigrated.push(workload);
            return Err(STATE_FULL.to_owned());
        }
        // Later passes of this turn write the new format, even if this group is refused.
        turn.begin_group();
    }
    Ok(())
}

/// Rejects a read of values that are not migrated yet.
pub(crate) fn check_form<S: Spec>(workload: u64, read: Reads<'_>) -> Result<(), String> {
    match form_of(workload, read)? {
        found if found == S::KEPT_FORM || kept::keys(read, workload).is_empty() => Ok(()),
        found => Err(other_form(found, S::KEPT_FORM)),
    }
}

fn form_of(workload: u64, read: Reads<'_>) -> Result<u32, String> {
    Ok(read.kept(workload, FORM)?.unwrap_or(0))
}

fn other_form(found: u32, own: u32) -> String {
    format!("stored state has form {found}, but this version requires form {own}")
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use schemars::JsonSchema;
    use serde::Deserialize;

    use super::*;
    use crate::draft::Draft;
    use crate::testing::Stage;
    use crate::work::Work;

    /// Stores `seeds`, in a unit that each format divides by ten.
    #[derive(Deserialize, JsonSchema)]
    struct Feeder<const FORM: u32> {}

    impl<const FORM: u32> Spec for Feeder<FORM> {
        const KEPT_FORM: u32 = FORM;

        fn tend(&self, _: &mut Work<'_, '_>) -> Result<(), String> {
            Ok(())
        }

        fn migrate(workload: u64, from: u32, turn: &mut Turn<'_>) -> Result<(), String> {
            let seeds: u32 = turn.read.kept(workload, "seeds")?.ok_or("no seeds")?;
            turn.keep(workload, "seeds", &(seeds * 10_u32.pow(FORM - from)));
            turn.discard(workload, "husks");
            turn.keep(workload, "water", &1);
            assert_eq!(turn.read.kept(workload, "water"), Ok(Some(1)));
            let names = ["seeds", "water"].map(|name| kept::key(workload, name));
            assert_eq!(turn.read.keys("of/", &kept::key(workload, "a")), names);
            (seeds != 13).then_some(()).ok_or("unlucky".to_owned())
        }
    }

    #[test]
    fn values_are_migrated_once_and_never_backwards_and_a_new_workload_needs_none() {
        let stage = Stage::default();
        let draft = Draft::default();
        let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
        turn.keep(1, "seeds", &3);
        for _ in 0..2 {
            migrate::<Feeder<1>>(1, &mut turn).unwrap();
        }
        migrate::<Feeder<3>>(1, &mut turn).unwrap();
        assert_eq!(turn.read.kept(1, "seeds"), Ok(Some(3000)));
        assert_eq!(turn.group, 2, "what follows a migration is another group");
        assert!(check_form::<Feeder<4>>(1, turn.read).is_err());
        let older = migrate::<Feeder<0>>(1, &mut turn).unwrap_err();
        assert!(older.contains("has form 3"), "{older}");
        migrate::<Feeder<3>>(2, &mut turn).unwrap();
        turn.keep(2, "seeds", &5);
        migrate::<Feeder<3>>(2, &mut turn).unwrap();
        assert_eq!(turn.read.kept(2, "seeds"), Ok(Some(5)));
    }

    #[test]
    fn a_migration_that_fails_has_written_nothing() {
        let stage = Stage::default();
        let draft = Draft::default();
        let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
        turn.keep(1, "seeds", &13);
        turn.keep(1, "husks", &2);
        let before = (kept::keys(turn.read, 1), turn.bytes_left());
        assert_eq!(migrate::<Feeder<1>>(1, &mut turn).unwrap_err(), "unlucky");
        assert_eq!(turn.read.kept(1, "seeds"), Ok(Some(13)));
        assert_eq!((kept::keys(turn.read, 1), turn.bytes_left()), before);
    }

    #[test]
    fn a_migration_that_fails_has_ended_and_forgotten_no_task() {
        let (stage, draft) = (Stage::default(), Draft::default());
        let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
        turn.keep(1, "seeds", &3);
        turn.forget(7);
        let failing = |_, _, turn: &mut Turn<'_>| {
            turn.forget(8);
            turn.kill(9, crate::KillReason::Replaced);
            Err("unlucky".to_owned())
        };
        assert!(bring_to(1, failing, 1, &mut turn).is_err());
        assert_eq!(turn.operations(), 1);
    }

    #[test]
    fn nothing_of_a_turn_builds_on_a_migration_that_a_full_state_refuses() {
        let mut stage = Stage::default();
        stage.ballast = Reads::new(&stage).state_left() - 12;
        let draft = Draft::default();
        let mut turn = Turn::new(&stage, &draft, 0, 0, 1, Vec::new(), Vec::new());
        turn.keep(1, "seeds", &3);
        // Once for a message, and once for the pass.
        for _ in 0..2 {
            assert_eq!(migrate::<Feeder<1>>(1, &mut turn).unwrap_err(), STATE_FULL);
        }
    }
}
