//! Classifies the YAML parser's errors by their messages, because it has no error kinds. The test
//! below checks that the messages have not changed.

/// A category of parser error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParserErrorKind {
    /// Nesting exceeds the parser's recursion limit.
    TooDeep,
    /// A tab.
    Tab,
    /// An alias to an undefined anchor.
    UnknownAnchor,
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
    /// A value was expected.
    NoValue,
}

impl ParserErrorKind {
    /// The substring that identifies its message.
    fn substring(self) -> &'static str {
        match self {
            Self::TooDeep => "recursion limit",
            Self::Tab => " tab",
            Self::UnknownAnchor => "unknown anchor",
            Self::Anchor => "anchor",
            Self::Value => "mapping values are not allowed",
            Self::Key => "expected key",
            Self::Item => "expected '-'",
            Self::UnexpectedCharacter => "unexpected character",
            Self::Quoted => "quoted scalar",
            Self::Bracket => "flow",
            Self::NoValue => "expected node content",
        }
    }

    /// Whether a parser message is of this category.
    pub(crate) fn matches(self, info: &str) -> bool {
        info.contains(self.substring())
    }
}

#[cfg(test)]
mod tests {
    use saphyr_parser::{Parser, StrInput};

    use super::ParserErrorKind::{self, *};

    fn error_message(text: &str) -> String {
        let mut parser: Parser<'_, StrInput<'_>> = Parser::new_from_str(text);
        let error = std::iter::from_fn(|| parser.next_event()).find_map(Result::err);
        error.map_or_else(String::new, |error| error.info().to_owned())
    }

    #[test]
    fn parser_messages_contain_the_expected_substrings() {
        let deep = "[".repeat(300);
        let cases: &[(&str, &[ParserErrorKind])] = &[
            (&deep, &[TooDeep]),
            ("a: |\n\t\tx\n", &[Tab]),
            ("a: *b\n", &[UnknownAnchor, Anchor]),
            ("a: & x\n", &[Anchor]),
            ("a: b: c\n", &[Value]),
            ("a:\n    b: 1\n  c: 2\n", &[Key]),
            ("- a\nb: 1\n", &[Item]),
            ("a: @x\n", &[UnexpectedCharacter]),
            ("a: 'x\n", &[Quoted]),
            ("a: \"x\n", &[Quoted]),
            ("a: [1 2: 3\n", &[Bracket]),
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
