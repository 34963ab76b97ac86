//! Kubernetes.

mod container;
mod objects;
mod services;
mod storage;

pub(crate) use objects::convert;
