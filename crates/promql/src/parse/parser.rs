//! The parser's core: one token of lookahead, syntax error messages and nesting limits.
//!
//! Parsing stops at the first error, because only that error is reported.

use varve_model::RequestMemory;

use super::lex::Lexer;
use super::token::{Kind, Token, describe};
use super::{Options, ParseError};
use crate::ast::{Expr, Span};

/// Maximum nesting depth of expressions. All later passes recurse over the tree, so this bounds
/// their stack usage.
pub(super) const MAX_NESTING: u32 = 128;

/// Maximum height of the syntax tree. A chain such as `a + b + c …` increases the height without
/// nesting, because it forms a left-leaning tree.
pub(super) const MAX_HEIGHT: u32 = 1024;

/// Maximum length of a query, in bytes.
pub(super) const MAX_QUERY_BYTES: usize = 16 << 20;

/// Memory charged for each token, in bytes. It covers the token's nodes in the syntax trees of the
/// API and the engine, and in the query plan.
const TOKEN_BYTES: usize = 1 << 10;
/// Number of copies of a token's text that a query holds.
const TEXT_COPIES: usize = 4;

pub(super) type ParseResult<T> = Result<T, ParseError>;

/// The construct being parsed and the tokens it expects, for "unexpected token" errors.
#[derive(Clone, Copy)]
pub(super) struct Context {
    construct: &'static str,
    expected: &'static str,
}

impl Context {
    pub(super) const NONE: Self = Self::new("", "");

    pub(super) const fn new(construct: &'static str, expected: &'static str) -> Self {
        Self { construct, expected }
    }
}

/// A subtree and its height.
pub(super) struct Node {
    pub(super) expr: Expr,
    pub(super) height: u32,
}

pub(super) struct Parser<'a> {
    pub(super) input: &'a str,
    pub(super) options: &'a Options,
    pub(super) memory: RequestMemory,
    lexer: Lexer<'a>,
    lookahead: Option<Token>,
    /// The construct and expected tokens to name in an "unexpected token" error. Nested constructs
    /// override this value while they are being parsed.
    pub(super) context: Context,
    /// End offset of the most recently consumed token.
    pub(super) last_end: u32,
    nesting: u32,
    /// Number of operators in the duration being parsed.
    pub(super) duration_operators: u32,
}

impl<'a> Parser<'a> {
    pub(super) fn new(input: &'a str, options: &'a Options) -> ParseResult<Self> {
        if input.len() > MAX_QUERY_BYTES {
            let message = format!(
                "query of {} bytes exceeds the limit of {MAX_QUERY_BYTES} bytes",
                input.len()
            );
            return Err(ParseError::new(input, Span::default(), message));
        }
        Ok(Self {
            input,
            options,
            memory: RequestMemory::default(),
            lexer: Lexer::new(input),
            lookahead: None,
            context: Context::NONE,
            last_end: 0,
            nesting: 0,
            duration_operators: 0,
        })
    }

    /// Makes the parser charge `memory` for each token and regular expression.
    pub(super) fn charging(self, memory: &RequestMemory) -> Self {
        Self { memory: memory.clone(), ..self }
    }

    /// Returns the next token without consuming it. A token whose charge fails is a lexer error.
    pub(super) fn peek(&mut self) -> Token {
        *self.lookahead.get_or_insert_with(|| {
            let mut token = self.lexer.next_token();
            let length = token.span.end.saturating_sub(token.span.start) as usize;
            if let Err(error) = self.memory.charge(TOKEN_BYTES + TEXT_COPIES * length) {
                (token.kind, self.lexer.message) = (Kind::Error, error.message);
            }
            token
        })
    }

    pub(super) fn next(&mut self) -> Token {
        let token = self.peek();
        self.lookahead = None;
        self.last_end = token.span.end;
        token
    }

    pub(super) fn text(&self, token: Token) -> &'a str {
        self.slice(token.span)
    }

    pub(super) fn slice(&self, span: Span) -> &'a str {
        &self.input[span.start as usize..span.end as usize]
    }

    pub(super) fn fail<T>(&self, span: Span, message: impl Into<String>) -> ParseResult<T> {
        Err(ParseError::new(self.input, span, message))
    }

    /// Returns an error with `message`, unless the next token is a lexer error, which is then
    /// returned instead. Use this for errors that Prometheus detects only after reading the next
    /// token.
    pub(super) fn fail_after_lookahead<T>(
        &mut self,
        span: Span,
        message: impl Into<String>,
    ) -> ParseResult<T> {
        let next = self.peek();
        if next.kind == Kind::Error { self.unexpected(next) } else { self.fail(span, message) }
    }

    /// Returns the error for a token that is not allowed at its position.
    pub(super) fn unexpected<T>(&self, token: Token) -> ParseResult<T> {
        self.unexpected_in(token, self.context)
    }

    pub(super) fn unexpected_in<T>(&self, token: Token, context: Context) -> ParseResult<T> {
        if token.kind == Kind::Error {
            return self.fail(token.span, self.lexer.message.clone());
        }
        let mut message = format!("unexpected {}", describe(token.kind, self.text(token)));
        if !context.construct.is_empty() {
            message.push_str(" in ");
            message.push_str(context.construct);
        }
        if !context.expected.is_empty() {
            message.push_str(", expected ");
            message.push_str(context.expected);
        }
        self.fail(token.span, message)
    }

    /// Consumes the next token, and fails unless it has the given kind.
    pub(super) fn expect(&mut self, kind: Kind) -> ParseResult<Token> {
        let token = self.next();
        if token.kind == kind { Ok(token) } else { self.unexpected(token) }
    }

    /// Consumes the next token if it has the given kind.
    pub(super) fn eat(&mut self, kind: Kind) -> Option<Token> {
        (self.peek().kind == kind).then(|| self.next())
    }

    /// Runs `parse` with the given error context, and then restores the previous one.
    pub(super) fn within<T>(
        &mut self,
        context: Context,
        parse: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        let outer = std::mem::replace(&mut self.context, context);
        let result = parse(self);
        self.context = outer;
        result
    }

    /// Runs `parse` one nesting level deeper, enforcing [`MAX_NESTING`].
    pub(super) fn nested<T>(
        &mut self,
        at: Span,
        parse: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        if self.nesting == MAX_NESTING {
            let message = format!("expression exceeds the limit of {MAX_NESTING} nesting levels");
            return self.fail(at, message);
        }
        self.nesting += 1;
        let result = parse(self);
        self.nesting -= 1;
        result
    }

    /// Creates a node whose tallest subtree has the height `below`. Fails if the node would exceed
    /// [`MAX_HEIGHT`].
    pub(super) fn node(&self, expr: Expr, below: u32) -> ParseResult<Node> {
        if below >= MAX_HEIGHT {
            let message = format!(
                "expression exceeds the limit of {MAX_HEIGHT} consecutive operators or \
                     modifiers"
            );
            return self.fail(expr.span, message);
        }
        Ok(Node { expr, height: below + 1 })
    }

    /// Fails unless the next token is the end of the input.
    pub(super) fn finish(&mut self) -> ParseResult<()> {
        let token = self.next();
        if token.kind == Kind::Eof { Ok(()) } else { self.unexpected(token) }
    }
}

/// Returns the span from the start of `a` to the end of `b`.
pub(super) fn join(a: Span, b: Span) -> Span {
    Span { start: a.start, end: b.end }
}
