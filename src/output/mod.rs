//! Command output: tables, JSON, YAML, colours, and diagnostics with their source line. Data goes
//! to stdout, and messages to stderr.

mod annotations;
mod details;
mod diagnostic;
mod emit;
mod escape;
mod format;
mod progress;
mod review;
mod style;
mod table;
mod timestamp;

pub(crate) use annotations::{github, sarif};
pub(crate) use details::{details, section};
pub(crate) use diagnostic::{render_diagnostic, render_error};
pub(crate) use emit::{emit, eprint_line};
pub(crate) use escape::{sanitize, sanitize_lines};
pub(crate) use format::{Format, Output, from_yaml, json_line, print, to_yaml};
pub(crate) use progress::Progress;
pub(crate) use review::render_review;
pub(crate) use style::{Palette, Tint};
pub(crate) use table::{Cell, Table};
pub(crate) use timestamp::{age, now, time_of_day};
