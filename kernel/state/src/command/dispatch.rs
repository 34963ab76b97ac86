//! Generates `Command`, its encoding and its dispatch from the table in `registry.rs`.

use kelson_model::request::Refusal;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Describes the encoding of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandEncoding {
    /// Its permanent tag, which is never reused.
    pub number: u64,
    /// Its display name.
    pub name: &'static str,
    /// The cluster version that introduced each encoding version, starting with version 1.
    pub since: &'static [u32],
}

/// What a handler returns. One that refuses nothing returns a bare [`Reply`].
pub(super) trait HandlerResult {
    fn into_result(self) -> Result<Reply, Refusal>;
}

impl HandlerResult for Reply {
    fn into_result(self) -> Result<Reply, Refusal> {
        Ok(self)
    }
}

impl HandlerResult for Result<Reply, Refusal> {
    fn into_result(self) -> Result<Reply, Refusal> {
        self
    }
}

/// The handler of a command whose only effect is its audit record.
pub(super) fn only_audit<T>(_: &mut State, context: &Context, _: &T) -> Reply {
    context.done(None)
}

macro_rules! commands {
    ($(
        $(#[doc = $doc:literal])+
        $(#[cfg($when:meta)])?
        $(#[serde $serde:tt])?
        $variant:ident($body:ty)
            = $number:literal $name:literal since $since:tt by $proposer:ident => $handler:path;
    )*) => {
        /// Every possible change to the state. A member stops if it meets an unknown command.
        #[derive(Debug, Clone, PartialEq, Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        #[expect(clippy::large_enum_variant, reason = "as in `Request`")]
        pub enum Command {
            $(
                $(#[doc = $doc])+
                $(#[cfg($when)])?
                $(#[serde $serde])?
                $variant($body),
            )*
        }

        /// All commands, in the order of their numbers.
        pub const COMMANDS: &[CommandEncoding] = &[$(
            $(#[cfg($when)])?
            CommandEncoding { number: $number, name: $name, since: &$since },
        )*];

        /// Describes the encoding of a command.
        pub fn command_form(command: &Command) -> CommandEncoding {
            match command {$(
                $(#[cfg($when)])?
                Command::$variant(_) => {
                    CommandEncoding { number: $number, name: $name, since: &$since }
                }
            )*}
        }

        impl Command {
            /// The command's display name.
            pub fn name(&self) -> &'static str {
                command_form(self).name
            }

            /// Who may propose it.
            pub(crate) fn proposer(&self) -> Proposer<'_> {
                match self {$(
                    $(#[cfg($when)])?
                    Self::$variant(body) => Proposer::$proposer(body),
                )*}
            }

            /// Executes the command. After a refusal the state may be partly modified, and the
            /// caller must discard it.
            pub(crate) fn apply(
                &self,
                state: &mut State,
                context: &Context,
            ) -> Result<Reply, Refusal> {
                match self {$(
                    $(#[cfg($when)])?
                    Self::$variant(body) => $handler(state, context, body).into_result(),
                )*}
            }

            /// Writes its fields, without its tag.
            pub(crate) fn put_body(&self, to: &mut Writer) {
                match self {$(
                    $(#[cfg($when)])?
                    Self::$variant(body) => body.put(to),
                )*}
            }

            /// Reads the fields of the command with this tag.
            pub(crate) fn take_body(
                number: u64,
                from: &mut Reader<'_>,
            ) -> Result<Self, CodecError> {
                match number {
                    $(
                        $(#[cfg($when)])?
                        $number => Form::take(from).map(Self::$variant),
                    )*
                    _ => Err(CodecError::Unknown { what: "command", number }),
                }
            }
        }
    };
}
