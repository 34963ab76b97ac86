//! The requests by which a revision is accepted.

use anyhow::Result;
use kelson_model::id::Revision;
use kelson_model::object::DesiredObject;
use kelson_model::request::{Accept, Stage};

/// The number of objects that are staged in one log entry.
const STAGED: usize = 100;

/// The parts and the acceptance of the revision with this number, from 1, which asks for these
/// objects beside those that there are.
pub(crate) fn revision(number: u64, objects: &[DesiredObject]) -> Result<(Vec<Stage>, Accept)> {
    let name = |number: u64| format!("{number:040x}").parse::<Revision>();
    let revision = name(number)?;
    let stages = (0..).zip(objects.chunks(STAGED)).map(|(part, all)| Stage {
        source: "bench".to_owned(),
        revision: revision.clone(),
        part,
        objects: all.to_vec(),
        prune: Vec::new(),
    });
    let stages: Vec<Stage> = stages.collect();
    let accept = Accept {
        source: "bench".to_owned(),
        revision,
        previous: (number > 1).then(|| name(number - 1)).transpose()?,
        parts: stages.len().try_into()?,
        prune: Vec::new(),
        objects: objects.len().try_into()?,
        going: 0,
        released: Vec::new(),
        hands: None,
        consent: None,
        transfers: 0,
        unfinished: None,
    };
    Ok((stages, accept))
}
