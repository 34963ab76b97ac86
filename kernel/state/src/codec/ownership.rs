//! Encodings of the ownership of Environments, and of their moves.

use kelson_model::cluster_move::{
    Arrival, Departure, DeparturePhase, IngressNode, Link, LinkEnd, MoveFailure, Preflight,
    ScheduleProgress,
};
use kelson_model::ownership::{
    ClusterRole, Deployment, EarlierClusters, Observation, Ownership, Remote,
};

numbers!(ClusterRole, "role of a cluster" { 0 = Elsewhere, 1 = Claiming, 2 = Owner, 3 = Leaving });
form!(Ownership {
    role,
    since,
    epoch,
    candidates,
    observation,
    departure,
    arrival,
    failure,
    landed,
    carried,
    forward_to,
    schedules,
});
form!(Observation {
    remote,
    message,
    is_blocked,
    confirmation
});
form!(Remote { cluster as Name, epoch, deployment, ingresses });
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

numbers!(DeparturePhase, "phase of a move" {
    0 = Offered, 1 = Copying, 2 = Stopping, 3 = Released,
});
form!(Departure {
    id, to as Name, phase, volumes, link, progress, revision, notes, is_paused, schedules,
});
form!(ScheduleProgress { cursor, schedule });
form!(Arrival { id, from as Name, since, volumes, needs, link, is_prepared });
form!(Link { attempt, ends });
form!(LinkEnd {
    address,
    certificate
});
form!(MoveFailure { count, at, message });
form!(Preflight {
    revision,
    obstacle,
    is_failure
});
form!(IngressNode {
    address,
    http,
    https,
    pools
});
