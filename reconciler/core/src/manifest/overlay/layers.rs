//! Maps positions in a rendered document back to the base or overlay file.
//!
//! Each overlay's line numbers are offset by a multiple of a stride that exceeds any file's length.
//! A position thus identifies its file, and validation need not know that a document comes from
//! several.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::object::Namespace;
use kelson_model::source::{Fault, Related};

use super::declaration::Overlay;
use super::parameters::Bindings;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse::MAX_FILE_BYTES;
use crate::manifest::yaml::tree::{Content, Node, Position, Range};

/// Greater than the number of lines in any file.
const STRIDE: u32 = 1 << 21;
const _: () = assert!(MAX_FILE_BYTES < STRIDE as usize - 2);

/// The overlays applied to a base, outermost first, and the parameters of their Environment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layers(Vec<Arc<Overlay>>, Option<Arc<Bindings>>);

impl PartialEq for Layers {
    fn eq(&self, other: &Self) -> bool {
        let content = |it: &Arc<Overlay>| (Arc::clone(&it.path), Arc::clone(&it.text));
        self.0.iter().map(content).eq(other.0.iter().map(content)) && self.1 == other.1
    }
}

impl Layers {
    /// No overlay yet.
    pub(super) fn bound(bindings: Option<Arc<Bindings>>) -> Self {
        Self(Vec::new(), bindings)
    }

    pub(super) fn bindings(&self) -> Option<&Bindings> {
        self.1.as_deref()
    }

    /// The namespace whose secrets the objects may use besides their own.
    pub(crate) fn shared_secrets(&self) -> Option<&Namespace> {
        self.bindings()?.shared_secrets()
    }

    /// Adds an inner overlay. Also returns its document with offset line numbers.
    pub(super) fn with(&self, overlay: &Arc<Overlay>, document: &Node) -> (Self, Node) {
        let mut layers = self.clone();
        layers.0.push(Arc::clone(overlay));
        let mut document = document.clone();
        let count = u32::try_from(layers.0.len()).unwrap_or_default();
        shift(&mut document, count * STRIDE);
        (layers, document)
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|overlay| &*overlay.path)
    }

    pub(super) fn overlays(&self) -> impl Iterator<Item = &Overlay> {
        self.0.iter().map(Arc::as_ref)
    }

    fn overlay_of(&self, line: u32) -> Option<&Overlay> {
        let layer = usize::try_from(line / STRIDE).ok()?;
        self.0.get(layer.checked_sub(1)?).map(Arc::as_ref)
    }

    /// Converts an offset line number to its file and real line.
    pub(crate) fn resolve_line<'a>(&'a self, base: &'a str, line: u32) -> (&'a str, u32) {
        let file = self.overlay_of(line).map_or(base, |it| &it.path);
        (file, line % STRIDE)
    }

    /// Moves a diagnostic from the base to the file that defines the value, and adds the other file
    /// as a related position. `object` is the start of the document in the base.
    pub(crate) fn locate(&self, mut fault: Fault, object: Option<Position>) -> Fault {
        let base = fault.file.clone();
        let owner = self.deployed_above(fault.line);
        for related in &mut fault.related {
            let (file, line) = self.resolve_line(&base, related.line);
            (related.file, related.line) = (file.to_owned(), line);
        }
        let other = match self.overlay_of(fault.line) {
            Some(overlay) => {
                let (line, column) = (fault.line % STRIDE, fault.column);
                let excerpt = Lines::new(&overlay.text).excerpt(Position { line, column });
                fault.file = overlay.path.to_string();
                (fault.source_line, fault.source_column) = (excerpt.text, excerpt.column);
                object.map(|at| (base, at, "the object is defined here"))
            }
            None => self.0.first().and_then(|overlay| {
                let at = overlay.document.as_ref()?.at("/metadata/name")?.position;
                Some((overlay.path.to_string(), at, "as rendered by this overlay"))
            }),
        };
        if fault.end_line / STRIDE != fault.line / STRIDE {
            (fault.end_line, fault.end_column) = (0, 0);
        }
        fault.line %= STRIDE;
        fault.end_line %= STRIDE;
        // A fix that is correct under one overlay may be wrong under another.
        fault.replacement = None;
        // Leave space for this related position and for one that the caller adds.
        fault.related.truncate(Fault::MAX_RELATED - 2);
        fault.related.extend(other.map(|(file, at, what)| Related {
            file,
            line: at.line,
            column: at.column,
            message: what.to_owned(),
        }));
        match owner {
            Some(overlay) => attribute_to(overlay, fault),
            None => fault,
        }
    }

    /// The outermost overlay with `deploy`, if this line is written in one of its bases.
    fn deployed_above(&self, line: u32) -> Option<&Overlay> {
        let (index, overlay) = (1..).zip(&self.0).find(|(_, it)| it.deploys)?;
        let layer = line / STRIDE;
        (layer == 0 || layer > index).then_some(&**overlay)
    }
}

/// Moves an error in a base to the overlay that deploys it. An error blocks the objects of its
/// file, and other overlays may render the same base correctly.
fn attribute_to(overlay: &Overlay, fault: Fault) -> Fault {
    let Some(name) = overlay
        .document
        .as_ref()
        .and_then(|it| it.at("/metadata/name"))
    else {
        return fault;
    };
    let written = Related {
        file: fault.file,
        line: fault.line,
        column: fault.column,
        message: "the error is in this base".to_owned(),
    };
    let own = (&*overlay.path, name.position.line);
    let others = fault
        .related
        .into_iter()
        .filter(|it| (&*it.file, it.line) != own);
    let related = std::iter::once(written).chain(others);
    Fault {
        code: fault.code,
        related: related.take(Fault::MAX_RELATED - 1).collect(),
        ..overlay.to_diagnostic(SpanError::at_range(
            Code::BadOverlay,
            name.range(),
            fault.message,
            fault.hint,
        ))
    }
}

fn shift(node: &mut Node, lines: u32) {
    let shift_range = |range: &mut Range| {
        range.start.line += lines;
        range.end.line += lines;
    };
    node.position.line += lines;
    node.end.line += lines;
    node.alias_range.iter_mut().for_each(shift_range);
    match &mut node.content {
        Content::Scalar(_) => {}
        Content::Sequence(items) => items.iter_mut().for_each(|item| shift(item, lines)),
        Content::Mapping(entries) => {
            for entry in entries {
                shift_range(&mut entry.key_range);
                shift(&mut entry.value, lines);
            }
        }
    }
}
