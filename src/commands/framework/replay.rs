//! `kelson framework replay`: replays the recorded turns of a live framework locally.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use kelson_model::text::pluralize;
use kelson_plugin_host::WasmHost;
use kelson_workbench::{Replayed, Subject};
use serde_json::json;

use super::authoring::{check_failure, is_human_readable, load_or_build};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{Format, Palette, Tint, emit, eprint_line, print, sanitize, sanitize_lines};
use crate::runtime;

/// Maximum size of a recording.
const MAX_RECORDING_BYTES: usize = 512 << 20;

/// The arguments of `replay`.
#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// Framework being recorded in the namespace given by -n [default: the component's]
    framework: Option<String>,
    /// Component file [default: the built-in of that name, or build the current project]
    #[arg(long, value_name = "FILE")]
    component: Option<PathBuf>,
    /// Save the recording to a file
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    save: Option<PathBuf>,
    /// Replay a saved recording offline
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Show each turn's requested actions and wait for Enter
    #[arg(long)]
    step: bool,
}

pub(crate) fn run(arguments: &Replay, host: &Arc<WasmHost>, context: &Context) -> Result<Exit> {
    let built_in = arguments
        .framework
        .as_deref()
        .and_then(kelson_plugins_bundle::component);
    let subject = match built_in.filter(|_| arguments.component.is_none()) {
        Some(bytes) => Subject::load(host, bytes).map_err(check_failure)?,
        None => load_or_build(host, arguments.component.as_deref())?.0,
    };
    let name = arguments.framework.as_ref();
    let name = name.unwrap_or(&subject.description().name);
    let mut recording = Vec::new();
    match &arguments.from {
        Some(file) => recording = files::read_bounded(file, u64::try_from(MAX_RECORDING_BYTES)?)?,
        None => drop(runtime::run_command(fetch(name, context, &mut recording))?),
    }
    if let Some(file) = &arguments.save {
        files::replace(&std::path::absolute(file)?, &recording)?;
    }
    let turns = kelson_workbench::Replay::new(&subject, &recording);
    let turns =
        turns.map_err(|why| Failure::usage(format!("the recording cannot be read: {why}")))?;
    if let Some(other) = turns.framework().filter(|it| *it != name.as_str()) {
        let other = sanitize(other);
        let message = format!("the recording is of framework {other}, not of {name}");
        let hint = format!("to replay it with this component, run: replay {other}");
        return Err(Failure::usage(message).with_hint(hint).into());
    }
    let (format, mut items) = (context.format(), Vec::new());
    for turn in turns {
        if is_human_readable(format) {
            let shows_all = arguments.step || format == Format::Wide;
            emit(&render_turn(&turn, shows_all, context.palette()))?;
        }
        if arguments.step && turn.difference.is_none() {
            eprint_line("press Enter for the next turn");
            std::io::stdin().read_line(&mut String::new())?;
        }
        items.push(turn);
    }
    if items.is_empty() {
        eprint_line("the seat has had no turn since the recording began");
    }
    let is_same = items.iter().all(|turn| turn.difference.is_none());
    let same = u64::try_from(items.len() - usize::from(!is_same))?;
    let answer = json!({"same": is_same, "items": items});
    print(format, &answer, |_| {
        let end = if is_same {
            ""
        } else {
            "; the next turn differs"
        };
        format!("{} as recorded{end}\n", pluralize(same, "turn"))
    })?;
    Ok(if is_same {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

async fn fetch(framework: &str, context: &Context, recording: &mut Vec<u8>) -> Result<Exit> {
    let (client, namespace) = (context.client().await?, context.namespace()?);
    let query = [("framework", framework), ("namespace", namespace.as_str())];
    let mut stream = client.stream("/v1/frameworks/recording", &query).await?;
    while let Some(chunk) = stream.chunk().await? {
        recording.extend_from_slice(&chunk);
        if recording.len() > MAX_RECORDING_BYTES {
            return Err(Failure::usage(format!(
                "the recording has over {MAX_RECORDING_BYTES} bytes"
            ))
            .into());
        }
    }
    Ok(Exit::Success)
}

fn render_turn(turn: &Replayed, shows_all: bool, palette: Palette) -> String {
    let mark = match turn.difference {
        Some(_) => palette.paint(Tint::Bad, "DIFFERS"),
        None => palette.paint(Tint::Good, "same   "),
    };
    let actions = turn.wishes.iter().filter(|_| shows_all).map(String::as_str);
    let lines = turn.lines.iter().map(String::as_str).chain(actions);
    let lines = lines.chain(turn.difference.iter().flat_map(|it| it.lines()));
    let lines: String = lines.map(|line| format!("    {line}\n")).collect();
    let Replayed {
        turn_no, at, shown, ..
    } = turn;
    format!(
        "{mark} {}",
        sanitize_lines(&format!("turn {turn_no} at {at}: {shown}\n{lines}"))
    )
}
