//! Parses queries into syntax trees by precedence climbing, and checks the types of each new node.
//!
//! The size of the text, the nesting depth and the height of the tree are limited, so that parsing, evaluating and
//! dropping a tree cannot overflow the stack. The height must be limited separately, because a long chain of `+`
//! creates a tree that is high but not nested.

use crate::ast::*;
use crate::functions::{self, Gate};
use crate::lexer::{Kind, Lexed, Token, lex};
pub use crate::parse_error::{Limit, ParseError, line_and_column};
use crate::quote::quote;
use farview_model::{METRIC_NAME, MatchOp, Matcher};

mod check;
pub mod durations;
mod selector;

/// Experimental language features, named after the feature flags of Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Options {
    /// `promql-experimental-functions`: experimental functions and aggregations.
    pub experimental_functions: bool,
    /// `promql-extended-range-selectors`: `anchored` and `smoothed`.
    pub extended_range_selectors: bool,
    /// `promql-binop-fill-modifiers`: `fill`, `fill_left`, `fill_right`.
    pub fill_modifiers: bool,
    /// `xrate`, `xincrease` and `xdelta` of Thanos.
    pub x_functions: bool,
    /// Limits on the size of a query.
    pub limits: Limits,
}

/// Limits on the size of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of bytes outside of quotes. Quoted text may be [`QUOTED`] times as long, because dashboards may
    /// list every pod in a matcher.
    pub bytes: usize,
    /// Maximum nesting depth of parentheses, calls and unary operators.
    pub depth: usize,
    /// Maximum number of operands in a chain, and of nodes on the longest path of the tree.
    pub height: usize,
}

/// Factor for quoted text, see [`Limits::bytes`].
const QUOTED: usize = 16;

/// Returns the number of bytes outside of quotes.
fn unquoted(text: &str) -> usize {
    let mut count = 0;
    let mut open = None;
    let mut escaped = false;
    for byte in text.bytes() {
        match open {
            None => {
                count += 1;
                open = matches!(byte, b'"' | b'\'' | b'`').then_some(byte);
            }
            Some(_) if escaped => escaped = false,
            Some(quote) if byte == quote => open = None,
            Some(quote) => escaped = byte == b'\\' && quote != b'`',
        }
    }
    count
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 64 << 10, depth: 128, height: 2_000 }
    }
}

impl Options {
    /// Enables all features.
    pub fn all() -> Self {
        Self {
            experimental_functions: true,
            extended_range_selectors: true,
            fill_modifiers: true,
            x_functions: true,
            limits: Limits::default(),
        }
    }
}

/// Parses a query.
///
/// # Errors
/// [`ParseError`] with the message of Prometheus, or with the limit that the query exceeds.
pub fn parse(text: &str, options: &Options) -> Result<Expr, ParseError> {
    let run = || {
        let mut parser = Parser::new(text, options)?;
        if parser.peek().kind == Kind::End {
            return Err(ParseError::new(Span::default(), "no expression found in input"));
        }
        let expr = parser.expr(0)?;
        parser.end()?;
        parser.typed(expr.expr)
    };
    run().map_err(|error: ParseError| error.with_position(text))
}

/// Parses a series selector without modifiers, as in `match[]`.
///
/// # Errors
/// See [`parse`].
pub fn parse_selector(text: &str) -> Result<Vec<Matcher>, ParseError> {
    selector(text, false)
}

/// Parses a selector like [`parse_selector`], but allows that all matchers match the empty string, as in
/// `storeMatch[]`. It is meant for choosing from a small set.
///
/// # Errors
/// See [`parse`].
pub fn parse_matchers(text: &str) -> Result<Vec<Matcher>, ParseError> {
    selector(text, true)
}

fn selector(text: &str, may_be_empty: bool) -> Result<Vec<Matcher>, ParseError> {
    let run = || {
        let options = Options::default();
        let mut parser = Parser::new(text, &options)?;
        parser.empty_selectors = may_be_empty;
        let selector = match parser.peek().kind {
            Kind::Word | Kind::LeftBrace => parser.vector_selector()?.expr,
            _ => return Err(parser.unexpected("", "series selector")),
        };
        parser.end()?;
        match parser.typed(selector)?.node {
            Node::Vector(selector) => Ok(selector.matchers.to_vec()),
            _ => Err(ParseError::new(Span::default(), "expected a series selector")),
        }
    };
    run().map_err(|error: ParseError| error.with_position(text))
}

