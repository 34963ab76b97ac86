//! Encodings of autoscaling policies, counts and decisions.

use kelson_model::autoscale::{
    Autoscale, ScaleCondition, ScaleDecision, ScaleInput, ScaleMetric, ScaleQuery, ScaleReason,
};

use crate::object::ScaleState;

numbers!(ScaleMetric, "autoscaling metric" {
    0 = Cpu, 1 = Concurrency, 2 = RequestsPerSecond, 3 = Query,
});
numbers!(ScaleReason, "reason for scaling" {
    0 = Load, 1 = Burst, 2 = Activation, 3 = Idle, 4 = Bounds, 5 = Unreachable,
});

form!(Autoscale {
    min,
    max,
    cpu,
    concurrency,
    requests_per_second,
    query,
    scale_down_after
});
form!(ScaleQuery { server as Name, expr, target });
form!(ScaleInput {
    metric,
    value,
    target,
    wanted
});
form!(ScaleDecision {
    from,
    to,
    reason,
    ready,
    inputs
});
form!(ScaleCondition { reason as Name, message as Name });
form!(ScaleState {
    policy,
    count,
    since,
    last,
    stop_first,
    condition,
    warm_agents
});
