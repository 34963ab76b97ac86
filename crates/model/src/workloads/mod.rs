//! Objects, frameworks, task templates, tasks and volumes.

pub mod autoscale;
pub mod backup_schedule;
pub mod backup_spec;
pub mod backup_status;
pub mod backup_store;
pub mod backup_test;
pub mod capability;
pub mod certification;
pub mod framework;
pub mod image_pins;
pub mod interpolation;
pub mod lifecycle;
pub mod limits;
pub mod object;
pub mod release;
pub mod restart;
mod run;
mod run_options;
mod storage;
pub mod task;
pub mod template;
pub mod template_fields;
pub mod template_reader;
pub mod volume;
pub mod volume_transfer;
pub mod workload_record;
