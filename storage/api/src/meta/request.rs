//! Ties a query or a command to the type of its response. The enums [`Query`] and [`Command`] are what is sent; the
//! structs in `queries` and `commands` name one variant each, so that callers need not match on the reply.

use futures::future::Either;

use super::{Command, CommandOutcome, Query, QueryResponse, Rejection};

/// A group replied with a variant that does not belong to the request, or refused a query as invalid or too large.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the metadata group did not return the response to {0}")]
pub struct UnexpectedResponse(pub &'static str);

/// A request that is sent as a `Message`, and whose response arrives in a `Reply`.
pub trait TypedRequest<Message, Reply> {
    type Response;

    fn encode(self) -> Message;

    /// # Errors
    /// The reply belongs to another request.
    fn decode(reply: Reply) -> Result<Self::Response, UnexpectedResponse>;
}

/// A struct of `queries`, or a [`Query`], whose response is the whole [`QueryResponse`].
pub trait TypedQuery: TypedRequest<Query, QueryResponse> {}
impl<T: TypedRequest<Query, QueryResponse>> TypedQuery for T {}

/// A struct of `commands`, or a [`Command`], whose response is the whole [`CommandOutcome`].
pub trait TypedCommand: TypedRequest<Command, CommandOutcome> {
    /// Decodes the outcome, unless the command was rejected.
    ///
    /// # Errors
    /// The outcome belongs to another command.
    fn decode_applied(
        result: Result<CommandOutcome, Rejection>,
    ) -> Result<Result<Self::Response, Rejection>, UnexpectedResponse> {
        result.map_or_else(|rejection| Ok(Err(rejection)), |outcome| Self::decode(outcome).map(Ok))
    }
}
impl<T: TypedRequest<Command, CommandOutcome>> TypedCommand for T {}

/// Implements [`TypedRequest`] for a type, given how it is encoded and how each possible reply is decoded.
macro_rules! request {
    ($message:ty, $reply:ty; $name:ty, $encode:expr, $unwrap:expr, $response:ty { $($pattern:pat => $value:expr),+ }) => {
        impl $crate::meta::request::TypedRequest<$message, $reply> for $name {
            type Response = $response;

            #[inline]
            fn encode(self) -> $message {
                let encode: fn(Self) -> $message = $encode;
                encode(self)
            }

            #[inline]
            fn decode(reply: $reply) -> Result<$response, $crate::meta::request::UnexpectedResponse> {
                match $unwrap(reply) {
                    $(Some($pattern) => Ok($value),)+
                    _ => Err($crate::meta::request::UnexpectedResponse(stringify!($name))),
                }
            }
        }
    };
}

/// Defines a struct with the fields of each listed variant of `$variants`, and implements [`TypedRequest`] for it. `$wrap`
/// turns the variant into the message, and `$unwrap` takes the reply out of its enclosing variant.
macro_rules! requests {
    ($message:ty, $reply:ty, $variants:ident, $wrap:expr, $unwrap:expr;
     $($name:ident { $($field:ident: $type:ty),* } -> $response:ty { $($pattern:pat => $value:expr),+ })*) => {$(
        #[doc = concat!("See [`", stringify!($variants), "::", stringify!($name), "`].")]
        #[derive(Debug, Clone)]
        pub struct $name { $(pub $field: $type),* }

        $crate::meta::request::request!($message, $reply; $name,
            |$name { $($field),* }| $wrap($variants::$name { $($field),* }),
            $unwrap, $response { $($pattern => $value),+ });
    )*};
}

pub(super) use {request, requests};

request!(Query, QueryResponse; Query, |query| query, Some, QueryResponse { answer => answer });
request!(Command, CommandOutcome; Command, |command| command, Some, CommandOutcome { outcome => outcome });

/// `None` is sent as [`Command::Nothing`], and gets the response `None`. `C` must not return `CommandOutcome::Done`.
impl<C: TypedCommand> TypedRequest<Command, CommandOutcome> for Option<C> {
    type Response = Option<C::Response>;

    fn encode(self) -> Command {
        self.map_or(Command::Nothing, C::encode)
    }

    fn decode(reply: CommandOutcome) -> Result<Self::Response, UnexpectedResponse> {
        if matches!(reply, CommandOutcome::Done) { Ok(None) } else { C::decode(reply).map(Some) }
    }
}

/// One of two commands that have the same response.
impl<A: TypedCommand, B: TypedCommand<Response = A::Response>> TypedRequest<Command, CommandOutcome> for Either<A, B> {
    type Response = A::Response;

    fn encode(self) -> Command {
        match self {
            Self::Left(command) => command.encode(),
            Self::Right(command) => command.encode(),
        }
    }

    fn decode(reply: CommandOutcome) -> Result<Self::Response, UnexpectedResponse> {
        A::decode(reply)
    }
}
