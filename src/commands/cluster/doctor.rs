//! `kelson doctor`: checks the data directory of a stopped kernel.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kelson_kernel::examine_directory;
use kelson_model::doctor::DoctorReport;
use kelson_model::text::pluralize;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Progress;
use crate::output::print;

/// The arguments of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Data directory of a member or of `kelson dev`
    #[arg(
        long,
        env = "KELSON_DATA_DIR",
        hide_env_values = true,
        value_name = "FOLDER"
    )]
    data_dir: PathBuf,
}

pub(crate) fn run(doctor: &Doctor, context: &Context) -> Result<Exit> {
    let _progress = Progress::start("Checking the data directory");
    let report = examine_directory(&doctor.data_dir).map_err(|error| {
        Failure::usage(format!(
            "cannot check {}: {error}",
            doctor.data_dir.display()
        ))
        .with_hint("pass the data directory of a stopped kernel")
    })?;
    print(context.format(), &report, |_| show(&report))?;
    Ok(if report.healthy {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn show(report: &DoctorReport) -> String {
    let mut lines = vec![
        format!("member {} of cluster {}", report.member, report.cluster),
        format!("last vote: term {}", report.term),
    ];
    let at = |index: &Option<kelson_model::id::Index>| match index {
        Some(index) => index.0.to_string(),
        None => "nothing".to_owned(),
    };
    lines.push(format!(
        "log: entries {} to {}, committed up to {}, files: {}",
        at(&report.log.first),
        at(&report.log.last),
        at(&report.log.committed),
        report.log.segments
    ));
    if let Some((term, index)) = report.log.last_term.zip(report.log.last) {
        lines.push(format!("last entry: term {term}, index {}", index.0));
    }
    for snapshot in &report.snapshots {
        lines.push(format!(
            "snapshot: up to entry {}, {} bytes",
            snapshot.index.0, snapshot.bytes
        ));
    }
    let state = &report.state;
    lines.push(format!(
        "state at entry {}: {}, {}, {}, {}",
        state.index.0,
        pluralize(state.objects, "object"),
        pluralize(state.tasks, "task"),
        pluralize(state.agents, "agent"),
        pluralize(state.sources, "source")
    ));
    lines.push(format!("blobs: {}", report.blobs));
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(report.faults.iter().map(|fault| format!("fault: {fault}")));
    lines.push(match report.faults.len() {
        0 => "no problems found: a kernel can start here with all acknowledged entries".to_owned(),
        1 => "found 1 problem".to_owned(),
        many => format!("found {many} problems"),
    });
    lines.join("\n") + "\n"
}
