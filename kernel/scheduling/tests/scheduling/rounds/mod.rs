//! When a seat gets a turn, and what it sees.

mod calls;
mod framework_upgrades;
mod in_flight;
mod new_leader;
mod refusals;
mod task_messages;
mod turns;
mod views;
mod wall_time;
