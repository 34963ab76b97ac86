//! The scheduler of `kind: Stateful`: members with a name and data of their own, and plans that say
//! in which order their tasks begin and change.
//!
//! It decides what each member runs, which step is next, and who is the primary of a group. It
//! never makes or deletes a volume, and never takes a task for ended that may still run.
//!
//! Read next: `spec.rs` for the manifest, `ledger.rs` for what is kept, `look.rs` for the order in
//! which all the rest happens.

mod answers;
mod capacity;
mod change;
mod homes;
mod keeping;
mod launches;
mod ledger;
mod look;
mod members;
mod once;
mod plans;
mod primary;
mod removal;
mod restore;
mod room;
mod rows;
mod spec;
mod status;
mod steps;
mod subsets;
mod validate;
mod verbs;
mod volume_notes;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Statefuls = Framework::new("stateful", env!("CARGO_PKG_VERSION")).kind::<spec::Stateful>()
);
