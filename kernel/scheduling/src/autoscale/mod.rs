//! Chooses the count of an autoscaled workload.
//!
//! A [`TrafficMeter`] and a [`CpuMeter`] turn samples into one [`Reading`] per metric, and a
//! [`Scaler`] turns readings into decisions. Each instance serves one workload under one policy.

mod cpu;
mod growth;
mod reading;
mod scaler;
mod traffic;

pub use cpu::{CpuMeter, ReadyTask};
pub use reading::Reading;
pub use scaler::{DEFAULT_SCALE_DOWN_AFTER, Evaluation, Hold, Observation, Scaler};
pub use traffic::TrafficMeter;
