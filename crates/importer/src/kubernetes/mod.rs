//! Kubernetes.

mod annotations;
mod autoscalers;
mod budgets;
mod container;
mod exposure;
mod ingress;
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

pub(crate) use workloads::convert;
