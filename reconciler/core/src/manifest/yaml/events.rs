//! Streams the events of libyaml, the parser inside serde_yaml.
//!
//! serde_yaml hides positions and quoting, and loads a whole document before a budget can be
//! checked. libyaml has only a C-style interface, which this file wraps.
#![expect(unsafe_code, reason = "libyaml has no safe interface")]

use std::ffi::{CStr, c_char};
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::ptr::NonNull;

use libyaml_rs as sys;

/// A place in the input. All three numbers start at 0.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Mark {
    pub(super) byte: usize,
    pub(super) line: usize,
    /// In characters.
    pub(super) column: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    StreamStart,
    StreamEnd,
    DocumentStart,
    DocumentEnd,
    Alias(String),
    Scalar(String, Style),
    SequenceStart,
    MappingStart,
    CollectionEnd,
}

/// How a scalar is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Quoted,
    Block,
}

/// An event. Its marks include the anchor and the tag.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) kind: EventKind,
    pub(super) anchor: Option<String>,
    pub(super) tag: Option<String>,
    pub(super) start: Mark,
    pub(super) end: Mark,
}

/// Why libyaml stopped.
#[derive(Debug)]
pub(super) enum Failure {
    /// The input has a character that YAML forbids, at this byte.
    Character(usize),
    Syntax {
        message: String,
        at: Mark,
        /// The start of the token or collection that was being read.
        context: Mark,
    },
}

/// A parser of one text.
pub(super) struct Parser<'a> {
    /// Initialized, and never moved, because it points to itself.
    raw: NonNull<sys::yaml_parser_t>,
    input: PhantomData<&'a str>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(input: &'a str) -> Self {
        let raw = NonNull::from(Box::leak(Box::<sys::yaml_parser_t>::new_uninit())).cast();
        // SAFETY: `raw` is allocated for a parser, and `input` outlives `Self`. Initialization
        // cannot fail, since libyaml aborts if it runs out of memory.
        unsafe {
            let _initialized = sys::yaml_parser_initialize(raw.as_ptr());
            sys::yaml_parser_set_encoding(raw.as_ptr(), sys::YAML_UTF8_ENCODING);
            sys::yaml_parser_set_input_string(raw.as_ptr(), input.as_ptr(), input.len() as u64);
        }
        Self {
            raw,
            input: PhantomData,
        }
    }

    /// The next event. After the last one or a failure, it is [`EventKind::StreamEnd`].
    pub(super) fn next_event(&mut self) -> Result<Event, Failure> {
        let mut raw = MaybeUninit::<sys::yaml_event_t>::uninit();
        // SAFETY: the parser is initialized. On success libyaml has filled in the event, which is
        // copied and then freed once.
        unsafe {
            if sys::yaml_parser_parse(self.raw.as_ptr(), raw.as_mut_ptr()).fail {
                return Err(self.failure());
            }
            let event = copy_event(raw.assume_init_ref());
            sys::yaml_event_delete(raw.as_mut_ptr());
            Ok(event)
        }
    }

    fn failure(&self) -> Failure {
        // SAFETY: the parser is initialized, and libyaml is not running.
        let parser = unsafe { self.raw.as_ref() };
        if parser.error == sys::YAML_READER_ERROR {
            return Failure::Character(parser.problem_offset as usize);
        }
        // SAFETY: each is null or a static C string.
        let parts = unsafe { [string(parser.context.cast()), string(parser.problem.cast())] };
        Failure::Syntax {
            message: Vec::from_iter(parts.into_iter().flatten()).join(", "),
            at: mark(parser.problem_mark),
            context: mark(parser.context_mark),
        }
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        let raw = self.raw.as_ptr();
        // SAFETY: `new` initialized the parser in a leaked box, and nothing else points to it.
        unsafe {
            sys::yaml_parser_delete(raw);
            drop(Box::from_raw(raw.cast::<MaybeUninit<sys::yaml_parser_t>>()));
        }
    }
}

fn mark(raw: sys::yaml_mark_t) -> Mark {
    Mark {
        byte: raw.index as usize,
        line: raw.line as usize,
        column: raw.column as usize,
    }
}

/// # Safety
/// `raw` is null or a C string.
unsafe fn string(raw: *const u8) -> Option<String> {
    // SAFETY: see above.
    let text = (!raw.is_null()).then(|| unsafe { CStr::from_ptr(raw.cast::<c_char>()) })?;
    Some(text.to_string_lossy().into_owned())
}

/// # Safety
/// `raw` comes from `yaml_parser_parse` and is not freed yet.
unsafe fn copy_event(raw: &sys::yaml_event_t) -> Event {
    // SAFETY: the type selects the field of the union. Anchors and tags are null or C strings, and
    // a scalar's value is an allocation of at least `length` bytes.
    let (kind, anchor, tag) = unsafe {
        match raw.type_ {
            sys::YAML_STREAM_START_EVENT => (EventKind::StreamStart, None, None),
            sys::YAML_DOCUMENT_START_EVENT => (EventKind::DocumentStart, None, None),
            sys::YAML_DOCUMENT_END_EVENT => (EventKind::DocumentEnd, None, None),
            sys::YAML_ALIAS_EVENT => {
                let name = string(raw.data.alias.anchor).unwrap_or_default();
                (EventKind::Alias(name), None, None)
            }
            sys::YAML_SCALAR_EVENT => {
                let data = raw.data.scalar;
                let bytes = std::slice::from_raw_parts(data.value, data.length as usize);
                let style = match data.style {
                    sys::YAML_PLAIN_SCALAR_STYLE => Style::Plain,
                    sys::YAML_LITERAL_SCALAR_STYLE | sys::YAML_FOLDED_SCALAR_STYLE => Style::Block,
                    _ => Style::Quoted,
                };
                let kind = EventKind::Scalar(String::from_utf8_lossy(bytes).into_owned(), style);
                (kind, string(data.anchor), string(data.tag))
            }
            sys::YAML_SEQUENCE_START_EVENT => {
                let (kind, data) = (EventKind::SequenceStart, raw.data.sequence_start);
                (kind, string(data.anchor), string(data.tag))
            }
            sys::YAML_MAPPING_START_EVENT => {
                let (kind, data) = (EventKind::MappingStart, raw.data.mapping_start);
                (kind, string(data.anchor), string(data.tag))
            }
            sys::YAML_SEQUENCE_END_EVENT | sys::YAML_MAPPING_END_EVENT => {
                (EventKind::CollectionEnd, None, None)
            }
            _ => (EventKind::StreamEnd, None, None),
        }
    };
    Event {
        kind,
        anchor,
        tag,
        start: mark(raw.start_mark),
        end: mark(raw.end_mark),
    }
}
