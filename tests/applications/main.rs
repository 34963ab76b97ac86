//! Real applications, imported from their Compose or Kubernetes files and run without an edit.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod airflow;
mod backups;
mod images;
mod project;
mod rabbitmq;
mod wordpress;