/// An expression and the height of its tree.
struct Tree {
    expr: Expr,
    height: usize,
}

struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// The reason for the error token at the end, if there is one.
    lexical_error: Option<ParseError>,
    /// The first type error. It is reported only if there is no grammar error.
    type_error: Option<ParseError>,
    at: usize,
    depth: usize,
    /// Number of enclosing aggregations. Prometheus names them as the context of unexpected tokens.
    aggregations: usize,
    options: &'a Options,
    /// Whether selectors may match the empty string, as in the second argument of `info(…)`.
    empty_selectors: bool,
}

/// Returns the binary operator at the current token and its precedence.
fn binary_op(parser: &Parser<'_>) -> Option<(u8, BinaryOp)> {
    use BinaryOp::*;
    Some(match parser.peek().kind {
        Kind::Add => (4, Add),
        Kind::Sub => (4, Sub),
        Kind::Mul => (5, Mul),
        Kind::Div => (5, Div),
        Kind::Mod => (5, Mod),
        Kind::Pow => (6, Pow),
        Kind::EqlEql => (3, Eq),
        Kind::NotEqual => (3, Ne),
        Kind::Less => (3, Lt),
        Kind::LessEqual => (3, Le),
        Kind::Greater => (3, Gt),
        Kind::GreaterEqual => (3, Ge),
        Kind::TrimUpper => (3, TrimUpper),
        Kind::TrimLower => (3, TrimLower),
        Kind::Word => match parser.keyword().as_str() {
            "or" => (1, Or),
            "and" => (2, And),
            "unless" => (2, Unless),
            "atan2" => (5, Atan2),
            _ => return None,
        },
        _ => return None,
    })
}

/// Returns whether a lower-case word is a keyword in some context, other than an operator or an aggregation.
fn is_keyword(word: &str) -> bool {
    matches!(
        word,
        "by" | "without"
            | "on"
            | "ignoring"
            | "group_left"
            | "group_right"
            | "bool"
            | "offset"
            | "anchored"
            | "smoothed"
            | "fill"
            | "fill_left"
            | "fill_right"
    )
}

/// Returns the aggregation with this lower-case name.
pub(crate) fn aggregate_op(word: &str) -> Option<AggregateOp> {
    use AggregateOp::*;
    Some(match word {
        "sum" => Sum,
        "avg" => Avg,
        "min" => Min,
        "max" => Max,
        "count" => Count,
        "group" => Group,
        "stddev" => Stddev,
        "stdvar" => Stdvar,
        "topk" => TopK,
        "bottomk" => BottomK,
        "quantile" => Quantile,
        "count_values" => CountValues,
        "limitk" => LimitK,
        "limit_ratio" => LimitRatio,
        _ => return None,
    })
}

