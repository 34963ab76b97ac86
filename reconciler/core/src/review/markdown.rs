//! Renders a review as a Markdown comment.
//!
//! *Guarantees*: the comment has at most [`MAX_COMMENT`] bytes. Every section states how much it
//! omits. Untrusted text appears only in code blocks, where a forge renders no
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
pub(super) const MAX_NAME: usize = 400;
/// The same where a comment has several sources.
const MAX_LISTED_NAME: usize = 100;
/// Maximum number of sources whose sections are shown.
const MAX_DETAILED: usize = 10;
/// Longer sections are collapsed.
const MAX_EXPANDED_LINES: usize = 25;
/// The delimiters of the marker line that identifies a comment.
pub(super) const MARKER: (&str, &str) = ("<!-- kelson ", " -->");

/// The marker that identifies a comment, if its first line is one.
pub fn marker_of(comment: &str) -> Option<&str> {
    let first = comment.lines().next()?;
    (first.starts_with(MARKER.0) && first.ends_with(MARKER.1)).then_some(first)
}

/// The comment on the plans of one commit: a marker that names the first source, the verdict, and
/// the sections of each source.
pub fn markdown(reviews: &[Review<'_>]) -> String {
    let Some(first) = reviews.first() else {
        return String::new();
    };
    let what = match first.revision {
        Some(revision) => format!("`{}`", revision.short()),
        None => "a working tree".to_owned(),
    };
    let ((open, close), verdict) = (MARKER, Review::verdict(reviews));
    let source = plain(first.source, MAX_NAME);
    let mut text = format!("{open}plan {source}{close}\n### {verdict}\n\n");
    if let [_] = reviews {
        let summary = summary(first.plan);
        text.push_str(&format!(
            "Kelson's plan of {what} for `{source}`: {summary}.\n"
        ));
    } else {
        text.push_str(&format!("Kelson's plan of {what}:\n\n"));
        for review in reviews {
            let source = plain(review.source, MAX_LISTED_NAME);
            text.push_str(&format!("- `{source}`: {}\n", summary(review.plan)));
        }
    }
    if reviews.len() > MAX_DETAILED {
        text.push_str(&format!(
            "\n**Only the first {MAX_DETAILED} have details**; `kelson plan` shows all.\n"
        ));
    }
    let detailed = reviews.iter().take(MAX_DETAILED).map(|review| {
        let blocks = Vec::from_iter(sections(*review).into_iter().map(Block::from_section));
        let heading = match reviews.len() > 1 && !blocks.is_empty() {
            true => format!("\n### `{}`\n", plain(review.source, MAX_LISTED_NAME)),
            false => String::new(),
        };
        (heading, blocks)
    });
    let detailed: Vec<(String, Vec<Block>)> = detailed.collect();
    let overhead = detailed
        .iter()
        .map(|(heading, blocks)| heading.len() + blocks.len() * SECTION_OVERHEAD);
    let budget = MAX_COMMENT.saturating_sub(text.len() + overhead.sum::<usize>());
    let sizes = detailed.iter().flat_map(|(_, it)| it).map(Block::size);
    let max_bytes = fair_share(sizes.collect(), budget);
    for (heading, blocks) in &detailed {
        text.push_str(heading);
        text.extend(blocks.iter().map(|it| it.render(max_bytes)));
    }
    text
}

/// The start of a source's name, without characters that Markdown or HTML interpret in code.
pub(super) fn plain(source: &str, max: usize) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let source = source.chars().take(max);
    source.map(|c| if is_plain(c) { c } else { '_' }).collect()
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
pub(super) fn fenced(line: &str) -> String {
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
