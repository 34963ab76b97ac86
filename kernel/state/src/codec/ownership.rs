//! Encodings of the ownership of Environments.

use kelson_model::ownership::{
    ClusterRole, Deployment, EarlierClusters, Observation, Ownership, Remote,
};

numbers!(ClusterRole, "role of a cluster" { 0 = Elsewhere, 1 = Claiming, 2 = Owner, 3 = Leaving });
form!(Ownership {
    role,
    since,
    epoch,
    candidates,
    observation
});
form!(Observation {
    remote,
    message,
    is_blocked,
    confirmation
});
form!(Remote { cluster as Name, epoch, deployment });
form!(Deployment {
    applied,
    fate,
    instance,
    soak,
    soaked_until,
    rolled_back
});
form!(EarlierClusters {
    names,
    was_everywhere,
    is_complete
});
