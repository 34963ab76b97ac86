//! The state that a restore from backup starts with.

use kelson_state::command::{Command, SetClusterVersion};
use kelson_state::version::CLUSTER_VERSION;

use crate::support::world::{World, service, spec, through_snapshot};

#[test]
fn a_restored_state_can_be_encoded_at_every_cluster_version() {
    for version in 0..=CLUSTER_VERSION {
        let mut world = World::new();
        if version > 0 {
            world.done(Command::SetClusterVersion(SetClusterVersion { version }));
        }
        let agent = world.agent(4, 1024);
        world.serve(&service("web"), spec("a", 1));
        world.launch(&service("web"), 0, agent);
        let restored = world.state.restored_as("another", 1000, &[]);
        assert_eq!(*through_snapshot(&restored), *restored, "version {version}");
        assert_eq!(restored.last_volume.0, if version < 2 { 0 } else { 1000 });
    }
}