/// Quotes a text and truncates it if it is long.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(10) {
        Some((cut, _)) => format!("{}...", quote(&text[..cut])),
        None => quote(text),
    }
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, options: &'a Options) -> Result<Self, ParseError> {
        let limit = options.limits.bytes;
        if text.len() > limit && (unquoted(text) > limit || text.len() > limit.saturating_mul(QUOTED)) {
            let message = format!(
                "query of {} bytes exceeds the limit of {limit} bytes; quoted text may be {QUOTED} times as long",
                text.len()
            );
            return Err(ParseError::new(Span::default(), message).of_limit(Limit::Bytes));
        }
        let Lexed { tokens, error } = lex(text);
        Ok(Self {
            text,
            tokens,
            lexical_error: error,
            type_error: None,
            at: 0,
            depth: 0,
            aggregations: 0,
            options,
            empty_selectors: false,
        })
    }

    /// Returns the tree, or the first type error.
    fn typed(&mut self, expr: Expr) -> Result<Expr, ParseError> {
        self.type_error.take().map_or(Ok(expr), Err)
    }

    /// Records the first type error. The invalid node is replaced by a placeholder, so that parsing can continue.
    fn checked(&mut self, node: Result<Node, ParseError>) -> Node {
        node.unwrap_or_else(|error| {
            self.type_error.get_or_insert(error);
            Node::Paren(Box::new(Expr {
                span: Span::default(),
                node: Node::Number(NumberLiteral { value: 0.0, duration: false }),
            }))
        })
    }

    fn peek(&self) -> &Token {
        &self.tokens[self.at]
    }

    fn peek_kind(&self, ahead: usize) -> &Kind {
        &self.tokens[(self.at + ahead).min(self.tokens.len() - 1)].kind
    }

    fn next(&mut self) -> Token {
        let token = self.tokens[self.at].clone();
        if self.at + 1 < self.tokens.len() {
            self.at += 1;
        }
        token
    }

    fn take(&mut self, kind: &Kind) -> bool {
        let found = self.peek().kind == *kind;
        if found {
            self.next();
        }
        found
    }

    fn source(&self, span: Span) -> &'a str {
        &self.text[span.start as usize..span.end as usize]
    }

    /// Returns the current word in lower case, because keywords are case-insensitive.
    fn keyword(&self) -> String {
        match self.peek().kind {
            Kind::Word => self.source(self.peek().span).to_ascii_lowercase(),
            _ => String::new(),
        }
    }

    fn last_end(&self) -> u32 {
        self.tokens[self.at.saturating_sub(1)].span.end
    }

    fn describe(&self) -> String {
        let token = self.peek();
        let source = self.source(token.span);
        match token.kind {
            Kind::End | Kind::Error => "end of input".to_owned(),
            Kind::Word => match self.keyword().as_str() {
                word if aggregate_op(word).is_some() => format!("<aggr:{source}>"),
                "and" | "or" | "unless" | "atan2" => format!("<op:{source}>"),
                "start" | "end" | "step" | "range" => quote(source),
                "inf" | "nan" => format!("number {}", quote(source)),
                word if is_keyword(word) => format!("<{source}>"),
                _ if source.contains(':') => format!("metric identifier {}", quote(source)),
                _ => format!("identifier {}", quote(source)),
            },
            Kind::Number(_) | Kind::Malformed { number: true, .. } => format!("number {}", shortened(source)),
            Kind::Duration(_) | Kind::Malformed { .. } => format!("duration {}", shortened(source)),
            Kind::String(_) => format!("string {}", shortened(source)),
            Kind::LeftParen
            | Kind::RightParen
            | Kind::LeftBrace
            | Kind::RightBrace
            | Kind::LeftBracket
            | Kind::RightBracket
            | Kind::Comma
            | Kind::Colon
            | Kind::At
            | Kind::Equal => quote(source),
            _ => format!("<op:{source}>"),
        }
    }

    fn unexpected(&self, context: &str, expected: &str) -> ParseError {
        if let (Kind::Error, Some(error)) = (&self.peek().kind, &self.lexical_error) {
            return error.clone();
        }
        let context = if context.is_empty() && self.aggregations > 0 { "aggregation" } else { context };
        // Inside braces, no word is a keyword.
        let described = match self.peek().kind {
            Kind::Word if context == selector::MATCHING => {
                format!("identifier {}", quote(self.source(self.peek().span)))
            }
            _ => self.describe(),
        };
        let mut message = format!("unexpected {described}");
        if !context.is_empty() {
            message.push_str(" in ");
            message.push_str(context);
        }
        if !expected.is_empty() {
            message.push_str(", expected ");
            message.push_str(expected);
        }
        ParseError::new(self.peek().span, message)
    }

    fn expect(&mut self, kind: &Kind, context: &str, expected: &str) -> Result<(), ParseError> {
        if self.take(kind) { Ok(()) } else { Err(self.unexpected(context, expected)) }
    }

    fn end(&self) -> Result<(), ParseError> {
        if self.peek().kind == Kind::End { Ok(()) } else { Err(self.unexpected("", "")) }
    }

    fn check_height(&self, expr: Expr, height: usize) -> Result<Tree, ParseError> {
        let limit = self.options.limits.height;
        if height > limit {
            let message = format!("expression has more than {limit} terms in a chain");
            return Err(ParseError::new(expr.span, message).of_limit(Limit::Height));
        }
        Ok(Tree { expr, height })
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, ParseError>) -> Result<T, ParseError> {
        let limit = self.options.limits.depth;
        if self.depth >= limit {
            let message = format!("expression is nested deeper than {limit} levels");
            return Err(ParseError::new(self.peek().span, message).of_limit(Limit::Depth));
        }
        self.depth += 1;
        let result = parse(self);
        self.depth -= 1;
        result
    }

    /// Parses an expression whose operators have at least the precedence `min`.
    fn expr(&mut self, min: u8) -> Result<Tree, ParseError> {
        self.nested(|parser| parser.expr_inner(min))
    }

    fn expr_inner(&mut self, min: u8) -> Result<Tree, ParseError> {
        let mut lhs = self.unary()?;
        while let Some((precedence, op)) = binary_op(self) {
            if precedence < min {
                break;
            }
            let operator = self.next().span;
            let (return_bool, matching) = self.binary_modifiers(op)?;
            // Only ^ is right-associative.
            let rhs = self.expr(if op == BinaryOp::Pow { precedence } else { precedence + 1 })?;
            let height = lhs.height.max(rhs.height) + 1;
            let span = Span { start: lhs.expr.span.start, end: rhs.expr.span.end };
            let binary = Binary { op, lhs: lhs.expr, rhs: rhs.expr, return_bool, matching: Some(matching) };
            let node = self.checked(check::binary(span, operator, binary));
            lhs = self.check_height(Expr { span, node }, height)?;
        }
        Ok(lhs)
    }

    fn unary(&mut self) -> Result<Tree, ParseError> {
        let op = match self.peek().kind {
            Kind::Add => UnaryOp::Plus,
            Kind::Sub => UnaryOp::Minus,
            _ => return self.postfix(),
        };
        let start = self.next().span.start;
        // Unary operators have the precedence of multiplication: -1^2 is -(1^2), and -a*b is (-a)*b.
        let operand = self.expr(6)?;
        let span = Span { start, end: operand.expr.span.end };
        if let Node::Number(number) = &operand.expr.node {
            let value = if op == UnaryOp::Minus { -number.value } else { number.value };
            let node = Node::Number(NumberLiteral { value, duration: number.duration });
            return Ok(Tree { expr: Expr { span, node }, height: 1 });
        }
        let kind = operand.expr.value_type();
        if !matches!(kind, ValueType::Scalar | ValueType::Vector) {
            let message = format!(
                "unary expression only allowed on expressions of type scalar or instant vector, got {}",
                quote(kind.text())
            );
            self.type_error.get_or_insert(ParseError::new(span, message));
        }
        let height = operand.height + 1;
        let node = Node::Unary(Unary { op, expr: Box::new(operand.expr) });
        self.check_height(Expr { span, node }, height)
    }

    /// Parses an operand with its brackets and modifiers.
    fn postfix(&mut self) -> Result<Tree, ParseError> {
        let mut tree = self.primary()?;
        loop {
            tree = match self.peek().kind {
                Kind::LeftBracket => self.brackets(tree)?,
                Kind::At => self.at_modifier(tree)?,
                Kind::Word => match self.keyword().as_str() {
                    "offset" => self.offset(tree)?,
                    word @ ("anchored" | "smoothed") => {
                        let extension = if word == "anchored" { Extension::Anchored } else { Extension::Smoothed };
                        self.extension(tree, extension)?
                    }
                    _ => return Ok(tree),
                },
                _ => return Ok(tree),
            };
        }
    }

    fn primary(&mut self) -> Result<Tree, ParseError> {
        let token = self.peek().clone();
        let leaf = |node| Ok(Tree { expr: Expr { span: token.span, node }, height: 1 });
        match token.kind {
            Kind::Number(value) => {
                self.next();
                leaf(Node::Number(NumberLiteral { value, duration: false }))
            }
            Kind::Duration(millis) => {
                self.next();
                leaf(Node::Number(NumberLiteral { value: millis as f64 / 1_000.0, duration: true }))
            }
            Kind::Malformed { message, .. } => Err(ParseError::new(token.span, message)),
            Kind::String(value) => {
                self.next();
                leaf(Node::String(StringLiteral { value }))
            }
            Kind::LeftParen => {
                self.next();
                let inner = self.expr(0)?;
                self.expect(&Kind::RightParen, "", "")?;
                let span = Span { start: token.span.start, end: self.last_end() };
                let height = inner.height + 1;
                self.check_height(Expr { span, node: Node::Paren(Box::new(inner.expr)) }, height)
            }
            Kind::LeftBrace => self.vector_selector(),
            Kind::Word => self.word(token),
            _ => Err(self.unexpected("", "")),
        }
    }

    /// Parses a word, which may be a number, an aggregation, a function or a metric name. Where an operand is expected,
    /// nearly every keyword is also a valid metric name.
    fn word(&mut self, token: Token) -> Result<Tree, ParseError> {
        let source = self.source(token.span);
        let lower = source.to_ascii_lowercase();
        let called = *self.peek_kind(1) == Kind::LeftParen;
        if !source.contains(':') {
            if matches!(lower.as_str(), "inf" | "nan") {
                self.next();
                let value = if lower == "inf" { f64::INFINITY } else { f64::NAN };
                let node = Node::Number(NumberLiteral { value, duration: false });
                return Ok(Tree { expr: Expr { span: token.span, node }, height: 1 });
            }
            if matches!(lower.as_str(), "bool" | "on" | "ignoring" | "group_left" | "group_right" | "atan2") {
                return Err(self.unexpected("", ""));
            }
            if let Some(op) = aggregate_op(&lower)
                && (called || self.grouping_follows())
            {
                return self.aggregate(token, op);
            }
            if called && !is_keyword(&lower) && !matches!(lower.as_str(), "and" | "or" | "unless") {
                return self.call(token);
            }
        }
        self.vector_selector()
    }

    fn grouping_follows(&self) -> bool {
        let Kind::Word = self.peek_kind(1) else { return false };
        let word = self.source(self.tokens[self.at + 1].span);
        word.eq_ignore_ascii_case("by") || word.eq_ignore_ascii_case("without")
    }

    /// Parses a list of label names: `(a, b)`.
    fn label_list(&mut self) -> Result<Vec<String>, ParseError> {
        const CONTEXT: &str = "grouping opts";
        self.expect(&Kind::LeftParen, CONTEXT, r#""(""#)?;
        let mut labels = Vec::new();
        while !self.take(&Kind::RightParen) {
            let token = self.peek().clone();
            let name = match &token.kind {
                Kind::Word if !matches!(self.keyword().as_str(), "without" | "inf" | "nan") => {
                    self.source(token.span).to_owned()
                }
                Kind::String(value) => {
                    String::from_utf8(value.clone()).ok().filter(|name| !name.is_empty()).ok_or_else(|| {
                        ParseError::new(
                            token.span,
                            format!("invalid label name for grouping: {}", crate::quote::quote_bytes(value)),
                        )
                    })?
                }
                _ => return Err(self.unexpected(CONTEXT, "label")),
            };
            self.next();
            labels.push(name);
            if !self.take(&Kind::Comma) && self.peek().kind != Kind::RightParen {
                return Err(self.unexpected(CONTEXT, r#""," or ")""#));
            }
        }
        Ok(labels)
    }

    fn grouping(&mut self) -> Result<Option<(bool, Vec<String>)>, ParseError> {
        let without = match self.keyword().as_str() {
            "by" => false,
            "without" => true,
            _ => return Ok(None),
        };
        self.next();
        Ok(Some((without, self.label_list()?)))
    }

    fn aggregate(&mut self, token: Token, op: AggregateOp) -> Result<Tree, ParseError> {
        self.next();
        self.aggregations += 1;
        let mut grouping = self.grouping()?;
        let args = self.args("aggregation")?;
        self.aggregations -= 1;
        if grouping.is_none() {
            // Prometheus needs the next token to decide whether a grouping follows, so it reports an invalid token
            // here.
            if self.peek().kind == Kind::Error {
                return Err(self.unexpected("", ""));
            }
            grouping = self.grouping()?;
        }
        let span = Span { start: token.span.start, end: self.last_end() };
        let (without, grouping) = grouping.unwrap_or_default();
        let height = args.iter().map(|arg| arg.height).max().unwrap_or(0) + 1;
        let args = args.into_iter().map(|arg| arg.expr).collect();
        let aggregate = check::aggregate(self, span, op, args, grouping, without)?;
        let node = self.checked(check::aggregate_types(aggregate).map(Node::Aggregate));
        self.check_height(Expr { span, node }, height)
    }

    fn args(&mut self, context: &str) -> Result<Vec<Tree>, ParseError> {
        self.expect(&Kind::LeftParen, context, "")?;
        let mut args = Vec::new();
        if self.take(&Kind::RightParen) {
            return Ok(args);
        }
        loop {
            args.push(self.expr(0)?);
            if self.take(&Kind::RightParen) {
                return Ok(args);
            }
            let comma = self.peek().span;
            self.expect(&Kind::Comma, "", "")?;
            if !self.begins_operand() {
                return Err(ParseError::new(comma, "trailing commas not allowed in function call args"));
            }
        }
    }

    /// Returns whether an expression may begin here. An invalid token is accepted, because it causes an error of its
    /// own.
    fn begins_operand(&self) -> bool {
        match self.peek().kind {
            Kind::Word => {
                !matches!(self.keyword().as_str(), "bool" | "on" | "ignoring" | "group_left" | "group_right" | "atan2")
            }
            Kind::Error
            | Kind::Number(_)
            | Kind::Duration(_)
            | Kind::Malformed { .. }
            | Kind::String(_)
            | Kind::LeftParen
            | Kind::LeftBrace
            | Kind::Add
            | Kind::Sub => true,
            _ => false,
        }
    }

    /// Returns the function with this name if it exists and is enabled.
    fn function(&self, token: &Token) -> Result<&'static functions::Function, ParseError> {
        let name = self.source(token.span);
        let lower = name.to_ascii_lowercase();
        // start, end, step and range are keywords, which are case-insensitive.
        let name = if matches!(lower.as_str(), "start" | "end" | "step" | "range") { lower.as_str() } else { name };
        let unknown = || ParseError::new(token.span, format!("unknown function with name {}", quote(name)));
        let func = functions::find(name).ok_or_else(unknown)?;
        match func.gate {
            Gate::Experimental if !self.options.experimental_functions => {
                Err(ParseError::new(token.span, format!("function {} is not enabled", quote(name))))
            }
            Gate::Extended if !self.options.x_functions => Err(unknown()),
            _ => Ok(func),
        }
    }

    fn call(&mut self, token: Token) -> Result<Tree, ParseError> {
        // Errors in the arguments take precedence over an unknown function.
        let func = self.function(&token);
        self.next();
        let before = self.type_error.take();
        let is_info = func.as_ref().is_ok_and(|func| func.name == "info");
        let outer = std::mem::replace(&mut self.empty_selectors, is_info);
        let args = self.args("")?;
        self.empty_selectors = outer;
        let func = func?;
        let span = Span { start: token.span.start, end: self.last_end() };
        let height = args.iter().map(|arg| arg.height).max().unwrap_or(0) + 1;
        let args: Vec<Expr> = args.into_iter().map(|arg| arg.expr).collect();
        // Prometheus checks the number of arguments before their types.
        let within = self.type_error.take();
        self.type_error = before.or(check::count(span, func, &args).err()).or(within);
        let types = check::arguments(func, &args);
        let node = self.checked(types.map(|()| Node::Call(Call { func, args })));
        self.check_height(Expr { span, node }, height)
    }

    /// Parses the modifiers between an operator and its right operand.
    fn binary_modifiers(&mut self, op: BinaryOp) -> Result<(bool, Matching), ParseError> {
        let return_bool = self.keyword() == "bool";
        if return_bool {
            self.next();
        }
        let mut matching = Matching {
            cardinality: if op.is_set() { Cardinality::ManyToMany } else { Cardinality::OneToOne },
            labels: Vec::new(),
            on: false,
            include: Vec::new(),
            fill_left: None,
            fill_right: None,
        };
        if matches!(self.keyword().as_str(), "on" | "ignoring") {
            matching.on = self.keyword() == "on";
            self.next();
            matching.labels = self.label_list()?;
            if let side @ ("group_left" | "group_right") = self.keyword().as_str() {
                matching.cardinality =
                    if side == "group_left" { Cardinality::ManyToOne } else { Cardinality::OneToMany };
                self.next();
                if self.peek().kind == Kind::LeftParen || !self.begins_operand() {
                    matching.include = self.label_list()?;
                }
            }
        }
        self.fill_modifiers(&mut matching)?;
        Ok((return_bool, matching))
    }

    fn fill_modifiers(&mut self, matching: &mut Matching) -> Result<(), ParseError> {
        while matches!(self.keyword().as_str(), "fill" | "fill_left" | "fill_right")
            && *self.peek_kind(1) == Kind::LeftParen
        {
            let word = self.keyword();
            let at = self.peek().span;
            if !self.options.fill_modifiers {
                return Err(ParseError::new(at, "binop fill modifiers are experimental and not enabled"));
            }
            self.next();
            self.next();
            let value = self.expr(0)?.expr;
            let Node::Number(NumberLiteral { value: number, .. }) = value.node else {
                return Err(ParseError::new(value.span, "expected a number in a fill modifier"));
            };
            self.expect(&Kind::RightParen, "fill modifier", r#"")""#)?;
            if word != "fill_right" {
                matching.fill_left = Some(number);
            }
            if word != "fill_left" {
                matching.fill_right = Some(number);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "parse/tests.rs"]
mod tests;
