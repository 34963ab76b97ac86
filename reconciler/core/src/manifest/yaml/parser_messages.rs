//! Classifies the YAML parser's errors by their messages, because it has no error kinds. The test
//! below checks that the messages have not changed.

/// A category of parser error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParserErrorKind {
    /// A tab.
    Tab,
    /// An anchor or an alias.
    Anchor,
    /// A colon where no value may follow.
    Value,
    /// A key was expected.
    Key,
    /// A list item was expected.
    Item,
    /// A character that cannot start a token.
    UnexpectedCharacter,
    /// An invalid quoted scalar.
    Quoted,
    /// An invalid flow collection.
    Bracket,
    /// An invalid block scalar.
    Block,
    /// A key without a colon.
    NoColon,
    /// A value was expected.
    NoValue,
}

impl ParserErrorKind {
    /// The substring that identifies its message.
    fn substring(self) -> &'static str {
        match self {
            Self::Tab => " tab",
            Self::Anchor => "scanning an a",
            Self::Value => "mapping values are not allowed",
            Self::Key => "expected key",
            Self::Item => "expected '-'",
            Self::UnexpectedCharacter => "cannot start any token",
            Self::Quoted => "quoted scalar",
            Self::Bracket => "flow",
            Self::Block => "block scalar",
            Self::NoColon => "find expected ':'",
            Self::NoValue => "expected node content",
        }
    }

    /// Whether a parser message is about a token, at whose start the error is best reported.
    pub(crate) fn is_in_token(info: &str) -> bool {
        [Self::Quoted, Self::Anchor, Self::Block]
            .iter()
            .any(|kind| kind.matches(info))
            && !Self::Tab.matches(info)
    }

    /// Whether a parser message is of this category.
    pub(crate) fn matches(self, info: &str) -> bool {
        info.contains(self.substring())
    }
}

#[cfg(test)]
mod tests {
    use super::super::events::{EventKind, Failure, Parser};
    use super::ParserErrorKind::{self, *};

    fn error_message(text: &str) -> String {
        let mut parser = Parser::new(text);
        loop {
            match parser.next_event() {
                Ok(event) if event.kind != EventKind::StreamEnd => {}
                Err(Failure::Syntax { message, .. }) => return message,
                Ok(_) | Err(Failure::Character(_)) => return String::new(),
            }
        }
    }

    #[test]
    fn parser_messages_contain_the_expected_substrings() {
        let cases: &[(&str, &[ParserErrorKind])] = &[
            ("a: |\n\t\tx\n", &[Tab]),
            ("a: * b\n", &[Anchor]),
            ("a: & x\n", &[Anchor]),
            ("a: b: c\n", &[Value]),
            ("a:\n    b: 1\n  c: 2\n", &[Key]),
            ("- a\nb: 1\n", &[Item]),
            ("a: @x\n", &[UnexpectedCharacter]),
            ("a: 'x\n", &[Quoted]),
            ("a: \"x\n", &[Quoted]),
            ("a: [1 2: 3\n", &[Bracket]),
            ("a: |x\n", &[Block]),
            ("a: 1\nb\nc: 2\n", &[NoColon]),
            ("a: [1, ,]\n", &[NoValue]),
        ];
        for (text, complaints) in cases {
            for complaint in *complaints {
                let said = error_message(text);
                assert!(
                    complaint.matches(&said),
                    "{complaint:?} of {text:?}: {said}"
                );
            }
        }
    }
}
