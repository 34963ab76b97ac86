//! `kind: Spark`: a program whose datasets are spread over workers.
//!
//! All tasks run the same program. That of slot 0 is the *driver*, which says what is to be
//! computed; the others are workers. This scheduler tells each of them which partition to compute
//! next, and who has what it needs. It never sees data or code: tasks fetch those from each other.
//!
//! Read next: `spark` (tasks and messages), `plan` (stages and lineage), `../worker/spark.py`.

mod plan;
mod spark;

pub use spark::Whole;
