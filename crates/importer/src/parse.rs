//! Parses YAML and JSON into trees, with aliases and merge keys expanded.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};

use crate::tree::{Node, Value};

const MAX_DEPTH: usize = 64;
/// Of one file after alias expansion. Each 64 bytes of a string count as another value.
const MAX_VALUES: usize = 500_000;
const MAX_REPARSED_BYTES: usize = 32 << 20;
/// The tag of a scalar without quotes or a tag, whose type follows from its text.
pub(crate) const PLAIN: &str = "?";

/// A line and a message.
pub(crate) type Error = (usize, String);

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: Rc<str>,
    /// Each anchor's node and its number of values.
    anchors: BTreeMap<usize, (Node, usize)>,
    values: usize,
}

/// Decodes JSON's escaped surrogate pairs, which YAML lacks.
fn join_surrogates(json: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix('u')?.get(..4)?, 16).ok();
    let pair = |text: &str| {
        let units = [unit(text)?, unit(text.get(5..)?.strip_prefix('\\')?)?];
        let letter = char::decode_utf16(units).next()?.ok()?;
        (letter.len_utf16() == 2).then_some(letter)
    };
    let (mut out, mut rest) = (String::new(), json);
    while let Some((before, after)) = rest.split_once('\\') {
        out.push_str(before);
        if let Some(letter) = pair(after) {
            out.push(letter);
            rest = after.get(11..).unwrap_or_default();
        } else {
            let mut letters = after.chars();
            out.push('\\');
            out.extend(letters.next());
            rest = letters.as_str();
        }
    }
    out + rest
}

/// Indents the lines that an error is about, if they continue a flow collection or a quoted string.
/// Go's parser, which Compose and Kubernetes use, ignores their indentation.
fn indented(text: &str, error: &ScanError) -> Option<String> {
    let first = error.marker().line().checked_sub(1)?;
    let lines = match error.info() {
        "invalid indentation" | "invalid indentation in flow construct" => first..first + 1,
        "invalid indentation in quoted scalar" => {
            let rest = text.split_inclusive('\n').skip(first).flat_map(str::chars);
            let mut letters = rest.skip(error.marker().col()).peekable();
            let (quote, mut breaks) = (letters.next()?, 0);
            loop {
                match letters.next()? {
                    '\\' if quote == '"' => breaks += usize::from(letters.next()? == '\n'),
                    '\'' if quote == '\'' && letters.next_if_eq(&quote).is_some() => {}
                    letter if letter == quote => break first + 1..first + 1 + breaks,
                    letter => breaks += usize::from(letter == '\n'),
                }
            }
        }
        _ => return None,
    };
    let indent = |index| {
        if lines.contains(&index) {
            "        "
        } else {
            ""
        }
    };
    let all = text.split_inclusive('\n').enumerate();
    (!lines.is_empty()).then(|| {
        all.flat_map(|(index, line)| [indent(index), line])
            .collect()
    })
}

pub(crate) fn documents(file: &str, text: &str) -> Result<Vec<Node>, Error> {
    // JSON may be indented with tabs, and has none inside its strings.
    let is_json = text.trim_start().starts_with(['{', '[']);
    let mut text = if is_json {
        join_surrogates(text).replace('\t', " ")
    } else {
        text.to_owned()
    };
    let mut reparsed = 0;
    while reparsed < MAX_REPARSED_BYTES
        && let Some(error) = Parser::new_from_str(&text).find_map(Result::err)
        && let Some(repaired) = indented(&text, &error)
    {
        reparsed += repaired.len();
        text = repaired;
    }
    let mut reader = Reader {
        parser: Parser::new_from_str(&text),
        file: file.into(),
        anchors: BTreeMap::new(),
        values: 0,
    };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::DocumentStart(_), _) => {
                let (event, line) = reader.next()?;
                documents.push(reader.node(event, line, 0)?);
            }
            _ => {}
        }
    }
}

fn depth_of(node: &Node) -> usize {
    1 + node.children().map(depth_of).max().unwrap_or(0)
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), Error> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => {
                let message = format!("invalid YAML or JSON: {}", error.info());
                Err((error.marker().line(), message))
            }
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    fn count(&mut self, values: usize, depth: usize, line: usize) -> Result<(), Error> {
        self.values += values;
        if self.values > MAX_VALUES {
            let message =
                format!("more than {MAX_VALUES} values, counting aliases; split the file");
            return Err((line, message));
        }
        if depth > MAX_DEPTH {
            return Err((line, format!("nested more than {MAX_DEPTH} levels deep")));
        }
        Ok(())
    }

    /// The value of a field takes the `line` of its key.
    fn node(&mut self, event: Event<'a>, line: usize, depth: usize) -> Result<Node, Error> {
        let before = self.values;
        self.count(1, depth, line)?;
        let is_plain = matches!(event, Event::Scalar(_, ScalarStyle::Plain, ..));
        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => {
                let found = self.anchors.get(&anchor).cloned();
                let (node, size) = found.ok_or((line, "the alias refers to itself".to_owned()))?;
                self.count(size, depth + depth_of(&node), line)?;
                return Ok(node.duplicate());
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.count(text.len() / 64, depth, line)?;
                let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                if is_null && style == ScalarStyle::Plain {
                    (Value::Null, anchor, tag)
                } else {
                    (Value::Scalar(RefCell::new(text.to_string())), anchor, tag)
                }
            }
            Event::SequenceStart(anchor, tag) => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => break (Value::List(items), anchor, tag),
                        (event, line) => items.push(self.node(event, line, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(anchor, tag) => (self.mapping(depth + 1)?, anchor, tag),
            _ => return Err((line, "the document ends early".to_owned())),
        };
        let implicit = if is_plain { PLAIN } else { "" };
        let tag = tag.as_ref().map_or(implicit, |it| &it.suffix);
        let node = Node::new(&self.file, line, tag, value);
        if anchor != 0 {
            let size = self.values - before;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Error> {
        let (mut entries, mut merged, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        loop {
            let (event, line) = self.next()?;
            if matches!(event, Event::MappingEnd) {
                break;
            }
            let key = self.node(event, line, depth)?.peek();
            let key = key.ok_or((line, "a key must be a string".to_owned()))?;
            let (event, _) = self.next()?;
            let value = self.node(event, line, depth)?;
            if key == "<<" {
                for source in value.one_or_many() {
                    if !matches!(source.value(), Value::Map(_)) {
                        return Err((line, "<< takes a mapping or a list of them".to_owned()));
                    }
                    merged.extend_from_slice(source.entries());
                }
            } else if seen.insert(key.clone()) {
                entries.push((key, value));
            } else {
                return Err((line, format!("the key {key} appears twice; remove one")));
            }
        }
        entries.extend(merged.into_iter().filter(|it| seen.insert(it.0.clone())));
        Ok(Value::Map(entries))
    }
}
