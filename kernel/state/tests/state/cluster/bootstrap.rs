use kelson_state::command::{BootstrapCluster, Command};

use crate::support::world::World;

#[test]
fn a_cluster_keeps_the_name_that_it_was_given_first() {
    let mut world = World::empty();
    for name in ["one", "two"] {
        world.done(Command::BootstrapCluster(BootstrapCluster {
            cluster: name.to_owned(),
        }));
    }
    assert_eq!(world.state.cluster, "one");
}
