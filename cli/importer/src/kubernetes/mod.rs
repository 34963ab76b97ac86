//! Kubernetes.

mod annotations;
mod autoscalers;
mod budgets;
mod container;
mod exposure;
mod gateway;
mod ingress;
mod no_workload;
mod objects;
mod placement;
mod policy;
mod probes;
mod security;
mod selector;
mod services;
mod storage;
mod unsupported;
mod variables;
mod workloads;

pub(crate) use no_workload::explain_no_workload;
pub(crate) use workloads::convert;
