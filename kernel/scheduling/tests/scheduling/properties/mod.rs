//! Property tests over random histories.

mod months;
mod preemption;
mod rounds;
