//! Raises one alert per failing object. `condition.rs` and `error_rates.rs` read what is wrong,
//! `timers.rs` decides when that fires or resolves, and `monitor.rs` applies them to the objects
//! that change.

mod condition;
mod error_rates;
mod monitor;
mod served;
mod timers;

pub(super) use monitor::run_alerts;
