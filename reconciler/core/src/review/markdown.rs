//! Renders a review as a Markdown comment.
//!
//! *Guarantees*: the comment has at most [`MAX_COMMENT`] bytes. Every non-empty section appears and
//! states how much it omits. Untrusted text appears only in code blocks, where a forge renders no
//! link, mention or HTML, and never at the start of a line, where it could close the block or act
//! as a command such as GitLab's `/merge`.

use super::sections::{Section, sections};
use super::verdict::Review;
use crate::render::summary;

/// Maximum size of a comment in bytes, and so in characters. GitHub accepts 65,536.
pub const MAX_COMMENT: usize = 65_000;
/// An upper bound on the bytes of a section besides its lines.
const SECTION_OVERHEAD: usize = 250;
/// Maximum size of a line, in bytes.
const MAX_LINE: usize = 600;
/// Maximum number of lines per entry, so that one cannot displace the others.
const MAX_ENTRY: usize = 100;
/// Maximum length of a source's name, in characters.
const MAX_NAME: usize = 400;
/// Longer sections are collapsed.
const MAX_EXPANDED_LINES: usize = 25;
/// The delimiters of the marker line that identifies a comment.
const MARKER: (&str, &str) = ("<!-- kelson ", " -->");

/// The marker that identifies a comment, if its first line is one.
pub fn marker_of(comment: &str) -> Option<&str> {
    let first = comment.lines().next()?;
    (first.starts_with(MARKER.0) && first.ends_with(MARKER.1)).then_some(first)
}

/// The comment: a marker that names the source, the verdict, and the sections.
pub fn markdown(review: Review<'_>) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let source = review.source.chars().take(MAX_NAME);
    let source: String = source.map(|c| if is_plain(c) { c } else { '_' }).collect();
    let what = match review.revision {
        Some(revision) => format!("`{}`", revision.short()),
        None => "a working tree".to_owned(),
    };
    let ((open, close), verdict) = (MARKER, review.verdict());
    let mut text = format!(
        "{open}plan {source}{close}\n### {verdict}\n\nKelson's plan of {what} for `{source}`: {}.\n",
        summary(review.plan)
    );
    let blocks: Vec<Block> = sections(review)
        .into_iter()
        .map(Block::from_section)
        .collect();
    let budget = MAX_COMMENT.saturating_sub(text.len() + blocks.len() * SECTION_OVERHEAD);
    let max_bytes = fair_share(blocks.iter().map(Block::size).collect(), budget);
    for block in &blocks {
        text.push_str(&block.render(max_bytes));
    }
    text
}

/// The max-min fair share of a budget: smaller sizes are granted in full.
fn fair_share(mut sizes: Vec<usize>, mut budget: usize) -> usize {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let each = budget / (sizes.len() - at);
        if *size > each {
            return each;
        }
        budget -= size;
    }
    usize::MAX
}

/// A section's lines, up to the size of a whole comment.
struct Block {
    title: &'static str,
    count: usize,
    /// Each line with its newline, and whether it is the last of its entry.
    lines: Vec<(String, bool)>,
}

impl Block {
    fn from_section(section: Section<'_>) -> Self {
        let (mut lines, mut size) = (Vec::new(), 0);
        for mut entry in section.entries {
            if entry.len() > MAX_ENTRY + 1 {
                let more = entry.split_off(MAX_ENTRY).len();
                entry.push(format!("    … {more} more lines"));
            }
            for (at, line) in entry.iter().enumerate() {
                let line = fenced(line);
                size += line.len();
                lines.push((line, at + 1 == entry.len()));
            }
            if size > MAX_COMMENT {
                break;
            }
        }
        Self {
            title: section.title,
            count: section.count,
            lines,
        }
    }

    fn size(&self) -> usize {
        self.lines.iter().map(|(line, _)| line.len()).sum()
    }

    fn render(&self, max_bytes: usize) -> String {
        let Self { title, count, .. } = self;
        let (mut lines, mut omitted) = (String::new(), *count);
        for (line, is_last) in &self.lines {
            if lines.len() + line.len() > max_bytes {
                break;
            }
            lines.push_str(line);
            omitted -= usize::from(*is_last);
        }
        let block = format!("```diff\n{lines}```\n");
        let block = match lines.lines().count() > MAX_EXPANDED_LINES {
            true => format!("<details><summary>Show</summary>\n\n{block}\n</details>\n"),
            false => block,
        };
        let more = match omitted {
            0 => String::new(),
            more => format!("\n**{more} more are omitted**; `kelson plan` shows all.\n"),
        };
        format!("\n#### {title} ({count})\n\n{block}{more}")
    }
}

/// Escapes a line for a code block, making invisible characters visible.
fn fenced(line: &str) -> String {
    // A closing fence can be indented by up to three spaces.
    let has_prefix = line.starts_with(['+', '-', '~', '=', '!', '#']) || line.starts_with("    ");
    let mut shown = String::from(if has_prefix { "" } else { "    " });
    for c in line.chars() {
        if shown.len() > MAX_LINE {
            shown.push('…');
            break;
        }
        match c {
            '\n' | '\t' => shown.push(' '),
            '"' | '\'' | '\\' => shown.push(c),
            c => shown.extend(c.escape_debug()),
        }
    }
    shown.push('\n');
    shown
}
