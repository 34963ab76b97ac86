//! Kept values whose form has changed from one version of a scheduler to the next.

use crate::kept;
use crate::spec::Spec;
use crate::turn::Turn;

/// The name under which the form of a workload's values is kept beside them.
const FORM: &str = "#form";

/// Has what is kept of a workload brought to the form of this version.
pub(crate) fn migrate<S: Spec>(workload: u64, turn: &mut Turn<'_>) -> Result<(), String> {
    if S::KEPT_FORM == 0 {
        return Ok(());
    }
    let (found, own) = (turn.read.kept(workload, FORM)?.unwrap_or(0), S::KEPT_FORM);
    if found > own {
        return Err(format!(
            "what is kept of it has form {found}, and this version knows forms up to {own}"
        ));
    }
    if found < own {
        if !kept::keys(turn.read, workload).is_empty() {
            S::migrate(workload, found, turn)?;
        }
        turn.keep(workload, FORM, &own);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use schemars::JsonSchema;
    use serde::Deserialize;

    use super::*;
    use crate::testing::Stage;
    use crate::work::Work;

    /// Keeps `seeds`, in units that are a tenth with each form.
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
            Ok(())
        }
    }

    #[test]
    fn values_are_migrated_once_and_never_backwards_and_a_new_workload_needs_none() {
        let stage = Stage::default();
        let mut turn = Turn::new(&stage, 0, 0, 1, Vec::new(), Vec::new());
        turn.keep(1, "seeds", &3);
        for _ in 0..2 {
            migrate::<Feeder<1>>(1, &mut turn).unwrap();
        }
        migrate::<Feeder<3>>(1, &mut turn).unwrap();
        assert_eq!(turn.read.kept(1, "seeds"), Ok(Some(3000)));
        let older = migrate::<Feeder<2>>(1, &mut turn).unwrap_err();
        assert!(older.contains("has form 3"), "{older}");
        migrate::<Feeder<3>>(2, &mut turn).unwrap();
        turn.keep(2, "seeds", &5);
        migrate::<Feeder<3>>(2, &mut turn).unwrap();
        assert_eq!(turn.read.kept(2, "seeds"), Ok(Some(5)));
    }
}
