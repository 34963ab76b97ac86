//! Tests of a count that changes within a generation.

use super::*;

/// Writes a count into every generation and redelivers the row, as the kernel does.
fn scale(world: &mut World, count: u32, stop_first: &[u64]) {
    let overlay =
        json!({"instances": count, "autoscale": {"min": 0, "max": 9, "stopFirst": stop_first}});
    for spec in world.stage.specs.values_mut() {
        *spec = with(spec, &overlay);
    }
    world.changed_rows.insert(1);
}

#[test]
fn kill_selection_takes_precedence_over_load() {
    for (fields, left) in [(json!({}), 0), (json!({"killSelection": "oldest"}), 2)] {
        let mut world = World::new(&[20]);
        world.commit(100, &with(&spec(1, 1, 0), &fields));
        scale(&mut world, 3, &[]);
        world.run();
        let mut ids = Vec::from_iter(world.live().map(|it| it.id));
        ids.reverse();
        scale(&mut world, 1, &ids);
        world.run();
        assert_eq!(Vec::from_iter(world.live().map(|it| it.slot)), [left]);
    }
}

#[test]
fn any_counts_during_a_rollout_end_on_the_new_version_whether_warm_or_restored() {
    let sidecar = json!({"name": "log", "run": {"command": "7"}, "resources": {"cpus": "0.1", "memory": "16Mi", "disk": "0"}});
    let specs = [
        spec(1, 1, 0),
        spec(1, 0, 1),
        spec(1, 2, 1),
        with(&spec(1, 1, 0), &json!({"sidecars": [sidecar]})),
        with(
            &spec(1, 1, 0),
            &json!({"update": {"steps": [{"share": "25%", "soak": "9s"}]}}),
        ),
    ];
    for (spec, case) in specs
        .iter()
        .flat_map(|it| (0..27).map(move |case| (it, case)))
    {
        let counts = [case % 3, case / 3 % 3, case / 9].map(|it| [0, 1, 5][it]);
        let [warm, restored] = [false, true].map(|restores| {
            let mut world = World::new(&[40]);
            world.restores_each_turn = restores;
            world.commit(100, spec);
            scale(&mut world, counts[0], &[]);
            world.run();
            world.commit(200, spec);
            for count in counts {
                scale(&mut world, count, &[]);
                (0..3).for_each(|_| drop(world.turn()));
            }
            world.run();
            let generations = Vec::from_iter(world.instances().map(|it| it.generation));
            assert_eq!(
                generations,
                Vec::from_iter((0..counts[2]).map(|_| 2)),
                "{counts:?} {spec}"
            );
            assert_eq!(world.rows[&1].good_generation, Some(2), "{counts:?} {spec}");
            world.launched
        });
        assert_eq!(warm, restored, "{counts:?} {spec}");
    }
}
