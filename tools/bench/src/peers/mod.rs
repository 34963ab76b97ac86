//! The contenders of the comparisons: Kelson, Nomad and the Kubernetes control plane.

mod autoscaled;
mod daemon;
mod hpa;
mod kelson;
mod kubernetes;
mod nomad;
mod packages;
mod runner;
mod starts;

pub(crate) use autoscaled::{Autoscaled, Tasks};
pub(crate) use hpa::Hpa;
pub(crate) use kelson::{Kelson, commit_to_running};
pub(crate) use kubernetes::first_to_last_binding;
pub(crate) use nomad::Nomad;
pub(crate) use packages::{KUBERNETES, NOMAD};
pub(crate) use runner::{Host, Runner};
