//! The storage format. Golden files hold one line for each command, reply and table.

mod agents;
mod golden;
mod hashes;
mod replies;
mod roles;
mod samples;
mod sources;
mod template_fields;
mod turn;
mod versions;
